package store

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// Unordered queues have routines of their own for claims and acks: docs/design/unordered.md.

// The subquery sets the routine's lock timeout before it runs, which saves a statement.
var claimSpansCall = hotStatement("claim spans", `SELECT candidate, state, uid, name, last_offset, until, amount, max_batch, leased,
  after, through, attempt, exhausted, base_offset, end_offset, created_at, blob
FROM queen.claim_spans($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15)
WHERE queen.check_claim_deadline($16) AND (SELECT set_config('queen.cursor_wait', $17::bigint::text, true)) IS NOT NULL`, true)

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
)

// claimSpans serves the pops of unordered queues, and marks them as done for the ordered routines.
func (s *Store) claimSpans(ctx context.Context, conn *pgx.Conn, b *claimBundle) error {
	var slots []slot
	for i := range b.claims {
		for j := range b.claims[i].Candidates {
			if b.open[i][j] && b.claims[i].gate(j).Unordered {
				slots, b.took[i], b.open[i][j] = append(slots, slot{i, j}), true, false
			}
		}
	}
	if len(slots) == 0 {
		return nil
	}
	if err := s.spansRound(ctx, conn, b, slots); err != nil {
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
	}))
}

// spansRound runs queen.claim_spans. If a cursor stays locked, it runs it again without waiting, so that pops can take other
// partitions. A statement that tenants share fails instead, or each of them would wait for that cursor again.
func (s *Store) spansRound(ctx context.Context, conn *pgx.Conn, b *claimBundle, slots []slot) (err error) {
	limit, limited := dbwork.LockWaitOf(ctx)
	if !limited {
		limit = dbwork.LockWait{Timeout: defaultCursorWait, Alone: true}
		ctx = dbwork.WithLockWait(ctx, limit)
	}
	for _, wait := range []bool{true, false} {
		err = s.withClaimDeadline(ctx, conn, func(deadline int64) error {
			r := spanRows{b: b, slots: slots}
			c := newCall()
			defer c.release()
			r.write(c, s.leaseAsync, wait)
			c.int8(deadline)
			c.int8(s.lockTimeout(ctx).Milliseconds())
			return s.runClaimSpans(ctx, conn, c, r.absorb)
		})
		if pg.State(err) != lockNotAvailable || !limit.Alone {
			break
		}
	}
	return err
}

// runClaimSpans runs queen.claim_spans and records the duration of its commit.
func (s *Store) runClaimSpans(ctx context.Context, conn *pgx.Conn, c *call, each func([][]byte)) error {
	began, wrote := time.Now(), false
	err := runOn(ctx, conn, claimSpansCall, c, func(row [][]byte) {
		wrote = wrote || asInt4(row[spanState]) == stateTook
		each(row)
	})
	if err == nil && wrote && !s.leaseAsync {
		s.commits.observe(time.Since(began))
	}
	return err
}

// spanRows is one call of queen.claim_spans.
type spanRows struct {
	b     *claimBundle
	slots []slot
	last  StoredSegment // the latest that came with its blob; pops of the same segment share it
}

func (r *spanRows) write(c *call, leaseAsync, wait bool) {
	n, pop := len(r.slots), func(i int) *Claim { return &r.b.claims[r.slots[i].claim] }
	gate := func(i int) Gate { return pop(i).gate(r.slots[i].candidate) }
	c.int4s(n, func(i int) int32 { return int32(r.slots[i].claim) })
	c.int8s(n, func(i int) int64 { return pop(i).Candidates[r.slots[i].candidate] })
	c.int8s(n, func(i int) int64 { return gate(i).Of.Queue })
	c.texts(n, func(i int) string { return pop(i).Group })
	c.uuids(n, func(i int) uuid.UUID { return pop(i).Worker })
	c.int8s(n, func(i int) int64 { return gate(i).Lease.Milliseconds() })
	c.int8s(n, func(i int) int64 { return int64(max(pop(i).Budget, 1)) })
	c.int8s(n, func(i int) int64 { return pop(i).bytes() })
	c.int8s(n, func(i int) int64 { return pop(i).Memory })
	c.bools(n, func(i int) bool { return pop(i).AutoAck })
	c.int8s(n, func(i int) int64 { return int64(pop(i).WindowFull) })
	c.int8s(n, func(i int) int64 { return r.cached(r.slots[i]) })
	c.bool(leaseAsync && !slices.ContainsFunc(r.slots, func(at slot) bool { return r.b.claims[at.claim].AutoAck }))
	c.bool(wait)
	c.optionalUUIDs(n, func(i int) uuid.UUID { return gate(i).QueueUID })
}

// cached returns the base offset of the segment that the caller has for a candidate, or -1.
func (r *spanRows) cached(at slot) int64 {
	if s := r.b.claims[at.claim].Cached; s != nil && s.Life == r.b.life && at.candidate == 0 {
		return s.Base
	}
	return -1
}

func (r *spanRows) absorb(row [][]byte) {
	at := r.slots[asInt8(row[spanCandidate])-1]
	out := &r.b.results[at.claim][at.candidate]
	switch asInt4(row[spanState]) {
	case stateTook:
		if out.Status != ClaimTook {
			*out = Claimed{
				PartitionID: out.PartitionID, Status: ClaimTook, UID: uuid.UUID(row[spanUID]), Name: string(row[spanName]),
				After: asInt8(row[spanAfter]), Through: asInt8(row[spanThrough]), Attempt: int(asInt4(row[spanAttempt])),
				Expires: asTimeOrZero(row[spanUntil]), Exhausted: asBool(row[spanExhausted]),
			}
		}
		s := StoredSegment{Base: asInt8(row[spanBase]), End: asInt8(row[spanEnd]), CreatedAt: asTime(row[spanCreated]), Life: r.b.life}
		if row[spanBlob] != nil {
			s.Blob = bytes.Clone(row[spanBlob])
			r.last = s
		} else if s.Base != r.cached(at) {
			s = r.last
		}
		out.Segments = append(out.Segments, s)
	case stateLeased:
		out.Status, out.Until, out.UID = ClaimLeased, asTime(row[spanUntil]), uuid.UUID(row[spanUID])
	case stateMissing:
		out.Status = ClaimMissing
	case stateUnseeded:
		out.Status = ClaimUnregistered
	case stateTooLarge:
		out.Status, out.Memory = ClaimTooLarge, asInt8(row[spanAmount])
	case stateRemainder:
		r.noteRemainder(at, claimKey{out.PartitionID, r.b.claims[at.claim].Group}, row)
	}
}

// noteRemainder gives what is left of a cursor to all candidates that wanted it.
func (r *spanRows) noteRemainder(first slot, cursor claimKey, row [][]byte) {
	left := &Remainder{
		Messages: asInt8(row[spanAmount]), Next: asTimeOrZero(row[spanUntil]), MaxBatch: int(asInt4(row[spanBatch])), Leased: asBool(row[spanLeased]),
	}
	for _, at := range r.slots {
		out := &r.b.results[at.claim][at.candidate]
		if (claimKey{out.PartitionID, r.b.claims[at.claim].Group}) != cursor || !r.b.sameQueue(at, first) {
			continue
		}
		out.Left, out.LastOffset, out.SuspectLevel = left, asInt8(row[spanLast]), int(asInt4OrZero(row[spanAttempt]))
		if out.Status == ClaimSkipped && left.Messages == 0 {
			out.Status = ClaimEmpty
		}
	}
}

// A broker records itself every minute.
var unorderedObstacles = statement(`SELECT
    EXISTS (SELECT FROM queen.brokers b WHERE NOT b.serves_unordered AND b.seen_at > now() - $3::interval),
    (SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = $1 AND r.queue = $2 AND r.conflation),
    (SELECT min(s.name) FROM queen.stream_queries s WHERE s.tenant_id = $1 AND s.source_queue = $2)`)

// brokerSilence is how long after its last record a broker counts as stopped.
const brokerSilence = 90 * time.Second

// checkUnordered refuses the options of a queue if they do not fit its kind, or change its kind when that cannot work.
func checkUnordered(ctx context.Context, tx pgx.Tx, q *Queue, was bool) error {
	switch o := &q.Options; {
	case was && !o.Unordered:
		return wire.Errorf(wire.Conflict, "unordered cannot be turned off, because jobs may have finished out of order; create another queue")
	case !o.Unordered && (o.MaxBatch > 0 || o.MaxLeases > 0):
		return wire.Errorf(wire.InvalidRequest, "maxBatch and maxLeases need unordered: true")
	case !o.Unordered && o.RateLimit != "":
		return wire.Errorf(wire.InvalidRequest, "rateLimit needs unordered: true")
	case o.Unordered && o.MinPopWaitTime > 0:
		return wire.Errorf(wire.InvalidRequest, "minPopWaitTime does not work on an unordered queue; use windowBuffer to fill batches")
	case was || !o.Unordered:
		return nil
	}
	reason, err := scanUnorderedObstacle(tx.QueryRow(ctx, unorderedObstacles, q.Tenant, q.Name, brokerSilence))
	if reason != "" {
		return wire.Errorf(wire.Conflict, "%s", reason)
	}
	return err
}

// UnorderedObstacle returns why Configure would refuse to make an ordered or new queue unordered, or "". One read, no lock.
func (s *Store) UnorderedObstacle(ctx context.Context, tenant uuid.UUID, queue string) (reason string, err error) {
	err = s.query(ctx, "check for unordered", unorderedObstacles, []any{tenant, queue, brokerSilence}, func(rows pgx.Rows) (err error) {
		reason, err = scanUnorderedObstacle(rows)
		return err
	})
	return reason, err
}

func scanUnorderedObstacle(row pgx.Row) (reason string, err error) {
	var oldBroker bool
	var group, stream *string
	switch err = row.Scan(&oldBroker, &group, &stream); {
	case err != nil:
	case oldBroker:
		reason = fmt.Sprintf("unordered needs every broker of the cell to be upgraded; an older one ran within the last %v", brokerSilence)
	case group != nil:
		reason = fmt.Sprintf("unordered does not work with conflation, which the consumer group %q uses; delete that group first", *group)
	case stream != nil:
		reason = fmt.Sprintf("unordered does not work with streams, and the query %q reads this queue; delete that query first", *stream)
	}
	return reason, err
}
