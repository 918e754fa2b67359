package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// retriedPush returns a push whose retries the waitlist recognises.
func retriedPush(n int) *Request {
	req := push(n)
	req.Fingerprint = uint64(n)
	return req
}

// wantWait sends a request and checks its Retry-After. Zero means that it must be admitted.
func wantWait(t *testing.T, g *Limiter, c *plans.Cluster, req *Request, at, want time.Duration) Report {
	t.Helper()
	report, err := send(g, c, req, stored, start.Add(at))
	if (err == nil) != (want == 0) || err != nil && (err.RetryAfter-want).Abs() > time.Millisecond {
		t.Fatalf("at %v: got %#v, want a wait of %v", at, err, want)
	}
	return report
}

// eachBackend runs a test on one local limiter, and on two that share a Redis.
func eachBackend(t *testing.T, test func(t *testing.T, a, b *Limiter)) {
	t.Parallel()
	for name, n := range map[string]int{"local": 1, "redis": 2} {
		limiters := gatewaysOf(t, n)
		t.Run(name, func(t *testing.T) { test(t, limiters[0], limiters[n-1]) })
	}
}

func TestDeliveriesDoNotLowerTheProducersShare(t *testing.T) {
	eachBackend(t, func(t *testing.T, a, b *Limiter) {
		c := clusterWith(messageRate(20, 100))
		deliver := func(at time.Duration) {
			if _, err := send(b, c, pop(), delivered(1000), start.Add(at)); err != nil {
				t.Fatal(err)
			}
		}
		deliver(0)
		wantWait(t, a, c, retriedPush(10), 0, 2*time.Second)
		deliver(time.Second)
		wantWait(t, b, c, retriedPush(10), 2*time.Second, 0)

		// The share holds at most a burst, takes refunds, and is what the headers describe.
		deliver(time.Minute)
		a.Refund(admit(t, a, c, push(50), start.Add(time.Minute)), start.Add(time.Minute))
		if r := wantWait(t, a, c, retriedPush(90), time.Minute, 0); r.Remaining != 10 || r.Reset > r.Window {
			t.Errorf("got %+v, want 10 remaining and no debt", r)
		}
		wantWait(t, a, c, retriedPush(15), time.Minute, time.Second)

		// An unused share closes.
		deliver(time.Hour)
		wantWait(t, a, c, retriedPush(5), time.Hour, time.Second)
	})
}

func TestDeliveriesOfABurstAreNotTakenForABacklog(t *testing.T) {
	eachBackend(t, func(t *testing.T, a, b *Limiter) {
		c := clusterWith(messageRate(20, 100))
		wantWait(t, a, c, retriedPush(80), 0, 0)
		wantWait(t, a, c, retriedPush(60), 0, 2*time.Second)
		if _, err := send(a, c, pop(), delivered(80), start); err != nil {
			t.Fatal(err)
		}
		wantWait(t, a, c, retriedPush(60), 2*time.Second, 4*time.Second) // the share would need 12 seconds
		wantWait(t, b, c, retriedPush(60), 6*time.Second, 0)
	})
}

func TestConsumersLeaveTheProducersShareOfRequests(t *testing.T) {
	eachBackend(t, func(t *testing.T, a, b *Limiter) {
		c, ack := clusterWith(requestRate(4, 8)), &Request{Cost: wire.CostSettle}
		for range 16 {
			wantWait(t, b, c, ack, 0, 0)
		}
		wantWait(t, a, c, retriedPush(1), 0, time.Second)
		for range 3 {
			wantWait(t, b, c, ack, time.Second, 0)
		}
		wantWait(t, b, c, ack, time.Second, time.Second/3)
		wantWait(t, b, c, retriedPush(1), time.Second, 0)
	})
}

func TestTheShareDoesNotForgiveAnOverdraft(t *testing.T) {
	eachBackend(t, func(t *testing.T, a, b *Limiter) {
		c, large := clusterWith(messageRate(20, 100)), retriedPush(500)
		large.Overdraft = true
		wantWait(t, a, c, large, 0, 0)
		wantWait(t, b, c, retriedPush(20), 0, 21*time.Second)
		wantWait(t, a, c, retriedPush(20), 20*time.Second, time.Second)
		wantWait(t, b, c, retriedPush(20), 21*time.Second, 0)
	})
}
