package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

type listedJob struct {
	TransactionID, Status string
	LeaseExpiresAt        *time.Time
	wire.JobState
}

type jobPage struct {
	ConsumerGroup           string
	Counts                  *wire.JobCounts
	Jobs, Messages, Matches []listedJob
	NextCursor              string
}

// wantJobs reads a list of jobs, messages or matches one row at a time, and requires these transaction ids.
func (w *world) wantJobs(path, want string) (all []listedJob) {
	w.t.Helper()
	var ids []string
	for cursor, more := "", true; more && len(all) < 100; more = cursor != "" {
		page := fetchJSON[jobPage](w, path+"&limit=1&cursor="+cursor)
		for _, j := range slices.Concat(page.Jobs, page.Messages, page.Matches) {
			all, ids = append(all, j), append(ids, j.TransactionID)
		}
		cursor = page.NextCursor
	}
	if got := strings.Join(ids, " "); got != want {
		w.t.Fatalf("%s lists %q, want %q", path, got, want)
	}
	return all
}

func (w *world) wantJobCounts(query string, want wire.JobCounts) {
	w.t.Helper()
	if got := *fetchJSON[jobPage](w, "/jobs?queue=q"+query).Counts; got != want {
		w.t.Errorf("counts for %q: %+v, want %+v", query, got, want)
	}
}

func (w *world) wantInBody(path string, parts ...string) {
	w.t.Helper()
	body := w.do("GET", "/api/v1"+path, "").want(w.t, 200).body
	for _, part := range parts {
		if !strings.Contains(body, part) {
			w.t.Errorf("%s lacks %s: %s", path, part, body)
		}
	}
}

// runJob pops a job of the queue q for the group g, and acks it with the JSON members, unless they are empty.
func (w *world) runJob(partition, members string) {
	w.t.Helper()
	m := w.pop("q/partition/" + partition + "?consumerGroup=g&subscriptionMode=all&batch=1&wait=true").Messages[0]
	if members != "" {
		w.do("POST", "/api/v1/ack", fmt.Sprintf(`{"consumerGroup":"g","transactionId":%q,"partitionId":%q,"leaseId":%q,%s}`,
			m.TransactionID, m.PartitionID, m.LeaseID, members)).want(w.t, 200)
	}
}

func TestJobsInEveryState(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, unordered := range []bool{false, true} {
		t.Run(fmt.Sprint("unordered=", unordered), func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q","options":{"leaseTime":3600,"unordered":%t}}`, unordered)).want(t, 200)
			w.many("q", "a", 4)
			w.many("q", "b", 1)
			w.many("q", "c", 3)
			w.wantJobCounts("", wire.JobCounts{Waiting: 8})
			w.wantJobs("/jobs?queue=q&partition=c", "c-0 c-1 c-2")
			w.runJob("a", `"status":"completed"`)
			w.runJob("a", `"status":"dlq","error":"no address"`)
			w.runJob("b", `"status":"retry","delayMs":3600000`)
			w.runJob("c", "")
			w.wantInBody("/consumer-groups", `"Stable"`, `"retrying":1,"failing":false,"lastError":null`)
			w.runJob("a", `"status":"failed","error":"first"`)
			w.runJob("a", `"status":"failed","error":"timeout","delayMs":3600000`)

			w.wantJobCounts("", wire.JobCounts{Waiting: 3, Running: 1, Retrying: 2, Dead: 1})
			w.wantJobCounts("&partition=c", wire.JobCounts{Waiting: 2, Running: 1})
			w.wantJobs("/jobs?queue=q", "a-3 c-1 c-2")
			if j := w.wantJobs("/jobs?queue=q&state=running", "c-0")[0]; j.Attempts != 1 || j.LeaseExpiresAt == nil {
				t.Errorf("running: %+v", j)
			}
			if j := w.wantJobs("/jobs?queue=q&state=dead", "a-1")[0]; *j.LastError != "no address" || j.DeadLetterID == nil {
				t.Errorf("dead: %+v", j)
			}
			for path, want := range map[string]string{
				"/jobs?queue=q&state=retrying": "a-2 b-0", "/messages?status=retrying": "a-2 b-0", "/messages/search?q=a-2": "a-2",
			} {
				if j := w.wantJobs(path, want)[0]; j.State != wire.JobStateRetrying || j.Attempts != 2 || *j.LastError != "timeout" || j.RetryAt == nil {
					t.Errorf("%s: %+v", path, j)
				}
			}
			var states []string
			for _, j := range w.wantJobs("/messages?partition=a", "a-3 a-2 a-1 a-0") {
				states = append(states, j.Status+"="+j.State)
			}
			if got := strings.Join(states, " "); got != "pending=waiting pending=retrying dead_letter=dead completed=completed" {
				t.Errorf("statuses and states: %s", got)
			}
			w.wantJobs("/messages?status=retrying&offset=1", "b-0")
			for _, filter := range []string{"queue=other", "partition=c", "namespace=other", "to=2020-01-01T00:00:00Z", "from=2200-01-01T00:00:00Z"} {
				w.wantJobs("/messages?status=retrying&"+filter, "")
			}
			w.wantInBody("/consumer-groups", `"Failing"`, `"retrying":2,"failing":true,"lastError":"timeout"`)
			w.wantInBody("/resources/queues/q/depth?group=g", `"ready":5,"retrying":2`)
			w.wantInBody("/resources/queues/q/depth", `"ready":5,"retrying":2`)
			const labels = `{queue="q",group="g"} `
			w.wantInBody("/metrics", "retrying_messages"+labels+"2", "running_messages"+labels+"1", "failing"+labels+"1")

			// Retention removes the failing job, and then a lease expires.
			w.sql("UPDATE queen.log_partitions SET log_start = 4 WHERE name = 'a'")
			w.wantInBody("/consumer-groups", `"retrying":1,"failing":false`)
			w.sql("UPDATE queen.log_consumers SET lease_expires_at = now() WHERE worker_id IS NOT NULL")
			w.makeSpansDue()
			w.wantJobs("/jobs?queue=q&state=retrying", "b-0 c-0")
			w.wantInBody("/jobs?queue=q&state=retrying&counts=false", `"counts":null`, `"b-0"`, `"c-0"`)
			w.wantInBody("/consumer-groups", `"retrying":2,"failing":true,"lastError":null`)

			w.pop("q?consumerGroup=late&subscriptionMode=new")
			w.wantJobCounts("&consumerGroup=late", wire.JobCounts{})
			w.wantJobs("/jobs?queue=q&consumerGroup=late", "")
			w.do("DELETE", "/api/v1/consumer-groups/g", "").want(t, 200)
			w.wantJobCounts("&consumerGroup=g", wire.JobCounts{Dead: 1})
			w.wantJobs("/jobs?queue=q&consumerGroup=g", "")
			for query, status := range map[string]int{"": 400, "queue=q&state=failed": 400, "queue=q&cursor=x": 400, "queue=r": 404, "queue=q&consumerGroup=h": 404} {
				w.do("GET", "/api/v1/jobs?"+query, "").want(t, status)
			}
		})
	}
}

func TestJobWaitsUntilEveryGroupHasFinishedIt(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	wantState := func(id, want string) {
		t.Helper()
		if j := w.wantJobs("/messages/search?q="+id, id)[0]; j.State != want {
			t.Errorf("%s is %s, want %s", id, j.State, want)
		}
	}
	w.many("q", "a", 2)
	wantState("a-1", wire.JobStateWaiting)
	w.pop("q/partition/a?batch=1&autoAck=true&wait=true")
	w.many("q", "b", 1)
	for _, partition := range []string{"a", "a", "b"} {
		w.runJob(partition, `"status":"completed"`)
	}
	// The default group has a cursor only on the first partition.
	w.wantJobs("/jobs?queue=q", "a-1 b-0")
	wantState("a-0", wire.JobStateCompleted)
	wantState("a-1", wire.JobStateWaiting)
	wantState("b-0", wire.JobStateWaiting)

	// The status ignores the default group here, and the state does not.
	w.wantJobs("/messages?status=completed", "b-0 a-1 a-0")
	w.wantJobs("/messages?state=completed", "a-0")
	w.wantJobs("/messages?state=waiting", "b-0 a-1")
}

func TestCancelledJobsLeaveTheLists(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.many("q", "p", 6)
	w.runJob("p", `"status":"failed","delayMs":3600000`)
	w.runJob("p", "")
	for _, id := range []string{"p-0", "p-1", "p-3", "p-4"} {
		w.do("POST", "/api/v1/queues/q/jobs/cancel", `{"consumerGroup":"g","partition":"p","transactionId":"`+id+`"}`).want(t, 200)
		if j := w.wantJobs("/messages/search?q="+id, id)[0]; j.State != wire.JobStateCancelled {
			t.Errorf("after its cancel: %+v", j)
		}
	}
	w.wantJobCounts("", wire.JobCounts{Waiting: 2})
	w.wantJobs("/jobs?queue=q", "p-2 p-5")
	w.wantJobs("/messages?status=pending", "p-5 p-2")
	w.wantJobs("/messages?status=retrying", "")
	w.wantInBody("/consumer-groups", `"failing":false`)
}

func TestFiltersAgreeWithTheList(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"leaseTime":3600`)
	w.many("q", "p", 8)
	for _, ack := range []string{`"status":"completed"`, `"status":"failed","delayMs":3600000`, `"status":"dlq"`, ""} {
		w.runJob("p", ack)
	}
	for _, offset := range []string{"5", "6", "7"} {
		w.do("POST", "/api/v1/queues/q/jobs/cancel", `{"consumerGroup":"g","partition":"p","offset":`+offset+`}`).want(t, 200)
	}
	listed := map[string][]string{}
	for _, j := range w.wantJobs("/messages?queue=q", "p-7 p-6 p-5 p-4 p-3 p-2 p-1 p-0") {
		for _, filter := range []string{"state=" + j.State, "status=" + j.Status} {
			listed[filter] = append(listed[filter], j.TransactionID)
		}
	}
	for filter, want := range map[string]string{
		"status=pending": "p-4 p-1", "status=processing": "p-3", "status=completed": "p-7 p-6 p-5 p-0", "status=dead_letter": "p-2",
		"state=waiting": "p-4", "state=running": "p-3", "state=retrying": "p-1", "state=completed": "p-0", "state=dead": "p-2",
		"state=cancelled": "p-7 p-6 p-5", "state=replayed": "",
	} {
		w.wantJobs("/messages?"+filter, want)
		if got := strings.Join(listed[filter], " "); got != want {
			t.Errorf("the unfiltered list has %s for %q, want %q", filter, got, want)
		}
	}
	w.do("GET", "/api/v1/messages?state=pending", "").want(t, 400)
	w.do("GET", "/api/v1/messages?state=waiting&status=pending", "").want(t, 400)
}

// With 100 unordered partitions, a list first reads 64 offsets of each, and needs several queries for their states.
func TestAListContinuesWithinASegment(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	var others []string
	for i := range 99 {
		others = append(others, item("q", fmt.Sprint(i), "1"))
	}
	w.push(items(others...))
	w.many("q", "p", 450)
	got := w.browse("state=waiting&limit=1000").Messages
	if len(got) != 549 {
		t.Fatalf("%d messages, want 549", len(got))
	}
	for i, m := range got[:450] {
		if m.Offset != int64(449-i) {
			t.Fatalf("row %d has offset %d", i, m.Offset)
		}
	}
}

func TestSearchFollowsReplays(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.many("q", "p", 2)
	find := func(id, filter string) listedJob { return w.wantJobs("/messages/search?q="+id+filter, id)[0] }
	w.runJob("p", `"status":"dlq","error":"other"`)
	w.runJob("p", `"status":"dlq","error":"boom"`)
	w.do("POST", "/api/v1/dlq/redrive", `{"queue":"q"}`).want(t, 202)
	testkit.Eventually(t, testkit.Patience, "the redrive", func() bool { return w.rows("log_dlq") == 0 })
	w.wantJobs("/messages?state=replayed", "p-1 p-0")
	j := find("p-1", "")
	first := *j.Replay.Copy
	if j.State != wire.JobStateReplayed || *j.LastError != "boom" || first.Offset != 3 || first.State != wire.JobStateWaiting {
		t.Errorf("%+v has the copy %+v", j, first)
	}

	// The copy dies too and goes to another queue. Its record displaces the oldest one, and retention removes the originals.
	w.runJob("p", `"status":"completed"`)
	w.runJob("p", `"status":"dlq"`)
	w.sql("UPDATE queen.replays SET seq = queen.max_replays() WHERE seq = 2")
	w.do("POST", "/api/v1/dlq/"+find(first.TransactionID, "").DeadLetterID.String()+"/replay", `{"queue":"other","partition":"p"}`).want(t, 200)
	w.sql("UPDATE queen.log_partitions SET log_start = 4 WHERE name = 'p' AND last_offset = 3")
	w.wantJobs("/messages/search?q=p-0", "")
	if c := find("p-1", "").Replay.Copy; c.Queue != "other" || c.State != wire.JobStateWaiting {
		t.Errorf("the last copy: %+v", c)
	}
	if c := find("p-1", "&queue=q").Replay.Copy; c.Queue != "q" || c.State != wire.JobStateReplayed {
		t.Errorf("the last copy within the queue: %+v", c)
	}
	w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
	if n := w.rows("replays"); n != 0 {
		t.Errorf("%d replays outlive their queue", n)
	}
}
