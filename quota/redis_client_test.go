package quota

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/meter"
)

// runningLimiter returns a limiter that runs on the real clock until the test ends.
func runningLimiter(t *testing.T, options ...Option) *Limiter {
	g, done := testLimiter(options...), make(chan error)
	go func() { done <- g.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	return g
}

// awaitStatus waits until ok holds for every limiter.
func awaitStatus(t *testing.T, ok func(FleetStatus) bool, limiters ...*Limiter) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, g := range limiters {
		for !ok(g.FleetStatus()) {
			if time.Now().After(deadline) {
				t.Fatalf("the status stays %+v", g.FleetStatus())
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func healthy(gateways int) func(FleetStatus) bool {
	return func(s FleetStatus) bool { return s.Problem == "" && s.Gateways == gateways }
}

func reports(problem string) func(FleetStatus) bool {
	return func(s FleetStatus) bool { return strings.Contains(s.Problem, problem) }
}

// wantOneBurst offers a new cluster three bursts through the limiters, and returns it with how many requests were decided
// without Redis.
func wantOneBurst(t *testing.T, limiters ...*Limiter) (c *plans.Cluster, degraded int) {
	t.Helper()
	c = clusterWith(requestRate(0.001, 4))
	admitted := 0
	for i := range 12 {
		adm, report, _ := limiters[i%len(limiters)].Admit(c, &Request{Fingerprint: uint64(i + 1)}, time.Now())
		admitted, degraded = admitted+int(flag(adm != nil)), degraded+int(flag(report.Degraded))
	}
	if admitted != 4 {
		t.Fatalf("%d requests admitted, want the burst of 4", admitted)
	}
	return c, degraded
}

// allShardsServe reports whether the failover of a Redis Cluster has ended on every node. Each learns of it separately.
func allShardsServe(t *testing.T, addrs []string) bool {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})
	defer client.Close()
	for _, key := range []string{"b", "c", "a"} { // one in each third of the slots
		if client.Exists(t.Context(), key).Err() != nil {
			return false
		}
	}
	return true
}

func TestOnePlanIsEnforcedThroughAFailover(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, topology := range map[string]func(*testing.T) (explicit FleetOptions, entry, primary *redistest.Server){
		"Redis Cluster": func(t *testing.T) (FleetOptions, *redistest.Server, *redistest.Server) {
			nodes := redistest.NewCluster(t)
			return FleetOptions{Cluster: &redis.ClusterOptions{Addrs: []string{nodes[1].Addr()}}}, nodes[0], nodes[0]
		},
		"Sentinel": func(t *testing.T) (FleetOptions, *redistest.Server, *redistest.Server) {
			sentinel, primary := redistest.NewSentinel(t)
			o := &redis.FailoverOptions{MasterName: redistest.MasterName, SentinelAddrs: []string{sentinel.Addr()}}
			return FleetOptions{Sentinel: o}, sentinel, primary
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			explicit, entry, primary := topology(t)
			explicit.Budget = testBudget
			a := runningLimiter(t, WithFleet(explicit))
			b := runningLimiter(t, WithFleet(FleetOptions{Redis: &redis.Options{Addr: entry.Addr()}, Budget: testBudget}))
			shared := func() (c *plans.Cluster) {
				awaitStatus(t, healthy(2), a, b)
				for range 20 { // enough to reach every node
					var degraded int
					if c, degraded = wantOneBurst(t, a, b); degraded > 0 {
						t.Fatalf("%d requests decided without Redis: %v, %v", degraded, a.fleet().pipe.Failure(), b.fleet().pipe.Failure())
					}
				}
				return c
			}
			shared()
			primary.Kill()
			awaitStatus(t, func(FleetStatus) bool {
				for _, g := range []*Limiter{a, b} {
					admit(t, g, clusterWith(requestRate(1, 2)), pop(), time.Now()) // requests are served meanwhile
				}
				return a.fleet().pipe.Failure() != nil && b.fleet().pipe.Failure() != nil
			}, a)
			awaitStatus(t, func(FleetStatus) bool { return explicit.Cluster == nil || allShardsServe(t, explicit.Cluster.Addrs) }, a)
			c := shared()

			if err := b.Erase(context.Background(), c.ID); err != nil {
				t.Fatal(err)
			}
			if n, err := a.fleet().pipe.Client().Exists(t.Context(), a.fleet().keysOf(c.ID).buckets[limitRequests]).Result(); n != 0 || err != nil {
				t.Errorf("the bucket of an erased cluster: %d keys, %v", n, err)
			}
		})
	}
}

func TestConnectingIsNotLimitedByTheBudget(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	link := redistest.NewLink(t, redistest.New(t).Options())
	link.Slow(time.Second) // one round trip fits the budget; a handshake before it does not
	g := runningLimiter(t, WithFleet(FleetOptions{Redis: link.Options(), Budget: 2 * time.Second}))
	awaitStatus(t, func(FleetStatus) bool { return g.fleet().identity.Load() != 0 }, g)
	if _, report, err := g.Admit(clusterWith(requestRate(1, 1)), pop(), time.Now()); err != nil || report.Degraded {
		t.Fatalf("%+v, %v: %v", report, err, g.fleet().pipe.Failure())
	}
	link.Heal()
}

func TestAnEvictionPolicyIsReported(t *testing.T) {
	t.Parallel()
	server := redistest.New(t)
	g := newFleetWorld(t, server.Options(), false).limiter(nil)
	c := clusterWith(messageRate(1_000_000, 1_000_000))
	load := steady.Start(t, func() error {
		a, _, err := g.Admit(c, push(1), start)
		if err != nil {
			return err
		}
		g.Settle(a, stored, start)
		return nil
	})
	for _, test := range []struct {
		memory, policy string
		reported       bool
	}{{"0", "volatile-lru", false}, {"64mb", "volatile-lru", true}, {"64mb", "noeviction", false}} {
		server.Do("config", "set", "maxmemory", test.memory, "maxmemory-policy", test.policy)
		awaitStatus(t, func(FleetStatus) bool {
			g.fleet().checkEviction(t.Context())
			return reports("may evict")(g.FleetStatus()) == test.reported
		}, g)
	}
	load.FinishWithoutFailures()
}

func TestGatewaysCountEachOtherInTheDatabase(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pair := func(t *testing.T, addresses ...*redis.Options) (limiters []*Limiter) {
		store := meter.NewStore(pgtest.New(t, migrations.Gateway))
		for _, o := range addresses {
			options := []Option{WithPeers(store)}
			if o != nil {
				options = append(options, WithFleet(FleetOptions{Redis: o, Budget: testBudget}))
			}
			limiters = append(limiters, runningLimiter(t, options...))
		}
		awaitStatus(t, func(s FleetStatus) bool { return s.Gateways == 2 }, limiters...)
		return limiters
	}
	wrongPassword := func(o *redis.Options) *redis.Options {
		o.Username, o.Password = "nobody", "wrong"
		return o
	}
	wantDivided := func(t *testing.T, limiters []*Limiter) {
		for _, g := range limiters {
			testkit.Eventually(t, time.Minute, "half of each plan", func() bool { return strings.Contains(g.Summary(), "enforces 1/2") })
		}
		wantOneBurst(t, limiters...)
	}
	for name, test := range map[string]func(*testing.T, *redistest.Server){
		"a wrong password divides the plan": func(t *testing.T, s *redistest.Server) {
			limiters := pair(t, wrongPassword(s.Options()), wrongPassword(s.Options()))
			awaitStatus(t, reports("misconfigured: WRONGPASS"), limiters...)
			wantOneBurst(t, limiters...)
		},
		"a gateway that never reached Redis keeps its share": func(t *testing.T, s *redistest.Server) {
			g := pair(t, s.Options(), wrongPassword(s.Options()))[0]
			awaitStatus(t, func(FleetStatus) bool { return g.fleet().refillFraction() == 0.5 }, g)
		},
		"no Redis":          func(t *testing.T, _ *redistest.Server) { wantDivided(t, pair(t, nil, nil)) },
		"one without Redis": func(t *testing.T, s *redistest.Server) { wantDivided(t, pair(t, s.Options(), nil)) },
		"different Redis databases": func(t *testing.T, s *redistest.Server) {
			other := s.Options()
			other.DB = 1
			wantDivided(t, pair(t, s.Options(), other))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, redistest.New(t))
		})
	}
}

func TestSharingOrCrashedGatewaysAreNoProblem(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	peers := WithPeers(meter.NewStore(pgtest.New(t, migrations.Gateway)))
	testLimiter(peers).countPeers(t.Context()) // has no Redis, and never announces itself again
	w := newFleetWorld(t, redistest.Options(t), false)
	limiters := []*Limiter{w.limiter(nil, peers), w.limiter(nil, peers)}
	for i := range 4 * mismatchRounds {
		g := limiters[i%2]
		g.fleet().beat(start)
		if g.countPeers(t.Context()); g.FleetStatus().Problem != "" {
			t.Fatal(g.FleetStatus().Problem)
		}
	}
}

func TestRedisDecidesAgainWhenAllGatewaysShareIt(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	store := meter.NewStore(pgtest.New(t, migrations.Gateway))
	g, withoutRedis := newFleetWorld(t, redistest.Options(t), false).limiter(nil, WithPeers(store)), testLimiter(WithPeers(store))
	divided := func() bool {
		_, report, _ := g.Admit(clusterWith(requestRate(1, 2)), pop(), start)
		reported := reports("shares no Redis")(g.FleetStatus())
		if report.Degraded != reported {
			t.Fatalf("degraded: %t, but the status is %+v", report.Degraded, g.FleetStatus())
		}
		g.countPeers(t.Context())
		return reported
	}
	awaitStatus(t, func(FleetStatus) bool { withoutRedis.countPeers(t.Context()); return divided() }, g)
	if err := store.Retire(t.Context(), withoutRedis.name); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, func(FleetStatus) bool { return !divided() }, g)
}

// A saturated gateway reads replies late. That is no outage until a request has to wait.
func TestOnlyARequestMakesASlightlyLateReplyAnOutage(t *testing.T) {
	t.Parallel()
	byDefault := NewLimiter(slog.New(slog.DiscardHandler), WithFleet(FleetOptions{Redis: redistest.Options(t)})).fleet()
	if p := &byDefault.pipe; p.Budget != 25*time.Millisecond || p.Background != 100*time.Millisecond {
		t.Errorf("the default timeouts are %v for a request and %v in the background", p.Budget, p.Background)
	}
	if err := byDefault.pipe.Close(); err != nil {
		t.Error(err)
	}

	g, c := newFleetWorld(t, redistest.Options(t), true).limiter(nil), clusterWith(limits(requestRate(100, 100), retained(1000)))
	f := g.fleet()
	a := admit(t, g, c, pop(), start)
	f.beat(start)                   // the first is held to redis.budget
	f.pipe.Budget = time.Nanosecond // every reply is late

	for name, call := range map[string]func(){
		"heartbeat":   func() { f.beat(start) },
		"refund":      func() { g.Refund(a, start) },
		"measurement": func() { g.Measured(c, Usage{RetainedBytes: 1, ComputedAt: start}) },
	} {
		call()
		heard(g)
		if !f.connected() {
			t.Fatalf("a %s started an outage: %v", name, f.pipe.Failure())
		}
	}
	if _, report, _ := g.Admit(c, pop(), start); !report.Degraded {
		t.Error("a request waited for longer than redis.budget")
	}
}

// An operator checks the status before the first request arrives.
func TestTheFirstHeartbeatNoticesADistantRedis(t *testing.T) {
	t.Parallel()
	g := NewLimiter(slog.New(slog.DiscardHandler), WithFleet(FleetOptions{Redis: redistest.Options(t), Prefix: uuid.NewString()}))
	f := g.fleet()
	f.pipe.Budget, f.pipe.Background = time.Nanosecond, time.Minute
	f.beat(start)
	if status := g.FleetStatus(); status.Redis != "unavailable" || !strings.Contains(status.Problem, "redis.budget") {
		t.Errorf("the status is %+v", status)
	}
	if err := f.pipe.Close(); err != nil {
		t.Error(err)
	}
}
