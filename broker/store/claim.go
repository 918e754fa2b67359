package store

import (
	"bytes"
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var claimBundleCall = hotStatement("claim", `SELECT candidate, state, uid, name, after, through, attempt, until, visible_at,
  last_offset, base_offset, end_offset, created_at, blob, skipped, history, exhausted, failures, failed_offset
FROM queen.claim_bundle(
	p_group => $1, p_worker => $2, p_budget => $3, p_bytes => $4, p_partitions => $5, p_auto => $6, p_conflate => $7, p_wish => $8,
	p_candidate => $9, p_lease_ms => $10, p_delay_ms => $11, p_window_ms => $12, p_window_full => $13, p_relaxed => $14, p_queue => $15,
	p_memory => $16, p_max_deliveries => $17, p_queue_uid => $18)
WHERE queen.check_claim_deadline($19)`, true)

// Columns of queen.claim_bundle.
const (
	claimCandidate = iota
	claimState
	claimUID
	claimName
	claimAfter
	claimThrough
	claimAttempt
	claimUntil
	claimVisible
	claimLast
	claimBase
	claimEnd
	claimCreated
	claimBlob
	claimSkipped
	claimHistory
	claimExhausted
	claimFailures
	claimFailedOffset
)

// States of a candidate, as described in routines/00_constants.sql.
const (
	stateTook = iota
	stateEmpty
	stateLeased
	stateSkipped
	stateMissing
	stateUnseeded
	stateChosen // chosen by the snapshot; without rows of stateTook the lock was lost
	stateTooLarge
	stateRemainder // only from queen.claim_spans
)

// claimRounds bounds how often one call asks again for a pop that got nothing: a first contact costs a second round,
// and a row that moved under the claim another.
const claimRounds = 4

// ClaimBundle claims for many pops. It runs claim_spans, claim_ready and up to claimRounds of claim_bundle as needed, each in one
// commit. Result i answers claims[i], one Claimed per candidate in order.
// Missing cursors are seeded by the group's registration in a short statement of their own; a named
// group without one, since it was deleted, is told to register.
//
// A pop takes its candidates in order until its budget, of messages or bytes, or its cap on partitions is spent; each
// batch is contiguous from the group's cursor, a gap that retention left is stepped over. A partition that another pop of the bundle
// took is leased for the later one. A pop that took nothing while it could have (a cursor was missing, a row moved) is
// asked again, at most three times, each in a commit of its own.
//
// Under a lease nothing but the lease changes: expiry redelivers from the cursor and charges nothing. Under AutoAck
// the cursor moves in the same commit, except on partitions that may hold encrypted messages: the caller gets a lease
// there, to be acknowledged once they are opened. Times are the database's. Never waits for a lock or for messages. The blobs
// are the caller's. If a later round is rolled back, its pops are ClaimSkipped. An error with an unknown outcome may leave leases behind.
//
// A pop whose first candidate is Unordered takes one span of one partition instead, and may wait briefly for its cursor.
//
// A candidate whose Origin was looked up in another incarnation of the database than it is in now is ClaimStale.
func (s *Store) ClaimBundle(ctx context.Context, claims []Claim) ([][]Claimed, error) {
	// One session for all rounds, and before the first: what the ids are worth depends on the incarnation of the database.
	conn, err := s.acquire(needsHeartbeat(ctx), claimBundleCall.op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	b := newClaimBundle(claims, pg.IncarnationOf(conn.Conn()))
	if err := s.claimAll(ctx, conn.Conn(), b); err != nil {
		// The caller may repeat a bundle that has failed, so it must not fail after one of its statements has committed work.
		if !callerRepeats(ctx, err) && (!b.wrote || wire.AsError(err).Outcome == wire.OutcomeUnknown) {
			return nil, err
		}
		b.skipUnserved()
	}
	b.finish()
	return b.results, nil
}

func (s *Store) claimAll(ctx context.Context, conn *pgx.Conn, b *claimBundle) error {
	if err := s.claimSpans(ctx, conn, b); err != nil {
		return err
	}
	if err := b.afterCommit(s.claimReady(ctx, conn, b)); err != nil {
		return err
	}
	for range claimRounds {
		if !b.next() {
			break
		}
		if err := b.afterCommit(s.claimRound(ctx, conn, b)); err != nil {
			return err
		}
		if len(b.unseededPartitions) > 0 {
			if err := s.seedOn(ctx, conn, b.unseededPartitions, b.unseededGroups); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) claimRound(ctx context.Context, conn *pgx.Conn, b *claimBundle) error {
	err := s.withClaimDeadline(ctx, conn, func(deadline int64) error {
		c := newCall()
		defer c.release()
		b.write(c, s.leaseAsync)
		c.int8(deadline)
		return runOn(ctx, conn, claimBundleCall, c, b.absorb)
	})
	if err != nil {
		return err
	}
	b.settle()
	return nil
}

type claimKey struct {
	partition int64
	group     string
}

// slot is a candidate of the bundle: where its verdict goes.
type slot struct{ claim, candidate int }

// claimBundle is the state of one ClaimBundle call over its rounds.
type claimBundle struct {
	claims      []Claim
	results     [][]Claimed
	open        [][]bool       // by claim and candidate: no final verdict yet
	took        []bool         // by claim: something is taken or too large, so it is not asked again
	served      []bool         // by claim: a statement that took messages for it has committed
	wrote       bool           // a statement that took messages or completed leases has committed
	incarnation pg.Incarnation // of the session that is asked

	// The round: the pops that ask, and their candidates, each with the 1-based number of its pop.
	pops  []int
	slots []slot
	wish  []int32

	shadows            []shadow
	keys               map[claimKey]slot
	unseededPartitions []int64
	unseededGroups     []string
}

// shadow is a candidate left out of a round because an earlier pop of the bundle wants the same cursor.
type shadow struct{ of, by slot }

func newClaimBundle(claims []Claim, incarnation pg.Incarnation) *claimBundle {
	total := 0
	for i := range claims {
		total += len(claims[i].Candidates)
	}
	b := &claimBundle{
		claims: claims, results: make([][]Claimed, len(claims)), open: make([][]bool, len(claims)), took: make([]bool, len(claims)),
		keys: make(map[claimKey]slot, total), incarnation: incarnation, served: make([]bool, len(claims)),
	}
	all, open := make([]Claimed, total), make([]bool, total)
	for i := range claims {
		n := len(claims[i].Candidates)
		b.results[i], all = all[:n:n], all[n:]
		b.open[i], open = open[:n:n], open[n:]
		for j, id := range claims[i].Candidates {
			b.results[i][j] = Claimed{PartitionID: id, Status: ClaimSkipped}
			b.open[i][j] = true
			switch of := claims[i].gate(j).Of; {
			case of.Queue < 0:
				b.results[i][j].Status, b.open[i][j] = ClaimMissing, false
			case of != (Origin{}) && of.Incarnation != incarnation:
				b.results[i][j].Status, b.open[i][j] = ClaimStale, false
			case claims[i].gate(j).Unordered != claims[i].gate(0).Unordered:
				b.open[i][j] = false // left for another pop
			}
		}
	}
	return b
}

// next chooses what the round asks for and reports whether there is anything.
func (b *claimBundle) next() bool {
	b.pops, b.slots, b.wish, b.shadows = b.pops[:0], b.slots[:0], b.wish[:0], b.shadows[:0]
	b.unseededPartitions, b.unseededGroups = nil, nil
	clear(b.keys)
	for i := range b.claims {
		if b.took[i] {
			continue
		}
		before := len(b.slots)
		for j, id := range b.claims[i].Candidates {
			if !b.open[i][j] {
				continue
			}
			at, key := slot{i, j}, claimKey{id, b.claims[i].Group}
			if by, taken := b.keys[key]; taken {
				b.shadows = append(b.shadows, shadow{of: at, by: by})
				continue
			}
			b.keys[key] = at
			b.slots = append(b.slots, at)
			b.wish = append(b.wish, int32(len(b.pops)+1))
		}
		if len(b.slots) > before {
			b.pops = append(b.pops, i)
		}
	}
	return len(b.slots) > 0
}

// afterCommit records what has been committed so far, unless the latest statement has failed. It returns err.
func (b *claimBundle) afterCommit(err error) error {
	for i := 0; i < len(b.results) && err == nil; i++ {
		for j := range b.results[i] {
			v := &b.results[i][j]
			b.served[i] = b.served[i] || v.Status == ClaimTook
			b.wrote = b.wrote || b.served[i] || v.Completed != nil
		}
	}
	return err
}

// skipUnserved marks all candidates of the pops that took nothing as skipped, which makes the broker repeat these pops.
func (b *claimBundle) skipUnserved() {
	for i, verdicts := range b.results {
		if b.served[i] {
			continue
		}
		for j := range verdicts {
			completed := verdicts[j].Completed
			if verdicts[j] = (Claimed{PartitionID: verdicts[j].PartitionID, Status: ClaimSkipped}); b.wrote { // completions are in the first statement
				verdicts[j].Completed = completed
			}
		}
	}
}

// finish gives candidates that were not asked for again their verdict.
func (b *claimBundle) finish() {
	for i := range b.results {
		for j := range b.results[i] {
			if out := &b.results[i][j]; b.open[i][j] && out.Status == ClaimUnregistered {
				out.Status = ClaimSkipped
			}
		}
	}
}

// write puts the round into c. A bundle that moves no cursor may commit without waiting for the disk.
func (b *claimBundle) write(c *call, leaseAsync bool) {
	n, pop := len(b.pops), func(i int) *Claim { return &b.claims[b.pops[i]] }
	c.texts(n, func(i int) string { return pop(i).Group })
	c.uuids(n, func(i int) uuid.UUID { return pop(i).Worker })
	c.int8s(n, func(i int) int64 { return int64(max(pop(i).Budget, 1)) })
	c.int8s(n, func(i int) int64 { return pop(i).bytes() })
	c.int8s(n, func(i int) int64 { return int64(pop(i).MaxPartitions) })
	c.bools(n, func(i int) bool { return pop(i).AutoAck })
	c.bools(n, func(i int) bool { return pop(i).Conflate })
	m, gate := len(b.slots), func(i int) DeliveryOptions { return b.claims[b.slots[i].claim].gate(b.slots[i].candidate) }
	c.int4s(m, func(i int) int32 { return b.wish[i] })
	c.int8s(m, func(i int) int64 { return b.claims[b.slots[i].claim].Candidates[b.slots[i].candidate] })
	c.int8s(m, func(i int) int64 { return gate(i).Lease.Milliseconds() })
	c.int8s(m, func(i int) int64 { return gate(i).Delay.Milliseconds() })
	c.int8s(m, func(i int) int64 { return gate(i).Window.Milliseconds() })
	c.int8s(m, func(i int) int64 { return int64(b.claims[b.slots[i].claim].WindowFull) })
	c.bool(leaseAsync && !slices.ContainsFunc(b.pops, func(i int) bool { return b.claims[i].AutoAck }))
	c.int8s(m, func(i int) int64 { return gate(i).Of.Queue })
	c.int8s(n, func(i int) int64 { return pop(i).Memory })
	c.int4s(m, func(i int) int32 { return int32(gate(i).MaxDeliveries) })
	c.optionalUUIDs(m, func(i int) uuid.UUID { return gate(i).QueueUID })
}

// absorb takes one row of a round.
func (b *claimBundle) absorb(r [][]byte) {
	at := b.slots[asInt8(r[claimCandidate])-1]
	out, open := &b.results[at.claim][at.candidate], &b.open[at.claim][at.candidate]
	switch state := asInt4(r[claimState]); state {
	case stateTook:
		if out.Status != ClaimTook {
			b.took[at.claim], *open = true, false
			*out = Claimed{
				PartitionID: out.PartitionID, Status: ClaimTook, UID: uuid.UUID(r[claimUID]), Name: string(r[claimName]),
				After: asInt8(r[claimAfter]), Through: asInt8(r[claimThrough]), LastOffset: asInt8(r[claimLast]),
				Attempt: int(asInt4(r[claimAttempt])), Expires: asTimeOrZero(r[claimUntil]), Skipped: asInt8(r[claimSkipped]),
				Exhausted: asBool(r[claimExhausted]), History: asInt8s(r[claimHistory]),
				Failures: int(asInt4(r[claimFailures])), FailedOffset: asInt8(r[claimFailedOffset]),
			}
		}
		out.Segments = append(out.Segments, StoredSegment{
			Base: asInt8(r[claimBase]), End: asInt8(r[claimEnd]), CreatedAt: asTime(r[claimCreated]), Blob: bytes.Clone(r[claimBlob]),
			Incarnation: b.incarnation,
		})
	case stateEmpty:
		*open, out.Status = false, ClaimEmpty
		out.LastOffset, out.VisibleAt, out.UID = asInt8(r[claimLast]), asTimeOrZero(r[claimVisible]), uuid.UUID(r[claimUID])
		out.After, out.SuspectLevel = asInt8(r[claimAfter]), int(asInt4OrZero(r[claimAttempt]))
	case stateLeased:
		*open, out.Status = false, ClaimLeased
		out.Until, out.UID = asTime(r[claimUntil]), uuid.UUID(r[claimUID])
	case stateMissing:
		*open, out.Status = false, ClaimMissing
	case stateTooLarge:
		b.took[at.claim] = true
		out.Status, out.Memory = ClaimTooLarge, asInt8(r[claimSkipped])
	case stateSkipped:
		out.Status = ClaimSkipped
	case stateUnseeded:
		if out.Status == ClaimUnregistered {
			*open = false // asked again after the seeding, and still without a cursor
			return
		}
		out.Status = ClaimUnregistered
		b.unseededPartitions = append(b.unseededPartitions, out.PartitionID)
		b.unseededGroups = append(b.unseededGroups, b.claims[at.claim].Group)
	case stateChosen:
		if out.Status != ClaimTook {
			out.Status, out.Until, out.UID = ClaimLeased, asTime(r[claimUntil]), uuid.UUID(r[claimUID])
		}
	}
}

// sameQueue reports whether two candidates expect their partitions in the same queue.
func (b *claimBundle) sameQueue(x, y slot) bool {
	g, h := b.claims[x.claim].gate(x.candidate), b.claims[y.claim].gate(y.candidate)
	return g.Of == h.Of && g.QueueUID == h.QueueUID
}

// settle gives the shadows of a round their verdict where the earlier pop's says it; the others stay open.
func (b *claimBundle) settle() {
	for _, sh := range b.shadows {
		first := &b.results[sh.by.claim][sh.by.candidate]
		out, open := &b.results[sh.of.claim][sh.of.candidate], &b.open[sh.of.claim][sh.of.candidate]
		switch {
		case !b.sameQueue(sh.of, sh.by):
			// One of them has a stale id, so the verdict says nothing about the other.
		case first.Status == ClaimTook && !first.Expires.IsZero():
			*out = Claimed{PartitionID: out.PartitionID, Status: ClaimLeased, UID: first.UID, Until: first.Expires}
			*open = false
		case first.Status == ClaimTook || b.open[sh.by.claim][sh.by.candidate]:
			// Committed and free again, or undecided: the next round asks, unless this pop took something else.
		default:
			*out, *open = *first, false
		}
	}
}
