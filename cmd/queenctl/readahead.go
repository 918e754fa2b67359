package main

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	maxBatchBytes = 1 << 20
	// batchLinger is how long a partial batch waits for more lines from a slow pipe.
	batchLinger = 100 * time.Millisecond
)

// readAhead holds the next batch of messages, which are read while the previous one is being sent.
type readAhead struct {
	lines chan inputMessage   // closed at the end of the input
	bytes *semaphore.Weighted // a line above maxBatchBytes takes all
}

func newReadAhead() readAhead {
	return readAhead{make(chan inputMessage, defaultBatchSize), semaphore.NewWeighted(maxBatchBytes)}
}

// add waits for room, and reports false if ctx ends first.
func (r readAhead) add(ctx context.Context, m inputMessage) bool {
	if r.bytes.Acquire(ctx, int64(min(m.size, maxBatchBytes))) != nil {
		return false
	}
	select {
	case r.lines <- m:
		return true
	case <-ctx.Done():
		return false
	}
}

// nextBatch returns up to limit messages. It returns none at the end of the input, or if ctx ends.
func (r readAhead) nextBatch(ctx context.Context, limit int) (batch []inputMessage) {
	var linger <-chan time.Time
	for size := 0; len(batch) < limit && size < maxBatchBytes; {
		select {
		case m, ok := <-r.lines:
			if !ok {
				return batch
			}
			r.bytes.Release(int64(min(m.size, maxBatchBytes)))
			if linger == nil {
				linger = time.After(batchLinger)
				batch = make([]inputMessage, 0, min(limit, len(r.lines)+1))
			}
			batch = append(batch, m)
			size += m.size
		case <-linger:
			return batch
		case <-ctx.Done():
			return nil
		}
	}
	return batch
}
