package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const pushColumns = `SELECT ordinal, status, frame, at_offset, last_offset, created_at,
  status = 1 AND queen.was_cancelled(($2::bigint[])[ordinal], at_offset)
`

var (
	pushBundle = hotStatement("push", pushColumns+`FROM queen.push_bundle(
		p_wait => $1, p_partitions => $2, p_counts => $3, p_raw_bytes => $4, p_verified => $5, p_windows => $6, p_tenants => $7,
		p_blobs => $8, p_hashes => $9, p_sealed => $10, p_uids => $11)`, true)
	pushKafkaBundle = hotStatement("push with Kafka producers",
		pushColumns+`FROM queen.push_kafka_bundle(
			p_wait => $1, p_partitions => $2, p_counts => $3, p_raw_bytes => $4, p_verified => $5, p_windows => $6, p_tenants => $7,
			p_blobs => $8, p_hashes => $9, p_sealed => $10, p_uids => $11, k_ordinals => $12, k_producers => $13, k_epochs => $14,
			k_next => $15)`, true)
)

// PushBundle stores many segments in one statement and one commit. Verdicts are in input order; each segment stands
// for itself, so one that is busy, missing, plaintext or holds a duplicate leaves the others stored.
//
// It never waits for a partition: a row that another session holds is PushBusy. The caller offers it again with the
// next bundle and, after a few skips, alone through PushBundleWait.
//
// A segment with any duplicate wrote nothing. Pushing the rest again with Verified at LastOffset makes the second probe
// read only what came in between.
//
// An error means that the outcome of the whole bundle is what its Outcome says: none, or unknown when the answer was
// lost. ctx bounds the wait for a connection; the statement itself is not cancelled. The segments are not kept.
func (s *Store) PushBundle(ctx context.Context, segs []Segment) ([]PushVerdict, error) {
	return s.push(ctx, segs, false)
}

// PushBundleWait is PushBundle for segments that keep finding their partition busy: it waits for the row locks, in
// ascending order of partition, up to the session's lock_timeout, and answers PushBusy for all when that runs out.
// While it waits it holds a connection and the rows it already has, so it is for a lone segment.
func (s *Store) PushBundleWait(ctx context.Context, segs []Segment) ([]PushVerdict, error) {
	return s.push(ctx, segs, true)
}

func (s *Store) push(ctx context.Context, segs []Segment, wait bool) ([]PushVerdict, error) {
	if len(segs) == 0 {
		return nil, nil
	}
	order, err := byPartition(segs)
	if err != nil {
		return nil, err
	}
	// The session comes first: what ids and watermarks are worth depends on the incarnation of the database it began in.
	conn, err := s.acquire(ctx, pushBundle.op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	incarnation := pg.IncarnationOf(conn.Conn())
	verdicts := make([]PushVerdict, len(segs))
	order = slices.DeleteFunc(order, func(i int) bool {
		if segs[i].Known == 0 || segs[i].Known == incarnation {
			return false
		}
		verdicts[i] = PushVerdict{Status: PushMissing, Incarnation: incarnation}
		return true
	})
	n := len(order)
	if n == 0 {
		return verdicts, nil
	}
	c := newCall()
	defer c.release()
	c.bool(wait)
	c.transactionSegments(segs, order, incarnation)
	c.bools(n, func(i int) bool { return segs[order[i]].Sealed })
	c.optionalUUIDs(n, func(i int) uuid.UUID { return segs[order[i]].PartitionUID })
	routine := pushBundle
	if c.kafkaProducers(segs, order) {
		routine = pushKafkaBundle
	}

	answered := 0
	claimed, err := s.pushAndClaim(ctx, conn.Conn(), segs, routine, c, func(row [][]byte) {
		v := &verdicts[order[asInt4(row[0])-1]]
		if v.read(row, incarnation); len(v.Dups)+len(v.Fenced) <= 1 { // a segment has a row for each of these
			answered++
		}
	})
	if errors.Is(err, errClaimFailed) {
		conn.Release()
		return s.push(ctx, withoutClaims(segs), wait)
	}
	if wait && pg.State(err) == lockNotAvailable {
		for i := range verdicts {
			verdicts[i] = PushVerdict{Status: PushBusy}
		}
		return verdicts, nil
	}
	if err != nil {
		s.strays.note(conn)
		return nil, err
	}
	if answered != n {
		// The routine answers every ordinal or raises.
		e := wire.Wrap(wire.Internal, fmt.Errorf("push: %d verdicts for %d segments", answered, n))
		e.Outcome = wire.OutcomeUnknown
		return nil, e
	}
	for i := range segs {
		if v := &verdicts[i]; v.Status == PushStored {
			pg.NoteWitness(conn.Conn(), pg.Witness{Partition: segs[i].PartitionID, Base: v.Base, At: v.CreatedAt})
		}
		for range segs[i].Claims {
			verdicts[i].Claimed, claimed = append(verdicts[i].Claimed, claimed[0]...), claimed[1:]
		}
	}
	return verdicts, nil
}

// read adds a row of pushBundle to its segment's verdict.
func (v *PushVerdict) read(row [][]byte, incarnation pg.Incarnation) {
	switch v.Incarnation, v.Status = incarnation, PushStatus(asInt2(row[1])); v.Status {
	case PushStored:
		v.Base, v.LastOffset, v.CreatedAt = asInt8(row[3]), asInt8(row[4]), asTime(row[5])
	case PushDuplicate:
		v.LastOffset = asInt8(row[4])
		v.Dups = append(v.Dups, Dup{Frame: int(asInt4(row[2])), Offset: asInt8(row[3]), CreatedAt: asTime(row[5]), Cancelled: asBool(row[6])})
	case PushUnverified:
		v.LastOffset = asInt8(row[4])
	case PushFenced:
		v.Fenced = append(v.Fenced, asInt8(row[3]))
	}
}

// kafkaProducers writes the further parameters of pushKafkaBundle if a segment has producers, and reports whether one has.
func (c *call) kafkaProducers(segs []Segment, order []int) bool {
	var ordinals []int32
	var all []kafkawire.Producer
	for i, at := range order {
		for _, p := range segs[at].Producers {
			ordinals, all = append(ordinals, int32(i+1)), append(all, p)
		}
	}
	if all == nil {
		return false
	}
	c.int4s(len(all), func(i int) int32 { return ordinals[i] })
	c.int8s(len(all), func(i int) int64 { return all[i].ID })
	c.int4s(len(all), func(i int) int32 { return int32(all[i].Epoch) })
	c.int4s(len(all), func(i int) int32 { return all[i].Next })
	return true
}

// transactionSegments writes the parameters from partitions to hashes, which pushes and transactions have in common.
func (c *call) transactionSegments(segs []Segment, order []int, incarnation pg.Incarnation) {
	n := len(order)
	c.int8s(n, func(i int) int64 { return segs[order[i]].PartitionID })
	c.int4s(n, func(i int) int32 { return int32(segs[order[i]].Count) })
	c.int8s(n, func(i int) int64 { return segs[order[i]].RawBytes })
	c.int8s(n, func(i int) int64 { return segs[order[i]].Verified.in(incarnation) })
	c.int8s(n, func(i int) int64 { return segs[order[i]].DedupWindow.Microseconds() })
	c.uuids(n, func(i int) uuid.UUID { return segs[order[i]].Tenant })
	c.byteas(n, func(i int) []byte { return segs[order[i]].Blob })
	var hashes []byte
	c.byteas(n, func(i int) []byte {
		s := &segs[order[i]]
		hashes = appendHashes(hashes[:0], s.Hashes, s.IDRanges, s.Matches)
		return hashes
	})
}

// lockNotAvailable is the SQLSTATE of a lock_timeout that ran out.
const lockNotAvailable = "55P03"

// byPartition returns the indexes of segs in ascending order of partition, the order in which rows are locked and
// indexes are walked. It refuses what the routine could not answer segment by segment.
func byPartition(segs []Segment) ([]int, error) {
	order := make([]int, len(segs))
	for i := range segs {
		if sg := &segs[i]; sg.Count < 1 || len(sg.Hashes) != 16*sg.Count {
			return nil, wire.Wrap(wire.Internal, fmt.Errorf("push: segment %d has %d frames and %d hash bytes", i, sg.Count, len(sg.Hashes)))
		}
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Compare(segs[a].PartitionID, segs[b].PartitionID)
	})
	for i := 1; i < len(order); i++ {
		if segs[order[i]].PartitionID == segs[order[i-1]].PartitionID {
			return nil, wire.Wrap(wire.Internal, fmt.Errorf("push: partition %d occurs twice in a bundle", segs[order[i]].PartitionID))
		}
	}
	return order, nil
}
