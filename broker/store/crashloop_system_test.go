//go:build system

package store

import (
	"slices"
	"testing"

	"github.com/google/uuid"
)

func TestOnlyTheJobThatCrashesItsWorkerDies(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		for _, c := range []struct{ limit, poison, healthy, workers, concurrency, newPerTick int }{
			{0, 1, 40, 1, 20, 0},
			{5, 1, 40, 1, 20, 0},
			{1, 1, 4, 1, 20, 0},
			{2, 2, 6, 2, 4, 0},
			{9, 1, 2, 1, 4, 0},
			{0, 2, 3, 1, 6, 1},
			{1, 2, 3, 2, 4, 1},
		} {
			q, workers := create(c.limit), make([][]*crashJob, c.workers)
			q.add(c.poison, true)
			q.add(c.healthy, false)
			unfinished := func(j *crashJob) bool { return !j.done && !j.dead && (!j.poison || c.limit > 0) }
			for first, tick := q.all, 0; slices.ContainsFunc(first, unfinished); tick++ {
				if tick == 100 {
					t.Fatalf("%+v: jobs are unfinished after %d lease times", c, tick)
				}
				q.add(c.newPerTick, false)
				for i := range workers {
					workers[i] = q.tick(workers[i], c.concurrency)
				}
			}
			for i, j := range q.all {
				if j.dead != (j.poison && c.limit > 0) || j.dead && (j.runs < c.limit || j.runs-j.exempt > max(c.limit, 7) || j.exempt > 2) {
					t.Errorf("%+v: job %d is %+v", c, i, *j)
				}
			}
		}
	})
}

func TestSuspectsStayApartAfterAnImport(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q, target := create(0), newWorld(t)
		q.tenant = uuid.New()
		q.exec("INSERT INTO queen.tenants (tenant_id) VALUES ($1)", q.tenant)
		q.set("tenant_id = '" + q.tenant.String() + "'")
		_, second := q.twoSuspects()
		q.wantStarted(1)
		if err := target.importFile(q.export(q.tenant)); err != nil {
			t.Fatal(err)
		}
		q.world = target
		q.scan("SELECT id FROM queen.log_partitions WHERE name = '1'", nil, &second.lane.id)
		q.wantWaiting(second)
	})
}
