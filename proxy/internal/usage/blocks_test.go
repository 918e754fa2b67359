package usage

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// flakyBlocks records the saved limits, with 0 for a release.
type flakyBlocks struct {
	mu    sync.Mutex
	down  bool
	saved []int64
}

func (f *flakyBlocks) SaveStorageBlock(_ context.Context, _ uuid.UUID, limit *int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down {
		return errors.New("the control database is down")
	}
	if limit == nil {
		limit = new(int64)
	}
	f.saved = append(f.saved, *limit)
	return nil
}

func TestOnlyChangesOfABlockAreSaved(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		stored   *int64
		measured []int64 // while the control database is down
		want     []int64
	}{
		"nearly full":            {nil, []int64{50, 99}, nil},
		"full":                   {nil, []int64{100, 110}, []int64{100}},
		"full, then nearly full": {nil, []int64{100, 91}, []int64{100}},
		"full, then freed":       {nil, []int64{100, 90, 95}, []int64{0}},
		"still blocked":          {new(int64(100)), []int64{105, 91}, nil},
		"freed":                  {new(int64(100)), []int64{90}, []int64{0}},
		"the limit was raised":   {new(int64(95)), []int64{95}, []int64{0}},
		"the limit was lowered":  {new(int64(200)), []int64{200}, []int64{100}},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &flakyBlocks{down: true}
			saver := NewBlockSaver(slog.New(slog.DiscardHandler), nil, store)
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { _ = saver.Run(ctx, time.Second) })
			c := plans.Cluster{ID: uuid.New(), Limits: plans.Limits{MaxRetainedBytes: new(int64(100))}, StorageBlockLimit: tc.stored}
			for _, bytes := range tc.measured {
				saver.note(c, bytes)
				synctest.Wait()
			}
			store.mu.Lock()
			store.down = false
			store.mu.Unlock()
			time.Sleep(time.Minute)
			synctest.Wait()
			if !slices.Equal(store.saved, tc.want) {
				t.Errorf("%s: saved %v, want %v", name, store.saved, tc.want)
			}
			stop()
			running.Wait()
		})
	}
}
