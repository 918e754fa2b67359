package quota

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// onePeer reports another running gateway without Redis.
type onePeer struct{}

func (onePeer) Announce(context.Context, string, string) ([]meter.Peer, error) {
	return []meter.Peer{{Redis: meter.NoRedis, Overlaps: true}}, nil
}

func (onePeer) Retire(context.Context, string) error { return nil }

func oneOfTwo(t *testing.T, options ...Option) *Limiter {
	g := testLimiter(append(options, WithPeers(onePeer{}))...)
	g.countPeers(t.Context())
	return g
}

func TestAGatewayWithoutRedisEnforcesItsShare(t *testing.T) {
	t.Parallel()
	t.Run("of a rate and its burst", func(t *testing.T) {
		g, c := oneOfTwo(t), clusterWith(messageRate(10, 20))
		admit(t, g, c, push(10), start)
		e := refused(t, g, c, push(5), start, wire.RateLimited, plans.LimitMessages)
		if e.RetryAfter != time.Second {
			t.Errorf("wait %v for 5 messages at 5 a second", e.RetryAfter)
		}
		admit(t, g, c, push(5), start.Add(e.RetryAfter))
	})
	t.Run("and admits a batch of the whole burst after its wait", func(t *testing.T) {
		g, c := oneOfTwo(t), clusterWith(messageRate(10, 20))
		e := refused(t, g, c, push(20), start, wire.RateLimited, plans.LimitMessages)
		admit(t, g, c, push(20), start.Add(e.RetryAfter))
		_ = refused(t, g, c, push(21), start.Add(time.Hour), wire.BatchExceedsBurst, plans.LimitMessages)
	})
	t.Run("of the poll slots", func(t *testing.T) {
		g, c := oneOfTwo(t), clusterWith(func(l *plans.Limits) { l.MaxParkedPops = new(int64(4)) })
		poll := waitingPop(start.Add(time.Minute))
		admit(t, g, c, poll, start)
		admit(t, g, c, poll, start)
		_ = refused(t, g, c, poll, start, wire.RateLimited, plans.LimitParked)
	})
	t.Run("of the storage, until a measurement shows room", func(t *testing.T) {
		g, c := oneOfTwo(t), clusterWith(func(l *plans.Limits) { l.MaxRetainedBytes = new(int64(600)) })
		g.Settle(admit(t, g, c, push(100), start), Outcome{Stored: true, StoredBytes: 300}, start)
		later := start.Add(refused(t, g, c, push(1), start, wire.RateLimited, plans.LimitStorage).RetryAfter)
		g.Measured(c, Usage{RetainedBytes: 300, ComputedAt: later})
		admit(t, g, c, push(1), later)
		g.Measured(c, Usage{RetainedBytes: 600, ComputedAt: later.Add(time.Second)})
		_ = refused(t, g, c, push(1), later.Add(time.Second), wire.StorageQuotaExceeded, plans.LimitStorage)
	})
}

func TestGatewaysWithoutRedisShareAMonthlyQuota(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	c := clusterWith(func(l *plans.Limits) { l.MonthlyMessages = new(int64(100)) })
	if _, err := pool.Exec(t.Context(), `SELECT queengate.create_cell('local', 'http://broker')`); err != nil {
		t.Fatal(err)
	}
	const create = `SELECT (queengate.bootstrap_tenant('acme', 'Acme', 'acme', 'free', 'local') ->> 'cluster_id')::uuid`
	if err := pool.QueryRow(t.Context(), create).Scan(&c.ID); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	options := []Option{WithMonthStore(meter.NewStore(pool)), WithClock(func() time.Time { return now })}
	gateways := []*Limiter{oneOfTwo(t, options...), oneOfTwo(t, options...)}
	admitted, exhausted := 0, 0
	for round := 0; exhausted < len(gateways); round++ {
		if round == 100 {
			t.Fatalf("%d messages admitted, and the quota is still not reported as used up", admitted)
		}
		exhausted = 0
		for _, g := range gateways {
			if err := g.EnsureLoaded(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			a, _, e := g.Admit(c, push(1), now)
			for ; e == nil; a, _, e = g.Admit(c, push(1), now) {
				admitted++
				g.Settle(a, Outcome{Stored: true}, now)
			}
			if e.Code != wire.RateLimited {
				exhausted++
			} else if e.RetryAfter != monthShareWait {
				t.Fatalf("%v: wait %v", e, e.RetryAfter)
			}
		}
		for _, g := range gateways {
			if err := g.SaveMonths(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		now = now.Add(time.Second)
	}
	if admitted < 100 || admitted >= 100+len(gateways) { // each may take the last message
		t.Errorf("%d messages admitted with a quota of 100", admitted)
	}
}

func TestASingleGatewayKeepsTheWholePlan(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	wantWholeBurst := func(t *testing.T, g *Limiter) {
		t.Helper()
		admit(t, g, clusterWith(messageRate(1, 20)), push(20), time.Now())
	}
	t.Run("after a crash", func(t *testing.T) {
		t.Parallel()
		peers := WithPeers(meter.NewStore(pgtest.New(t, migrations.Gateway)))
		testLimiter(peers).countPeers(t.Context())
		successor := testLimiter(peers)
		for range 2 {
			successor.countPeers(t.Context())
			wantWholeBurst(t, successor)
		}
	})
	t.Run("while its predecessor drains", func(t *testing.T) {
		t.Parallel()
		peers := WithPeers(meter.NewStore(pgtest.New(t, migrations.Gateway)))
		old, successor := runningLimiter(t, peers), runningLimiter(t, peers)
		divided := func() bool { return strings.Contains(successor.Summary(), "1/2") }
		testkit.Eventually(t, time.Minute, "the plan to be divided", divided)
		old.Drain()
		testkit.Eventually(t, 4*time.Second, "the whole plan, before the old gateway's entry expires", func() bool { return !divided() })
		wantWholeBurst(t, successor)
	})
}
