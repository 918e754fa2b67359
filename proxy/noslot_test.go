package proxy

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestIdlePollsWithoutASlotShareOnePop(t *testing.T) {
	t.Parallel()
	pops, now := newEmptyPops(), time.Now()
	forwarded := func(key uint64, after time.Duration, want int) {
		t.Helper()
		got := 0
		for range 10 {
			if pops.due(key, now.Add(after)) {
				got++
			}
		}
		if got != want {
			t.Errorf("key %d after %v: %d of 10 polls are forwarded, want %d", key, after, got, want)
		}
	}
	forwarded(1, 0, 10)
	pops.add(uuid.New(), 1, now)
	for key := range uint64(2 * maxEmptyPops) { // another cluster's
		pops.add(uuid.Nil, 3+key, now)
	}
	forwarded(1, emptyRecheck/2, 0)
	forwarded(2, emptyRecheck/2, 10)
	forwarded(1, emptyRecheck, 1)
	forwarded(1, time.Minute, 10)
	pops.remove(1)
	forwarded(1, emptyRecheck, 10)
}

func TestAnAckGetsAReadyBatchWithoutASlot(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) { w.cluster.Limits.MaxParkedPops = one(int64(1)) },
		broker: brokerWithNext(bothFilled, func(ctx *fasthttp.RequestCtx) {
			_, _ = ctx.Conn().Read(make([]byte, 1)) // until the gateway gives the poll up
		}),
	})
	w.dial().send(w.head("GET", waiting))
	await(t, w.broker.seen)
	if r := w.ask(w.ackWithNext()); r.body != bothFilled {
		t.Errorf("got %d %s", r.StatusCode, r.body)
	}
}

func TestAPollWithoutASlotIsRefusedIfItsBrokerFails(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) { w.cluster.Limits.MaxParkedPops = one(int64(1)) },
		broker: func(ctx *fasthttp.RequestCtx) {
			if ctx.SetStatusCode(500); ctx.QueryArgs().GetBool("wait") {
				_, _ = ctx.Conn().Read(make([]byte, 1)) // until the gateway gives the poll up
			}
		},
	})
	w.dial().send(w.head("GET", waiting))
	await(t, w.broker.seen)
	w.ask(w.head("GET", waiting)).want(t, 429)
	await(t, w.broker.seen)
}

func TestPopKeyIgnoresLeases(t *testing.T) {
	t.Parallel()
	route, params, err := wire.Match("GET", []byte("/api/v1/pop/queue/q"))
	if err != nil {
		t.Fatal(err)
	}
	ex := &exchange{cluster: new(plans.Cluster), route: route, params: params, pop: wire.PopQuery{Leases: 64}}
	asked := ex.popKey()
	if ex.pop.Leases = 10; ex.popKey() != asked {
		t.Error("the key changes when the plan lowers the number of leases")
	}
}
