package groupcommit

import (
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// push is the frames of one request for one partition. frames and out are the caller's memory.
type push struct {
	frames []segment.Frame
	out    []Result
	done   func()
	ids    []dedup.ID
	tenant uuid.UUID
	window time.Duration // how far back to search if it may be stored already; otherwise 0
	bytes  int64         // cost while pending
	left   int           // frames without a result
	span   tracing.Span  // of the request

	producer *kafkawire.Producer // nil unless it comes from StartKafka
}

var pushes = sync.Pool{New: func() any { return new(push) }}

func newPush(frames []segment.Frame, out []Result, done func()) *push {
	q := pushes.Get().(*push)
	q.frames, q.out, q.done, q.left = frames, out, done, len(frames)
	return q
}

// weigh hashes the frames and sums their cost. It runs in the caller's goroutine, without a lock, and rejects frames that
// do not fit a segment.
func (q *push) weigh() *wire.Error {
	q.bytes = 0
	q.ids = q.ids[:0]
	for i := range q.frames {
		fr := &q.frames[i]
		if len(fr.TransactionID) > segment.MaxText || len(fr.ProducerSub) > segment.MaxText || len(fr.TraceID) > segment.MaxText {
			return wire.Errorf(wire.InvalidRequest, "a transaction, producer or trace id is longer than %d bytes", segment.MaxText)
		}
		q.bytes += int64(len(fr.TransactionID)+len(fr.Payload)+len(fr.ProducerSub)+len(fr.TraceID)) + frameCost
		q.ids = append(q.ids, dedup.IDOf(fr))
	}
	if q.bytes > segment.MaxBody/2 {
		return wire.Errorf(wire.PayloadTooLarge, "the messages for one partition are larger than %d bytes", segment.MaxBody/2)
	}
	return nil
}

// refuse gives every frame the same error.
func (q *push) refuse(e *wire.Error) {
	for i := range q.out {
		q.out[i] = Result{Err: e}
	}
	q.left = 0
}

func (q *push) free() {
	if cap(q.ids) > 4096 {
		q.ids = nil
	}
	q.frames, q.out, q.done, q.window, q.span, q.producer = nil, nil, nil, 0, tracing.Span{}, nil
	poison.Values(q.ids)
	pushes.Put(q)
}

type queueState uint8

const (
	queueIdle     queueState = iota
	queueLoading             // waits for a cache load
	queueReady               // in Committer.ready, or in a bundle that is being filled
	queueInFlight            // its segment is in flight
	queueHeld                // a transaction is writing the partition: see Hold
)

// writeQueue is the pending pushes of one partition. Committer.mu guards part, state and pending. It also guards the other fields
// while the queue is idle or ready; otherwise they belong to the flush or cache load that has the queue.
type writeQueue struct {
	part    store.Partition // from the latest push
	state   queueState
	pending []*push

	batch *batch // its batch in the bundle that is being filled
	taken int    // the pushes in that batch

	unsure       []*push   // may be stored already, whatever the cache says; guarded by Committer.mu
	suspects     []*push   // probable duplicates: the cache cannot rule out one of their ids
	suspectsNext bool      // the last segment had no suspects, so they go next
	retry        *batch    // the frames that the last flush left without a result
	entry        *entry    // nil without a dedup window
	delayedAt    time.Time // when a long search or load last held up its pushes

	holders []*holder // waiting calls of Hold; guarded by Committer.mu
	wasHeld bool      // a holder had it last, so pushes go next
}

// isOtherPartition reports whether the queue belongs to a different partition that had p's id in an earlier database incarnation.
// Their pushes must not share a segment. The queue's next flush finds its partition missing, which retires it.
func (wq *writeQueue) isOtherPartition(p *store.Partition) bool {
	return wq != nil && wq.part.UID != p.UID
}

func (c *Committer) newQueueLocked(id int64) *writeQueue {
	var wq *writeQueue
	if n := len(c.spare); n > 0 {
		wq, c.spare = c.spare[n-1], c.spare[:n-1]
	} else {
		wq = new(writeQueue)
	}
	c.queues[id] = wq
	return wq
}

// scheduleLocked chooses the next state of a write queue that is not in use.
func (c *Committer) scheduleLocked(wq *writeQueue, now time.Time) {
	c.cache.attach(wq)
	switch {
	case wq.retry != nil && wq.retry.alone:
		c.startBlockingCallLocked(wq)
	case wq.retry != nil && !wq.retry.unverified:
		c.makeReadyLocked(wq)
	case c.needsLoadLocked(wq, &now):
		wq.state = queueLoading
		c.loads.queue.Push(wq.part.Tenant, wq)
		c.startLoadsLocked()
	case wq.retry != nil:
		c.startBlockingCallLocked(wq)
	case c.grantLocked(wq):
	case wq.hasPushes():
		c.makeReadyLocked(wq)
	default:
		c.retireLocked(wq, now)
	}
}

// giveBackLocked moves the pushes that no flush has taken to back. An emptied write queue stays scheduled until its turn.
func (c *Committer) giveBackLocked(wq *writeQueue, back []*push) []*push {
	empty := func(from *[]*push) {
		back = append(back, *from...)
		clear(*from)
		*from = (*from)[:0]
	}
	counted := len(back)
	empty(&wq.unsure)
	empty(&wq.pending)
	for _, q := range back[counted:] {
		c.waiting -= len(q.frames)
	}
	if wq.state == queueReady || wq.state == queueLoading {
		empty(&wq.suspects) // a flush took them once, so they are not in c.waiting
	}
	return back
}

// hasPushes reports whether the queue has pushes that are not in a flush.
func (wq *writeQueue) hasPushes() bool {
	return len(wq.pending) > 0 || len(wq.unsure) > 0 || len(wq.suspects) > 0
}

func (c *Committer) makeReadyLocked(wq *writeQueue) {
	wq.state = queueReady
	c.ready.Push(wq.part.Tenant, wq)
	if c.inFlight == 0 {
		signal(c.wakeC)
	} else if c.inFlight < maxFlushes && !c.armed {
		c.armed = true
		signal(c.wakeC)
	}
	if c.mayOvertakeLocked(wq.part.Tenant) {
		signal(c.overtakeC)
	}
	c.openLaneLocked()
}

// signal wakes one receiver of c, now or when it next waits.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (c *Committer) retireLocked(wq *writeQueue, now time.Time) {
	delete(c.queues, wq.part.ID)
	if wq.entry != nil {
		if now.IsZero() {
			now = time.Now()
		}
		c.cache.release(wq.entry, now)
	}
	*wq = writeQueue{pending: wq.pending[:0], unsure: wq.unsure[:0], suspects: wq.suspects[:0], holders: wq.holders[:0]}
	if len(c.spare) < maxSpare && cap(wq.pending) <= 256 && cap(wq.suspects) <= 256 {
		c.spare = append(c.spare, wq)
	}
}
