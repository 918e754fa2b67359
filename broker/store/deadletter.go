package store

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/wire"
)

// Reasons of a dead letter beside those its consumer gave.
const (
	reasonExhausted = "Retries exhausted"
	flawGone        = " (the payload had been removed by retention)"
	flawUnreadable  = " (the payload could not be read)"
)

// frame is a message on its way to the dead letters: a snapshot taken before the decision and filed with it.
type frame struct {
	offset    int64
	id        uuid.UUID
	createdAt time.Time // zero: the segment is gone, and with it all below
	message   uuid.UUID
	txn       string
	payload   []byte
	flaw      string // what the reason adds when there is no payload
	reason    string
}

// maxDeadLetterBytes bounds the payloads that a bundle holds at once. The job that crosses it is still loaded whole, which is at
// most one pop.
const maxDeadLetterBytes = 64 << 20

// framesCall returns each segment that the jobs need once, with the offsets wanted from it and the job of each. The order is by a
// segment's first job. The blob is NULL once earlier jobs have about $5 bytes, estimated as their share of each segment.
var framesCall = hotStatement("frames", `
SELECT s.id, s.base_offset, s.created_at, s.jobs, s.offsets,
       CASE WHEN (sum(s.bytes) OVER (ORDER BY s.first_job GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) > $5::bigint) IS NOT TRUE
            THEN (SELECT g.blob FROM queen.log_segments g WHERE g.partition_id = s.id AND g.base_offset = s.base_offset) END
  FROM (SELECT p.id, g.base_offset, g.created_at, array_agg(w.job::bigint) AS jobs, array_agg(w.at) AS offsets, min(w.job) AS first_job,
               sum(g.raw_bytes / (g.end_offset - g.base_offset + 1)) AS bytes
          FROM unnest($3::integer[], $4::bigint[]) AS w(job, at)
         CROSS JOIN LATERAL (SELECT p.id, p.queue_id FROM queen.log_partitions p WHERE p.uid = ($2::uuid[])[w.job + 1] LIMIT 1) p
          JOIN LATERAL queen.queue_row(p.queue_id) q ON q.tenant_id = ($1::uuid[])[w.job + 1]
         CROSS JOIN LATERAL (
               SELECT g.base_offset, g.end_offset, g.created_at, g.raw_bytes FROM queen.log_segments g
                WHERE g.partition_id = p.id AND g.base_offset <= w.at
                ORDER BY g.base_offset DESC LIMIT 1) g
         WHERE g.end_offset >= w.at GROUP BY 1, 2, 3) s
 ORDER BY s.first_job`, false)

// loadDeadLetters reads the messages that jobs are waiting for, and readies those jobs for their next round. The others are left
// in ackPostponed, after an error or beyond maxDeadLetterBytes. The first job is loaded in any case, since others may wait for it.
func (s *Store) loadDeadLetters(ctx context.Context, b *ackBundle) error {
	jobs := b.inState(ackLoadDeadLetter, ackPostponed)
	for _, j := range jobs {
		j.state, j.deadLetters = ackPostponed, nil
	}
	for len(jobs) > 0 {
		loaded, err := s.readDeadLetters(ctx, b, jobs)
		if err != nil {
			return err
		}
		for _, j := range jobs[:loaded] {
			j.state = j.needs.state()
			b.setDeadLetterReasons(j)
		}
		jobs = jobs[loaded:]
		for _, j := range jobs {
			j.deadLetters = nil // they may be incomplete
		}
		if b.deadLetterRoom() < 0 {
			break
		}
	}
	return nil
}

// deadLetterRoom returns what the loaded payloads leave of maxDeadLetterBytes.
func (b *ackBundle) deadLetterRoom() int {
	room := maxDeadLetterBytes
	for i := range b.jobs {
		for _, f := range b.jobs[i].deadLetters {
			room -= len(f.payload)
		}
	}
	return room
}

// readDeadLetters loads the first job, and the next ones while there is room. It returns how many are complete. A message whose
// segment is gone or unreadable comes without payload and with a reason that says so: it must not hold its group's lease for ever.
func (s *Store) readDeadLetters(ctx context.Context, b *ackBundle, jobs []*ackJob) (loaded int, err error) {
	var owners []int32
	var offsets []int64
	for i, j := range jobs {
		for _, at := range j.dead {
			owners, offsets = append(owners, int32(i)), append(offsets, at)
			j.deadLetters = append(j.deadLetters, &frame{offset: at, id: uuid.Must(uuid.NewV7()), flaw: flawGone})
		}
	}
	room := b.deadLetterRoom()
	c := newCall()
	defer c.release()
	c.uuids(len(jobs), func(i int) uuid.UUID { return b.group(jobs[i]).Tenant })
	c.uuids(len(jobs), func(i int) uuid.UUID { return b.group(jobs[i]).Partition })
	c.int4s(len(owners), func(i int) int32 { return owners[i] })
	c.int8s(len(offsets), func(i int) int64 { return offsets[i] })
	c.int8(int64(room))
	loaded = len(jobs)
	err = s.run(ctx, framesCall, c, func(row [][]byte) {
		source := deadLetterSource{partition: asInt8(row[0]), base: asInt8(row[1]), createdAt: asTime(row[2])}
		wantedBy, wanted, blob := asInt8s(row[3]), asInt8s(row[4]), row[5]
		if r, err := segment.Open(blob); err == nil {
			source.reader = r
		}
		for i, job := range wantedBy {
			if job > 0 && (room < 0 || blob == nil) {
				loaded = min(loaded, int(job))
				continue
			}
			n, _ := jobs[job].findDeadLetter(wanted[i])
			f := jobs[job].deadLetters[n]
			source.copyTo(f)
			room -= len(f.payload)
		}
	})
	return loaded, err
}

// deadLetterSource is a segment that has messages for the dead letters.
type deadLetterSource struct {
	partition, base int64
	createdAt       time.Time
	reader          *segment.Reader // nil if the segment is unreadable
}

// copyTo fills f with the message at its offset. f keeps no reference to the segment.
func (s *deadLetterSource) copyTo(f *frame) {
	f.createdAt, f.flaw = s.createdAt, flawUnreadable // the segment stays where it is and can be looked at
	var stored segment.Frame
	if i := int(f.offset - s.base); s.reader != nil && i < s.reader.Len() {
		stored = s.reader.Frame(i)
		f.txn, f.payload, f.flaw = strings.Clone(storable(stored.TransactionID)), bytes.Clone(stored.Payload), ""
	}
	f.message = stored.MessageID(f.createdAt, f.offset, s.partition)
}

func (j *ackJob) findDeadLetter(offset int64) (index int, found bool) {
	return slices.BinarySearchFunc(j.deadLetters, offset, func(f *frame, at int64) int { return cmp.Compare(f.offset, at) })
}

// setDeadLetterReasons gives each message the reason of its strongest item. On an ordered queue, the first reason in the group
// stands in for a missing one. A message that could not be read takes the transaction id that was sent.
func (b *ackBundle) setDeadLetterReasons(j *ackJob) {
	var first string
	strongest := make([]wire.AckStatus, len(j.deadLetters))
	b.items(j, func(_, _ int, it *AckItem, at int64) {
		if first == "" && !j.needs.spans && j.acts == nil {
			first = it.Reason
		}
		n, ok := j.findDeadLetter(at)
		if !ok || it.Status == wire.AckCompleted {
			return
		}
		f := j.deadLetters[n]
		if it.Status > strongest[n] || (it.Status == strongest[n] && f.reason == "") {
			strongest[n], f.reason = it.Status, it.Reason
		}
		if f.txn == "" {
			f.txn = storable(it.TransactionID)
		}
	})
	for _, f := range j.deadLetters {
		f.reason = storable(cmp.Or(f.reason, first, reasonExhausted)) + f.flaw
	}
}

// storable makes s a text that PostgreSQL takes: valid UTF-8 without NUL. What a client sent must not be able to fail
// the statement that other groups share.
func storable(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}
