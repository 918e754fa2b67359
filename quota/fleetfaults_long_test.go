//go:build long

package quota

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/quota/internal/redispipe"
)

// Whatever happens to Redis, no request is refused for it but by a limit, nobody waits for it once it is known to be
// away, and what is admitted beyond the allowance is bounded: by the fleet's burst for each absence.
func TestFleetKeepsAdmittingWithoutRedis(t *testing.T) {
	faults := map[string]struct {
		begin, end func(*redistest.Server)
		over       float64
		silent     bool // Redis gives no answer, rather than an error
	}{
		"paused":          {begin: (*redistest.Server).Pause, end: (*redistest.Server).Resume, over: 1, silent: true},
		"killed, emptied": {begin: (*redistest.Server).Kill, end: (*redistest.Server).Start, over: 1},
		"flushed":         {begin: func(s *redistest.Server) { s.Do("FLUSHALL") }, end: func(*redistest.Server) {}, over: 1},
		"scripts gone":    {begin: func(s *redistest.Server) { s.Do("SCRIPT", "FLUSH") }, end: func(*redistest.Server) {}},
		"out of memory": {
			begin: func(s *redistest.Server) { s.Do("CONFIG", "SET", "maxmemory", "1") },
			end:   func(s *redistest.Server) { s.Do("CONFIG", "SET", "maxmemory", "0") }, over: 1,
		},
		"read-only": {
			begin: func(s *redistest.Server) { s.Do("REPLICAOF", "127.0.0.1", "1") },
			end:   func(s *redistest.Server) { s.Do("REPLICAOF", "NO", "ONE") }, over: 1,
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			var sizes []int // all, for the fault that loses most
			if name != "killed, emptied" {
				sizes = []int{3}
			}
			eachFleet(t, true, func(t *testing.T, r *fleetRun) {
				r.plan(200, 400)
				r.run(time.Second)
				if fault.silent {
					setBudget(faultBudget, r.limiters...)
				}
				fault.begin(r.server)
				r.run(2 * time.Second)
				setBudget(testBudget, r.limiters...)
				fault.end(r.server)
				r.run(2 * time.Second)
				for i, g := range r.limiters {
					if !g.fleet().connected() {
						t.Errorf("gateway %d has not come back", i)
					}
					if failed := value(t, g.fleet().stats.trips.WithLabelValues("failed")); failed > redispipe.LaneCount {
						t.Errorf("%v round trips were waited for in vain, want at most one per lane", failed)
					}
				}
				r.checkAdmitted(fault.over, 0.85)
			}, sizes...)
		})
	}
}

// The others leave a gateway that is cut off its share of the rate, as soon as its heartbeat is missed and until it is
// back. After a while it counts as dead, and what it admits comes on top of the plan: never more than its part of it.
func TestAGatewayIsCutOff(t *testing.T) {
	faults := map[string]func(*redistest.Link){
		"cut":  (*redistest.Link).Cut,
		"slow": func(l *redistest.Link) { l.Slow(2 * faultBudget) },
	}
	for name, fault := range faults {
		for _, cut := range []struct {
			lasts time.Duration
			dead  bool
			over  float64 // bursts, of which one is two seconds of the rate
		}{
			// Its part of the level, and its part of the rate until it is missed.
			{7 * time.Second, false, (1 + 5*0.5) / 3},
			// Its part of the level, and of the rate for as long as it is away and until it is heard of.
			{14 * time.Second, true, (1 + 15*0.5) / 3},
		} {
			t.Run(fmt.Sprintf("%s for %v", name, cut.lasts), func(t *testing.T) {
				t.Parallel()
				for _, leases := range []bool{false, true} {
					link := redistest.NewLink(t, redistest.Options(t))
					w := newFleetWorld(t, redistest.Options(t), leases)
					r := newLinkedRun(t, w, link)

					r.plan(200, 400)
					r.run(time.Second)
					setBudget(faultBudget, r.limiters[2])
					fault(link)
					r.run(cut.lasts)
					missing, dead := r.limiters[0].fleet().missing.Load() == 1, r.limiters[0].fleet().dead.Load() == 1
					if r.limiters[2].fleet().connected() || missing == cut.dead || dead != cut.dead {
						t.Fatalf("cut off: %v, missing: %v, dead: %v", !r.limiters[2].fleet().connected(), missing, dead)
					}
					setBudget(testBudget, r.limiters[2])
					link.Heal()
					r.run(2 * time.Second)
					if f := r.limiters[0].fleet(); !r.limiters[2].fleet().connected() || f.missing.Load()+f.dead.Load() != 0 {
						t.Fatal("the gateway has not come back")
					}
					r.checkAdmitted(cut.over, 0.9)
				}
			})
		}
	}
}
