package groupcommit

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"runtime/debug"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

const (
	// maxSkips is how often a locked partition is skipped before it gets a blocking call of its own.
	maxSkips = 3
	// delayedFor is how long after a long search or load the pushes of its partition count as held up by it.
	delayedFor = time.Second
	// How much encoding space a worker keeps between flushes. Those that only serve lanes keep less, because there are many.
	keepBuffers     = 16 << 20
	keepLaneBuffers = 1 << 20
)

// worker runs one flush at a time with buffers of its own.
type worker struct {
	committer *Committer
	index     int // index in Committer.flights; -1 for blocking calls, and its length for overtaking bundles
	batches   []*batch
	parts     []part
	retries   int // retries left for this flush
	splits    int // calls left for bisecting an error

	builder segment.Builder
	seen    firstSeen
	segs    []store.Segment
	cuts    []int
	blob    []byte
	hashes  []byte
	keys    dedup.Ranges
	ranges  []byte

	trip       tracing.SharedCall
	committed  []Committed
	finished   []*push
	dones      []func()
	cacheStale bool
	stats      Stats // what this flush adds
}

// part is the frames of a batch in one call: all undecided ones, or some of them during bisection.
type part struct {
	batch *batch
	live  []int32
}

// flush sends the bundle, applies the verdicts, announces the committed messages and completes the pushes.
func (w *worker) flush() {
	began := time.Now()
	w.attempt()
	w.finish(began)
}

// attempt is the part of a flush that calls other packages, and recovers from their panics. Afterwards every frame has a
// result or is in its batch's live list.
func (w *worker) attempt() {
	defer func() {
		if v := recover(); v != nil {
			w.trip.Drop()
			w.committer.log.Error("flush panicked", "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
			e := internal(wire.OutcomeUnknown, fmt.Errorf("flush: panic: %v", v))
			for _, bt := range w.batches {
				w.finished = bt.abandon(e, w.finished)
			}
		}
	}()
	w.retries = maxRetries
	w.parts = w.parts[:0]
	for _, bt := range w.batches {
		if len(bt.items) == 0 {
			w.stats.CacheHits += uint64(bt.build(w))
			w.stats.Followers += uint64(len(bt.followers))
			if bt.searchesFirst() {
				bt.keep(bt.live, bt.verified)
				bt.searches, bt.unverified = 1, true
				continue
			}
		}
		bt.delayed = !bt.queue.delayedAt.IsZero() && time.Since(bt.queue.delayedAt) < delayedFor
		w.parts = append(w.parts, part{bt, bt.live})
	}
	w.splits = spareSplits + 4*bits.Len(uint(len(w.parts)))
	if len(w.parts) > 0 {
		w.send(w.parts)
	}
	for _, bt := range w.batches {
		bt.advance()
		w.finished = bt.inherit(w.finished)
	}
	if len(w.committed) > 0 {
		w.committer.onCommitted(w.committed)
	}
}

// sharedCommit exempts a flush from connection scheduling, because the bundle was already filled fairly.
var sharedCommit = dbwork.Shared(context.Background())

// send sends parts in one call and applies the outcome.
func (w *worker) send(parts []part) {
	// No deadline, because canceling would leave the outcome unknown. The session's statement_timeout and lock_timeout
	// bound the call.
	ctx := sharedCommit
	call := w.committer.db.PushBundle
	if w.index < 0 {
		call = w.committer.db.PushBundleWait
	}
	w.stats.Flushes++
	w.stats.Segments += uint64(len(parts))
	segs := w.encode(parts)
	cargo := w.traceRequests(parts)
	began := time.Now()
	verdicts, err := call(ctx, segs)
	if err == nil && len(verdicts) != len(parts) {
		err = fmt.Errorf("push: %d verdicts for %d segments", len(verdicts), len(parts))
	}
	failed := ""
	if err != nil {
		failed = string(wire.AsError(err).Code)
	}
	w.trip.End("push", began, cargo, failed)
	if err != nil {
		w.failed(parts, err)
		return
	}
	for i := range parts {
		w.apply(&parts[i], &segs[i], &verdicts[i])
	}
}

// traceRequests adds the requests in parts to the round trip's trace. It skips that work if none of them is sampled.
func (w *worker) traceRequests(parts []part) tracing.CallSize {
	size := tracing.CallSize{Partitions: len(parts)}
	if !slices.ContainsFunc(parts, func(p part) bool { return p.batch.traced }) {
		return size
	}
	for _, p := range parts {
		size.Items += len(p.live)
		var last *push // only live items are safe to read: a completed push may have been reused
		for _, i := range p.live {
			if q := p.batch.items[i].push; q != last {
				last = q
				size.Requests++
				w.trip.AddRequest(q.span)
			}
		}
	}
	return size
}

// encode builds the segments of parts in the worker's buffers.
func (w *worker) encode(parts []part) []store.Segment {
	w.segs, w.cuts, w.blob, w.hashes, w.ranges = w.segs[:0], w.cuts[:0], w.blob[:0], w.hashes[:0], w.ranges[:0]
	for _, p := range parts {
		w.builder.Reset()
		w.keys = w.keys[:0]
		var raw int64
		var producers []kafkawire.Producer
		sealed := true
		for _, i := range p.live {
			it := &p.batch.items[i]
			frame := &it.push.frames[it.frame]
			w.builder.Add(frame)
			id := it.id()
			w.hashes, w.keys = append(w.hashes, id.Hash[:]...), w.keys.Add(id.Key, id.Key)
			raw += int64(frame.StoredBytes())
			sealed = sealed && frame.Encrypted
			if from := it.push.producer; from != nil && (producers == nil || producers[len(producers)-1] != *from) {
				producers = append(producers, *from)
			}
		}
		w.cuts = append(w.cuts, len(w.blob), len(w.hashes)-16*len(p.live))
		w.blob = w.builder.AppendSplit(w.blob)
		rangesFrom := len(w.ranges)
		w.ranges = w.keys.Append(w.ranges)
		verified, matches := p.batch.verified, p.matches()
		if matches != nil {
			verified = noWatermark
		}
		w.segs = append(w.segs, store.Segment{
			PartitionID:  p.batch.part.ID,
			PartitionUID: p.batch.part.UID,
			Known:        p.batch.part.Incarnation,
			Tenant:       p.batch.part.Tenant,
			Queue:        p.batch.part.Queue,
			Count:        len(p.live),
			RawBytes:     raw,
			Verified:     verified,
			Matches:      matches,
			IDRanges:     slices.Clip(w.ranges[rangesFrom:]),
			DedupWindow:  p.batch.part.DedupWindow,
			Sealed:       sealed,
			Producers:    producers,
		})
	}
	// Slice the buffers only now, because they may have moved while growing.
	for i := range w.segs {
		s := &w.segs[i]
		from, to := w.cuts[2*i], len(w.blob)
		if i+1 < len(w.segs) {
			to = w.cuts[2*i+2]
		}
		s.Blob = w.blob[from:to:to]
		from = w.cuts[2*i+1]
		to = from + 16*s.Count
		s.Hashes = w.hashes[from:to:to]
	}
	return w.segs
}

// apply applies the database's verdict on one part.
func (w *worker) apply(p *part, s *store.Segment, v *store.PushVerdict) {
	bt := p.batch
	switch v.Status {
	case store.PushStored:
		for k, i := range p.live {
			w.decide(bt, i, Result{Offset: v.Base + int64(k), CreatedAt: v.CreatedAt})
		}
		w.stats.Stored += uint64(len(p.live))
		last := v.Base + int64(len(p.live)) - 1
		w.committed = append(w.committed, Committed{
			Partition: bt.part.ID, QueueID: bt.part.QueueID, Tenant: bt.part.Tenant, Queue: bt.part.Queue,
			LastOffset: last, Count: len(p.live),
		})
		w.cacheStale = bt.entry.learn(bt.part.DedupWindow, s, v) || w.cacheStale
	case store.PushDuplicate:
		w.duplicates(p, s, v)
	case store.PushUnverified:
		w.unverified(p, v)
	case store.PushFenced:
		w.fenced(p, v)
	case store.PushBusy:
		if w.index < 0 { // even the blocking call did not get the row
			w.fail(p, timeoutError(errors.New("push: the partition is held by another session")))
			return
		}
		w.stats.BusySkips++
		bt.skips++
		bt.alone = bt.alone || bt.skips >= maxSkips
		bt.keep(p.live, bt.verified)
	case store.PushPlain:
		// One plaintext frame fails the whole segment. Retrying the encrypted ones too is harmless.
		for _, i := range p.live {
			w.decide(bt, i, Result{Missing: true})
		}
	case store.PushMissing:
		for _, i := range p.live {
			w.decide(bt, i, Result{Missing: true})
		}
		if bt.entry != nil {
			bt.entry.reset(bt.part.DedupWindow)
		}
	default:
		w.fail(p, internal(wire.OutcomeUnknown, fmt.Errorf("push: status %d is unknown", v.Status)))
	}
}

// duplicates completes the duplicate frames and keeps the others for the next flush. Unless it has only confirmed
// matches, the database has searched up to LastOffset for all of them, so the next search starts after it.
func (w *worker) duplicates(p *part, s *store.Segment, v *store.PushVerdict) {
	bt := p.batch
	hit := 0
	for _, d := range v.Dups {
		if d.Frame < 0 || d.Frame >= len(p.live) || bt.items[p.live[d.Frame]].done {
			continue
		}
		hit++
		w.decide(bt, p.live[d.Frame], Result{Duplicate: true, Offset: d.Offset, CreatedAt: d.CreatedAt, Cancelled: d.Cancelled})
	}
	w.stats.Duplicates += uint64(hit)
	if hit == 0 { // without progress, the batch would be retried forever
		w.fail(p, internal(wire.OutcomeNone, errors.New("push: a duplicate verdict names no frame")))
		return
	}
	w.failKafkaPushes(p, kafkawire.ErrWithheld, func(q *push) bool { return q.left < len(q.frames) })
	if s.Matches != nil {
		p.keepUndecided(p.dropMatches())
	} else {
		p.keepUndecided(store.Watermark{Offset: v.LastOffset, Incarnation: v.Incarnation})
	}
	w.compareWatermark(bt.entry, v)
}

// compareWatermark checks a cache entry, which may be nil, against the last offset of a verdict that stored nothing.
func (w *worker) compareWatermark(e *entry, v *store.PushVerdict) {
	if e != nil && e.complete {
		switch {
		case v.LastOffset < e.verified || v.Incarnation != e.incarnation:
			w.cacheStale = true
		case v.LastOffset > e.verified:
			e.stale = true
		}
	}
}

// keepUndecided leaves the frames without a result for the next flush.
func (p *part) keepUndecided(verified store.Watermark) {
	for k, i := range p.live {
		if !p.batch.items[i].done {
			p.batch.keep(p.live[k:k+1], verified)
		}
	}
}

func (w *worker) decide(bt *batch, i int32, r Result) {
	if q := bt.items[i].push; bt.decide(i, r) {
		w.finished = append(w.finished, q)
	}
}

// finish releases the write queues, updates the counters and completes the finished pushes.
func (w *worker) finish(began time.Time) {
	c := w.committer
	now := time.Now()
	frames := 0
	c.mu.Lock()
	for _, p := range w.parts {
		frames += len(p.live)
	}
	if w.index >= 0 && w.index < len(c.flights) {
		c.inFlight--
		if c.flights[w.index].dominated {
			c.dominated--
		}
		if c.flights[w.index].bytes >= bulkFlush {
			signal(c.wakeC) // the other flushers may have skipped large pushes
		}
		c.flights[w.index] = flight{}
		if len(w.parts) > 0 {
			c.pace.observe(now.Sub(began), frames)
		}
		c.governor.Done(now, frames)
	}
	c.stats.add(&w.stats)
	w.stats = Stats{}
	if w.cacheStale {
		w.cacheStale = false
		c.clearStaleCacheLocked()
	}
	for _, bt := range w.batches {
		wq := bt.queue
		if len(bt.live) > 0 {
			bt.weigh()
			wq.retry = bt
		} else {
			bt.free()
		}
		if wq.entry != nil {
			c.cache.account(wq.entry, now)
		}
		c.scheduleLocked(wq, now)
	}
	for _, q := range w.finished {
		c.pending--
		c.budget.Release(q.tenant, q.bytes)
		w.dones = append(w.dones, q.done)
		q.free()
	}
	c.checkDrainedLocked()
	c.mu.Unlock()

	for _, done := range w.dones {
		done()
	}
	w.reset()
}

// reset clears the flush's references, so that an idle worker retains no request's memory.
func (w *worker) reset() {
	poison.Bytes(w.blob, w.hashes, w.ranges)
	clear(w.batches)
	clear(w.parts)
	clear(w.segs)
	clear(w.finished)
	clear(w.dones)
	w.batches, w.parts, w.segs = w.batches[:0], w.parts[:0], w.segs[:0]
	w.finished, w.dones, w.committed = w.finished[:0], w.dones[:0], nil
	keep := keepBuffers
	if w.index >= maxFlushes {
		keep = keepLaneBuffers
	}
	if cap(w.blob)+cap(w.hashes) > keep {
		w.blob, w.hashes, w.ranges = nil, nil, nil
	}
	w.builder.Shrink(keep)
}
