//go:build long

package quota

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/quota/meter"
)

// lasting is the control database for gateways with a clock of their own: an announcement lasts an hour.
type lasting struct {
	*meter.Store
	db *pgxpool.Pool
}

func (l lasting) Announce(ctx context.Context, gateway, redis string) ([]meter.Peer, error) {
	others, err := l.Store.Announce(ctx, gateway, redis)
	if err == nil {
		_, err = l.db.Exec(ctx, `UPDATE queengate.running_gateways SET seen_at = now() + interval '1 hour' WHERE gateway = $1`, gateway)
	}
	return others, err
}

// A gateway that is cut off from Redis, and says so in the control database, keeps its share for as long as it does: what it
// admits comes out of the plan, not on top. One that says nothing, or cannot, is taken for dead as before.
func TestDegradedGatewayKeepsItsShare(t *testing.T) {
	for _, test := range []struct {
		name  string
		after func(*fleetRun, *pgxpool.Pool) // ten seconds
		dead  bool
		over  float64 // bursts, of which one is two seconds of the rate
	}{
		{"and says so", func(*fleetRun, *pgxpool.Pool) {}, false, (1 + 5*0.5) / 3},
		{"and dies", func(r *fleetRun, db *pgxpool.Pool) {
			r.dead[2] = true
			if _, err := db.Exec(r.t.Context(), `UPDATE queengate.running_gateways SET seen_at = now() - interval '5 s'`); err != nil {
				r.t.Fatal(err)
			}
		}, true, (1 + 5*0.5) / 3},
		{"and the database goes away", func(_ *fleetRun, db *pgxpool.Pool) { db.Close() }, true, (1 + 13*0.5) / 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			for _, leases := range []bool{false, true} {
				t.Run(fmt.Sprintf("leases %v", leases), func(t *testing.T) {
					db := pgtest.New(t, migrations.Gateway)
					link := redistest.NewLink(t, redistest.Options(t))
					w := newFleetWorld(t, redistest.Options(t), leases)
					w.budget = faultBudget
					w.peers = lasting{meter.NewStore(db), db}
					r := newLinkedRun(t, w, link)

					r.plan(200, 400)
					r.run(time.Second)
					link.Cut()
					r.run(10 * time.Second)
					others := r.limiters[0].fleet()
					if missing, dead := others.missing.Load(), others.dead.Load(); missing != 1 || dead != 0 {
						t.Fatalf("%d missing, %d dead while it says that it is alone, want 1 and 0", missing, dead)
					}
					test.after(r, db)
					r.run(10 * time.Second)
					if missing, dead := others.missing.Load() == 1, others.dead.Load() == 1; missing == test.dead || dead != test.dead {
						t.Fatalf("missing: %v, dead: %v", missing, dead)
					}
					if link.Heal(); !test.dead {
						r.run(2 * time.Second)
						if !r.limiters[2].fleet().connected() || others.missing.Load()+others.dead.Load() != 0 {
							t.Fatal("the gateway has not come back")
						}
					}
					r.checkAdmitted(test.over, 0.8)
				})
			}
		})
	}
}
