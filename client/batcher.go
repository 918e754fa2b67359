package client

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/wire"
)

// BatcherOptions are the settings of a [Batcher]. The zero value means the defaults.
type BatcherOptions struct {
	Items  int           // pushed in one call at most; 0 means 100
	Bytes  int           // of payload pushed in one call at most, but for a single larger item; 0 means 1 MiB
	Linger time.Duration // how long an item waits for company; 0 means 10 ms, negative: not at all
	Buffer int           // items taken but not answered at most, beyond which Add waits; 0 means 10 times Items
}

// Batcher gathers items into pushes. One push is in flight at a time, so that items keep the order in which they were
// added; while it is, the next batch gathers, whatever Linger says. A refused batch is split if its size or one of its
// items may be the cause, so an invalid or oversized item fails alone.
//
// When a batch fails after the client's retries, the next one is still tried: to keep order across failures, stop adding
// at the first. Failures are logged, and returned by [Pending.Wait] or else by the next [Batcher.Flush] or
// [Batcher.Close]. A Batcher is safe for concurrent use and must be closed.
type Batcher struct {
	c     *Client
	o     BatcherOptions
	slots chan struct{} // one per item taken and not answered
	wakeC chan struct{} // capacity 1: there is something to look at

	// ctx bounds the pushes; it ends only when Close gives up on them.
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the loop has ended

	// The plan's limit on a push, as learned from a 413, and when to try Items again. Only the loop uses them.
	maxItems      int
	maxItemsUntil time.Time

	mu      sync.Mutex // guards all below
	waiting []*Pending
	bytes   int       // of payload in waiting
	since   time.Time // when the first of waiting came
	closed  bool
	// Items are answered in the order in which they are added, so two counts tell how far a flush is.
	added, answered uint64
	flushes         []flush   // by upTo
	unreported      *failures // nil if there are none
}

// failures are the failed items that no call has returned yet. Batcher.mu guards them.
type failures struct {
	count int
	first []*Pending // at most maxFailedResults
	last  error
}

const maxFailedResults = 1000

// BatchError says that items given to a [Batcher] were not stored.
type BatchError struct {
	Failed  int          // how many
	Results []PushResult // of the first 1,000, with their transaction ids
	cause   error
}

// Error counts the failed items and quotes the first.
func (e *BatchError) Error() string {
	return fmt.Sprintf("%d batched messages were not stored: %v", e.Failed, e.cause)
}

// Unwrap returns the error of the first failed item.
func (e *BatchError) Unwrap() error { return e.cause }

// flush is a call that waits until upTo items are answered.
type flush struct {
	upTo uint64
	done chan struct{}
}

// Pending is an item on its way.
type Pending struct {
	item   item
	span   span
	done   chan struct{}
	result PushResult
	err    error

	batcher *Batcher
	among   *failures // where its failure is counted, until Wait returns it
}

// Done is closed when the result is there.
func (p *Pending) Done() <-chan struct{} { return p.done }

// Wait returns the result of the item, or the error of ctx, which leaves the item on its way. The error is nil if the item
// was stored, a [*PushError] if it was not, else that of the push.
func (p *Pending) Wait(ctx context.Context) (PushResult, error) {
	select {
	case <-p.done:
		if p.err != nil {
			p.batcher.reported(p)
		}
		return p.result, p.err
	case <-ctx.Done():
		return PushResult{}, context.Cause(ctx)
	}
}

// TransactionID is the id of the item, given or made.
func (p *Pending) TransactionID() string { return p.item.TransactionID }

// NewBatcher starts a batcher; [Batcher.Close] ends it.
func (c *Client) NewBatcher(o BatcherOptions) *Batcher {
	if o.Items <= 0 {
		o.Items = 100
	}
	if o.Bytes <= 0 {
		o.Bytes = 1 << 20
	}
	if o.Linger == 0 {
		o.Linger = 10 * time.Millisecond
	}
	if o.Buffer <= 0 {
		o.Buffer = 10 * o.Items
	}
	b := &Batcher{c: c, o: o, slots: make(chan struct{}, o.Buffer), wakeC: make(chan struct{}, 1), done: make(chan struct{})}
	b.ctx, b.cancel = context.WithCancelCause(context.Background())
	go b.run()
	return b
}

// Add takes an item and returns at once, unless Buffer items are on their way: then it waits for room. It fails with
// [ErrClosed], with the error of ctx, or because the item cannot be encoded; the item is then not taken. The result
// need not be waited for.
func (b *Batcher) Add(ctx context.Context, i Item) (*Pending, error) {
	encoded, err := i.encode()
	if err != nil {
		return nil, err
	}
	p := &Pending{item: encoded, done: make(chan struct{}), batcher: b}
	_, p.span = b.c.startSend(ctx, p.item.outgoing())
	if err := b.enqueue(ctx, p); err != nil {
		p.span.end(err)
		return nil, err
	}
	return p, nil
}

func (b *Batcher) enqueue(ctx context.Context, p *Pending) error {
	select {
	case b.slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-b.done:
		return ErrClosed
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		<-b.slots
		return ErrClosed
	}
	if len(b.waiting) == 0 {
		b.since = time.Now()
	}
	b.waiting = append(b.waiting, p)
	b.bytes += p.item.size()
	b.added++
	if n := len(b.waiting); n == 1 || n >= b.o.Items || b.bytes >= b.o.Bytes {
		b.wake()
	}
	return nil
}

func (b *Batcher) wake() {
	select {
	case b.wakeC <- struct{}{}:
	default: // it is awake
	}
}

// Flush pushes the items added so far without lingering, and waits for their results or for ctx. It returns a
// [*BatchError] for the failed items that neither an earlier Flush nor [Pending.Wait] has returned. Each failure is
// reported once, so goroutines that share a batcher should wait for their own items instead.
func (b *Batcher) Flush(ctx context.Context) error {
	b.mu.Lock()
	f := flush{b.added, make(chan struct{})}
	if b.answered == b.added {
		b.mu.Unlock()
		return b.takeFailures()
	}
	b.flushes = append(b.flushes, f)
	b.wake()
	b.mu.Unlock()
	select {
	case <-f.done:
		return b.takeFailures()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Close takes no more items, and flushes. If ctx ends first, the remaining items fail and Close returns the error of
// ctx; items in flight may have been stored. A second Close waits likewise.
func (b *Batcher) Close(ctx context.Context) error {
	b.mu.Lock()
	b.closed = true
	b.wake()
	b.mu.Unlock()
	select {
	case <-b.done:
		return b.takeFailures()
	case <-ctx.Done():
		b.cancel(context.Cause(ctx))
		<-b.done
		return context.Cause(ctx)
	}
}

func (b *Batcher) takeFailures() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	f := b.unreported
	if b.unreported = nil; f == nil || f.count == 0 {
		return nil
	}
	e := &BatchError{Failed: f.count, cause: f.last}
	for i, p := range f.first {
		if e.Results = append(e.Results, p.result); i == 0 {
			e.cause = p.err
		}
	}
	return e
}

// failed counts an item for the next Flush or Close.
func (b *Batcher) failed(p *Pending) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unreported == nil {
		b.unreported = &failures{}
	}
	f := b.unreported
	f.count++
	f.last, p.among = p.err, f
	if len(f.first) < maxFailedResults {
		f.first = append(f.first, p)
	}
}

// reported undoes failed.
func (b *Batcher) reported(p *Pending) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := p.among; f != nil {
		f.count--
		f.first = slices.DeleteFunc(f.first, func(other *Pending) bool { return other == p })
		p.among = nil
	}
}

func (b *Batcher) run() {
	defer close(b.done)
	defer b.cancel(nil)
	linger := time.NewTimer(0)
	defer linger.Stop()
	for {
		batch, wait, over := b.next()
		switch {
		case over:
			return
		case batch != nil:
			b.send(batch)
			b.sent(len(batch))
		case wait > 0:
			linger.Reset(wait)
			select {
			case <-linger.C:
			case <-b.wakeC:
			}
		default:
			<-b.wakeC
		}
	}
}

// next takes the next batch if it is time; else it says how long to wait at most, 0 for as long as nothing is added.
func (b *Batcher) next() (batch []*Pending, wait time.Duration, over bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		return nil, 0, b.closed
	}
	full := len(b.waiting) >= b.o.Items || b.bytes >= b.o.Bytes
	if left := b.o.Linger - time.Since(b.since); !full && len(b.flushes) == 0 && !b.closed && left > 0 {
		return nil, left, false
	}
	n, size := 0, 0
	for n < len(b.waiting) && n < b.o.Items {
		size += b.waiting[n].item.size()
		if n > 0 && size > b.o.Bytes {
			break
		}
		n++
	}
	batch = b.waiting[:n:n]
	b.waiting = append([]*Pending(nil), b.waiting[n:]...)
	for _, p := range batch {
		b.bytes -= p.item.size()
	}
	return batch, 0, false
}

// sent frees the room of n items and tells those who flush.
func (b *Batcher) sent(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answered += uint64(n)
	for len(b.flushes) > 0 && b.flushes[0].upTo <= b.answered {
		close(b.flushes[0].done)
		b.flushes = b.flushes[1:]
	}
	for range n {
		<-b.slots
	}
}

// send pushes a batch and answers its items.
func (b *Batcher) send(batch []*Pending) {
	items := make([]item, len(batch))
	for i, p := range batch {
		items[i] = p.item
	}
	job := b.c.newPushJob(items, causedByItems)
	if time.Now().Before(b.maxItemsUntil) {
		job.maxItems = b.maxItems
	}
	known, gaveUp := job.maxItems, context.Cause(b.ctx)
	if gaveUp == nil {
		job.inOrder(b.ctx, job.run)
	}
	if job.maxItems != known {
		b.maxItems, b.maxItemsUntil = job.maxItems, time.Now().Add(time.Minute)
	}
	var failed []*Pending
	for i, p := range batch {
		p.result, p.item.Payload, p.item.Headers = job.results[i], nil, nil
		switch {
		case p.result.Stored():
			continue
		case gaveUp != nil:
			p.err = gaveUp
			p.result = PushResult{
				TransactionID: p.item.TransactionID, Queue: p.item.Queue, Status: wire.Failed, Offset: -1, Error: gaveUp.Error(), Outcome: wire.OutcomeNone,
			}
		case job.errs[i] != nil:
			p.err = job.errs[i]
		default:
			p.err = &PushError{Results: []PushResult{p.result}}
		}
		b.failed(p)
		failed = append(failed, p)
	}
	if len(failed) > 0 {
		first := failed[0]
		b.c.log().Error("queengate: batched messages were not stored",
			"count", len(failed), "queue", first.item.Queue, "transaction_id", first.item.TransactionID, "error", first.err)
	}
	for _, p := range batch {
		p.span.endPush(p.err, p.result)
		close(p.done)
	}
}

// causedByItems reports whether a part of a refused push may pass: it was too large, or an item is invalid or needs a
// queue, partition or delay beyond the plan.
func causedByItems(e *Error) bool {
	return partMayFit(e) || e.Status == http.StatusBadRequest || e.Code == wire.TimerHorizonExceeded ||
		e.Status == http.StatusForbidden && limitIs(e, "queues", "partitions")
}
