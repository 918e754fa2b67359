package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

const (
	maxGeneralRequests = 128
	maxLeaseRequests   = 64
	// maxSlotWait lets a large fan-out proceed at the plan's rate.
	maxSlotWait = 10 * time.Minute
)

var errNoSlot = errors.New("the call waited ten minutes behind this client's other requests; send fewer at once, or use batches")

// slots bounds the requests in flight. Waiting callers get a slot in order of arrival.
type slots struct {
	taken     chan struct{}
	responses atomic.Int64 // with a status below 500
}

func (s *slots) tryAcquire() bool {
	select {
	case s.taken <- struct{}{}:
		return true
	default:
		return false
	}
}

// acquire waits for a slot. It fails if the server responds to none of the other requests for a whole timeout.
func (s *slots) acquire(ctx context.Context, timeout time.Duration) error {
	ctx, stop := s.whileResponding(ctx, timeout)
	defer stop()
	select {
	case s.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// whileResponding returns a context for waiting behind other requests. It ends after a whole timeout without a response, or maxSlotWait.
func (s *slots) whileResponding(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, end := context.WithTimeoutCause(ctx, maxSlotWait, errNoSlot)
	ctx, fail := context.WithCancelCause(ctx)
	// Another goroutine checks, because a caller that left its select would lose its place.
	go func(seen int64) {
		for ; sleep(ctx, timeout); seen = s.responses.Load() {
			if s.responses.Load() == seen {
				fail(fmt.Errorf("not sent, because no earlier request succeeded within %s: %w", timeout, context.DeadlineExceeded))
			}
		}
	}(s.responses.Load())
	return ctx, end
}

func (s *slots) release(responded bool) {
	if responded {
		s.responses.Add(1)
	}
	<-s.taken
}
