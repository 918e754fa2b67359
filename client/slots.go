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
	ctx, end := context.WithTimeoutCause(ctx, maxSlotWait, errNoSlot)
	defer end()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	// Another goroutine checks, because leaving the select below would lose the caller's place.
	go func(seen int64) {
		for ; sleep(ctx, timeout); seen = s.responses.Load() {
			if s.responses.Load() == seen {
				fail(fmt.Errorf("not sent, because no earlier request succeeded within %s: %w", timeout, context.DeadlineExceeded))
			}
		}
	}(s.responses.Load())
	select {
	case s.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *slots) release(responded bool) {
	if responded {
		s.responses.Add(1)
	}
	<-s.taken
}
