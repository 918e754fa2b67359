//go:build long

package e2e

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// Workload W13 of the reliability harness has these outages under load, but does not check the exact responses.
func TestResponsesWhileTheCellDatabaseIsStopped(t *testing.T) {
	t.Parallel()
	testCellOutage(t, (*pgtest.Server).Stop, (*pgtest.Server).Start)
}

// A frozen database keeps its connections open, so no statement fails by itself.
func TestResponsesWhileTheCellDatabaseHangs(t *testing.T) {
	t.Parallel()
	testCellOutage(t, (*pgtest.Server).Freeze, (*pgtest.Server).Thaw)
}

func testCellOutage(t *testing.T, fail, repair func(*pgtest.Server)) {
	cell := pgtest.NewServer(t, nil)
	f := startFleet(t, 8, stack.Options{DSN: cell.DSN(), ControlDSN: pgtest.DSN(t)})
	api := f.api(0)
	wake := startPoll(t, api)
	api.Push(t, items("held", "p", "h", 1))
	held := api.Pop(t, "held?wait=true&timeout=20000&leaseSeconds=600&consumerGroup=g&subscriptionMode=all")
	if len(held.Messages) != 1 {
		t.Fatalf("pop: %+v", held)
	}
	checkGateways := func() {
		t.Helper()
		for _, g := range f.gateways {
			testkit.Eventually(t, testkit.Patience, "the gateway to see no ready broker", func() bool {
				if !f.isReady(g) {
					t.Fatal("a gateway is not ready, so its load balancer would send it no pushes to buffer")
				}
				return metric(t, "http://"+g.Ops+"/metrics", "queengate_proxy_broker_up", `probe="readyz"`) == 0
			})
		}
	}

	fail(cell)
	began := time.Now()
	if got := api.Push(t, items("quiet", "p", "early", 1))[0]; got.Status != "buffered" || time.Since(began) > 20*time.Second {
		t.Errorf("a push before the outage is detected: %+v after %v", got, time.Since(began))
	}
	checkGateways()
	f.duringOutage(held)
	checkGateways()

	repair(cell)
	f.awaitEmptySpools()
	wake()
	testkit.Eventually(t, testkit.Patience, "the gateway to see all brokers ready", func() bool {
		return int(metric(t, "http://"+f.gateways[0].Ops+"/metrics", "queengate_proxy_broker_up", `probe="readyz"`)) == len(f.brokers)
	})
	if got := api.Ack(t, "completed", "g", held.Messages...)[0]; !got.Success {
		t.Errorf("ack of a lease from before the outage: %+v", got)
	}
	f.consumed("held", "g")
	testkit.Eventually(t, testkit.Patience, "an empty pop that is not degraded", func() bool {
		r := api.Do(t, "GET", "/api/v1/pop/queue/quiet?consumerGroup=g", nil)
		return r.Status == http.StatusNoContent && r.Header.Get("X-Queen-Degraded") == ""
	})
	want := map[string]int{"early-0": 1, "q0-0": 1, "q0-1": 1, "q1-0": 1, "q1-1": 1}
	if got := f.stored("quiet"); !maps.Equal(got, want) {
		t.Errorf("stored %v, want %v", got, want)
	}
}

// duringOutage holds what single requests are answered, through either gateway, while the cell has no database.
func (f *fleet) duringOutage(held popAnswer) {
	t := f.t
	t.Helper()
	msg := held.Messages[0]
	for n := range f.gateways {
		r, err := f.call(t.Context(), n, "POST", "/api/v1/push", items("quiet", "p", fmt.Sprint("q", n), 2))
		if err != nil || r.status != http.StatusCreated {
			t.Fatalf("push: %v %d %s", err, r.status, r.body)
		}
		for _, res := range decode[[]pushResult](t, r.body) {
			if res.Status != "buffered" {
				t.Errorf("a push ended as %q", res.Status)
			}
		}

		r, err = f.call(t.Context(), n, "GET", "/api/v1/pop/queue/quiet?consumerGroup=g", nil)
		if err != nil || r.status != http.StatusNoContent || len(r.body) != 0 || r.header.Get("X-Queen-Degraded") == "" {
			t.Errorf("pop that does not wait: %v %d %q %v", err, r.status, r.body, r.header)
		}
		r, err = f.call(t.Context(), n, "GET", "/api/v1/pop/queue/quiet?consumerGroup=newest&conflation=true", nil)
		if err != nil || r.status != http.StatusOK || r.header.Get("X-Queen-Degraded") == "" || len(decode[popAnswer](t, r.body).Messages) != 0 {
			t.Errorf("pop of conflated messages: %v %d %q %v", err, r.status, r.body, r.header)
		}

		const wait = 1500 * time.Millisecond
		begin := time.Now()
		r, err = f.call(t.Context(), n, "GET", fmt.Sprintf("/api/v1/pop/queue/quiet?wait=true&timeout=%d&consumerGroup=g", wait.Milliseconds()), nil)
		if err != nil || r.status != http.StatusNoContent || len(r.body) != 0 {
			t.Errorf("waiting pop: %v %d %q", err, r.status, r.body)
		}
		// Brokers and gateways answer a little before the time, so that the answer is there in time.
		if took := time.Since(begin); took < wait*3/4 {
			t.Errorf("a waiting pop of %v ended after %v: its client would come back at once", wait, took)
		}

		for path, body := range map[string]any{
			"/api/v1/ack":       merge(ackOf(msg, "completed"), m{"consumerGroup": "g"}),
			"/api/v1/ack/batch": m{"acknowledgments": []m{ackOf(msg, "completed")}, "consumerGroup": "g"},
			"/api/v1/transaction": m{"operations": []m{
				{"type": "push", "items": []m{{"queue": "quiet", "partition": "p", "transactionId": "never", "payload": 1}}},
			}},
			"/api/v1/lease/" + held.LeaseID + "/extend": m{"seconds": 30},
		} {
			r, err := f.call(t.Context(), n, "POST", path, body)
			if err != nil {
				t.Fatal(err)
			}
			if e := r.refusal(t); r.status != http.StatusServiceUnavailable || e.Outcome != "none" || !e.Retryable || r.header.Get("Retry-After") == "" {
				t.Errorf("%s: got %d %s, want 503 with outcome none", path, r.status, r.body)
			}
		}
	}
}

func merge(a, b m) m {
	for k, v := range b {
		a[k] = v
	}
	return a
}

// TestTheControlDatabaseStops: gateways serve what they know from memory and, killed and started again, from their file;
// whom they do not know they refuse. What they counted of a month is not lost. A gateway that never knew anything says why
// it does not start. When the database is back it is followed again.
func TestTheControlDatabaseStops(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	control := pgtest.NewServer(t, nil)
	f := startFleet(t, 1, stack.Options{DSN: pgtest.DSN(t), ControlDSN: control.DSN()})
	var pushed int64
	push := func(n int, what string) (limit string) {
		t.Helper()
		r, err := f.call(t.Context(), n, "POST", "/api/v1/push", items("q", "p", what+fmt.Sprint(n), 1))
		if err != nil || r.status != http.StatusCreated {
			t.Errorf("%s, gateway %d: %v %d %s", what, n, err, r.status, r.body)
			return ""
		}
		pushed++
		return r.header.Get("X-Queen-Limit-Name")
	}
	serves := func(what string) {
		t.Helper()
		for n := range f.gateways {
			push(n, what)
		}
	}
	if _, err := f.db.Exec(t.Context(), "SELECT queengate.set_limit_override($1::uuid, $2)", f.cluster,
		strings.Replace(unlimited, `"monthly_msgs_quota":null`, `"monthly_msgs_quota":1000`, 1)); err != nil {
		t.Fatal(err)
	}
	for n := range f.gateways {
		tries := 0
		testkit.Eventually(t, testkit.Patience, "the allowance", func() bool {
			tries++
			return push(n, fmt.Sprint("allowance", tries)) == "month"
		})
	}
	away := func(want float64) {
		t.Helper()
		for _, g := range f.gateways {
			testkit.Eventually(t, 60*time.Second, fmt.Sprintf("the control database to be away: %v", want), func() bool {
				return metric(t, "http://"+g.Ops+"/metrics", "queengate_control_database_away") == want
			})
		}
	}
	serves("before")
	away(0)
	written := func(file string) {
		t.Helper()
		for _, g := range f.gateways {
			testkit.Eventually(t, 60*time.Second, file, func() bool {
				_, err := os.Stat(filepath.Join(g.Dir, file))
				return err == nil
			})
		}
	}
	written("control.book")
	f.db.Reset()
	control.Stop()
	away(1)
	serves("from memory")

	for n := range f.gateways {
		if r, err := f.call(t.Context(), n, "DELETE", "/api/v1/dlq?queue=q", nil); err != nil || r.status != http.StatusOK {
			t.Errorf("a purge without the control database: %v %d %s", err, r.status, r.body)
		}
	}
	written("audit.json")
	written("months.unsaved")
	began := time.Now()
	for _, g := range f.gateways {
		g.Kill()
		f.start(g)
	}
	if t.Failed() {
		t.FailNow()
	}
	t.Logf("both were killed and ready again within %v", time.Since(began))
	serves("from the file")
	away(1)
	for _, g := range f.gateways {
		if out := g.Output(); !strings.Contains(out, "starting from the last-known-good file") {
			t.Errorf("the start says nothing about the outage:\n%s", out)
		}
		for _, path := range []string{"/readyz", "/healthz"} {
			if text := read(t, "http://"+g.Ops+path); !strings.Contains(text, "unavailable since ") {
				t.Errorf("%s says nothing about the outage: %s", path, text)
			}
		}
		if age := metric(t, "http://"+g.Ops+"/metrics", "queengate_control_book_age_seconds"); age <= 0 {
			t.Errorf("age of the cache: %v", age)
		}
	}
	known := f.key
	f.key = "qk_live_" + strings.Repeat("A", 43)
	if r, err := f.call(t.Context(), 0, "POST", "/api/v1/push", items("q", "p", "x", 1)); err != nil || r.status != http.StatusUnauthorized {
		t.Errorf("an unknown key: %v %d %s", err, r.status, r.body)
	}
	f.key = known

	for rule, data := range map[string]string{"no data folder": "off", "a new data folder": t.TempDir()} {
		g := f.stack.NewGateway(t)
		g.Args = []string{"--http", g.Addr, "--https", "off", "--data", data}
		if err := g.TryStart(t); err == nil {
			t.Errorf("%s: the gateway started", rule)
		} else if !strings.Contains(err.Error(), "postgres.control_dsn") || !strings.Contains(err.Error(), "ended before it was ready") {
			t.Errorf("%s: %v", rule, err)
		}
	}

	control.Start()
	away(0)
	serves("again")
	testkit.Eventually(t, testkit.Patience, "the month to be saved, of every life", func() bool {
		var saved int64
		if err := f.db.QueryRow(t.Context(), "SELECT coalesce(sum(messages), 0)::bigint FROM queengate.usage_months").Scan(&saved); err != nil {
			t.Fatal(err)
		}
		if saved > pushed {
			t.Fatalf("%d messages were saved, and %d were pushed", saved, pushed)
		}
		return saved == pushed
	})
	testkit.Eventually(t, testkit.Patience, "the purges to be audited", func() bool {
		var saved int
		err := f.db.QueryRow(t.Context(), "SELECT count(*) FROM queengate.data_operations WHERE action = 'dead_letters_purged'").Scan(&saved)
		return err == nil && saved == len(f.gateways)
	})
	if _, err := f.db.Exec(t.Context(), "SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys"); err != nil {
		t.Fatal(err)
	}
	for n := range f.gateways {
		testkit.Eventually(t, testkit.Patience, "the revocation", func() bool {
			r, err := f.call(t.Context(), n, "POST", "/api/v1/push", items("q", "p", "y", 1))
			return err == nil && r.status == http.StatusUnauthorized
		})
	}
	// And the file does not revive it.
	control.Stop()
	f.gateways[0].Kill()
	if err := f.gateways[0].TryStart(t); err != nil {
		// It was killed before the file without the key was written: there is none then.
		if !strings.Contains(err.Error(), "no such file") {
			t.Error(err)
		}
		return
	}
	if r, err := f.call(t.Context(), 0, "POST", "/api/v1/push", items("q", "p", "z", 1)); err != nil || r.status != http.StatusUnauthorized {
		t.Errorf("the file revived a revoked key: %v %d %s", err, r.status, r.body)
	}
}

// read returns what a URL answers.
func read(t *testing.T, url string) string {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
