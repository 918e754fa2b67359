package control

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

// A result is reused for memoFactor times as long as it took to load, and at least for minMemoAge.
const (
	minMemoAge = 2 * time.Second
	memoFactor = 10
)

// memo shares the results of a costly read, failures included, so that its cost does not grow with the number of open
// dashboards. Keys are never removed. The zero value is ready for use.
type memo[T any] struct {
	loading singleflight.Group
	results sync.Map // of memoResult[T]
}

type memoResult[T any] struct {
	value   T
	err     error
	expires time.Time
}

// get returns a value that the caller must not modify. load goes on if ctx ends, since others may be waiting for it.
func (m *memo[T]) get(ctx context.Context, key string, timeout time.Duration, load func(context.Context) (T, error)) (zero T, _ error) {
	done := m.loading.DoChan(key, func() (any, error) {
		start := time.Now()
		if r, ok := m.results.Load(key); ok && start.Before(r.(memoResult[T]).expires) {
			return r, nil
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		value, err := load(ctx)
		r := memoResult[T]{value, err, time.Now().Add(max(minMemoAge, memoFactor*time.Since(start)))}
		m.results.Store(key, r)
		return r, nil
	})
	select {
	case <-ctx.Done():
		return zero, ctx.Err()
	case shared := <-done:
		r := shared.Val.(memoResult[T])
		return r.value, r.err
	}
}
