package store

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

// moveWithSkew moves the tenant as if the source's clock were ahead of the target's.
func (c *transferCell) moveWithSkew(target *transferCell, ahead time.Duration) {
	c.t.Helper()
	c.begin(target, 1)
	manifest := c.freeze(1)
	manifest.PausedAt = new(manifest.PausedAt.Add(ahead))
	c.copyTo(target)
	target.do(movewire.Finish, movewire.Message{Number: target.chunks, Manifest: manifest})
	target.do(movewire.Activate, movewire.Message{})
}

func (w *world) moveAway(t *testing.T, ahead time.Duration) *world {
	t.Helper()
	target := newWorld(t)
	(&transferCell{t: t, pool: w.pool, tenant: w.tenant}).moveWithSkew(&transferCell{t: t, pool: target.pool, tenant: w.tenant}, ahead)
	return target
}

func TestAMoveNeverShortensALease(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for ahead, atLeast := range map[time.Duration]time.Duration{time.Hour: 0, -time.Hour: time.Hour} {
		w := newWorld(t)
		for _, unordered := range []bool{false, true} {
			j := w.newJobs("")
			if !unordered {
				j.set("unordered = false, max_batch = 0")
			}
			j.push(j.lane, 1)
			c := j.wish(1)
			c.Lease, c.Unordered = 2*time.Hour, unordered
			j.pop(c)
		}
		const expiries = "SELECT (SELECT max(lease_expires_at) FROM queen.log_consumers), (SELECT due FROM queen.log_spans)"
		var before, after [2]time.Time
		w.scan(expiries, nil, &before[0], &before[1])
		w.moveAway(t, ahead).scan(expiries, nil, &after[0], &after[1])
		for i, kind := range []string{"ordered", "unordered"} {
			if got := after[i].Sub(before[i]); got < atLeast {
				t.Errorf("source ahead by %v: the %s lease gained %v, want at least %v", ahead, kind, got, atLeast)
			}
		}
	}
}

func TestAJobThatAnOlderMoveStrandedReturns(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, repair := range map[string]func(*testing.T, *world) *world{
		"migration": func(t *testing.T, w *world) *world {
			w.exec("DELETE FROM public.queengate_routines WHERE name LIKE '%/transfer_repair.sql'")
			if err := migrations.Apply(w.ctx, w.pool.Config().ConnConfig, migrations.Broker); err != nil {
				t.Fatal(err)
			}
			return w
		},
		"parked rows": func(_ *testing.T, w *world) *world { w.export(w.tenant); return w },
		"move":        func(t *testing.T, w *world) *world { return w.moveAway(t, 0) },
		"import": func(t *testing.T, w *world) *world {
			target := newWorld(t)
			if err := target.importFile(w.export(w.tenant)); err != nil {
				t.Fatal(err)
			}
			return target
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			var stranded []*jobs
			for _, nextExpiry := range []string{"NULL", "now() + interval '1 hour'"} {
				j := w.newJobs("")
				j.push(j.lane, 1)
				j.expect(1, "0-0#1")
				j.makeDue("true")
				j.exec("UPDATE queen.log_consumers SET next_expiry = "+nextExpiry+" WHERE partition_id = $1", j.lane.id)
				j.expect(1, "none")
				stranded = append(stranded, j)
			}
			repaired := repair(t, w)
			for _, j := range stranded {
				j.pool, j.store = repaired.pool, repaired.store
				j.scan("SELECT id FROM queen.log_partitions WHERE uid = $1", []any{j.uid}, &j.lane.id)
				j.expect(1, "0-0#2")
			}
		})
	}
}
