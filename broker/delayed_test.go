package broker

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const inAnHour = `"delayMs":3600000`

// delayedPush is an operation for the queue q, whose payload is "secret".
func delayedPush(id, members string) string {
	return fmt.Sprintf(`{"op":"push","queue":"q","txn":%q,"payload":"InNlY3JldCI=",%s}`, id, members)
}

func pairWithTimers(t *testing.T) (a, b *world) {
	t.Helper()
	return pairWith(t, func(db *store.Store) Deps { return Deps{Store: db, Timers: db} })
}

func (w *world) wantStatuses(want string, ops ...string) []wire.TimerResult {
	w.t.Helper()
	results := w.schedule(ops...)
	var got []string
	for _, r := range results {
		got = append(got, string(r.Status))
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("%v: got %v, want %s", ops, got, want)
	}
	return results
}

func TestADelayedPushIsStoredOnce(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	a.one("q", "plain")
	first := a.wantStatuses("scheduled duplicate scheduled duplicate",
		delayedPush("x", inAnHour), delayedPush("x", `"delayMs":0`), delayedPush("x", inAnHour+`,"partition":"p"`), delayedPush("plain", inAnHour))
	again := b.wantStatuses("duplicate scheduled", delayedPush("x", `"delayMs":0`), delayedPush("now", `"runAt":"2001-01-01T00:00:00+02:00"`))
	if again[0] != first[1] || first[1].MessageID != first[0].MessageID || !first[1].DeliverAt.Equal(first[0].DeliverAt) {
		t.Errorf("duplicates must describe the original: %+v, then %+v", first, again)
	}
	a.wantOnly(a.pop("q?wait=true&batch=1&autoAck=true"), "plain")
	a.wantOnly(a.pop("q?wait=true&autoAck=true"), "now")
	for _, w := range []*world{a, b, a} { // with and without the id in the deduplication cache
		w.wantStatuses("duplicate", delayedPush("now", inAnHour))
	}
	tx := b.do("POST", "/api/v1/transaction", `{"operations":[],"timers":[`+delayedPush("now", inAnHour)+","+delayedPush("y", inAnHour)+`]}`).want(t, 200)
	if !strings.Contains(tx.body, `"duplicate"`) || tx.header.Get(wire.HeaderStored) != "1" || a.pendingTimers("q") != 3 {
		t.Errorf("the transaction stored %s: %s", tx.header.Get(wire.HeaderStored), tx.body)
	}

	at := time.Now().Add(48 * time.Hour).Truncate(time.Second).Add(1)
	if got := a.wantStatuses("scheduled", delayedPush("z", `"runAt":"`+at.Format(time.RFC3339Nano)+`"`))[0].DeliverAt; got.Sub(at) != time.Microsecond-1 {
		t.Errorf("due at %v, want %v", got, at)
	}
	for members, want := range map[string]string{
		`"partition":"p"`: "exactly one", inAnHour + `,"runAt":"2030-01-01T00:00:00Z"`: "exactly one", `"runAt":"2030-01-01 00:00"`: "zone",
		`"runAt":1893456000`: "zone", inAnHour + `,"timerKey":"k"`: "no timerKey", `"runAt":"9999-01-01T00:00:00Z"`: "horizon",
	} {
		if r := a.do("POST", "/api/v1/timers", "["+delayedPush("bad", members)+"]"); r.status < 400 || !strings.Contains(r.body, want) {
			t.Errorf("%s: %d %s", members, r.status, r.body)
		}
	}
}

func TestDelayedJobsAreListedAndFound(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, nil)
	w.schedule(delayedPush("late", `"delayMs":9000000`), delayedPush("soon", inAnHour+`,"partition":"p","headers":{"a":"b"}`),
		scheduleOp("q", "timer", 7_200_000), scheduleOp("other", "timer", 7_200_000))
	w.push(`{"items":[{"queue":"q","transactionId":"plain","payload":"secret"}]}`)
	w.wantInResponse("/jobs?queue=q", `{"waiting":1,"running":0,"retrying":0,"dead":0,"delayed":3}`)
	w.wantInResponse("/jobs?queue=q&state=delayed&partition=p", `"delayed":1}`)
	w.wantInResponse("/jobs?queue=q&state=delayed&partition=p", `"data":"secret","headers":{"a":"b"}`)

	for path, want := range map[string][]string{
		"/jobs?queue=q&state=delayed":                   {"soon", "timer", "late"},
		"/jobs?queue=q&state=delayed&partition=Default": {"timer", "late"},
		"/jobs?queue=q&state=delayed&partition=none":    nil,
		"/messages/search?q=secret":                     {"timer", "soon", "timer", "late", "plain"},
		"/messages/search?q=secret&queue=q&partition=p": {"soon"},
		"/messages/search?q=late&in=transactionId":      {"late"},
		"/messages/search?q=late&to=2020-01-01":         nil,
	} {
		for _, limit := range []int{1, 50} {
			var got []string
			for cursor := new(""); cursor != nil; {
				page := decode[struct {
					Jobs, Matches []wire.SearchMatch
					NextCursor    *string
				}](t, w.do("GET", fmt.Sprintf("/api/v1%s&limit=%d&cursor=%s", path, limit, url.QueryEscape(*cursor)), "").want(t, 200))
				for _, j := range append(page.Jobs, page.Matches...) {
					got = append(got, j.TransactionID)
					if delayed := j.State == wire.JobStateDelayed && j.Offset == -1 && j.DeliverAt != nil && j.TimerKey != ""; delayed == (j.TransactionID == "plain") {
						t.Errorf("%s: %+v", path, j)
					}
				}
				cursor = page.NextCursor
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s in pages of %d: got %v, want %v", path, limit, got, want)
			}
		}
	}
}

func TestDelayedJobsCanBeRetriedAndCancelled(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	a.schedule(delayedPush("run", inAnHour), delayedPush("drop", inAnHour), scheduleOp("q", "by key", 3_600_000), scheduleOp("q", "by id", 3_600_000))
	const cancelled = `{"previousState":"delayed","offset":-1}`
	a.act("cancel", `{"transactionId":"drop"}`, 200, cancelled) // the queue is ordered, and nobody reads it
	a.act("cancel", `{"transactionId":"drop"}`, 404, "no such job")
	a.act("cancel", `{"timerKey":"by key"}`, 200, cancelled)
	a.act("cancel", `{"timerKey":"by key"}`, 404, "no delayed job")
	a.act("retry", `{"transactionId":"by id","partition":"p"}`, 404, "no such")

	a.unordered()
	poll := b.parks("q?batch=1")
	a.act("retry-all", "", 200, `"retried":0`)
	a.act("retry", `{"transactionId":"run","consumerGroup":"g"}`, 409, "all consumer groups")
	a.act("retry", `{"transactionId":"run","consumerGroup":"__QUEUE_MODE__"}`, 200, `{"retried":true,"offset":-1}`)
	a.wantOnly(b.receive("the delayed job", poll), "run")
	a.act("cancel", `{"transactionId":"run"}`, 200, `{"previousState":"running","offset":0}`)

	listed := func(id string) string {
		return fmt.Sprintf(`{"timerKey":%q,"transactionId":%q,"consumerGroup":"g"}`, wire.DelayedPushKey("Default", id), id)
	}
	a.pop("q?consumerGroup=g")
	a.schedule(delayedPush("listed", inAnHour))
	a.act("retry", listed("listed"), 200, `"offset":-1`)
	a.wantOnly(a.pop("q?wait=true&consumerGroup=g"), "listed")
	a.act("cancel", listed("listed"), 200, `{"previousState":"running","offset":1}`)

	a.one("q", "by id") // an unfinished job comes before a timer that is no delayed push
	a.act("cancel", `{"transactionId":"by id"}`, 200, `"waiting"`)
	a.act("cancel", `{"transactionId":"by id"}`, 200, `"cancelled"`)
	a.schedule(scheduleOp("q", "only a timer", 3_600_000))
	a.act("cancel", `{"transactionId":"only a timer"}`, 200, cancelled)
	a.wantInResponse("/jobs?queue=q", `"delayed":1}`)
}

func TestARefusedWorkerLearnsThatItsJobWasCancelled(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.unordered(`"maxBatch":2`)
	a.pushNumbered("Default", 3)
	cancelled, expired := a.pop("q?wait=true&batch=2").Messages[0], a.job("")
	b.act("cancel", `{"offset":1}`, 200, `"running"`)
	a.makeSpansDue()
	for _, m := range []message{cancelled, expired} {
		ack := ackJSON(m, `"status":"completed"`)
		for _, call := range [][2]string{
			{"/lease/" + m.LeaseID + "/extend", ""},
			{"/ack", ack},
			{"/transaction", `{"operations":[{"type":"ack",` + ack[1:] + `]}`},
			{"/transaction", `{"operations":[{"type":"push","queue":"out","payload":1}],"requiredLeases":["` + m.LeaseID + `"]}`},
		} {
			for _, w := range []*world{a, b} {
				body := w.do("POST", "/api/v1"+call[0], call[1]).want(t, 200).body
				if !strings.Contains(body, `"code":"invalid_lease"`) || strings.Contains(body, `"cancelledOffset":1`) != (m.LeaseID == cancelled.LeaseID) {
					t.Errorf("%v of %s: %s", call, m.TransactionID, body)
				}
			}
		}
	}
}

// Two brokers store the jobs, and fire them in several rounds.
func TestJobsForOneTimeKeepTheirOrder(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pairWithTimers(t)
	exec := func(sql string) {
		t.Helper()
		if _, err := a.pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	var want []string
	list := func(n int, at time.Time) (ops []string) {
		for range n {
			want = append(want, fmt.Sprint(len(want)))
			ops = append(ops, delayedPush(want[len(want)-1], `"runAt":"`+at.Format(time.RFC3339Nano)+`"`))
		}
		return ops
	}
	for _, w := range []*world{a, b} {
		w.schedule(list(10, time.Unix(1e9, 0))...)
	}
	got := a.awaitFired("q")
	at := time.Now().Add(time.Hour)
	for _, w := range []*world{a, b, a, b} {
		w.schedule(list(wire.MaxTimerOps, at)...)
		w.schedule(list(1, at)...)
		w.do("POST", "/api/v1/transaction", `{"operations":[],"timers":[`+strings.Join(list(3, at), ",")+`]}`).want(t, 200)
		w.schedule(strings.Replace(list(1, at)[0], `"push"`, fmt.Sprintf(`"schedule","timerKey":"%d","delayMs":1`, len(want)), 1))
		exec("UPDATE queen.timers SET updated_at = updated_at + interval '1 min'") // as if the clock were set back
	}
	for i := range 5 {
		a.schedule(list(1, at.Add(time.Duration(i)*time.Microsecond))...)
	}
	// A move copies the rows in the order of their keys.
	exec("CLUSTER queen.timers USING timers_pkey; UPDATE queen.timers SET deliver_at = deliver_at - interval '1 hour'")
	for _, w := range []*world{a, b} {
		w.schedule(scheduleOp("wake", "k", 0))
	}
	for len(got) < len(want) {
		got = append(got, a.awaitFired("q")...)
	}
	for i, m := range got {
		if m.TransactionID != want[i] {
			t.Fatalf("job %s arrived in place %d", m.TransactionID, i)
		}
	}
}

// It runs alone, because each search of 10,000 jobs must finish within the broker's time limit for a read.
func TestASearchAlternatesBetweenDelayedJobsAndTheLog(t *testing.T) {
	testkit.SkipIfShort(t)
	w := serveTimers(t, setup(t, nil).pool, nil)
	w.push(`{"items":[{"queue":"q","transactionId":"plain","payload":"secret"}]}`)
	w.schedule(delayedPush("fired", `"delayMs":0`))
	w.awaitFired("q")
	w.schedule(delayedPush("fires meanwhile", inAnHour), delayedPush("delayed", inAnHour))
	if _, err := w.pool.Exec(t.Context(), `INSERT INTO queen.timers
SELECT tenant_id, message_id, partition_id, deliver_at - n * interval '1 ms', created_at, updated_at, 1, shard, queue, n, n, '', '1'
FROM queen.timers, generate_series(1, 10000) n WHERE txn = 'delayed'`); err != nil {
		t.Fatal(err)
	}
	var got []string
	for cursor := new(""); cursor != nil; {
		page := decode[wire.SearchPage](t, w.do("GET", "/api/v1/messages/search?q=secret&limit=2&cursor="+*cursor, "").want(t, 200))
		for _, m := range page.Matches {
			got = append(got, m.TransactionID)
		}
		if *cursor == "" {
			if !slices.Contains(got, "plain") {
				t.Errorf("the first page has %v, and not the job in the log", got)
			}
			w.act("retry", `{"transactionId":"fires meanwhile"}`, 200, `"retried":true`)
			w.pop("q?wait=true")
		}
		cursor = page.NextCursor
	}
	if slices.Sort(got); !slices.Equal(got, []string{"delayed", "fired", "fires meanwhile", "plain"}) {
		t.Errorf("found %q, want each job once", got)
	}
}
