package batch

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// lockingDB is a combiner of numbers whose statements time out on those from 1000 until it is unlocked. A key is a number's last two digits.
type lockingDB struct {
	*Combiner[int, int, int]
	unlocked chan struct{}
	callers  sync.WaitGroup

	sharedWaits, ownStatements atomic.Int64
	committed                  func() [][]int
}

func newLockingDB() *lockingDB {
	db := &lockingDB{unlocked: make(chan struct{})}
	db.Combiner, db.committed = echo(nil)
	commit := db.Run
	db.Waits = NewWaitSlots(0)
	db.Run = func(ins []int, wait dbwork.LockWait) ([]int, error) {
		if wait.Alone {
			db.ownStatements.Add(1)
		}
		if slices.Max(ins) >= 1000 {
			select {
			case <-db.unlocked:
			case <-time.After(max(wait.Timeout, time.Millisecond)):
				if !wait.Alone && wait.Timeout > 0 {
					db.sharedWaits.Add(1)
				}
				return nil, pg.LockError(errors.New("lock timeout"))
			}
		}
		return commit(ins, wait)
	}
	return db
}

func (db *lockingDB) do(t *testing.T, tenant uuid.UUID, in int) {
	if c := db.Do(tracing.Span{}, tenant, in)[0]; c.Err != nil || c.Out != 2*in {
		t.Errorf("call %d: %d, %v", in, c.Out, c.Err)
	}
}

func (db *lockingDB) start(t *testing.T, tenant uuid.UUID, in int) {
	db.callers.Go(func() { db.do(t, tenant, in) })
	synctest.Wait()
}

func TestLockedCallsWaitAloneAndKeepTheirOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newLockingDB()
		db.start(t, tenantB, 10) // the next two share a batch
		db.start(t, tenantA, 1001)
		db.do(t, tenantB, 11)
		if n := db.ownStatements.Load(); n > 1 {
			t.Errorf("%d tenants were isolated", n)
		}
		db.start(t, tenantA, 1)
		db.start(t, tenantA, 1002)
		db.do(t, tenantA, 12)
		db.do(t, tenantB, 13)
		close(db.unlocked)
		db.callers.Wait()
		got := slices.DeleteFunc(slices.Concat(db.committed()...), func(in int) bool { return in == 1002 })
		if want := []int{10, 11, 12, 13, 1001, 1}; !slices.Equal(got, want) {
			t.Errorf("committed %v, want %v", got, want)
		}
		if n := db.sharedWaits.Load(); n != 1 {
			t.Errorf("%d shared statements met the lock, want 1", n)
		}

		for end := time.Now().Add(isolationAfterWait); !time.Now().After(end); {
			db.do(t, tenantA, 1001)
		}
		before := db.ownStatements.Load()
		if db.do(t, tenantA, 1001); db.ownStatements.Load() != before || db.Backlog().Pending != 0 {
			t.Errorf("the isolation has not ended: %+v", db.Backlog())
		}
	})
}

func TestAShortLockCostsOneOwnStatement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newLockingDB()
		time.AfterFunc(2*sharedLockWait, func() { close(db.unlocked) })
		db.do(t, tenantA, 1001)
		db.do(t, tenantA, 1002)
		if n := db.ownStatements.Load(); n != 1 {
			t.Errorf("%d own statements, want 1", n)
		}
	})
}

func TestCallsThatStayLockedGetARetryableError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newLockingDB()
		for i := range 3 * minWaitSlots {
			db.callers.Go(func() {
				for _, c := range db.Do(tracing.Span{}, uuid.New(), 1000+i, 1100+i) {
					if e := wire.AsError(c.Err); e == nil || e.Code != wire.BrokerOverloaded || e.Outcome != wire.OutcomeNone || e.RetryAfter == 0 {
						t.Errorf("call %d: %v", c.In, c.Err)
					}
				}
			})
		}
		if db.callers.Wait(); db.Backlog().Pending != 0 {
			t.Errorf("left behind: %+v", db.Backlog())
		}
	})
}

func TestOneTenantGetsHalfOfTheWaitSlots(t *testing.T) {
	t.Parallel()
	slots, held := NewWaitSlots(32), 0
	var take func()
	take = func() {
		if held++; !slots.Do(tenantA, 0, take) && !slots.Do(tenantB, 0, func() {}) {
			t.Error("another tenant got no slot")
		}
	}
	if slots.Do(tenantA, 0, take); held != 4 {
		t.Errorf("the tenant held %d slots, want 4", held)
	}
}
