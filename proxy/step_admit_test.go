package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/hangups"
	"github.com/queengate/queengate/plans"
)

const delayedGauge = "queengate_quota_delayed_requests"

// delayedPush returns a gateway and the connection of a push that would wait there for 24 seconds.
func delayedPush(t *testing.T) (*world, *wireConn) {
	// A gateway that stops keeps the push for half of DrainTime.
	w := setup(t, options{config: func(c *Config) { c.DrainTime = 10 * time.Second }, contents: func(w *world) {
		l := &w.cluster.Limits
		l.RequestsPerSecond, l.RequestsBurst, l.MaxDelayMillis = one(1.0/24), one(1.0), one(int64(25_000))
	}})
	w.wantStatus(w.ask(w.push(aPush)), 201)
	c := w.dial()
	c.send(w.push(aPush))
	w.awaitDelayed(1)
	return w, c
}

func (w *world) awaitDelayed(n float64) {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "delayed requests", func() bool { return w.family(delayedGauge).GetMetric()[0].GetGauge().GetValue() == n })
}

func (w *world) wantStatus(r reply, status int) {
	w.t.Helper()
	if r.StatusCode != status {
		w.t.Fatalf("got %d %q, want %d", r.StatusCode, r.body, status)
	}
}

func TestADelayedPush(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*world, *wireConn){
		"passes when the limit is raised": func(w *world, c *wireConn) {
			w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits.RequestsPerSecond = one(100.0) })
			w.wantStatus(c.read(), 201)
			c.send(w.push(aPush))
			w.wantStatus(c.read(), 201)
		},
		"is refused when its key loses the scope": func(w *world, c *wireConn) {
			w.change(func(_ *plans.Cluster, k *plans.Key) { k.Scopes = plans.ScopeRead })
			w.wantStatus(c.read(), 403)
		},
		"is refused when the gateway stops": func(w *world, c *wireConn) {
			w.stop()
			w.wantStatus(c.read(), 503)
		},
		"is dropped when its client hangs up": func(w *world, c *wireConn) {
			c.giveUp()
			w.wantWithdrawn(c.read())
			if w.awaitDelayed(0); len(w.broker.seen) != 1 {
				w.t.Errorf("%d pushes reached the broker, want 1", len(w.broker.seen))
			}
		},
		"leaves no time for the next: 429, or 204 for a waiting pop": func(w *world, c *wireConn) {
			defer c.giveUp() // or the gateway would wait for the push when it stops
			w.wantStatus(w.ask(w.push(aPush)), 429)
			w.wantStatus(w.ask(w.head("GET", "/api/v1/pop/queue/q")), 429)
			w.wantStatus(w.ask(w.head("GET", waiting)), 204)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(delayedPush(t))
		})
	}
}

func TestADelayedPushOfAClientThatClosesItsSendingSideIsStored(t *testing.T) {
	t.Parallel()
	w, first := delayedPush(t)
	first.giveUp()
	w.awaitDelayed(0)
	c := w.dial()
	c.send(w.push(aPush))
	c.closeWrite()
	w.awaitDelayed(1)
	hangups.AwaitWatch()
	w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits.RequestsPerSecond = one(100.0) })
	w.wantStatus(c.read(), 201)
}

func TestDelaysLeaveRoomInTheByteBudget(t *testing.T) {
	t.Parallel()
	w, c := delayedPush(t)
	c.giveUp()
	w.awaitDelayed(0)
	budget := w.gateway.budget
	budget.Take(w.gateway.loads.Cluster(w.cluster.ID), budget.Share()/4*3)
	defer budget.Release(w.gateway.loads.Cluster(w.cluster.ID), budget.Share()/4*3)
	w.wantStatus(w.ask(w.push(aPush)), 429)
}

func TestA403StaysA403(t *testing.T) {
	t.Parallel()
	for code, block := range map[string]func(*plans.Cluster){
		"push_blocked":   func(c *plans.Cluster) { c.Status = plans.PushBlocked },
		"quota_exceeded": func(c *plans.Cluster) { c.Limits.MonthlyMessages = one(int64(0)) },
	} {
		w := setup(t, options{contents: func(w *world) { block(w.cluster) }})
		c := w.dial()
		for i := range 200 {
			c.send(w.push(aPush))
			if r := c.read(); r.StatusCode != 403 || r.code() != code {
				t.Fatalf("push %d: got %d %q, want 403 %s", i, r.StatusCode, r.body, code)
			}
		}
	}
}

func TestKeyLimitsApplyToTransactions(t *testing.T) {
	t.Parallel()
	w := setup(t, options{broker: answering("2"), contents: func(w *world) {
		w.contents.Keys[0].Limits = &plans.KeyLimits{MessagesPerSecond: one(0.001), MessagesBurst: one(3.0)}
	}})
	w.wantStatus(w.ask(w.transaction(transactionOf(2, 0))), 200)
	r := w.ask(w.transaction(transactionOf(2, 0)))
	w.wantStatus(r, 429)
	if policy := r.Header.Get("RateLimit-Policy"); !strings.HasPrefix(policy, `"key_msgs"`) || !strings.HasSuffix(policy, `;qu="messages"`) {
		t.Errorf("RateLimit-Policy: %s", policy)
	}
}
