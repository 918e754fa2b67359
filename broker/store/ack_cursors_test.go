package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// runJob leases the job at an offset, and returns its ack.
func (j *jobs) runJob(offset int64, status wire.AckStatus) AckGroup {
	g := j.group(j.lane, j.expect(1, fmt.Sprintf("%d-%[1]d#1", offset)), known(offset, status))
	g.Unordered = true
	return g
}

func TestCompletingJobsOfManyPartitionsTakesTwoInnerStatements(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool, recorded := pgtest.Record(t, pgtest.Reused(t))
	w := worldOn(t, pool)
	var rounds [2][]AckGroup
	for range 20 {
		j := w.newJobs("")
		j.push(j.lane, 3)
		for offset := range int64(3) {
			rounds[offset%2] = append(rounds[offset%2], j.runJob(offset, wire.AckCompleted))
		}
	}
	for i, want := range []string{"(0,1,1,2,f)", "(2,0,0,3,t)"} {
		recorded.Take()
		for _, v := range w.ack(rounds[i]...) {
			if !v.LeaseReleased || v.Advanced != 1 || (v.Committed == v.LastOffset) != (i == 1) {
				t.Errorf("round %d: %+v", i, v)
			}
		}
		top, inner := recorded.Take()
		inner = slices.DeleteFunc(inner, func(sql string) bool { return !strings.Contains(sql, "queen.") }) // a new session evaluates constants
		if len(top) != 1 || len(inner) != 2 {
			t.Errorf("round %d: %d statements and %d inner ones, want 1 and 2:\n%s", i, len(top), len(inner), strings.Join(inner, "\n"))
		}
		var got string
		w.scan("SELECT string_agg(DISTINCT (committed, unfinished, leases, total_consumed, next_expiry IS NULL)::text, '') FROM queen.log_consumers", nil, &got)
		if got != want {
			t.Errorf("round %d: the cursors are %s, want %s", i, got, want)
		}
	}
}

// A deletion locks partitions before cursors, so an ack that locked a partition could deadlock with it.
func TestMixedAcksOfJobsLockNoPartition(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var acks []AckGroup
	for _, status := range []wire.AckStatus{wire.AckCompleted, wire.AckFailed} {
		j := w.newJobs("")
		j.push(j.lane, 2)
		acks = append(acks, j.runJob(0, wire.AckCompleted), j.runJob(1, status))
	}
	noError(w.connect().Exec(w.ctx, "BEGIN; SET idle_in_transaction_session_timeout = 0; SELECT FROM queen.log_partitions FOR UPDATE"))
	for _, v := range w.ack(acks...) {
		if !v.LeaseReleased {
			t.Errorf("ack: %+v", v)
		}
	}
}

// The statement that waits for the cursor also deletes the span, and its snapshot is from before that wait.
func TestAJobsAckSeesWhatChangedWhileItWaitedForItsCursor(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const takeOut = "queen.store_span_cursor(queen.split_span(k, s, s.last_offset))"
	const extend = `queen.renew_leases(ARRAY[q.tenant_id], ARRAY[s.lease], ARRAY[p.id], ARRAY[k.consumer_group],
		ARRAY[s.first_offset], ARRAY[s.last_offset], ARRAY[s.due], ARRAY[s.expiries], '{3600}', 1)`
	for name, c := range map[string]struct {
		change string
		of     int // the offset of the changed job; the ack is for 0
		want   string
	}{
		"extended":          {extend, 0, "true (0,1,1,1)"},
		"expired":           {"queen.expire_span(q.tenant_id, p.uid, k.consumer_group, 0)", 0, "false (-1,2,2,2)"},
		"ended":             {takeOut, 0, "false (0,1,1,1)"},
		"another job ended": {takeOut, 1, "true (1,0,0,0)"},
	} {
		j := w.newJobs("")
		j.push(j.lane, 2)
		ack := j.runJob(0, wire.AckCompleted)
		j.expect(1, "1-1#1")
		var verdicts []AckVerdict
		err := pgtest.CommitDuring(t, w.pool, fmt.Sprintf(`SELECT %s FROM queen.partition_row(%d) p, queen.queue_row(p.queue_id) q, queen.log_consumers k,
			queen.log_spans s WHERE k.partition_id = p.id AND s.partition_id = p.id AND s.last_offset = %d`, c.change, j.lane.id, c.of), func() (err error) {
			verdicts, err = w.store.AckBundle(w.ctx, []AckGroup{ack})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		var state string
		w.scan("SELECT (committed, unfinished, leases, $2::int)::text FROM queen.log_consumers WHERE partition_id = $1", []any{j.lane.id, j.spans()}, &state)
		if got := fmt.Sprint(verdicts[0].Items[0].Success, " ", state); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
