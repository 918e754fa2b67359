//go:build long

package e2e

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestPrivatePostgresIsRestartedAfterAKill(t *testing.T) {
	t.Parallel()
	dir := testkit.ScratchDir(t)
	c := start(t, stack.Options{Dir: dir, PrivatePostgres: true}).newCluster(t, "")
	c.push(t, items("q", "p", "before", 1))
	wake := startPoll(t, c.gateway())
	c.arrives(t, "polled", "g")

	pid := postmaster(t, dir)
	if pid == 0 {
		t.Fatal("no postmaster.pid in the data folder")
	}
	noError(t, syscall.Kill(pid, syscall.SIGKILL))
	c.push(t, items("q", "p", "during", 1))
	testkit.Eventually(t, testkit.Patience, "PostgreSQL to restart", func() bool {
		now := postmaster(t, dir)
		return now != 0 && now != pid && c.db.Ping(t.Context()) == nil
	})
	testkit.Eventually(t, testkit.Patience, "pushes to be stored again", func() bool {
		return c.push(t, items("q", "p", "after", 1))[0].Status == "duplicate"
	})
	wake()
	if got := c.pop(t, "q", "batch=10&wait=true&timeout=20000").IDs(); got != "before-0 during-0 after-0" {
		t.Errorf("got %q, want each of the three messages once", got)
	}
	testkit.Eventually(t, testkit.Patience, "an empty pop that is not degraded", func() bool {
		r := c.call(t, "GET", "/api/v1/pop/queue/q", nil)
		if r.status != http.StatusNoContent {
			t.Fatalf("pop: %d %s", r.status, r.body)
		}
		return r.header.Get("X-Queen-Degraded") == ""
	})
}

// startPoll starts a long poll of group g on the queue "polled". wake pushes a message, which that poll must receive.
func startPoll(t *testing.T, api apitest.Client) (wake func()) {
	var r apitest.Response
	done := make(chan error, 1)
	go func() {
		var err error
		r, err = api.Try(t.Context(), "GET", "/api/v1/pop/queue/polled?wait=true&timeout=55000&consumerGroup=g&subscriptionMode=all", nil)
		done <- err
	}()
	return func() {
		t.Helper()
		api.Push(t, items("polled", "p", "t", 1))
		select {
		case err := <-done:
			if err != nil || r.Status != http.StatusOK {
				t.Errorf("the parked poll: %v %d %s", err, r.Status, r.Body)
			}
		case <-time.After(testkit.Patience):
			t.Error("the parked poll was not woken")
		}
	}
}

// api returns a client of gateway n, modulo their number.
func (f *fleet) api(n int) apitest.Client {
	return jsonClient("http://"+f.gateways[n%len(f.gateways)].Addr, f.client, f.key)
}

func (f *fleet) isReady(s *stack.Server) bool {
	f.t.Helper()
	return apitest.Client{URL: "http://" + s.Ops, HTTP: f.client}.Do(f.t, "GET", "/readyz", nil).Status == http.StatusOK
}

func (f *fleet) hadPush(b *stack.Server) bool {
	f.t.Helper()
	return metric(f.t, "http://"+b.Ops+"/metrics", "queengate_broker_requests_total", `route="/api/v1/push"`) > 0
}

func (f *fleet) awaitEmptySpools() {
	f.t.Helper()
	for _, b := range f.brokers {
		testkit.Eventually(f.t, testkit.Patience, "the spools to be empty", func() bool {
			return metric(f.t, "http://"+b.Ops+"/metrics", "queengate_spool_messages") == 0
		})
	}
}
