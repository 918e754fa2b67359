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

const (
	// maxDeadLetterBytes bounds the payloads that a bundle holds at once. The job that crosses it is still loaded whole, which is at
	// most one pop.
	maxDeadLetterBytes = 64 << 20
	// deadLetterJobs is how many jobs share a read. It bounds what is read in vain when maxDeadLetterBytes is reached.
	deadLetterJobs = 32
)

// framesCall returns, in the order of the jobs, each segment that a job needs and the offsets wanted from it.
var framesCall = hotStatement("frames", `
SELECT s.job, s.id, s.base_offset, s.offsets, g.created_at, g.blob
  FROM (SELECT w.job, p.id, g.base_offset, array_agg(w.at) AS offsets
          FROM unnest($3::integer[], $4::bigint[]) AS w(job, at)
         CROSS JOIN LATERAL (SELECT p.id, p.queue_id FROM queen.log_partitions p WHERE p.uid = ($2::uuid[])[w.job + 1] LIMIT 1) p
          JOIN LATERAL queen.queue_row(p.queue_id) q ON q.tenant_id = ($1::uuid[])[w.job + 1]
         CROSS JOIN LATERAL (
               SELECT g.base_offset, g.end_offset FROM queen.log_segments g
                WHERE g.partition_id = p.id AND g.base_offset <= w.at
                ORDER BY g.base_offset DESC LIMIT 1) g
         WHERE g.end_offset >= w.at GROUP BY 1, 2, 3) s
 CROSS JOIN LATERAL (SELECT g.created_at, g.blob FROM queen.log_segments g WHERE g.partition_id = s.id AND g.base_offset = s.base_offset LIMIT 1) g
 ORDER BY s.job`, false)

// loadDeadLetters reads the messages that jobs are waiting for, and readies those jobs for their next round. The others are left
// in ackPostponed, after an error or beyond maxDeadLetterBytes. The first job is loaded in any case, since others may wait for it.
func (s *Store) loadDeadLetters(ctx context.Context, b *ackBundle) (err error) {
	jobs := b.inState(ackLoadDeadLetter, ackPostponed)
	if len(jobs) == 0 {
		return nil
	}
	for _, j := range jobs {
		j.state, j.deadLetters = ackPostponed, nil
	}
	room := maxDeadLetterBytes
	for i := range b.jobs {
		for _, f := range b.jobs[i].deadLetters {
			room -= len(f.payload)
		}
	}
	for some := range slices.Chunk(jobs, deadLetterJobs) {
		if room, err = s.readDeadLetters(ctx, b, some, room); err != nil || room < 0 {
			break
		}
	}
	return err
}

// readDeadLetters loads jobs until their payloads exceed room, and returns what is left of it. A message whose segment is gone or
// unreadable comes without payload and with a reason that says so: it must not hold its group's lease for ever.
func (s *Store) readDeadLetters(ctx context.Context, b *ackBundle, jobs []*ackJob, room int) (int, error) {
	var owners []int32
	var offsets []int64
	for i, j := range jobs {
		for _, at := range j.dead {
			owners, offsets = append(owners, int32(i)), append(offsets, at)
			j.deadLetters = append(j.deadLetters, &frame{offset: at, id: uuid.Must(uuid.NewV7()), flaw: flawGone})
		}
	}
	c := newCall()
	defer c.release()
	c.uuids(len(jobs), func(i int) uuid.UUID { return b.group(jobs[i]).Tenant })
	c.uuids(len(jobs), func(i int) uuid.UUID { return b.group(jobs[i]).Partition })
	c.int4s(len(owners), func(i int) int32 { return owners[i] })
	c.int8s(len(offsets), func(i int) int64 { return offsets[i] })
	current, loaded := 0, len(jobs)
	err := s.run(ctx, framesCall, c, func(row [][]byte) {
		i := int(asInt4(row[0]))
		if i > current && room < 0 {
			loaded = min(loaded, i)
			return
		}
		current = i
		room -= jobs[i].copyDeadLetters(row)
	})
	if err != nil {
		return room, err
	}
	for _, j := range jobs[:loaded] {
		j.state = j.needs.state()
		b.setDeadLetterReasons(j)
	}
	return room, nil
}

// copyDeadLetters takes the job's messages from a row of framesCall and returns their size. They keep no reference to the segment.
func (j *ackJob) copyDeadLetters(row [][]byte) (size int) {
	r, err := segment.Open(row[5])
	for _, at := range asInt8s(row[3]) {
		n, _ := j.findDeadLetter(at)
		f := j.deadLetters[n]
		f.createdAt, f.flaw = asTime(row[4]), flawUnreadable // the segment stays where it is and can be looked at
		var stored segment.Frame
		if i := int(at - asInt8(row[2])); err == nil && i < r.Len() {
			stored = r.Frame(i)
			f.txn, f.payload, f.flaw = strings.Clone(storable(stored.TransactionID)), bytes.Clone(stored.Payload), ""
		}
		f.message = stored.MessageID(f.createdAt, at, asInt8(row[1]))
		size += len(f.payload)
	}
	return size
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
