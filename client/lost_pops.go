package client

import (
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Each attempt of a consumer's pop has an id. If its response is lost, the consumer releases the leases by that id.

const (
	// releaseAgainAfter is the time until an id is sent a second time, because a crashed broker's claim may commit late.
	releaseAgainAfter = 2 * time.Second
	// releaseRetryPause is an average, so that consumers which fail together do not retry together.
	releaseRetryPause = time.Second
	// maxReleaseFailures ends the retries after about ten minutes.
	maxReleaseFailures = 600
	// lastReleaseWait is how long a release may delay the end of a consumer.
	lastReleaseWait = 2 * time.Second
)

// lostPops releases the lost pops of one consumer. It reports no errors, because without it the leases merely expire.
type lostPops struct {
	c        *Client
	source   wire.LostPops // without ids
	added    chan struct{}
	failures int // in a row

	mu      sync.Mutex         // guards pending
	pending map[uuid.UUID]bool // true once the server has confirmed the first release
}

func newLostPops(c *Client, queue string, o *PopOptions) *lostPops {
	q := o.query(queue)
	return &lostPops{
		c: c.withoutRetries(), source: wire.LostPops{Queue: queue, Namespace: q.Namespace, Task: q.Task, Group: q.Group},
		added: make(chan struct{}, 1), pending: map[uuid.UUID]bool{},
	}
}

// newID returns the id for an attempt, or uuid.Nil if l is nil.
func (l *lostPops) newID() uuid.UUID {
	if l == nil {
		return uuid.Nil
	}
	return uuid.New()
}

// add takes the id of an attempt that has ended, and whose response will never be used. In a long outage it keeps the first ids,
// because the later attempts have reached no broker.
func (l *lostPops) add(id uuid.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) < wire.MaxLostPops {
		l.pending[id] = false
	}
	select {
	case l.added <- struct{}{}:
	default:
	}
}

// start releases pops until ctx ends or stop is called. stop makes one more attempt if a pop has not been released yet.
func (l *lostPops) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopping := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { l.run(ctx, stopping) })
	return func() {
		defer cancel()
		defer time.AfterFunc(lastReleaseWait, cancel).Stop()
		close(stopping)
		running.Wait()
	}
}

func (l *lostPops) run(ctx context.Context, stopping <-chan struct{}) {
	var due <-chan time.Time
	for added := l.added; ; {
		select {
		case <-added:
		case <-due:
		case <-stopping:
			if ids, unreleased := l.snapshot(); unreleased {
				l.release(ctx, ids)
			}
			return
		}
		if ids, _ := l.snapshot(); len(ids) > 0 {
			added, due = nil, time.After(l.release(ctx, ids))
		} else {
			added, due = l.added, nil
		}
	}
}

// snapshot returns the pending ids, and whether one of them still needs its first release.
func (l *lostPops) snapshot() (ids []uuid.UUID, unreleased bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.pending)), slices.Contains(slices.Collect(maps.Values(l.pending)), false)
}

// release sends one request, and returns the pause before the next.
func (l *lostPops) release(ctx context.Context, ids []uuid.UUID) time.Duration {
	body := l.source
	body.PopIDs = ids
	_, err := l.c.do(ctx, &call{method: http.MethodPost, path: "/api/v1/lost-pops/release", body: body, repeatable: true})
	if e, ok := errors.AsType[*Error](err); ok && e.Temporary() && l.failures < maxReleaseFailures {
		l.failures++
		pause := releaseRetryPause/2 + rand.N(releaseRetryPause)
		if e.Status == http.StatusTooManyRequests {
			return max(pause, spread(e.RetryAfter))
		}
		return pause
	}

	l.failures = 0
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		if err != nil || l.pending[id] {
			delete(l.pending, id)
		} else {
			l.pending[id] = true
		}
	}
	if len(l.pending) == 0 {
		return 0
	}
	return releaseAgainAfter
}

// endOnRepeat returns a context that ends if net/http starts to send its request a second time, as it does with a GET whose
// connection has broken. A response to that would hide the loss of the first. The caller must cancel ctx.
//
// A custom transport may use the context for requests of its own, and may repeat a pop that was refused. Neither ends it.
func endOnRepeat(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	var unanswered atomic.Bool
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaderField: func(name string, _ []string) {
			if strings.EqualFold(name, wire.HeaderPopID) {
				unanswered.Store(true)
			}
		},
		GotFirstResponseByte: func() { unanswered.Store(false) },
		GetConn: func(string) {
			if unanswered.Load() {
				cancel(io.ErrUnexpectedEOF)
			}
		},
	})
}

// mayHaveLeased reports whether an attempt of a pop may have leased messages without delivering them.
func mayHaveLeased(r *reply, e *Error) bool {
	if e != nil {
		return e.Outcome != wire.OutcomeNone
	}
	return r.degraded() != nil
}
