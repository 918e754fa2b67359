package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const mib = 1 << 20

func byteRate(rate, burst float64) func(*plans.Limits) {
	return func(l *plans.Limits) { l.BytesPerSecond, l.BytesBurst = &rate, &burst }
}

func kafkaBytes(n int64, overdue bool) *Request {
	req := bytesOf(n)
	req.Overdraft, req.Overdue, req.Fingerprint = true, overdue, 1
	return req
}

func TestTheByteRateTakesAllOrNothing(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(messageRate(0.001, 3), byteRate(50*mib, 100*mib)))
		g.Refund(admit(t, g, c, bytesOf(100*mib), start), start)
		admit(t, g, c, bytesOf(90*mib), start)
		wait := refused(t, g, c, bytesOf(35*mib), start, wire.RateLimited, plans.LimitBytes).RetryAfter
		if wait != 500*time.Millisecond {
			t.Fatalf("the wait is %v, want 500ms", wait)
		}
		_ = refused(t, g, c, bytesOf(35*mib), start.Add(wait-time.Microsecond), wire.RateLimited, plans.LimitBytes)
		admit(t, g, c, bytesOf(35*mib), start.Add(wait))
		admit(t, g, c, bytesOf(1), start.Add(time.Second)) // the refusals have taken no message
		_ = refused(t, g, c, bytesOf(100*mib), start.Add(time.Second), wire.RateLimited, plans.LimitMessages)
	})
}

func TestOnlyPushedPayloadsTakeBytes(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, key := clusterWith(byteRate(0, 0)), keyWith(byteRate(0, 0))
		for _, cost := range []wire.Cost{wire.CostRequest, wire.CostDelivery, wire.CostSettle, wire.CostReplay, wire.CostConfigure} {
			g.Settle(admit(t, g, c, by(key, probe(cost)), start), Outcome{Delivered: 5}, start)
		}
		admit(t, g, c, &Request{Cost: wire.CostRequest, KVWrites: 1, BodyBytes: 1000}, start)
		_ = refused(t, g, c, bytesOf(1), start, wire.QuotaExceeded, plans.LimitBytes)

		longID := bytesOf(1000)
		longID.PayloadBytes, longID.IDBytes = 1400, 400
		admit(t, g, clusterWith(byteRate(1, 1000)), longID, start)
	})
}

func TestACycleTakesAtMostTheByteBurst(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		cycle := func() *Request { return &Request{Cost: wire.CostMessages, PayloadBytes: 5000, Indivisible: true} }
		c, key, rule := clusterWith(byteRate(100, 1000)), keyWith(byteRate(100, 500)), keyWith(byteRate(100, 200))
		admit(t, g, c, byRules(cycle(), key, rule), start)
		if wait := refused(t, g, c, cycle(), start, wire.RateLimited, plans.LimitBytes).RetryAfter; wait != 10*time.Second {
			t.Fatalf("the wait is %v, want 10s", wait)
		}
		_ = refused(t, g, c, by(key, bytesOf(1)), start, wire.RateLimited, plans.LimitKeyBytes)
		_ = refused(t, g, c, byRules(bytesOf(1), keyWith(), rule), start, wire.RateLimited, plans.LimitKeyBytes)
		admit(t, g, c, byRules(cycle(), key, rule), start.Add(10*time.Second))
		_ = refused(t, g, clusterWith(byteRate(0, 0)), cycle(), start, wire.QuotaExceeded, plans.LimitBytes)
	})
}

func TestAKeysUnsetByteBurstFitsTheLargestPayload(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		payload := func(n int64) func(*plans.Limits) { return func(l *plans.Limits) { l.MaxPayloadBytes = &n } }
		c, key := clusterWith(payload(1000)), keyWith(func(l *plans.KeyLimits) { l.BytesPerSecond = new(10.0) })
		admit(t, g, c, by(key, bytesOf(1000)), start)
		_ = refused(t, g, c, by(key, bytesOf(1001)), start, wire.BatchExceedsBurst, plans.LimitKeyBytes)
		c = edited(c, payload(3000))
		_ = refused(t, g, c, by(key, bytesOf(3000)), start, wire.RateLimited, plans.LimitKeyBytes)
		admit(t, g, c, by(key, bytesOf(3000)), start.Add(300*time.Second))
	})
}

func TestGatewaysLeaseAndShareTheByteRate(t *testing.T) {
	t.Parallel()
	gateways, c := gatewaysOf(t, 2), clusterWith(byteRate(1, 20*mib))
	leased := 0
	for i := range 40 {
		g := gateways[i%2]
		adm := admit(t, g, c, bytesOf(100<<10), start)
		if adm.leased {
			leased++
		}
		g.Settle(adm, stored, start)
		heard(g)
	}
	if leased < 20 {
		t.Errorf("leases paid for %d of 40 pushes", leased)
	}
	admit(t, gateways[0], c, bytesOf(20*mib-4000<<10), start) // recalls the leases
	_ = refused(t, gateways[1], c, bytesOf(1), start, wire.RateLimited, plans.LimitBytes)
}

func TestAPushWaitsForTheByteRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(byteRate(1000, 1000))
		admit(t, g, c, bytesOf(1000), start)
		req := bytesOf(200)
		req.Fingerprint, req.DelayUntil = 1, start.Add(time.Second)
		_, report, _ := g.Admit(c, req, start)
		if req.Delay = report.Delay; req.Delay == nil || req.Delay.Sleep != 200*time.Millisecond {
			t.Fatalf("the delay is %+v, want 200ms", req.Delay)
		}
		admit(t, g, c, req, start.Add(req.Delay.Sleep))
	})
}

// Of 10,000 bytes, 610 put the bucket a minute into debt. The rest delays only the next such batch.
func TestAKafkaBatchOverdrawsTheByteRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(byteRate(10, 20))
		admit(t, g, c, kafkaBytes(10_000, false), start)
		if wait := refused(t, g, c, bytesOf(10), start, wire.RateLimited, plans.LimitBytes).RetryAfter; wait != time.Minute {
			t.Fatalf("a push waits %v, want a minute", wait)
		}
		// Pushes keep the bucket from filling, so only instalments repay the excess.
		for second := 60; ; second++ {
			now := start.Add(time.Duration(second) * time.Second)
			if _, _, err := g.Admit(c, kafkaBytes(10_000, false), now); err == nil {
				if second < 999 {
					t.Fatalf("the next batch passed after %d seconds, before the first was paid for", second)
				}
				return
			}
			_, _, _ = g.Admit(c, bytesOf(10), now)
			if second > 2500 {
				t.Fatal("the excess is never repaid")
			}
		}
	})
}

func TestOverdueBatchesOverdrawAMinuteOfTheByteRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, key := clusterWith(byteRate(mib, 16*mib)), keyWith(byteRate(1000, 2000))
		admit(t, g, c, by(key, kafkaBytes(62_001, true)), start)
		_ = refused(t, g, c, by(key, kafkaBytes(1, true)), start, wire.RateLimited, plans.LimitKeyBytes)
		admit(t, g, c, kafkaBytes((16+60+1)*mib-62_001, true), start)
		admit(t, g, c, kafkaBytes(1, true), start)
		_ = refused(t, g, c, kafkaBytes(1, true), start, wire.RateLimited, plans.LimitBytes)
		admit(t, g, c, bytesOf(16*mib), start) // other producers are not delayed
	})
}
