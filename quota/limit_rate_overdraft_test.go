package quota

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func overdraft(messages int) *Request {
	req := push(messages)
	req.Overdraft = true
	return req
}

func TestOverdraft(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(messageRate(10, 20), func(l *plans.Limits) { l.MaxBatchItems = new(int64(5)) }))
		admit(t, g, c, overdraft(11), start)
		_ = refused(t, g, c, overdraft(610), start, wire.RateLimited, plans.LimitMessages) // less than half the burst is left
		later := start.Add(100 * time.Millisecond)
		admit(t, g, c, overdraft(610), later)
		_ = refused(t, g, c, push(1), later.Add(time.Minute), wire.RateLimited, plans.LimitMessages)
		admit(t, g, c, push(1), later.Add(time.Minute+100*time.Millisecond))
	})
}

// Of 10,000 messages, 610 put the bucket a minute into debt. The other 9,390 delay only the next batch of over 610.
func TestOnlyHugeBatchesWaitForMoreThanAMinute(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(messageRate(10, 20))
		wantWait := func(req *Request, now time.Time, want time.Duration) {
			t.Helper()
			if got := refused(t, g, c, req, now, wire.RateLimited, plans.LimitMessages).RetryAfter; got != want {
				t.Fatalf("%d messages must wait %v, want %v", req.Messages, got, want)
			}
		}
		g.Refund(admit(t, g, c, overdraft(50_000), start), start) // a failed push leaves no debt
		admit(t, g, c, overdraft(10_000), start)
		c = edited(c, messageRate(10, 20)) // a new snapshot forgives nothing
		wantWait(overdraft(611), start, 999*time.Second)
		wantWait(push(10), start, time.Minute)
		admit(t, g, c, push(10), start.Add(time.Minute))
		admit(t, g, c, overdraft(610), start.Add(2*time.Minute))
		wantWait(overdraft(611), start.Add(1060*time.Second), time.Second) // the other two took 62 seconds of the rate
		admit(t, g, c, overdraft(611), start.Add(1061*time.Second))
	})
}

// HTTP pushes ask for twice the rate, or consumers keep the bucket in debt, so it is never full.
func TestHugeBatchPassesOnABusyCluster(t *testing.T) {
	conformEach(t, func(t *testing.T, newLedger newLedger) {
		for _, consuming := range []bool{false, true} {
			g, c := newLedger(t, new(fakeLister)), clusterWith(messageRate(10, 20))
			admit(t, g, c, overdraft(1200), start)
			second, others := overdraft(1200), 0
			second.Fingerprint = 1
			for now, retryAt := start, start; ; now = now.Add(time.Second) {
				if now.Sub(start) > 15*time.Minute {
					t.Fatalf("consuming %t: the second batch still waits", consuming)
				}
				if !now.Before(retryAt) {
					_, _, err := g.Admit(c, second, now)
					if err == nil {
						break
					}
					retryAt = now.Add(min(err.RetryAfter, 30*time.Second)) // the longest throttle time
				}
				if consuming {
					if adm, _, err := g.Admit(c, &Request{Cost: wire.CostDelivery}, now); err == nil {
						g.Settle(adm, Outcome{Delivered: 20}, now)
						others++
					}
				}
				for i := 0; i < 4 && !consuming; i++ {
					if adm, _, err := g.Admit(c, push(5), now); err == nil {
						g.Settle(adm, Outcome{}, now)
						others++
					}
				}
			}
			if others == 0 {
				t.Errorf("consuming %t: no other request has passed", consuming)
			}
		}
	})
}

// Two gateways admit pushes and Kafka batches of all sizes, while the plan is edited and idle state is dropped.
func TestOverdraftsStayWithinTheRateTheBurstAndOneRequest(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	rapid.Check(t, func(t *rapid.T) {
		const rate, burst = 10, 20
		limiters := []*Limiter{a, b}
		if rapid.Bool().Draw(t, "without Redis") {
			limiters = []*Limiter{testLimiter()}
		}
		c, now := clusterWith(messageRate(rate, burst)), start
		ahead, largest := 0.0, 0 // ahead is the most by which any period up to now exceeds the rate
		for range 60 {
			pause := time.Duration(rapid.SampledFrom([]int{0, 1, 2, 30, 61, 400}).Draw(t, "seconds")) * time.Second
			now, ahead = now.Add(pause), max(0, ahead-rate*pause.Seconds())
			g, req := limiters[rapid.IntRange(0, len(limiters)-1).Draw(t, "gateway")], push(rapid.IntRange(1, burst).Draw(t, "push"))
			if rapid.Bool().Draw(t, "Kafka") {
				req = overdraft(rapid.SampledFrom([]int{5, 300, 610, 611, 2000, 9000}).Draw(t, "batch"))
				req.Fingerprint = rapid.Uint64Range(0, 2).Draw(t, "fingerprint")
			}
			if rapid.Bool().Draw(t, "edit") {
				c = edited(c, messageRate(rate, burst))
			}
			g.Sweep(now)
			adm, _, err := g.Admit(c, req, now)
			if err != nil {
				if err.Code != wire.RateLimited {
					t.Fatal(err)
				}
				continue
			}
			g.Settle(adm, Outcome{}, now)
			ahead, largest = ahead+float64(req.Messages), max(largest, req.Messages)
			if ahead > float64(burst+largest) {
				t.Fatalf("%v messages beyond the rate; the largest request had %d", ahead, largest)
			}
		}
	})
}

func TestGatewaysShareAnOverdraft(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	c := clusterWith(messageRate(10, 20))
	admit(t, a, c, overdraft(320), start)
	if err := refused(t, b, c, overdraft(10), start, wire.RateLimited, plans.LimitMessages); err.RetryAfter != 31*time.Second {
		t.Errorf("the other gateway asks for a wait of %v, want 31s", err.RetryAfter)
	}
}

func TestHugeBatchNeedsRoomInStorage(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(messageRate(10, 20), func(l *plans.Limits) { l.MaxRetainedBytes = new(int64(3000)) }))
		if err := g.EnsureLoaded(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		_ = refused(t, g, c, overdraft(1101), start, wire.StorageQuotaExceeded, plans.LimitStorage) // of three bytes each
		admit(t, g, c, overdraft(1100), start)
	})
}

func overdue(messages int) *Request {
	req := overdraft(messages)
	req.Overdue = true
	req.Fingerprint = 1
	return req
}

// The limit is a minute of the rate and 10,000 messages, so 10,600.
func TestOverdueBatchesPassUpToTheirLimit(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(messageRate(10, 20))
		admit(t, g, c, overdraft(320), start)
		g.Refund(admit(t, g, c, overdue(50_000), start), start) // a failed push leaves no debt
		_, report, err := g.Admit(c, overdue(10_300), start)
		if debt := report.Reset - report.Window; err != nil || debt != 1060*time.Second {
			t.Fatalf("the debt is %v, want 1060s; error %v", debt, err)
		}
		admit(t, g, c, overdue(10), start)
		_ = refused(t, g, c, overdue(1), start, wire.RateLimited, plans.LimitMessages)
		admit(t, g, c, overdue(1), start.Add(time.Second))
		admit(t, g, c, push(1), start.Add(31*time.Second)) // other producers wait only for the first batch
	})
}

// kafkajs sends a request for each concurrent call.
func TestOverdueBatchesOverdrawAMinuteOfTheRequestRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(requestRate(1, 1))
		admit(t, g, c, overdraft(1), start)
		for range overdraftSeconds + 1 {
			admit(t, g, c, overdue(1), start)
		}
		_ = refused(t, g, c, overdue(1), start, wire.RateLimited, plans.LimitRequests)
		admit(t, g, c, push(1), start.Add(time.Second))
	})
}

// Clients that reconnect, to any gateway, mark every batch as overdue while others push at the rate.
func TestOverdueBatchesStayWithinTheStatedOverdraft(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	rapid.Check(t, func(t *rapid.T) {
		const rate, burst = 10, 20
		const overdraftLimit = 2*burst + 2*overdraftSeconds*rate + 10_000
		c, now := clusterWith(messageRate(rate, burst)), start
		ahead, largest := 0.0, 0
		for range 60 {
			pause := time.Duration(rapid.SampledFrom([]int{0, 0, 1, 30, 61}).Draw(t, "seconds")) * time.Second
			now = now.Add(pause)
			ahead = max(0, ahead-rate*pause.Seconds())
			g := []*Limiter{a, b}[rapid.IntRange(0, 1).Draw(t, "gateway")]
			req := overdue(rapid.SampledFrom([]int{1, 300, 610, 2000}).Draw(t, "batch"))
			req.Overdue = rapid.Bool().Draw(t, "overdue")
			adm, _, err := g.Admit(c, req, now)
			if err != nil {
				continue
			}
			g.Settle(adm, Outcome{}, now)
			ahead += float64(req.Messages)
			largest = max(largest, req.Messages)
			if ahead > float64(overdraftLimit+largest) {
				t.Fatalf("%v messages beyond the rate; the largest request had %d", ahead, largest)
			}
		}
	})
}

// The key's overdraft is a minute of its own rate. The rest of the cluster's stays for the other producers.
func TestOverdueBatchesOverdrawAMinuteOfAKeysRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		for name, of := range map[string]func(*plans.Key, *Request) *Request{
			"a key":          by,
			"a further rule": func(k *plans.Key, req *Request) *Request { return byRules(req, keyWith(), k) },
		} {
			t.Log(name)
			c, key := clusterWith(messageRate(20, 100)), keyWith(keyMessages(1, 50))
			admit(t, g, c, of(key, overdraft(50)), start)
			admit(t, g, c, of(key, overdue(50)), start)
			admit(t, g, c, of(key, overdue(50)), start)
			_ = refused(t, g, c, of(key, overdue(50)), start, wire.RateLimited, plans.LimitKeyMessages)
			admit(t, g, c, overdue(11_100), start)
			admit(t, g, c, overdue(100), start)
			_ = refused(t, g, c, overdue(1), start, wire.RateLimited, plans.LimitMessages)
		}
	})
}

// The batch takes over five hours of the key's rate, and dropping idle state must not forgive that.
func TestAKeyRepaysAHugeBatchBeforeItsNext(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, key := clusterWith(messageRate(1000, 2000)), keyWith(keyMessages(1, 50))
		g.Settle(admit(t, g, c, by(key, overdraft(20_000)), start), Outcome{}, start)
		later := start.Add(5 * time.Hour)
		g.(*Limiter).Sweep(later)
		_ = refused(t, g, c, by(key, overdraft(20_000)), later, wire.RateLimited, plans.LimitKeyMessages)
		_ = refused(t, g, c, by(key, overdue(1)), later, wire.RateLimited, plans.LimitKeyMessages)
		admit(t, g, c, by(key, overdraft(20_000)), later.Add(time.Hour))
	})
}
