package client

import (
	"math"
	"sync"
	"time"
)

// The TypeScript and Python SDKs use the same values.
const (
	// prefetchHorizon is the time in which a consumer must expect to start all the jobs that it prefetches.
	prefetchHorizon      = 100 * time.Millisecond
	maxPrefetchPerWorker = 3
	// prefetchPause follows a return, so that a mix of quick and slow jobs does not cause one after another.
	prefetchPause = time.Second
	// prefetchRoundTrips covers slow responses, and the time between two acks. TestPrefetchingKeepsQuickHandlersBusy fails with 1.
	prefetchRoundTrips = 2
)

// prefetchEstimate predicts how many jobs a consumer starts before more can arrive. It is safe for concurrent use.
type prefetchEstimate struct {
	workers int

	mu          sync.Mutex // guards all below
	pausedUntil time.Time
	offered     bool // by the last response to an ack
	interrupted int  // running jobs whose earlier lease may have expired
	roundTrip   time.Duration
	recent      float64 // quick jobs in about the last prefetchHorizon
	updated     time.Time
}

// observe records the start of a job. The returned function records its end.
func (e *prefetchEstimate) observe(m *Message) (end func()) {
	began, interrupted := time.Now(), 0
	if m.DeliveryAttempt > m.Failures+1 {
		interrupted = 1
		e.mu.Lock()
		e.interrupted++
		e.mu.Unlock()
	}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.interrupted -= interrupted
		now := time.Now()
		e.recent *= math.Exp(-float64(now.Sub(e.updated)) / float64(prefetchHorizon))
		e.updated = now
		if now.Sub(began) < prefetchHorizon {
			e.recent++
		}
	}
}

// noteResponse records whether a response offers prefetching, and how long after the end of a job it has arrived.
func (e *prefetchEstimate) noteResponse(offered bool, took time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.roundTrip += (took - e.roundTrip) / 4
	e.offered = offered
	if !offered {
		e.recent = 0
	}
}

func (e *prefetchEstimate) pause() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.pausedUntil = time.Now().Add(prefetchPause)
}

// wanted returns how many jobs the consumer should have beyond those of its workers, and the round trip.
func (e *prefetchEstimate) wanted() (jobs int, roundTrip time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.offered || e.interrupted > 0 || time.Now().Before(e.pausedUntil) {
		return 0, e.roundTrip
	}
	expected := e.recent * min(float64(prefetchRoundTrips*e.roundTrip)/float64(prefetchHorizon), 1)
	return min(int(expected), maxPrefetchPerWorker*e.workers), e.roundTrip
}
