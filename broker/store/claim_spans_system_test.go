//go:build system

package store

import (
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/pg"
)

func TestCompletingAndClaimingStaysCheapUnderASnapshot(t *testing.T) {
	t.Parallel()
	w := newUnusedWorld(t)
	j, conn := w.newJobs(""), w.connect()
	const rounds, pops = 200, 32
	for range rounds * pops / 400 {
		j.push(j.lane, 401)
	}
	slow := j.wish(1) // keeps the cursor at the start
	slow.Lease = time.Hour
	j.pop(slow)
	noError(w.connect().Exec(w.ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"))
	buffers := func() (n int) {
		noError(0, conn.QueryRow(w.ctx,
			"SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE relnamespace = 'queen'::regnamespace").Scan(&n))
		return n
	}
	var done []Completion
	var used []int
	for range rounds {
		claims := make([]Claim, pops)
		for i := range claims {
			claims[i] = j.wish(1)
		}
		claims[0].Completes, done = done, nil
		b, tx := newClaimBundle(claims, pg.IncarnationOf(conn)), noError(conn.Begin(w.ctx))
		before := buffers()
		noError(0, w.store.claimSpans(w.ctx, conn, b))
		used = append(used, buffers()-before)
		noError(0, tx.Commit(w.ctx))
		for i, c := range claims {
			done = append(done, Completion{j.lane.id, c.Worker, b.results[i][0].Through})
		}
	}
	early, late := slices.Min(used[20:30]), slices.Min(used[rounds-10:])
	if t.Logf("buffers per call: %d at first, %d at the end", early, late); early == 0 || late > early*5/4 || j.spans() != pops+1 {
		t.Errorf("the cost has grown, or not all jobs were completed: %d spans", j.spans())
	}
}
