package store

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
)

// Unordered queues have routines of their own for claims and acks: docs/design/unordered.md.

var claimSpansCall = hotStatement("claim spans", `SELECT candidate, state, uid, name, last_offset, until, amount, max_batch, leased,
  after, through, attempt, exhausted, base_offset, end_offset, created_at, blob, completed, failures, on_hold
FROM queen.claim_spans(
	p_pop => $1, p_candidate => $2, p_queue => $3, p_group => $4, p_worker => $5, p_lease_ms => $6, p_budget => $7, p_bytes => $8,
	p_memory => $9, p_auto => $10, p_window_full => $11, p_cached => $12, p_relaxed => $13, p_lock_timeout => nullif($14::bigint, 0)::text,
	p_queue_uid => $15, p_first => $16, p_last => $17, p_done => $18, p_done_at => $19)
WHERE queen.check_claim_deadline($20)`, true)

// Columns of queen.claim_spans.
const (
	spanCandidate = iota
	spanState
	spanUID
	spanName
	spanLast
	spanUntil
	spanAmount
	spanBatch
	spanLeased
	spanAfter
	spanThrough
	spanAttempt
	spanExhausted
	spanBase
	spanEnd
	spanCreated
	spanBlob
	spanCompleted
	spanFailures
	spanOnHold
)

// budgetPrefetch is the budget of a claim with Prefetch, as described in routines/00_constants.sql.
const budgetPrefetch = -1

// claimSpans serves the pops of unordered queues, and marks them as done for the ordered routines.
func (s *Store) claimSpans(ctx context.Context, conn *pgx.Conn, b *claimBundle) error {
	var slots []slot
	var done []carried
	for i := range b.claims {
		for k, c := range b.claims[i].Completes {
			if len(done) < maxCompletions && len(b.open[i]) > 0 && b.open[i][0] && b.claims[i].gate(0).Unordered {
				done = append(done, carried{c, i, k})
			}
		}
		for j := range b.claims[i].Candidates {
			if b.open[i][j] && b.claims[i].gate(j).Unordered {
				slots, b.took[i], b.open[i][j] = append(slots, slot{i, j}), true, false
			}
		}
	}
	if len(slots) == 0 {
		return nil
	}
	if err := s.spansRound(ctx, conn, b, slots, done); err != nil {
		return err
	}
	slots = slices.DeleteFunc(slots, func(at slot) bool { return b.results[at.claim][at.candidate].Status != ClaimUnregistered })
	if len(slots) == 0 {
		return nil
	}
	partitions, groups := make([]int64, len(slots)), make([]string, len(slots))
	for i, at := range slots {
		out := &b.results[at.claim][at.candidate]
		out.Status, partitions[i], groups[i] = ClaimSkipped, out.PartitionID, b.claims[at.claim].Group
	}
	if err := s.seedOn(ctx, conn, partitions, groups); err != nil {
		return err
	}
	return s.spansRound(ctx, conn, b, slices.DeleteFunc(slots, func(at slot) bool {
		return slices.ContainsFunc(b.results[at.claim], func(v Claimed) bool { return v.Status == ClaimTook || v.Status == ClaimTooLarge })
	}), nil)
}

// spansRound runs queen.claim_spans. If a cursor stays locked, it runs it again without waiting, so that pops can take other
// partitions. A statement that tenants share fails instead, or each of them would wait for that cursor again.
func (s *Store) spansRound(ctx context.Context, conn *pgx.Conn, b *claimBundle, slots []slot, done []carried) (err error) {
	limit, limited := dbwork.LockWaitOf(ctx)
	if !limited {
		limit = dbwork.LockWait{Timeout: defaultCursorWait, Alone: true}
		ctx = dbwork.WithLockWait(ctx, limit)
	}
	for _, lockTimeout := range []time.Duration{s.lockTimeout(ctx), 0} {
		err = s.withClaimDeadline(ctx, conn, func(deadline int64) error {
			r := newSpanRows(b, slots, done)
			c := newCall()
			defer c.release()
			r.write(c, s.leaseAsync, lockTimeout)
			c.int8(deadline)
			return s.runClaimSpans(ctx, conn, c, r)
		})
		if pg.State(err) != lockNotAvailable || !limit.Alone {
			break
		}
	}
	return b.afterCommit(err)
}

// runClaimSpans runs queen.claim_spans and records the duration of its commit.
func (s *Store) runClaimSpans(ctx context.Context, conn *pgx.Conn, c *call, r *spanRows) error {
	began, wrote := time.Now(), false
	err := runOn(ctx, conn, claimSpansCall, c, func(row [][]byte) {
		wrote = wrote || asInt4(row[spanState]) == stateTook
		r.absorb(row)
	})
	if err == nil && wrote && (!s.leaseAsync || r.finishesJobs()) {
		s.commits.observe(time.Since(began))
	}
	return err
}

// maxCompletions limits the completions of one statement, which searches their list once for each.
const maxCompletions = 512

// spanRun is a candidate of queen.claim_spans: equal pops from one cursor, or the completions on one cursor.
type spanRun struct {
	partition   int64
	terms       slot // a candidate with the run's queue, group and limits
	completes   bool
	first, last int // inclusive positions in spanRows.slots or, if completes, in spanRows.done
	served      int // pops that have a batch
}

// carried is a completion with the place of its result.
type carried struct {
	Completion
	claim, index int
}

// spanRows is one call of queen.claim_spans.
type spanRows struct {
	b     *claimBundle
	slots []slot
	done  []carried
	runs  []spanRun
	last  StoredSegment // the latest that came with its blob; pops of the same segment share it
}

// newSpanRows divides candidates and completions into runs. It sorts both.
func newSpanRows(b *claimBundle, slots []slot, done []carried) *spanRows {
	r := &spanRows{b: b, slots: slots, done: done}
	slices.SortStableFunc(slots, func(x, y slot) int { return cmp.Compare(r.result(x).PartitionID, r.result(y).PartitionID) })
	for i, at := range slots {
		if i == 0 || !r.equalPops(slots[i-1], at) {
			r.runs = append(r.runs, spanRun{partition: r.result(at).PartitionID, terms: at, first: i})
		}
		r.runs[len(r.runs)-1].last = i
	}
	byCursor := func(x, y carried) int {
		return cmp.Or(cmp.Compare(x.Partition, y.Partition), cmp.Compare(b.claims[x.claim].Group, b.claims[y.claim].Group))
	}
	slices.SortStableFunc(done, byCursor)
	for i, d := range done {
		if i == 0 || byCursor(done[i-1], d) != 0 || !b.sameQueue(slot{claim: done[i-1].claim}, slot{claim: d.claim}) {
			r.runs = append(r.runs, spanRun{partition: d.Partition, terms: slot{claim: d.claim}, completes: true, first: i})
		}
		r.runs[len(r.runs)-1].last = i
	}
	return r
}

func (r *spanRows) result(at slot) *Claimed { return &r.b.results[at.claim][at.candidate] }

// equalPops reports whether two pops want only the same cursor, on the same terms.
func (r *spanRows) equalPops(x, y slot) bool {
	a, b := &r.b.claims[x.claim], &r.b.claims[y.claim]
	return len(a.Candidates) == 1 && slices.Equal(a.Candidates, b.Candidates) && a.Group == b.Group && a.gate(0) == b.gate(0) &&
		a.Budget == b.Budget && a.Bytes == b.Bytes && a.Memory == b.Memory && a.AutoAck == b.AutoAck && a.WindowFull == b.WindowFull &&
		a.Prefetch == b.Prefetch && r.cached(x) == r.cached(y)
}

// finishesJobs reports whether the commit must be durable even if leases need not be.
func (r *spanRows) finishesJobs() bool {
	return len(r.done) > 0 || slices.ContainsFunc(r.slots, func(at slot) bool { return r.b.claims[at.claim].AutoAck })
}

// write puts the routine's parameters into c. With a lockTimeout of 0, it skips locked cursors.
func (r *spanRows) write(c *call, leaseAsync bool, lockTimeout time.Duration) {
	n, pop := len(r.runs), func(i int) *Claim { return &r.b.claims[r.runs[i].terms.claim] }
	gate := func(i int) DeliveryOptions { return pop(i).gate(r.runs[i].terms.candidate) }
	c.int4s(n, func(i int) int32 {
		if r.runs[i].completes {
			return -1 // no pop, so it never counts as served
		}
		return int32(r.runs[i].terms.claim)
	})
	c.int8s(n, func(i int) int64 { return r.runs[i].partition })
	c.int8s(n, func(i int) int64 { return gate(i).Of.Queue })
	c.texts(n, func(i int) string { return pop(i).Group })
	c.uuids(len(r.slots), func(i int) uuid.UUID { return r.b.claims[r.slots[i].claim].Worker })
	c.int8s(n, func(i int) int64 { return gate(i).Lease.Milliseconds() })
	c.int8s(n, func(i int) int64 {
		if r.runs[i].completes {
			return 0
		}
		if pop(i).Prefetch {
			return budgetPrefetch
		}
		return int64(max(pop(i).Budget, 1))
	})
	c.int8s(n, func(i int) int64 { return pop(i).bytes() })
	c.int8s(n, func(i int) int64 { return pop(i).Memory })
	c.bools(n, func(i int) bool { return pop(i).AutoAck })
	c.int8s(n, func(i int) int64 { return int64(pop(i).WindowFull) })
	c.int8s(n, func(i int) int64 { return r.cached(r.runs[i].terms) })
	c.bool(leaseAsync && !r.finishesJobs())
	c.int8(lockTimeout.Milliseconds())
	c.optionalUUIDs(n, func(i int) uuid.UUID { return gate(i).QueueUID })
	c.int4s(n, func(i int) int32 { return int32(r.runs[i].first + 1) })
	c.int4s(n, func(i int) int32 { return int32(r.runs[i].last + 1) })
	c.uuids(len(r.done), func(i int) uuid.UUID { return r.done[i].Lease })
	c.int8s(len(r.done), func(i int) int64 { return r.done[i].Through })
}

// cached returns the base offset of the segment that the caller has for a candidate, or -1.
func (r *spanRows) cached(at slot) int64 {
	if s := r.b.claims[at.claim].Cached; s != nil && s.Incarnation == r.b.incarnation && at.candidate == 0 {
		return s.Base
	}
	return -1
}

func (r *spanRows) absorb(row [][]byte) {
	switch run, state := &r.runs[asInt8(row[spanCandidate])-1], asInt4(row[spanState]); {
	case state == stateTook:
		r.noteBatches(run, row)
	case state == stateRemainder:
		r.noteRemainder(run, row)
		r.noteCompleted(asInt8s(row[spanCompleted]))
	case !run.completes:
		for _, at := range r.slots[run.first+run.served : run.last+1] {
			switch out := r.result(at); state {
			case stateLeased:
				out.Status, out.Until, out.UID = ClaimLeased, asTime(row[spanUntil]), uuid.UUID(row[spanUID])
			case stateMissing:
				out.Status = ClaimMissing
			case stateUnseeded:
				out.Status = ClaimUnregistered
			case stateTooLarge:
				out.Status, out.Memory = ClaimTooLarge, asInt8(row[spanAmount])
			}
		}
	}
}

// noteBatches gives a segment to the run's next pops, or adds it to the batch of the previous one.
func (r *spanRows) noteBatches(run *spanRun, row [][]byte) {
	s := StoredSegment{
		Base: asInt8(row[spanBase]), End: asInt8(row[spanEnd]), CreatedAt: asTime(row[spanCreated]),
		Incarnation: r.b.incarnation,
	}
	if row[spanBlob] != nil {
		s.Blob = bytes.Clone(row[spanBlob])
		r.last = s
	} else if s.Base != r.cached(run.terms) {
		s = r.last
	}
	next, pops := run.first+run.served, int(asInt8(row[spanAmount]))
	if pops == 0 {
		out := r.result(r.slots[next-1])
		out.Segments = append(out.Segments, s)
		return
	}
	took := Claimed{
		PartitionID: run.partition, Status: ClaimTook, UID: uuid.UUID(row[spanUID]), Name: string(row[spanName]),
		After: asInt8(row[spanAfter]), Through: asInt8(row[spanThrough]), Attempt: int(asInt4(row[spanAttempt])),
		Expires: asTimeOrZero(row[spanUntil]), Exhausted: asBool(row[spanExhausted]), Segments: []StoredSegment{s},
		Failures: int(asInt4(row[spanFailures])), FailedOffset: asInt8(row[spanAfter]) + 1, Returned: asBool(row[spanLeased]),
	}
	size := took.Through - took.After
	for _, at := range r.slots[next : next+pops] {
		out := r.result(at)
		took.Completed = out.Completed
		*out = took
		took.After, took.Through = took.Through, took.Through+size
	}
	run.served += pops
}

// noteRemainder gives what is left of a cursor to all candidates that wanted it.
func (r *spanRows) noteRemainder(of *spanRun, row [][]byte) {
	left := &Remainder{
		Messages: asInt8(row[spanAmount]), Next: asTimeOrZero(row[spanUntil]), MaxBatch: int(asInt4(row[spanBatch])), Leased: asBool(row[spanLeased]),
		OnHold: asBool(row[spanOnHold]),
	}
	for _, run := range r.runs {
		if run.completes || run.partition != of.partition || r.b.claims[run.terms.claim].Group != r.b.claims[of.terms.claim].Group ||
			!r.b.sameQueue(run.terms, of.terms) {
			continue
		}
		for _, at := range r.slots[run.first : run.last+1] {
			out := r.result(at)
			out.Left, out.LastOffset, out.SuspectLevel = left, asInt8(row[spanLast]), int(asInt4OrZero(row[spanAttempt]))
			if out.Status == ClaimSkipped && left.Messages == 0 {
				out.Status = ClaimEmpty
			}
		}
	}
}

func (r *spanRows) noteCompleted(positions []int64) {
	for _, n := range positions {
		d := &r.done[n-1]
		out := r.result(slot{claim: d.claim})
		out.Completed = append(out.Completed, d.index)
	}
}
