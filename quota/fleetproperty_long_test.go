//go:build long

package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

// newLinkedRun has three gateways that know of each other, the third of which reaches Redis over the link.
func newLinkedRun(t *testing.T, w *fleetWorld, link *redistest.Link) *fleetRun {
	t.Helper()
	r := newFleetRun(t, w, 2)
	w.redis = link.Options()
	r.limiters = append(r.limiters, w.limiter(nil))
	r.meet()
	return r
}

// The allowance is never exceeded, and twice the load uses it up.
func TestAFleetAdmitsThePlanAndAllOfIt(t *testing.T) {
	eachFleet(t, false, func(t *testing.T, r *fleetRun) {
		r.plan(400, 400)
		r.run(6 * time.Second)
		r.checkAdmitted(0, 0.99)
	})
}

// What a dead gateway had leased is lost, and nothing is admitted for it twice. What was kept for it while it might have
// been cut off goes to the others: over the minute of its death all of the plan is used.
func TestAGatewayDies(t *testing.T) {
	eachFleet(t, false, func(t *testing.T, r *fleetRun) {
		r.plan(90, 180)
		r.offered = 4 // what is sent to the dead one is lost
		r.run(10 * time.Second)
		if len(r.limiters) > 1 {
			r.dead[1] = true
		}
		r.run(5 * time.Second)
		if want := int64(len(r.dead)); r.limiters[0].fleet().missing.Load() != want {
			t.Fatalf("%d gateways are missing, want %d", r.limiters[0].fleet().missing.Load(), want)
		}
		r.run(45 * time.Second)
		if r.limiters[0].fleet().missing.Load() != 0 {
			t.Fatal("a dead gateway is missed after three quarters of a minute")
		}
		least := 0.99
		if r.limiters[0].fleet().leases {
			least = 0.95
		}
		r.checkAdmitted(0, least)
	})
}
