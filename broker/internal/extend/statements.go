package extend

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/lease"
)

// New returns an Extender. It does no I/O.
func New(d Deps) *Extender {
	searching := make(slots, searchSlots)
	search := statement(d, func(ctx context.Context, lookups []lease.Lookup) ([][]lease.Cursor, error) {
		if !searching.acquire(searchSlotTimeout) {
			return nil, overloaded("too many searches for unknown leases are running; retry the extension")
		}
		defer searching.release()
		return searchLeases(ctx, d.DB, lookups)
	})
	renew := statement(d, func(ctx context.Context, renewals []lease.Renewal) ([]lease.Result, error) {
		wait, _ := dbwork.LockWaitOf(ctx)
		return d.DB.RenewLeases(ctx, renewals, wait.Alone)
	})
	renew.Observe, renew.Waits = d.Observe, d.Waits
	renew.SkipsLocked, renew.Locked = true, func(r lease.Result) bool { return r.Busy }
	return &Extender{
		lookups: batch.NewCombiner(statement(d, d.DB.FindLeases), d.Weigh), searches: batch.NewPerTenant(search),
		renewals: batch.NewCombiner(renew, d.Weigh),
	}
}

// noKey is the key of calls that may run in any order.
type noKey struct{}

// statement configures a combiner that runs one batch at a time. A second batch of renewals would find the cursors locked by the first.
func statement[In, Out any](d Deps, run func(context.Context, []In) ([]Out, error)) batch.Config[In, Out, noKey] {
	return batch.Config[In, Out, noKey]{
		Run: func(ins []In, wait dbwork.LockWait) ([]Out, error) {
			if err := d.Available(); err != nil {
				return nil, err
			}
			ctx, cancel := d.DBContext()
			defer cancel()
			return run(dbwork.WithLockWait(ctx, wait), ins)
		},
		Keys: func(In, func(noKey)) {}, Cost: func(In) int64 { return 1 }, Observe: func(int, time.Duration) {},
		Max: maxPerStatement, Serial: true,
	}
}

// searchLeases returns the cursors of each lookup's lease. All lookups are of one tenant.
func searchLeases(ctx context.Context, db Store, lookups []lease.Lookup) ([][]lease.Cursor, error) {
	ids := make([]uuid.UUID, len(lookups))
	for i := range lookups {
		ids[i] = lookups[i].ID
	}
	found, err := db.SearchLeases(ctx, lookups[0].Tenant, ids)
	cursors := make([][]lease.Cursor, len(ids))
	for i, id := range ids {
		cursors[i] = found[id]
	}
	return cursors, err
}

// slots is a semaphore.
type slots chan struct{}

func (s slots) acquire(timeout time.Duration) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-time.After(timeout):
		return false
	}
}

func (s slots) release() { <-s }
