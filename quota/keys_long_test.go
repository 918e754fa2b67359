//go:build long

package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

// A key at its own limit and its siblings at the cluster's, over the fleet: each bucket is never exceeded, and what the
// greedy key offers in vain leaves the siblings all of the rest.
func TestAGreedyKeyLeavesItsSiblingsTheRest(t *testing.T) {
	eachFleet(t, false, func(t *testing.T, r *fleetRun) {
		r.plan(300, 300)
		greedy := newReferee(60, 60)
		key := keyWith(keyRequests(60, 60))
		sibling := keyWith(keyRequests(1e6, 1e6))
		served := 0.0
		for r.now.Before(start.Add(5 * time.Second)) {
			r.now = r.now.Add(stepOfRun)
			whole := r.now.Sub(start)%beatEvery == 0
			for _, g := range r.limiters {
				if g.fleet().tend(r.now); whole {
					g.fleet().beat(r.now)
				}
			}
			for i := range 12 { // 6 of each: ten times what the key may, and twice what the cluster may
				who := key
				if i%2 == 0 {
					who = sibling
				}
				g := r.limiters[r.random.IntN(len(r.limiters))]
				if _, err := g.CheckRequestRate(r.cluster, who, wire.CostDelivery, r.now); err != nil {
					continue
				}
				a, _, err := g.Admit(r.cluster, by(who, pop()), r.now)
				if err != nil {
					continue
				}
				r.requests.admit(r.now, 1)
				if who == key {
					greedy.admit(r.now, 1)
				} else {
					served++
				}
				g.Settle(a, Outcome{}, r.now)
			}
		}
		r.checkAdmitted(0, 0.95)
		if greedy.lowest < -1e-3 {
			t.Errorf("the key had %.3f more than burst + rate x time", -greedy.lowest)
		}
		if least := 0.95 * (r.requests.allowance - greedy.allowance); served < least {
			t.Errorf("the sibling had %.0f requests, want at least %.0f", served, least)
		}
	})
}
