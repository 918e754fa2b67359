package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// newQuietJobs is newJobs after a pop that found nothing.
func (w *world) newQuietJobs(options string) *jobs {
	j := w.newJobs(options)
	j.expect(1, "none")
	return j
}

// claimedSegment returns a segment with a claim on it.
func (j *jobs) claimedSegment(ids ...string) Segment {
	s := j.segmentOf(j.lane, ids...)
	s.Claims, s.DedupWindow = []Claim{j.wish(5)}, time.Hour
	s.Claims[0].Lease = time.Hour
	return s
}

func TestAPushLeasesAJobAsALaterClaimWould(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rowsOf := func(j *jobs) (rows string) {
		w.scan(`SELECT jsonb_agg(jsonb_build_array(to_jsonb(s) - '{partition_id,lease,due}'::text[],
				to_jsonb(k) - '{partition_id,created_at,lease_acquired_at,next_expiry,busy_since}'::text[], s.due = k.next_expiry,
				s.due - interval '1 h' = k.busy_since, s.due - interval '1 h' = k.lease_acquired_at) ORDER BY s.last_offset)::text
			FROM queen.log_consumers k JOIN queen.log_spans s USING (partition_id) WHERE partition_id = $1`, []any{j.lane.id}, &rows)
		return rows
	}
	ignored := cmp.Options{cmpopts.IgnoreFields(Claimed{}, "PartitionID", "UID", "FailedOffset"), cmpopts.EquateApproxTime(10 * time.Minute)}
	for _, options := range []string{"max_deliveries = 0", "max_deliveries = 5, max_batch = 3"} {
		inPush, later := w.newQuietJobs(options), w.newQuietJobs(options)
		for _, id := range []string{"alone", "beside a running job"} {
			segs := []Segment{inPush.claimedSegment(id), later.claimedSegment(id)}
			claim := segs[1].Claims[0]
			segs[1].Claims = nil
			got := noError(w.store.PushBundle(w.ctx, segs))[0].Claimed
			if d := cmp.Diff(w.pop(claim), got, ignored) + cmp.Diff(rowsOf(later), rowsOf(inPush)); d != "" {
				t.Errorf("%s, %s (-claim +push):\n%s", options, id, d)
			}
		}
	}
}

func TestAPushLeasesOnlyTheJobThatItStored(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for name, c := range map[string]struct {
		waiting int
		ids     []string
		want    PushStatus
	}{
		"duplicate":            {1, []string{txn(0)}, PushDuplicate},
		"behind a waiting job": {1, []string{txn(1)}, PushStored},
		"burst":                {0, []string{txn(0), txn(1)}, PushStored},
	} {
		j := w.newQuietJobs("")
		for range c.waiting {
			j.push(j.lane, 1)
		}
		if v := noError(w.store.PushBundle(w.ctx, []Segment{j.claimedSegment(c.ids...)}))[0]; v.Status != c.want || v.Claimed[0].Status == ClaimTook {
			t.Errorf("%s: %+v", name, v)
		}
		j.expect(1, "0-0#1")
	}
}

func TestAPushToBothKindsOfQueueSurvivesItsJobClaim(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("ALTER TABLE queen.log_consumers ADD CHECK (total_consumed = 0 OR leases = 0)")
	other := w.connect()
	for _, c := range []struct{ sql, want string }{
		{"SELECT %d", "message job "},
		{"UPDATE queen.log_consumers SET total_consumed = 1 WHERE partition_id = %d", ""},
		{"BEGIN; SET idle_in_transaction_session_timeout = 0; SELECT FROM queen.log_consumers WHERE partition_id = %d FOR UPDATE", "message "},
	} {
		l, claim := w.seededLane(c.sql)
		j := w.newQuietJobs("")
		segs := []Segment{w.segmentOf(l, "a"), j.claimedSegment("a")}
		segs[0].Claims = []Claim{claim}
		noError(other.Exec(w.ctx, fmt.Sprintf(c.sql, j.lane.id)))
		leased := ""
		for i, v := range noError(w.store.PushBundle(w.ctx, segs)) {
			if v.Status != PushStored || v.LastOffset != 0 {
				t.Errorf("%s: %+v", c.sql, v)
			}
			if len(v.Claimed) > 0 && v.Claimed[0].Status == ClaimTook {
				leased += []string{"message ", "job "}[i]
			}
		}
		if leased != c.want {
			t.Errorf("%s: leased %q, want %q", c.sql, leased, c.want)
		}
	}
}
