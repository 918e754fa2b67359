package broker

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const replacing = inAnHour + `,"replace":true`

// itemsWithRules turns "a/started b" into two items for the queue q, the first with dedupUntil.
func itemsWithRules(list string) string {
	var items []string
	for word := range strings.FieldsSeq(list) {
		id, until, unique := strings.Cut(word, "/")
		if unique {
			until = fmt.Sprintf(`,"dedupUntil":%q`, until)
		}
		items = append(items, fmt.Sprintf(`{"queue":"q","transactionId":%q,"payload":%[1]q%s}`, id, until))
	}
	return `"items":[` + strings.Join(items, ",") + "]"
}

// wantPushed compares each result's status and offset, as in "queued@0 duplicate@0".
func (w *world) wantPushed(list, want string) answer {
	w.t.Helper()
	a := w.do("POST", "/api/v1/push", "{"+itemsWithRules(list)+"}").want(w.t, 201)
	var got []string
	for _, r := range decode[[]map[string]any](w.t, a) {
		got = append(got, strings.TrimSuffix(fmt.Sprint(r["status"], "@", r["offset"]), "@<nil>"))
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("%s: got %v, want %s", list, got, want)
	}
	return a
}

func (w *world) wantIDWarning(a answer, want string) {
	w.t.Helper()
	if got := strings.Join(wire.ParseWarnings(a.header.Get(wire.HeaderWarning)), "|"); got != want {
		w.t.Errorf("got the warnings %q, want %q: %s", got, want, a.body)
	}
}

func TestDedupUntilFreesAnID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, unordered := range []bool{false, true} {
		a, b := pairWithTimers(t)
		if unordered {
			a.unordered()
		}
		a.wantPushed("x/started x/started", "queued@0 duplicate@0")
		b.wantPushed("x/started", "duplicate@0") // nobody reads the queue yet
		running := a.job("")
		b.wantPushed("x/finished", "duplicate@0")
		b.wantStatuses("duplicate", delayedPush("x", inAnHour+`,"dedupUntil":"finished"`))
		b.wantPushed("x/started", "queued@1")
		a.wantPushed("x/started", "duplicate@1")
		a.ack("completed", "", running)
		a.ack("dlq", "", a.job(""))
		a.wantPushed("x", "duplicate@0")
		a.wantPushed("x/finished", "queued@2")

		b.schedule(delayedPush("later", inAnHour))
		a.wantPushed("old", "queued@3")
		mixed := a.wantPushed("p x/finished old u/started later/started p v", "queued@4 duplicate@2 duplicate@3 queued@5 duplicate duplicate@4 queued@6")
		if got := mixed.header.Get(wire.HeaderStored); got != "3" {
			t.Errorf("%q messages are charged, want 3", got)
		}
		b.wantPushed("w", "queued@7")
		a.wantPushed("w", "duplicate@7") // its cache has not counted the skipped items as stored
		a.wantPushed("v", "duplicate@6")
		a.wantStored("q", "Default", "x", "x", "x", "old", "p", "u", "v", "w")
		a.do("DELETE", "/api/v1/queues/q/clear", "").want(t, 200)
		b.wantPushed("x/finished later/started", "queued@0 queued@1")
	}
}

func TestStartedFreesAnIDOnceAnyGroupHasStarted(t *testing.T) {
	onEachKind(t, func(_ *testing.T, w *world) {
		w.wantRun("audit", "", "")
		w.wantPushed("x/started", "queued@0")
		w.wantPushed("x/started", "duplicate@0")
		running := w.job(asWorkers)
		w.wantPushed("x/finished", "duplicate@0")
		w.wantIDWarning(w.wantPushed("x/started", "queued@1"), "")
		w.wantPushed("x/started", "duplicate@1")
		w.ack("completed", "workers", running)
		w.wantRun("workers", "", "x")
		w.wantRun("audit", "", "x x")
	})
}

// purgeIDs removes all hashes of transaction ids, as the janitor does after the window, and returns a broker that has cached none.
func (w *world) purgeIDs() *world {
	w.t.Helper()
	w.sql("DELETE FROM queen.log_txns; UPDATE queen.log_partitions SET txns_start = last_offset + 1, oldest_txn_at = NULL")
	return serve(w.t, w.pool, nil)
}

func TestAJobHoldsItsIDBeyondTheWindow(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, unordered := range []bool{false, true} {
		w, _ := pairWithTimers(t)
		if unordered {
			w.unordered(`"maxBatch":100`)
		}
		w.wantPushed("plain", "queued@0")
		first := decode[[]pushed](t, w.wantPushed("plain a/finished b/started", "duplicate@0 queued@1 queued@2"))[1]
		w.transact(nil, `{"type":"push",`+itemsWithRules("a/finished c/finished")+"}")
		w.schedule(delayedPush("other", `"delayMs":0`), delayedPush("d", `"delayMs":0,"dedupUntil":"finished"`))
		testkit.Eventually(t, testkit.Patience, "fired timers", func() bool { return w.pendingTimers("q") == 0 })
		d := w.number("SELECT max(offset_) FROM queen.held_ids")

		fresh := w.purgeIDs()
		if again := decode[[]pushed](t, fresh.wantPushed("a/finished", "duplicate@1"))[0]; again.MessageID != first.MessageID {
			t.Errorf("the duplicate names the message %s, want %s", again.MessageID, first.MessageID)
		}
		fresh.wantPushed("b/started c/finished d/finished", fmt.Sprint("duplicate@2 duplicate@3 duplicate@", d))
		running := fresh.pop("q?batch=100").Messages
		if got := running[d].TransactionID; got != "d" {
			t.Errorf("offset %d has the job %s", d, got)
		}
		fresh.wantPushed("a/finished b/started", "duplicate@1 queued@6")
		w.wantStatuses("duplicate", delayedPush("c", inAnHour+`,"dedupUntil":"finished"`))
		fresh.ack("dlq", "", running[1])
		fresh.wantPushed("a/finished c/finished", "queued@7 duplicate@3")
		if unordered {
			fresh.act("cancel", `{"offset":3}`, 200, "retrying")
			fresh.wantPushed("c/finished", "queued@8")
		}
	}
}

func TestRecordsOfFinishedJobsAreDeleted(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for round := range 4 {
		var ids []string
		for i := range 100 {
			ids = append(ids, fmt.Sprint(round, "-", i, "/finished"))
		}
		w.push("{" + itemsWithRules(strings.Join(ids, " ")) + "}")
		w.pop("q?batch=100&autoAck=true")
	}
	if n := w.number("SELECT count(*) FROM queen.held_ids"); n != 100 {
		t.Errorf("%d records, want the 100 of the last push", n)
	}
}

func TestDedupUntilNeedsAWindow(t *testing.T) {
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":0}}`).want(t, 200)
	for _, until := range []string{"started", "finished"} {
		items, timer := itemsWithRules("plain x/"+until), delayedPush("x", inAnHour+`,"dedupUntil":"`+until+`"`)
		for _, request := range [][2]string{
			{"push", "{" + items + "}"},
			{"timers", "[" + timer + "]"},
			{"transaction", `{"operations":[{"type":"push",` + items + "}]}"},
			{"transaction", `{"operations":[{"type":"push",` + itemsWithRules("plain") + `}],"timers":[` + timer + "]}"},
		} {
			if a := w.do("POST", "/api/v1/"+request[0], request[1]).want(t, 400); !strings.Contains(a.body, "dedupWindowSeconds") {
				t.Errorf("the error does not name the fix: %s", a.body)
			}
		}
	}
	w.wantPushed("plain", "queued@0")
}

func TestConcurrentUniquePushesStoreOneJob(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	a.unordered()
	delayed := delayedPush("x", `"delayMs":0,"dedupUntil":"finished"`)
	for round := range 30 {
		var all sync.WaitGroup
		for _, w := range []*world{a, b} {
			all.Go(func() { w.push("{" + itemsWithRules("x/finished") + "}") })
			all.Go(func() { w.transact(nil, `{"type":"push",`+itemsWithRules("x/started")+"}") })
			all.Go(func() { w.schedule(delayed) })
		}
		all.Wait()
		job := a.job("")
		a.wantPushed("x/finished", fmt.Sprint("duplicate@", round))
		a.ack("completed", "", job)
	}
}

func TestAJobFollowsItself(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := pairWithTimers(t)
	commit := func(job message, items, timer string) answer {
		return w.do("POST", "/api/v1/transaction", fmt.Sprintf(`{"requiredLeases":[%q],"operations":[{"type":"push",%s},%s],"timers":[%s]}`,
			job.LeaseID, itemsWithRules(items), ackOp(job, "completed", ""), timer)).want(t, 200)
	}
	w.wantPushed("x", "queued@0")
	w.schedule(delayedPush("held", inAnHour))
	first := w.job("")
	if r := decode[transacted](t, commit(first, "held/started x", "")); r.Reason != "duplicate" || *r.FailedIndex != 1 {
		t.Fatalf("a duplicate without dedupUntil must roll back: %+v", r)
	}
	if r := decode[transacted](t, commit(first, "held/started x/finished", "")); !r.Success || !r.Results[0].Duplicate || r.Results[1].Duplicate {
		t.Fatalf("only the first push must be skipped: %+v", r)
	}
	if r := decode[transacted](t, commit(first, "y/finished", "")); r.Reason != "ack_rejected" {
		t.Fatalf("the lease has ended: %+v", r)
	}
	for _, option := range []string{`,"replace":true`, `,"dedupUntil":"finished"`, ""} {
		w.wantIDWarning(commit(w.job(""), "", delayedPush("x", `"delayMs":0`+option)), "")
	}
	last := w.job("")
	elsewhere := delayedPush("x", inAnHour+`,"partition":"other"`)
	w.push(items(item("q", "other", "x")))
	w.pop("q/partition/other?autoAck=true")
	if a := commit(last, "", elsewhere); !strings.Contains(a.body, `"status":"duplicate"`) {
		t.Errorf("an id of another partition must stay taken: %s", a.body)
	}
	w.wantStored("q", "Default", "x", "x", "x", "x", "x")
}

func TestReplaceMovesADelayedJob(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	a.unordered()
	a.wantStatuses("scheduled rescheduled duplicate", delayedPush("x", inAnHour), delayedPush("x", replacing), delayedPush("x", `"delayMs":0`))
	b.wantStatuses("duplicate rescheduled rescheduled", delayedPush("x", inAnHour), delayedPush("x", replacing),
		`{"op":"pushUnique","queue":"q","txn":"x","payload":"NDI=","runAt":"2020-01-02T09:00Z","replace":true}`)
	if job := a.job(""); string(job.Data) != "42" || a.pendingTimers("q") != 0 {
		t.Fatalf("got %+v, want only the last payload", job)
	}
	unlessRunning := delayedPush("x", replacing+`,"dedupUntil":"finished"`)
	a.wantStatuses("duplicate", unlessRunning)
	a.wantStatuses("scheduled", delayedPush("x", replacing))
	a.wantStatuses("rescheduled", unlessRunning)
}

func TestPushesWarnOfLostJobs(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.unordered()
	w.pop("q")
	delay := func(members string) answer { return w.do("POST", "/api/v1/timers", "["+delayedPush("x", members)+"]") }
	w.wantPushed("x", "queued@0")
	w.wantIDWarning(w.wantPushed("x", "duplicate@0"), "")
	w.wantIDWarning(delay(inAnHour), "")
	w.act("cancel", `{"transactionId":"x"}`, 200, `"waiting"`)
	w.wantIDWarning(w.wantPushed("x", "duplicate@0"), jobid.WarnCancelled)
	w.wantIDWarning(w.wantPushed("x y/started", "duplicate@0 queued@1"), jobid.WarnCancelled)
	w.wantIDWarning(delay(inAnHour), jobid.WarnCancelled)
	w.wantIDWarning(w.wantPushed("x/started", "queued@2"), "")

	for _, list := range []string{"x/done", "x/", "x x/started"} {
		w.do("POST", "/api/v1/push", "{"+itemsWithRules(list)+"}").want(t, 400)
		w.do("POST", "/api/v1/transaction", `{"operations":[{"type":"push",`+itemsWithRules(list)+"}]}").want(t, 400)
	}
	w.do("POST", "/api/v1/timers", "["+delayedPush("z", inAnHour)+","+delayedPush("z", inAnHour+`,"dedupUntil":"started"`)+"]").want(t, 400)
}

func TestRequestsFindTheRightJobOfAnID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	a.unordered(`"retryBackoffMs":3600000`)
	var jobs []message
	for i := range 4 {
		a.wantPushed("x/started", fmt.Sprint("queued@", i))
		jobs = append(jobs, a.job(""))
	}
	b.ack("dlq", "", jobs[2]) // this broker has not cached the leases
	b.ack("failed", "", jobs[1])
	b.ack("dlq", "", jobs[0])
	b.act("retry", `{"transactionId":"x"}`, 200, `{"retried":true,"offset":1}`)
	b.ack("completed", "", jobs[3])
	b.act("cancel", `{"transactionId":"x"}`, 200, `{"previousState":"retrying","offset":1}`)

	a.wantPushed("x/finished", "queued@4")
	path := "/api/v1/messages/" + jobs[0].PartitionID + "/x"
	b.do("POST", path+"/dlq", "").want(t, 200)
	found := decode[struct{ Matches []wire.SearchMatch }](t, b.do("GET", "/api/v1/messages/search?q=x&in=transactionId", "").want(t, 200))
	states := map[int64]string{}
	for _, m := range found.Matches {
		states[m.Offset] = m.State
	}
	if got := fmt.Sprint(states); got != "map[0:dead 1:cancelled 2:dead 3:completed 4:dead]" {
		t.Errorf("the search finds %s", got)
	}
	before := b.letters("queue=q").Messages
	b.do("DELETE", path+"?id=nonsense", "").want(t, 400)
	b.do("DELETE", path+"?id="+before[1].ID, "").want(t, 200)
	if after := b.letters("queue=q").Messages; len(after) != 2 || after[0].ID != before[0].ID || after[1].ID != before[2].ID {
		t.Errorf("deleting the second of %+v leaves %+v", before, after)
	}
}
