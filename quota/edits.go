package quota

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// ApplyLimits makes the rates of a new snapshot count from now. Without it a bucket adopts a rate at its next request,
// which would be refused however long the client had waited since the limit was raised. It does not wait for Redis.
func (g *Gate) ApplyLimits(snap *plans.Snapshot, now time.Time) {
	for i := range g.shards {
		for id, l := range g.shards[i].all() {
			if c := snap.ClusterByID(id); c != nil {
				g.applyLimits(l, c, snap, now)
			}
		}
	}
}

func (g *Gate) applyLimits(l *ledger, c *plans.Cluster, snap *plans.Snapshot, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	acc, t := &l.acc, g.at(now)
	if l.gone || acc.limits == nil {
		return
	}
	if acc.limits != &c.Limits {
		// Skipping full buckets keeps an edit of a popular plan from flooding Redis.
		acc.refill(t)
		if slices.ContainsFunc(clusterRates, func(i limitID) bool { return !acc.buckets[i].Full() }) {
			acc.apply(&c.Limits, t)
			g.backend.ratesChanged(l, c.ID, nil, now)
		}
	}
	for _, k := range acc.keys {
		if key := snap.KeyByID(k.lastKey); key != nil && key.Limits != nil && key.Limits != k.limits && !k.idle(t) {
			g.backend.ratesChanged(l, c.ID, acc.key(key, t), now)
		}
	}
}

func (localBackend) ratesChanged(*ledger, uuid.UUID, *keyAccount, time.Time) {}

func (f *fleet) ratesChanged(l *ledger, cluster uuid.UUID, k *keyAccount, now time.Time) {
	s := f.syncMode(l, cluster, f.gate.at(now))
	if k == nil {
		for _, i := range clusterRates {
			s.rates[i].edited = true
		}
		f.flush(l, s, cluster, now)
	} else if s.mirrors {
		f.flushKey(l, s, k, now)
	}
}
