package refusals

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// gateway is the sampling of one gateway, with a clock.
type gateway struct {
	samplers
	now time.Time
}

func newGateway() *gateway { return &gateway{newSamplers(), start} }

func (g *gateway) keeps(cluster uuid.UUID, c cause) bool {
	return g.keep(g.of(sample{cluster, c.reason != ""}, g.now), c, g.now)
}

// flood refuses each cluster in turn, perSecond times a second, and returns how many of each cluster's refusals were kept.
func (g *gateway) flood(clusters []uuid.UUID, c cause, perSecond int, d time.Duration) []int {
	kept := make([]int, len(clusters))
	pause := time.Second / time.Duration(perSecond*len(clusters))
	for end := g.now.Add(d); g.now.Before(end); {
		for i, cluster := range clusters {
			g.now = g.now.Add(pause)
			if g.keeps(cluster, c) {
				kept[i]++
			}
		}
	}
	return kept
}

func newClusters(n int) []uuid.UUID {
	clusters := make([]uuid.UUID, n)
	for i := range clusters {
		clusters[i] = uuid.New()
	}
	return clusters
}

var (
	overRate = cause{code: wire.RateLimited}
	forged   = cause{code: wire.Unauthorized, reason: wire.TokenSignature}
	expired  = cause{code: wire.Unauthorized, reason: wire.TokenExpired}
)

func TestOrdinaryRefusalsAreAllKept(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		clusters, perSecond int
		time                time.Duration
		cause               cause
	}{
		"two clusters spend their bursts at once":   {2, 100 * keptBurst, 10 * time.Millisecond, overRate},
		"forty clusters stay at their rates":        {40, keptPerSecond, 10 * time.Minute, overRate},
		"a short outage refuses every tenant":       {2000, 1, time.Second, cause{code: wire.BrokerUnavailable}},
		"the tokens of many tenants expire at once": {1000, 2, time.Second, expired},
	} {
		g := newGateway()
		g.flood(newClusters(100), overRate, 100, time.Second)
		g.now = g.now.Add((gatewayBurst + reserve) / gatewayPerSecond * time.Second) // an earlier flood has no effect after that
		kept := g.flood(newClusters(c.clusters), c.cause, c.perSecond, c.time)
		if want := int(c.time * time.Duration(c.perSecond) / time.Second); slices.Min(kept) != want {
			t.Errorf("%s: a cluster has %d of %d kept", name, slices.Min(kept), want)
		}
	}
}

func TestAFloodOfManyClustersIsBoundedAndHidesNoQuietOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		clusters, perSecond int
		cause               cause
	}{
		"a few clusters far above their rates": {50, 100, overRate},
		"many clusters below their rates":      {1000, 1, overRate},
		"more clusters than the budget holds":  {5000, 1, overRate},
		"forged tokens for many clusters":      {5000, 1, forged},
	} {
		const rounds, roundTime = 3, 30 * time.Second
		g, clusters, total := newGateway(), newClusters(c.clusters), 0
		for range rounds {
			for _, n := range g.flood(clusters, c.cause, c.perSecond, roundTime) {
				total += n
			}
			if !g.keeps(uuid.New(), overRate) {
				t.Errorf("%s: a quiet cluster's refusal is not kept", name)
			}
		}
		if most := gatewayBurst + reserve + gatewayPerSecond*int(g.now.Sub(start).Seconds()+1); total > most {
			t.Errorf("%s: %d are kept, want at most %d", name, total, most)
		}
	}
}

func TestFloodingClustersGetEqualShares(t *testing.T) {
	t.Parallel()
	g, clusters := newGateway(), newClusters(100)
	senders := slices.Concat(clusters, slices.Repeat(clusters[:1], 100)) // the first sends half of all
	g.flood(senders, overRate, 4, 5*keptHalfLife)                        // it first gets less, to make up for its burst
	kept := g.flood(senders, overRate, 4, time.Minute)
	for _, n := range kept[len(clusters):] {
		kept[0] += n
	}
	if shares := kept[:len(clusters)]; slices.Max(shares) > slices.Min(shares)*3/2 {
		t.Errorf("shares range from %d to %d", slices.Min(shares), slices.Max(shares))
	}
	if !g.keeps(clusters[0], cause{code: wire.Forbidden}) || !g.keeps(uuid.New(), expired) {
		t.Error("the flood hides another cause of its cluster, or a quiet cluster's token")
	}
}
