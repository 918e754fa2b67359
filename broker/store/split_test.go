package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/testkit/seeded"
	"github.com/queengate/queengate/wire"
)

// encoding is segment.Encode or segment.EncodeSplit.
type encoding func([]byte, []segment.Frame) []byte

func (w *world) encoded(l lane, frames []segment.Frame, encode encoding) Segment {
	s := Segment{
		PartitionID: l.id, Tenant: w.tenant, Count: len(frames), DedupWindow: time.Hour,
		Blob: encode(nil, frames), Hashes: segment.AppendHashes(nil, frames), IDRanges: dedup.Encode(frames),
	}
	for i := range frames {
		s.RawBytes += int64(frames[i].StoredBytes())
	}
	return s
}

// sizedFrames returns n messages of one size, named after the offsets from 0.
func sizedFrames(n, size int) []segment.Frame {
	frames := make([]segment.Frame, n)
	for i := range frames {
		frames[i] = segment.Frame{TransactionID: txn(int64(i)), Payload: bytes.Repeat([]byte{byte('a' + i%26)}, size)}
	}
	return frames
}

// randomPushes returns pushes of mixed sizes. Some repeat an earlier push, or one of its ids.
func randomPushes(r *rand.Rand) (pushes [][]segment.Frame) {
	for p := range 12 {
		frames := make([]segment.Frame, 1+r.IntN(30))
		for i := range frames {
			size := r.IntN([]int{100, 30_000, 30_000, 200_000}[r.IntN(4)])
			id := fmt.Sprintf("%d-%0*d", p, r.IntN(100), i) // long ids count as stored bytes
			frames[i] = segment.Frame{TransactionID: id, Payload: bytes.Repeat([]byte{byte(r.Uint32())}, size)}
		}
		if p > 0 {
			switch earlier := pushes[r.IntN(p)]; r.IntN(4) {
			case 0:
				frames = earlier
			case 1:
				frames[r.IntN(len(frames))].TransactionID = earlier[r.IntN(len(earlier))].TransactionID
			}
		}
		pushes = append(pushes, frames)
	}
	return pushes
}

// describeClaim lists the messages that a claim delivers.
func (w *world) describeClaim(v Claimed) (lines []string) {
	for _, s := range v.Segments {
		r := noError(segment.Open(s.Blob))
		for at := max(s.Base, v.After+1); at <= min(s.End, v.Through); at++ {
			f := r.Frame(int(at - s.Base))
			lines = append(lines, fmt.Sprintf("message %d: %s, %x", at, f.TransactionID, hashOf(string(f.Payload))))
		}
	}
	if int64(len(lines)) != v.Through-v.After {
		w.t.Errorf("the segments have %d of the messages %d to %d", len(lines), v.After+1, v.Through)
	}
	return lines
}

// observe stores pushes in a new partition, and describes all results that must not depend on their encoding.
func (w *world) observe(name string, pushes [][]segment.Frame, encode encoding) (lines []string) {
	l, claim := w.seededLane(name)
	claim.Budget = 7
	retainedBefore := noError(w.store.Usage(w.ctx, []uuid.UUID{w.tenant}))[0].RetainedBytes
	for i, frames := range pushes {
		s := w.encoded(l, frames, encode)
		var v PushVerdict
		if i%3 == 2 {
			v = w.transact(Transaction{Pushes: []Segment{s}}).Pushes[0]
		} else {
			s.Claims = []Claim{claim} // only the first push finds the partition free
			v = noError(w.store.PushBundle(w.ctx, []Segment{s}))[0]
		}
		lines = append(lines, fmt.Sprintf("push %d: status %d, offsets %d to %d", i, v.Status, v.Base, v.LastOffset))
		for _, d := range v.Dups {
			lines = append(lines, fmt.Sprintf("frame %d is at %d", d.Frame, d.Offset))
		}
		if i == 0 {
			lines = append(lines, w.describeClaim(v.Claimed[0])...)
		}
		if v.Status == PushStored {
			var before, stamps int64
			w.scan(`SELECT queen.offset_before($1, $2), count(DISTINCT created_at) FROM queen.log_segments
				WHERE partition_id = $1 AND base_offset >= $3`, []any{l.id, v.CreatedAt, v.Base}, &before, &stamps)
			lines = append(lines, fmt.Sprintf("a seek to its time gives %d; it has %d stamps", before, stamps))
		}
	}

	var stored string
	w.scan(`SELECT concat_ws(' ', p.retained_bytes, s.bytes, p.segments - s.n, t.hashes, t.without_ranges) FROM queen.log_partitions p,
		(SELECT sum(raw_bytes) AS bytes, count(*) AS n FROM queen.log_segments WHERE partition_id = $1) s,
		(SELECT md5(string_agg(hashes, '' ORDER BY base_offset)) AS hashes, count(*) - count(id_ranges) AS without_ranges
		 FROM queen.log_txns WHERE partition_id = $1) t WHERE p.id = $1`, []any{l.id}, &stored)
	retained := noError(w.store.Usage(w.ctx, []uuid.UUID{w.tenant}))[0].RetainedBytes
	lines = append(lines, stored, fmt.Sprint("charged ", retained-retainedBefore))

	w.expire()
	for v := w.pop(claim)[0]; v.Status == ClaimTook; v = w.pop(claim)[0] {
		lines = append(lines, w.describeClaim(v)...)
		last := v.Segments[len(v.Segments)-1]
		id := noError(openFrame(last.Blob, int(v.Through-last.Base))).TransactionID
		ack := AckItem{Hash: segment.HashID(id), Status: wire.AckCompleted, Offset: -1}
		if got := w.ack(w.group(l, claim.Worker.String(), ack))[0]; !got.Items[0].Success {
			w.t.Fatalf("ack of %s: %+v", id, got)
		}
	}
	return lines
}

func TestSplitAndUnsplitPushesHaveTheSameResults(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for run := range 3 {
		pushes := randomPushes(seeded.Rand(run))
		unsplit := w.observe(fmt.Sprint("unsplit-", run), pushes, segment.Encode)
		split := w.observe(fmt.Sprint("split-", run), pushes, segment.EncodeSplit)
		if d := cmp.Diff(unsplit, split); d != "" {
			t.Errorf("run %d (-unsplit +split):\n%s", run, d)
		}
	}

	var largest, withoutSidecar int
	w.scan(`SELECT max(raw_bytes) FILTER (WHERE end_offset > base_offset), count(*) FILTER (WHERE t.hashes IS NULL)
		FROM queen.log_segments s LEFT JOIN queen.log_txns t USING (partition_id, base_offset, end_offset, created_at)
		JOIN queen.log_partitions p ON p.id = partition_id AND p.name LIKE 'split%'`, nil, &largest, &withoutSidecar)
	if largest > segment.SplitBytes || withoutSidecar > 0 {
		t.Errorf("the largest segment of several messages has %d bytes, and %d segments have no sidecar row", largest, withoutSidecar)
	}
}

func TestABundleStoresEachSplitBlobWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	frames := sizedFrames(6, 50_000)
	var segs []Segment
	for _, name := range []string{"small", "duplicate", "encrypted", "large"} {
		segs = append(segs, w.encoded(w.lane(name), frames, segment.EncodeSplit))
	}
	segs[0] = w.encoded(lane{id: segs[0].PartitionID}, frames[:1], segment.EncodeSplit)
	noError(w.store.PushBundle(w.ctx, []Segment{w.encoded(lane{id: segs[1].PartitionID}, frames[5:], segment.EncodeSplit)}))
	w.exec("UPDATE queen.log_partitions SET encrypted = true WHERE name = 'encrypted'")
	wantSegments := func(want string) {
		t.Helper()
		var got string
		w.scan(`SELECT string_agg(format('%s %s-%s', p.name, base_offset, end_offset), ', ' ORDER BY p.id, base_offset)
			FROM queen.log_segments JOIN queen.log_partitions p ON p.id = partition_id`, nil, &got)
		if got != want {
			t.Errorf("stored %s, want %s", got, want)
		}
	}

	segs[3].RawBytes++
	if _, err := w.store.PushBundle(w.ctx, segs); err == nil {
		t.Error("a split blob that disagrees with its byte count was accepted")
	}
	wantSegments("duplicate 0-0")

	segs[3].RawBytes--
	noError(w.store.PushBundle(w.ctx, segs))
	wantSegments("small 0-0, duplicate 0-0, large 0-1, large 2-3, large 4-5")
}

func TestRetentionCanStopInsideASplitPush(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l, _ := w.seededLane("p")
	s := w.encoded(l, sizedFrames(6, 50_000), segment.EncodeSplit)
	noError(w.store.PushBundle(w.ctx, []Segment{s}))
	w.exec("UPDATE queen.queues SET retention_enabled = true, completed_retention_seconds = 1")
	w.exec("UPDATE queen.log_segments SET created_at = created_at - interval '1 minute'")
	w.exec("UPDATE queen.log_consumers SET committed = 2")
	w.readsAll(wire.QueueModeGroup, l)

	if got := noError(w.store.Trim(w.ctx, w.task(TaskRetention), []int64{l.id}, 100, false)); got.RawBytes != 100_000 {
		t.Errorf("trimmed %+v, want the first two messages", got)
	}
	if _, v := w.lease(l, 10); v.After != 2 || len(w.describeClaim(v)) != 3 {
		t.Errorf("claimed %d to %d, want 3 to 5", v.After+1, v.Through)
	}
	if v := noError(w.store.PushBundle(w.ctx, []Segment{s}))[0]; len(v.Dups) != 6 {
		t.Errorf("a retry has %d duplicates, want 6", len(v.Dups))
	}
}
