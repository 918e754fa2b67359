package quota

import (
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/wire"
)

// pushWithDelay sends the batches a millisecond apart and waits as a gateway does. It returns the indexes of the admitted
// ones in the order of admission. With consume, every message is delivered as soon as it is stored.
func pushWithDelay(t *testing.T, limiters []*Limiter, c *plans.Cluster, consume bool, batches ...int) (admitted []int) {
	var all crowd
	for i, n := range batches {
		g, req, arrival := limiters[i%len(limiters)], push(n), start.Add(time.Duration(i)*time.Millisecond)
		req.Fingerprint, req.DelayUntil = 1, arrival.Add(c.Limits.MaxDelay())
		var wake time.Time
		all = append(all, &caller{at: arrival, step: func(who *caller) {
			now := who.at
			if who.at = now.Add(10 * time.Millisecond); now.Before(wake) {
				select {
				case <-req.Delay.Turn:
				default:
					return
				}
			}
			report, err := send(g, c, req, stored, now)
			if report.Delay != nil {
				req.Delay, wake = report.Delay, now.Add(report.Delay.Sleep)
				return
			}
			if who.done = true; req.Delay != nil {
				if g.EndDelay(req.Delay, now); err != nil {
					t.Errorf("batch %d was delayed and then refused: %v", i, err)
				}
			}
			if err == nil {
				admitted = append(admitted, i)
			} else {
				g.CountRefusal(c, err, now)
			}
			if _, err := send(g, c, &Request{Cost: wire.CostDelivery, Fingerprint: 2}, Outcome{Delivered: n * int(flag(consume))}, now); err != nil {
				t.Errorf("a pop queues behind pushes: %v", err)
			}
		}})
	}
	all.run(start.Add(time.Hour))
	return admitted
}

func maxDelay(d time.Duration) func(*plans.Limits) {
	return func(l *plans.Limits) { l.MaxDelayMillis = new(d.Milliseconds()) }
}

func TestDelayedRequestsPassInArrivalOrder(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		limiters := gatewaysOf(t, n)
		c := clusterWith(limits(requestRate(100, 100), messageRate(10, 50), maxDelay(8*time.Second)))
		// Small batches do not overtake large ones. Batch 6 would have to wait for more than eight seconds.
		got := pushWithDelay(t, limiters, c, false, 50, 40, 3, 20, 3, 3, 50, 3)
		if want := []int{0, 1, 2, 3, 4, 5, 7}; !slices.Equal(got, want) {
			t.Errorf("%d gateways admitted %v, want %v", n, got, want)
		}
		if got := limiters[0].Status(t.Context(), c, start).Limits[limitMessages].Refused.Count; got != 1 {
			t.Errorf("%d gateways counted %d refusals, want 1", n, got)
		}
	}
}

func TestDeliveriesAreChargedAfterDelayedPushes(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		limiters := gatewaysOf(t, n)
		c := clusterWith(limits(messageRate(600, 2000), maxDelay(25*time.Second)))
		if got := pushWithDelay(t, limiters, c, true, slices.Repeat([]int{100}, 100)...); len(got) != 100 {
			t.Errorf("%d gateways admitted %d of 100 batches", n, len(got))
		}
		// 20,000 tokens take 30 seconds beyond the burst.
		limiters[0].Status(t.Context(), c, start.Add(29*time.Second))
		if level := limiters[0].shard(c.ID).all()[c.ID].acc.buckets[limitMessages].Level; level >= 0 {
			t.Errorf("%d gateways: the level is %d after 29 seconds, want a debt", n, level)
		}
	}
}

func TestDelayedRequestsAndTheirDeferredDebtAreBounded(t *testing.T) {
	t.Parallel()
	g, c := testLimiter(), clusterWith(limits(messageRate(10, 20), maxDelay(time.Minute)))
	delay := func() *Delay {
		req := push(1)
		req.Fingerprint, req.DelayUntil = 1, start.Add(time.Minute)
		_, report, _ := g.Admit(c, req, start)
		return report.Delay
	}
	admit(t, g, c, push(20), start)
	first := delay()
	if first == nil {
		t.Fatal("the first push is not delayed")
	}
	for range 3 {
		g.Settle(admit(t, g, c, pop(), start), Outcome{Delivered: 1000}, start)
	}
	acc := &first.ledger.acc
	if want := -acc.buckets[limitMessages].DebtFloor(); first.waiter.Debit != want {
		t.Errorf("the deferred debt is %d, want %d", first.waiter.Debit, want)
	}

	for len(acc.waitlist.Waiters) < waitlist.MaxWaiters-1 {
		acc.waitlist.Waiters = append(acc.waitlist.Waiters, new(waitlist.Waiter))
	}
	if delay() == nil || delay() != nil {
		t.Error("want the last place taken, and the next push refused")
	}
}
