package quota

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
)

func awaitTerms(t *testing.T, terms *leaseTerms, gateways ...*Limiter) {
	t.Helper()
	for _, g := range gateways {
		awaitStatus(t, func(s FleetStatus) bool { return s.Gateways >= len(gateways) && g.fleet().terms.Load() == terms }, g)
	}
}

// wantRecall has one gateway lease a bucket that hardly refills, and checks that another can take all that is left of it.
func wantRecall(t *testing.T, holder, other *Limiter) {
	t.Helper()
	c, left := clusterWith(messageRate(0.001, 100)), 100
	for leased := false; !leased; left-- {
		leased = admit(t, holder, c, push(1), time.Now()).leased
	}
	admit(t, other, c, push(left), time.Now())
	if _, _, err := holder.Admit(c, push(1), time.Now()); err == nil {
		t.Fatal("the holder has spent a lease that it had returned")
	}
}

func TestLeasesAreRecalledInEveryKindOfRedis(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, topology := range map[string]func(*testing.T) (entry, primary *redistest.Server){
		"one server":                func(t *testing.T) (*redistest.Server, *redistest.Server) { return redistest.New(t), nil },
		"Redis Cluster":             func(t *testing.T) (*redistest.Server, *redistest.Server) { return redistest.NewCluster(t)[0], nil },
		"Sentinel, with a failover": func(t *testing.T) (*redistest.Server, *redistest.Server) { return redistest.NewSentinel(t) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			entry, primary := topology(t)
			options := WithFleet(FleetOptions{Redis: entry.Options(), Leases: true, Budget: testBudget})
			a, b := runningLimiter(t, options), runningLimiter(t, options)
			awaitTerms(t, longLeases, a, b)
			for range 12 { // enough to reach every node
				wantRecall(t, a, b)
			}
			if primary == nil {
				return
			}
			primary.Kill()
			for _, g := range []*Limiter{a, b} {
				awaitStatus(t, func(s FleetStatus) bool { return g.fleet().pipe.Failure() != nil && s.Problem == "" }, g)
				g.fleet().publishers.Clear()
				g.fleet().terms.Store(shortLeases)
			}
			awaitTerms(t, longLeases, a, b)
			wantRecall(t, a, b)
		})
	}
}

// A user of Redis 7 has no channels unless they are granted.
func TestLeasesAreShortWhileRedisForbidsTheChannel(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	server := redistest.New(t)
	server.Do("acl", "setuser", "default", "resetchannels")
	options := WithFleet(FleetOptions{Redis: server.Options(), Leases: true, Budget: testBudget})
	a, b := runningLimiter(t, options), runningLimiter(t, options)
	awaitStatus(t, healthy(2), a, b)
	wantRecall(t, a, b) // a short lease is returned soon without one
	if summary := a.Summary(); !strings.Contains(summary, "short leases") || !strings.Contains(summary, "qg:1:recalls") {
		t.Errorf("the health summary is %q", summary)
	}
	if err := a.fleet().pipe.Failure(); err != nil {
		t.Errorf("the gateway has had an outage: %v", err)
	}
	server.Do("acl", "setuser", "default", "&qg:*")
	awaitTerms(t, longLeases, a, b)
}

// The heartbeat of 0.11.0 publishes nothing.
func TestLeasesAreReturnedWhenAGatewayWithoutRecallsJoins(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, free)
	g := l.gateways[0]
	l.lease(g, 10)
	client, gateways := g.fleet().pipe.Client(), g.fleet().prefix+"{gateways}"
	client.ZAdd(t.Context(), gateways, redis.Z{Member: "12345", Score: float64(l.now.Add(time.Hour).UnixMicro())})
	l.pass(2 * time.Second)
	keys := g.fleet().keysOf(l.cluster.ID)
	for range 10 {
		l.mustSend(g, waitingPop(l.now.Add(time.Hour)))
	}
	if slots := client.ZCard(t.Context(), keys.OwnSlots).Val(); slots != 10 {
		t.Errorf("0.11.0 would count %d slots, want the 10 parked polls", slots)
	}
	if a := l.mustSend(g, push(1)); a.leased {
		t.Error("the gateway still spends its long lease")
	}
	client.ZRem(t.Context(), gateways, "12345")
	l.pass(2 * time.Second)
	l.lease(g, 10)
}

func TestAStoppingGatewayReturnsItsLeases(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, messageRate(0.001, 100))
	l.lease(l.gateways[0], 10)
	l.world.cutOff(l.gateways[0])
	l.gateways[0].fleet().returnAll(l.now)
	l.mustSend(l.world.limiter(nil), push(90))
}
