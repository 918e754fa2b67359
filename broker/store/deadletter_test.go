package store

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/testkit/seeded"
	"github.com/queengate/queengate/wire"
)

// leaseAsDead leases n jobs one by one, and returns acks that dead-letter them.
func (j *jobs) leaseAsDead(n int64) (groups []AckGroup) {
	for at := range n {
		g := j.group(j.lane, j.expect(1, fmt.Sprintf("%d-%[1]d#1", at)), known(at, wire.AckDLQ))
		g.Unordered = true
		groups = append(groups, g)
	}
	return groups
}

func TestABatchOfDeadLettersReadsEachSegmentOnce(t *testing.T) {
	t.Parallel()
	j := newSingleSessionWorld(t).newJobs("")
	frames := sizedFrames(80, 1000)
	for i := range frames {
		frames[i].Encrypted = true // stays uncompressed, so PostgreSQL stores the blob out of line
	}
	for _, half := range [][]segment.Frame{frames[:40], frames[40:]} {
		noError(j.store.PushBundle(j.ctx, []Segment{j.encoded(j.lane, half, segment.Encode)}))
	}
	groups := j.leaseAsDead(80)
	seeded.Rand(0).Shuffle(len(groups), func(a, b int) { groups[a], groups[b] = groups[b], groups[a] })

	j.rowsRead(func() { j.ack(groups...) })
	var blobsRead, correct int
	j.scan(`SELECT toast.idx_scan FROM pg_class c JOIN pg_stat_all_tables toast ON toast.relid = c.reltoastrelid
		WHERE c.oid = 'queen.log_segments'::regclass`, nil, &blobsRead)
	j.scan(`SELECT count(*) FROM queen.log_dlq
		WHERE transaction_id = 't-' || offset_ AND payload = repeat(chr(97 + offset_::integer % 26), 1000)::bytea`, nil, &correct)
	if blobsRead != 2 || correct != 80 {
		t.Errorf("read %d blobs for %d correct dead letters, want 2 for 80", blobsRead, correct)
	}
}

// A message's size is estimated as the mean of its segment, which is too high for a small one beside large ones.
func TestATransactionsDeadLettersAreLimitedByTheirRealSize(t *testing.T) {
	t.Parallel()
	j := newWorld(t).newJobs("")
	j.push(j.lane, 1, 1, 1)
	groups := j.leaseAsDead(3)
	j.exec("UPDATE queen.log_segments SET raw_bytes = $1", 2*maxDeadLetterBytes)
	j.transact(Transaction{Acks: groups})
	var dead int
	if j.scan("SELECT count(payload) FROM queen.log_dlq", nil, &dead); dead != 3 {
		t.Errorf("%d dead letters with a payload, want 3", dead)
	}
}
