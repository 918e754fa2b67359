package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// rulesFor gives every message of the segments the same dedupUntil.
func rulesFor(at Pair, until wire.DedupUntil, segs ...Segment) *jobid.Rules {
	rules := &jobid.Rules{SkipAll: true}
	for _, s := range segs {
		b, r := jobid.Batch{Queue: at.Queue, Partition: at.Partition, Until: map[int]wire.DedupUntil{}}, noError(segment.Open(s.Blob))
		for i := range s.Count {
			b.Frames, b.Until[i] = append(b.Frames, r.Frame(i)), until
		}
		rules.Batches = append(rules.Batches, b)
	}
	return rules
}

func TestTheCostOfCheckingIDs(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const finished = 50_000 // their hashes fill about 500 pages
	c := worldOn(t, pgtest.New(t, migrations.Broker)).newCaller(uuid.New(), "q")
	p, hour := c.jobs, time.Hour.Microseconds()
	c.exec(`INSERT INTO queen.log_txns SELECT $1, n, n, now(), substring(sha256(n::text::bytea) FOR 16) FROM generate_series(3, $2::int + 10) n`, p.ID, finished)
	c.exec("UPDATE queen.log_partitions SET last_offset = $2::int + 10 WHERE id = $1", p.ID, finished)
	c.exec("UPDATE queen.log_consumers SET committed = $2, handed_to = NULL WHERE partition_id = $1", p.ID, finished)
	for _, until := range []string{"started", "finished"} {
		hashes := append(hashOf("3"), hashOf(fmt.Sprint(finished+5))...)
		check := jobRead{until, "SELECT * FROM queen.active_holders($1, $2, $3, -1, $4)", []any{p.ID, until, hashes, hour}, 1}
		n := c.buffersOf(check)
		if t.Logf("%s: %v buffers", until, n); n > 100 {
			t.Error("the check has read the ids of finished jobs")
		}
		check.args[3], check.rows = 1, 0 // the window frees every id
		c.buffersOf(check)
	}

	// Pushes without the options work without the routines that the options have added.
	c.exec("DROP FUNCTION queen.active_holders, queen.id_holders, queen.lagging_group, queen.lock_job_ids")
	c.exec(`CREATE OR REPLACE FUNCTION queen.was_cancelled(p_partition bigint, p_offset bigint) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$ BEGIN RAISE 'cursors were read'; END $$`)
	delayed := scheduleCall(c.p, time.Hour, "later")
	delayed.Writes[0].Op.Push = true
	if got, err := c.store.PushBundle(c.ctx, c.newSegment()); err != nil || got[0].Status != PushStored {
		t.Errorf("push: %+v, %v", got, err)
	}
	if got := c.transact(Transaction{Pushes: c.newSegment(), Timers: delayed}); got.Status != TransactionCommitted {
		t.Errorf("transaction: %+v", got)
	}
}

// longBacklog returns a partition in which the jobs "100" to "200099" wait, in segments of 100.
func longBacklog(t *testing.T) *caller {
	c := worldOn(t, pgtest.New(t, migrations.Broker)).newCaller(uuid.New(), "q")
	c.exec(`INSERT INTO queen.log_txns SELECT $1, min(n), max(n), now(), string_agg(substring(sha256(n::text::bytea) FOR 16), '' ORDER BY n)
FROM generate_series(100, 200099) n GROUP BY n / 100`, c.jobs.ID)
	c.exec("UPDATE queen.log_partitions SET last_offset = 200099 WHERE id = $1", c.jobs.ID)
	return c
}

func TestIDsInALongBacklog(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := longBacklog(t)
	// Bytes that mean something in a LIKE pattern must match only themselves.
	hashes := []byte(`%_\%_\%_\%_\%_` + "\x00" + `\`)
	c.exec("UPDATE queen.log_txns SET hashes = overlay(hashes PLACING $2 FROM 1) WHERE partition_id = $1 AND base_offset = 100", c.jobs.ID, hashes)
	want := []int64{100}
	check := func(count int) {
		t.Helper()
		for len(want) < count {
			offset := int64(100 + 101*len(want))
			want, hashes = append(want, offset), append(hashes, hashOf(fmt.Sprint(offset))...)
		}
		var got []int64
		c.scan("SELECT array_agg(at_offset ORDER BY frame) FROM queen.active_holders($1, 'started', $2, -1, $3)",
			[]any{c.jobs.ID, hashes[:16*count], time.Hour.Microseconds()}, &got)
		if !slices.Equal(got, want[:count]) {
			t.Errorf("%d ids are held by %v", count, got)
		}
	}
	check(17)
	// Splitting this row into hashes overflows an integer, so a short list passes only if it skips the rows without its ids.
	c.exec("UPDATE queen.log_txns SET end_offset = 1e10 WHERE partition_id = $1 AND base_offset = 100000", c.jobs.ID)
	for _, count := range []int{1, 2, 16} {
		check(count)
	}

	for _, r := range []jobRead{
		{"cancel", "SELECT queen.has_unfinished_job($1, $2, $3, NULL, 'x', 'x', $4)", []any{c.jobs.Tenant, c.jobs.Queue, c.jobs.Name, hashOf("x")}, 1},
		{"push", "SELECT queen.lagging_group(ARRAY[$1::bigint, $1], '{finished,finished}', '{1}', '{500}')", []any{c.jobs.ID}, 1},
	} {
		n := c.buffersOf(r)
		if t.Logf("%s: %v buffers", r.name, n); n > 200 { // the hashes fill 500
			t.Errorf("the warnings of a %s read the backlog", r.name)
		}
	}
}
