package store

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// completing returns a claim that first completes a lease.
func (j *jobs) completing(lease string, through int64) Claim {
	c := j.wish(1)
	c.Completes = []Completion{{j.lane.id, uuid.MustParse(lease), through}}
	return c
}

func TestARunOfJobsIsOneRowAndKeepsItsLimits(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	conn := w.connect()
	for options, want := range map[string]int{"": 32, "max_leases = 5": 5, "rate_limit = '8/h'": 7} {
		j := w.newJobs(options)
		j.push(j.lane, 100)
		claims, slots := []Claim{j.completing(j.expect(1, "0-0#1"), 0)}, []slot{{}}
		for i := 1; i < 32; i++ {
			claims, slots = append(claims, j.wish(1)), append(slots, slot{claim: i})
		}
		b, c, rows := newClaimBundle(claims, pg.IncarnationOf(conn)), newCall(), 0
		r := newSpanRows(b, slots, []carried{{Completion: claims[0].Completes[0]}})
		r.write(c, true, defaultCursorWait)
		c.int8(0)
		tx := noError(conn.Begin(w.ctx))
		noError(0, runOn(w.ctx, conn, claimSpansCall, c, func(row [][]byte) { rows++; r.absorb(row) }))
		var durability string
		noError(0, tx.QueryRow(w.ctx, "SHOW synchronous_commit").Scan(&durability))
		noError(0, tx.Commit(w.ctx))
		if rows != 2 || j.spans() != want || durability == "off" {
			t.Errorf("%q: %d rows and %d leases, want 2 and %d; synchronous_commit is %s", options, rows, j.spans(), want, durability)
		}
		for i, c := range claims[:want] {
			if v := j.ack(j.group(j.lane, c.Worker.String(), known(b.results[i][0].Through, wire.AckCompleted)))[0]; v.Advanced != 1 {
				t.Errorf("%q: ack of pop %d: %+v", options, i, v)
			}
		}
	}
}

func TestAClaimCompletesOnlyWholeLeasesOfItsQueueAndGroup(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	j, other := w.newJobs("max_batch = 2"), w.newJobs("")
	j.push(j.lane, 2)
	j.readsAll("other", j.lane)
	lease := j.expect(2, "0-1#1")
	for name, change := range map[string]func(*Claim){
		"another lease":     func(c *Claim) { c.Completes[0].Lease = uuid.New() },
		"the first message": func(c *Claim) { c.Completes[0].Through = 0 },
		"another partition": func(c *Claim) { c.Candidates[0], c.Completes[0].Partition = other.lane.id, other.lane.id },
		"another group":     func(c *Claim) { c.Group = "other" },
		"another queue":     func(c *Claim) { c.QueueUID = uuid.New() },
	} {
		for range 2 { // the first claim may only create its cursor
			c := j.completing(lease, 1)
			if change(&c); j.pop(c)[0].Completed != nil || j.depth().Pending != 2 {
				t.Fatalf("naming %s completed the lease", name)
			}
		}
	}
	if v := j.pop(j.completing(lease, 1))[0]; !slices.Equal(v.Completed, []int{0}) || j.depth().Pending != 0 {
		t.Errorf("got %+v and %+v", v, j.depth())
	}
}

// The combiner repeats the claims of a bundle that has failed, which would drop what its earlier statements have committed.
func TestAFailedStatementKeepsTheEarlierResultsOfItsBundle(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	j, ordered := w.newJobs(""), w.lane("ordered")
	w.pop(w.claim(wire.QueueModeGroup, ordered)) // creates the cursor
	w.push(ordered, 1)
	j.push(j.lane, 2)
	consuming := j.wish(1)
	consuming.AutoAck = true
	claims := []Claim{consuming, j.completing(j.expect(1, "0-0#1"), 0), w.claim(wire.QueueModeGroup, ordered)}
	w.exec("ALTER TABLE queen.log_consumers ADD CHECK (worker_id IS NULL)")
	got, err := w.store.ClaimBundle(w.ctx, claims)
	if err != nil || got[0][0].Status != ClaimTook || got[1][0].Completed == nil || got[2][0].Status != ClaimSkipped {
		t.Fatalf("got %+v, %v", got, err)
	}
	if _, err := w.store.ClaimBundle(w.ctx, claims[2:]); err == nil {
		t.Error("the skipped claim does not report its error when it is repeated")
	}
}
