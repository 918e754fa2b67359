package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/wire"
)

// Concurrent pushes of single items to one queue share a request, which is repeated only after a 429 or with a new token.
// An item that it does not store then goes alone with the same id, so every caller has its own retries and its own error.

// maxSharedItem is the size of the largest item that shares a request, in bytes.
const maxSharedItem = 8 << 10

// sharedPushes is a client's state of push sharing.
type sharedPushes struct {
	enabled bool // false if a custom transport may depend on the caller's context
	refused cooldown

	mu      sync.Mutex // guards targets and their callers
	targets map[pushTarget]*targetPushes
}

// pushTarget is what the pushes of one request have in common.
type pushTarget struct {
	queue   string
	spool   string
	token   string // "" without a token function
	delayed bool   // delayed items have a route of their own
	unique  bool   // an item with DedupUntil keeps its whole request from being buffered
}

// targetPushes exists while calls push to its target.
type targetPushes struct {
	coalescer[*sharedPush]
	callers int
}

// sharedPush is one caller's part of a request.
type sharedPush struct {
	ctx  context.Context // the caller's
	item item
	// leave is set by whoever comes first: by the request that takes the item, or by a caller that gives up before that.
	// The request is aborted when all its callers have called it.
	leave atomic.Pointer[func()]

	done    chan struct{}
	result  PushResult
	err     *Error // of the whole request
	repeats int    // after a 429
}

// mayShare reports whether a push may share its request.
func (c *Client) mayShare(ctx context.Context, items []item) bool {
	return c.pushes.enabled && len(items) == 1 && items[0].size() <= maxSharedItem &&
		!c.pushes.refused.active() && ctx.Err() == nil && httptrace.ContextClientTrace(ctx) == nil
}

// addPushers changes the number of calls that push to a target. It returns their coalescer, or nil if there are fewer than two.
func (c *Client) addPushers(key pushTarget, n int) *coalescer[*sharedPush] {
	s := &c.pushes
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.targets[key]
	if t == nil {
		t = new(targetPushes)
		t.send = func(pushes []*sharedPush) { c.sendPushes(key.token, pushes) }
		t.limit, s.targets[key] = maxCoalescedPushes, t
	}
	if t.callers += n; t.callers == 0 {
		delete(s.targets, key)
	}
	if t.callers < 2 {
		return nil
	}
	return &t.coalescer
}

// runShared is run for a single item that may share its first request.
func (p *pushJob) runShared(ctx context.Context) {
	it, alone := &p.items[0], ctx
	target := pushTarget{queue: it.Queue, spool: p.c.spool, delayed: it.due != nil, unique: it.due == nil && it.DedupUntil != ""}
	if tokens := p.c.tokens; tokens != nil {
		held := tokens.hold(ctx, p.c.timeout)
		target.token, alone = held.token, tokens.use(ctx, held)
		if held.err != nil {
			p.run(alone)
			return
		}
	}
	others := p.c.addPushers(target, 1)
	defer p.c.addPushers(target, -1)
	if others == nil {
		p.run(alone)
		return
	}
	if p.attemptWith(ctx, others) {
		return
	}
	unknown := p.results[0].Outcome == wire.OutcomeUnknown
	if p.run(ctx); unknown && p.errs[0] != nil {
		p.errs[0].Outcome = wire.OutcomeUnknown
	}
}

// attemptWith sends the item in a shared request, and reports whether the result is final.
func (p *pushJob) attemptWith(ctx context.Context, others *coalescer[*sharedPush]) (final bool) {
	push := &sharedPush{ctx: ctx, item: p.items[0], done: make(chan struct{})}
	others.add(push)
	select {
	case <-push.done:
	case <-ctx.Done():
		e := &Error{Outcome: wire.OutcomeNone, cause: context.Cause(ctx)}
		if leave := push.leave.Swap(new(func() {})); leave != nil {
			(*leave)()
			e.Outcome, e.Attempts = wire.OutcomeUnknown, 1
			p.c.writes.blockUntil(push.done, jobResources(push.item))
		}
		p.fail([]int{0}, e)
		return true
	}
	if leave := push.leave.Load(); leave != nil {
		(*leave)()
	}
	if p.c.retry.Refusals > 0 && push.repeats > 0 {
		p.c = new(*p.c)
		p.c.retry.Refusals -= push.repeats
	}
	p.results[0] = push.result
	e, retry := push.err, p.c.retry
	if e == nil || !e.Temporary() || e.Status == http.StatusTooManyRequests {
		return push.result.Stored() || retry.Attempts == 1 && push.result.Outcome == wire.OutcomeUnknown
	}
	// The server has failed, so going alone is a retry. An overloaded server must not get 50 of those at once.
	failover := len(p.c.endpoints.urls) > 1 && p.c.endpoints.anyUp()
	if retry.Attempts == 1 || errors.Is(e, errNoSlot) || !failover && (retry.tooLong(e.RetryAfter) || !sleep(ctx, spread(e.RetryAfter))) {
		p.errs[0] = e
		return true
	}
	return false
}

// sendPushes sends the items whose callers still wait.
func (c *Client) sendPushes(token string, pushes []*sharedPush) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var callers atomic.Int32
	callers.Store(int32(len(pushes)))
	leave := func() {
		if callers.Add(-1) == 0 {
			cancel()
		}
	}
	taken := pushes[:0]
	for _, push := range pushes {
		// A repeated id goes alone, so that the queue's dedup window decides whether it is a duplicate.
		repeated := slices.ContainsFunc(taken, func(p *sharedPush) bool { return p.item.TransactionID == push.item.TransactionID })
		if repeated || !push.leave.CompareAndSwap(nil, &leave) {
			leave()
			close(push.done)
			continue
		}
		taken = append(taken, push)
	}
	if c.tokens != nil {
		held := &heldToken{token: token}
		for _, push := range taken {
			held.callers = append(held.callers, push.ctx)
		}
		ctx = c.tokens.use(ctx, held)
	}
	var refusals streak
	for len(taken) > 0 {
		taken = withoutAbandoned(c.attemptPushes(ctx, taken, &refusals))
	}
}

// attemptPushes sends one request. After a 429 it waits, and returns the pushes to send again. All others get their result.
func (c *Client) attemptPushes(ctx context.Context, pushes []*sharedPush, refusals *streak) (again []*sharedPush) {
	items, callers := make([]item, len(pushes)), make([]context.Context, len(pushes))
	for i, push := range pushes {
		items[i], callers[i] = push.item, push.ctx
	}
	job := c.withoutRetries().newPushJob(items, neverSplit)
	job.run(withCallers(ctx, callers))
	var pause time.Duration
	switch e := job.abort; {
	case e == nil:
	case errors.Is(e, errCallerLeft):
		return pushes
	case tooLarge(e):
		c.pushes.refused.start(aloneAfterRefusal)
	case e.Status == http.StatusTooManyRequests && c.waitOut == nil: // WaitOut needs each caller's context
		if refusals.add(); !c.retry.givesUpThrottled(*refusals) && !c.retry.tooLong(e.RetryAfter) {
			pause = cmp.Or(spread(e.RetryAfter), c.retry.pause(refusals.count))
			c.logRetry(ctx, refusals.count, pause, e)
		}
	}
	for i, push := range pushes {
		push.result, push.err = job.results[i], job.abort
		// A caller that cannot wait so long goes alone, since one message needs fewer tokens.
		if pause > 0 && hasTime(push.ctx, pause) {
			push.repeats++
			again = append(again, push)
			continue
		}
		close(push.done)
	}
	if len(again) > 0 {
		sleep(ctx, pause)
	}
	return again
}

// withoutAbandoned ends the pushes whose callers have given up, and returns the others.
func withoutAbandoned(pushes []*sharedPush) []*sharedPush {
	return slices.DeleteFunc(pushes, func(push *sharedPush) bool {
		abandoned := push.ctx.Err() != nil
		if abandoned {
			close(push.done)
		}
		return abandoned
	})
}
