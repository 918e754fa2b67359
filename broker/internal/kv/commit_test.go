package kv

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
)

// stalledStore reports the size of each batch and holds it until release closes.
type stalledStore struct {
	Store
	sizes   chan int
	release chan struct{}
}

func (s stalledStore) RunKV(_ context.Context, _ uuid.UUID, calls []*store.KVCall) {
	s.sizes <- len(calls)
	<-s.release
}

func TestOnlyOneTenantRunsASecondBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := stalledStore{sizes: make(chan int, 100), release: make(chan struct{})}
		a := New(Deps{DB: db, Available: func() error { return nil }, Observe: func(int, time.Duration) {}})
		for tenant := range byte(4) {
			for range 3 * secondBatchCalls {
				go func() {
					if err := a.run(uuid.UUID{tenant}, &store.KVCall{}); err != nil {
						t.Error(err)
					}
				}()
				synctest.Wait()
			}
		}
		var running []int
		for len(db.sizes) > 0 {
			running = append(running, <-db.sizes)
		}
		if want := []int{1, secondBatchCalls, 1, 1, 1}; !slices.Equal(running, want) {
			t.Errorf("running batches of %v calls, want %v", running, want)
		}
		close(db.release)
		synctest.Wait()
		if a.workers != 0 || len(a.waiting) != 0 {
			t.Errorf("%d workers and %d queues are left", a.workers, len(a.waiting))
		}
	})
}
