package proxy

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
)

func TestHealthKnowsARefusedKeyBeforeTheFirstRequest(t *testing.T) {
	t.Parallel()
	w := setup(t, options{address: rawBroker(t, func(c net.Conn, r *http.Request, _ string) bool {
		answerJSON(c, "200 OK", "{}")
		return true
	}), contents: func(w *world) {
		b := newScripted(t, nil)
		b.wary.Store(true)
		w.other.Cell = "c2"
		w.contents.Cells = append(w.contents.Cells, &plans.Cell{Slug: "c2", BaseURL: "http://" + b.address, Status: "active"})
	}})
	testkit.Eventually(t, testkit.Patience, "the verdict", func() bool {
		fact, _ := w.gateway.Health()["brokers"](context.Background())
		return strings.Contains(fact, "cell c2") && !strings.Contains(fact, "cell c1")
	})
}

func TestHealthCountsOneClusterAsOne(t *testing.T) {
	t.Parallel()
	for want, contents := range map[string]func(*world){
		", 1 cluster":  func(w *world) { w.contents.Clusters = w.contents.Clusters[:1] },
		", 2 clusters": nil,
	} {
		w := setup(t, options{contents: contents})
		if fact, err := w.gateway.Health()["snapshot"](t.Context()); err != nil || !strings.HasSuffix(fact, want) {
			t.Errorf("got %q, %v; want …%s", fact, err, want)
		}
	}
}

func TestHealthNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	ask := func(part string) error {
		_, err := w.gateway.Health()[part](context.Background())
		return err
	}
	testkit.Eventually(t, testkit.Patience, "the service", func() bool { return ask("gateway") == nil })
	for _, part := range []string{"snapshot", "brokers"} {
		if err := ask(part); err != nil {
			t.Errorf("%s: %v", part, err)
		}
	}
	w.broker.unready.Store(true)
	testkit.Eventually(t, testkit.Patience, "unready brokers", func() bool { return !w.gateway.pools.All()[0].Available(upstream.NeedReady) })
	if err := ask("brokers"); err != nil {
		t.Errorf("an unavailable database makes the gateway unready: %v", err)
	}
	w.broker.unready.Store(false)
	testkit.Eventually(t, testkit.Patience, "ready brokers", func() bool { return w.gateway.pools.All()[0].Available(upstream.NeedReady) })
	w.broker.wary.Store(true)
	if r := w.ask(w.push(aPush)); r.StatusCode != 502 {
		t.Errorf("a broker that refuses the gateway's key: got %d %q", r.StatusCode, r.body)
	}
	if err := ask("brokers"); err == nil || !strings.Contains(err.Error(), "key") {
		t.Errorf("brokers refuse the gateway's key, but: %v", err)
	}
	w.broker.wary.Store(false)
	testkit.Eventually(t, testkit.Patience, "trust", func() bool { return ask("brokers") == nil })
	w.broker.dead.Store(true)
	testkit.Eventually(t, testkit.Patience, "dead brokers", func() bool { return ask("brokers") != nil })
	w.stop()
	if err := await(t, w.stopped); err != nil {
		t.Errorf("run: %v", err)
	}
	w.stopped <- nil
	if ask("gateway") == nil {
		t.Error("a gateway that has drained is healthy")
	}
}
