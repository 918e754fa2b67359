package store

import (
	"bytes"
	"cmp"
	"context"
	"math"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// The common claim has a short routine of its own (routines/ready.sql). What it leaves undecided goes on to the general one, so
// that only one place says what is wrong with a call.

var claimReadyCall = hotStatement("claim ready", `SELECT candidate, uid, name, after, through, attempt, until, last_offset,
  base_offset, end_offset, created_at, blob
FROM queen.claim_ready(
	p_group => $1, p_worker => $2, p_lease_ms => $3, p_budget => $4, p_bytes => $5, p_candidate => $6, p_relaxed => $7, p_queue => $8,
	p_cached => $9, p_pop => $10, p_queue_uid => $11) WHERE (SELECT queen.before_deadline($12))`, true)

// Columns of queen.claim_ready.
const (
	readyCandidate = iota
	readyUID
	readyName
	readyAfter
	readyThrough
	readyAttempt
	readyUntil
	readyLast
	readyBase
	readyEnd
	readyCreated
	readyBlob
)

// claimReady takes the readyCandidates of each pop. Pops that got nothing stay as they were.
func (s *Store) claimReady(ctx context.Context, conn *pgx.Conn, b *claimBundle) error {
	e, ok := b.ready(s.leaseAsync, s.claimDeadline())
	if !ok {
		return nil
	}
	defer e.call.release()
	return runOn(ctx, conn, e.hot, e.call, e.each)
}

// ready builds the statement of claimReady, if any pop qualifies. The caller releases its call.
func (b *claimBundle) ready(async bool, deadline int64) (execution, bool) {
	slots := make([]slot, 0, len(b.claims))
	for i := range b.claims {
		for j := range b.readyCandidates(i) {
			slots = append(slots, slot{i, j})
		}
	}
	clear(b.keys)
	if len(slots) == 0 {
		return execution{}, false
	}
	c := newCall()
	n, pop := len(slots), func(i int) *Claim { return &b.claims[slots[i].claim] }
	c.texts(n, func(i int) string { return pop(i).Group })
	c.uuids(n, func(i int) uuid.UUID { return pop(i).Worker })
	c.int8s(n, func(i int) int64 { return pop(i).gate(slots[i].candidate).Lease.Milliseconds() })
	c.int8s(n, func(i int) int64 { return int64(max(pop(i).Budget, 1)) })
	c.int8s(n, func(i int) int64 { return min(pop(i).bytes(), cmp.Or(pop(i).Memory, math.MaxInt64)) })
	c.int8s(n, func(i int) int64 { return pop(i).Candidates[slots[i].candidate] })
	c.bool(async)
	c.int8s(n, func(i int) int64 { return pop(i).gate(slots[i].candidate).Of.Queue })
	c.int8s(n, func(i int) int64 {
		if s := pop(i).Cached; s != nil && s.Incarnation == b.incarnation && slots[i].candidate == 0 {
			return s.Base
		}
		return -1
	})
	c.int4s(n, func(i int) int32 { return int32(slots[i].claim) })
	c.optionalUUIDs(n, func(i int) uuid.UUID { return pop(i).gate(slots[i].candidate).QueueUID })
	c.int8(deadline)
	return execution{claimReadyCall, c, func(r [][]byte) {
		at := slots[asInt8(r[readyCandidate])-1]
		out := &b.results[at.claim][at.candidate]
		if out.Status != ClaimTook {
			b.took[at.claim], b.open[at.claim][at.candidate] = true, false
			*out = Claimed{
				PartitionID: out.PartitionID, Status: ClaimTook, UID: uuid.UUID(r[readyUID]), Name: string(r[readyName]),
				After: asInt8(r[readyAfter]), Through: asInt8(r[readyThrough]), LastOffset: asInt8(r[readyLast]),
				Attempt: int(asInt4(r[readyAttempt])), Expires: asTime(r[readyUntil]),
			}
		}
		out.Segments = append(out.Segments, StoredSegment{
			Base: asInt8(r[readyBase]), End: asInt8(r[readyEnd]), CreatedAt: asTime(r[readyCreated]), Blob: bytes.Clone(r[readyBlob]),
			Incarnation: b.incarnation,
		})
	}}, true
}

// readyCandidates returns how many leading candidates of pop i go to queen.claim_ready, and notes them in keys.
func (b *claimBundle) readyCandidates(i int) int {
	p := &b.claims[i]
	if p.AutoAck || p.Conflate || p.Unordered || !p.Ready && p.MaxPartitions != 1 {
		return 0
	}
	n := len(p.Candidates)
	if p.MaxPartitions > 0 {
		n = min(n, p.MaxPartitions)
	}
	for j, id := range p.Candidates[:n] {
		key, g := claimKey{id, p.Group}, p.gate(j)
		if _, twice := b.keys[key]; twice || !b.open[i][j] || g.Delay > 0 || g.Window > 0 {
			return 0
		}
		b.keys[key] = slot{i, j}
	}
	return n
}
