package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// onEachKind runs a test on an ordered and on an unordered queue q.
func onEachKind(t *testing.T, test func(t *testing.T, w *world)) {
	t.Helper()
	t.Parallel()
	for _, kind := range []string{"ordered", "unordered"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			if kind == "unordered" {
				w.unordered(`"maxBatch":100`)
			}
			test(t, w)
		})
	}
}

// wantRun completes all that a group gets from q, and compares the payloads. "" is the default group.
func (w *world) wantRun(group, options, want string) {
	w.t.Helper()
	path := "q?batch=100" + options
	if group != "" {
		path += "&subscriptionMode=all&consumerGroup=" + group
	}
	var got []string
	for batch := w.pop(path).Messages; len(batch) > 0; batch = w.pop(path).Messages {
		for _, m := range batch {
			got = append(got, strings.Trim(string(m.Data), `"`))
		}
		if !strings.Contains(options, "autoAck") {
			w.ack("completed", group, batch...)
		}
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("group %q ran %q, want %q", group, got, want)
	}
}

// wantWaiting compares a group's depth, counts and list of waiting jobs.
func (w *world) wantWaiting(group string, offsets ...int64) {
	w.t.Helper()
	depth := decode[jobCounts](w.t, w.do("GET", "/api/v1/resources/queues/q/depth?group="+group, "").want(w.t, 200))
	list := decode[struct {
		Jobs   []struct{ Offset int64 }
		Counts wire.JobCounts
	}](w.t, w.do("GET", "/api/v1/jobs?queue=q&state=waiting&consumerGroup="+group, "").want(w.t, 200))
	var listed []int64
	for _, job := range list.Jobs {
		listed = append(listed, job.Offset)
	}
	if !slices.Equal(listed, offsets) || depth.Pending != len(offsets) || list.Counts.Waiting != int64(len(offsets)) {
		w.t.Errorf("group %q has %+v and %+v, want the offsets %v", group, depth, list, offsets)
	}
}

func (w *world) replayOf(group, body string) {
	w.t.Helper()
	if r, status := w.replay(w.letters("queue=q&consumerGroup=" + group).Messages[0].ID, body); status != 200 {
		w.t.Fatalf("%d %+v", status, r)
	}
}

func TestReplayGoesOnlyToItsGroup(t *testing.T) {
	ways := map[string]func(w *world, m message){
		"by id":      func(w *world, _ message) { w.replayOf("shipping", "") },
		"same place": func(w *world, _ message) { w.replayOf("shipping", `{"queue":"q","partition":"Default"}`) },
		"redrive":    func(w *world, _ message) { w.ended(w.redrive(`{"queue":"q"}`).ID) },
		"retry": func(w *world, m message) {
			w.do("POST", "/api/v1/messages/"+m.PartitionID+"/"+m.TransactionID+"/retry", "").want(w.t, 200)
		},
	}
	onEachKind(t, func(t *testing.T, w *world) {
		for way, replay := range ways {
			t.Log(way)
			w.wantPushed("order", "queued@0")
			w.wantRun("billing", "", "order")
			w.wantRun("", "", "order")
			replay(w, w.file("q", "shipping", "no stock"))
			w.wantWaiting("billing")
			w.wantWaiting("shipping", 1)
			w.wantRun("billing", "", "")
			w.wantRun("", "&autoAck=true", "")
			w.wantRun("shipping", "", "order")
			if n := w.number("SELECT queen.completed_upto(id) FROM queen.log_partitions WHERE last_offset = 1"); n != 1 {
				t.Errorf("retention sees the offsets up to %d as completed, want 1", n)
			}
			w.do("DELETE", "/api/v1/queues/q/clear", "").want(t, 200)
		}
		if n := w.number("SELECT count(*) FROM queen.replay_targets"); n != 0 {
			t.Errorf("%d rows outlive their partition", n)
		}
	})
}

func TestMessageThatTwoGroupsGaveUpRunsOnceInEach(t *testing.T) {
	onEachKind(t, func(t *testing.T, w *world) {
		w.wantRun("idle", "", "")
		w.wantPushed("a b", "queued@0 queued@1")
		for range 2 {
			w.file("q", "g", "boom")
			w.file("q", "h", "boom")
		}
		w.wantPushed("before", "queued@2")
		for range 2 { // the second finds nothing
			w.ended(w.redrive(`{"queue":"q"}`).ID)
		}
		w.wantPushed("after", "queued@7")
		w.wantWaiting("g", 2, 3, 5, 7)
		w.wantWaiting("h", 2, 4, 6, 7)
		w.wantWaiting("idle", 0, 1, 2, 7)
		w.wantRun("g", "", "before a b after")
		w.wantRun("h", "&autoAck=true", "before a b after")
		if got := w.jobCounts().Pending; got != 4 {
			t.Errorf("the queue has %d pending jobs, want the 4 of the idle group", got)
		}
		w.wantRun("idle", "", "a b before after")
		w.wantRun("later", "", "a b before after")
		w.do("POST", "/api/v1/consumer-groups/g/queues/q/seek", `{"timestamp":"2000-01-01T00:00:00Z"}`).want(t, 200)
		w.wantRun("g", "", "a b before a b after")
	})
}

func TestReplayToAnotherDestinationGoesToEveryGroup(t *testing.T) {
	onEachKind(t, func(_ *testing.T, w *world) {
		w.wantPushed("a", "queued@0")
		w.wantRun("billing", "", "a")
		w.file("q", "shipping", "boom")
		w.replayOf("shipping", `{"queue":"q","partition":"other"}`)
		w.wantRun("billing", "", "a")
		w.wantRun("shipping", "", "a")
	})
}

func TestReplayForADeletedGroupKeepsTheDeadLetter(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.wantPushed("a", "queued@0")
	w.file("q", "gone", "boom")
	w.file("q", "kept", "boom")
	w.do("DELETE", "/api/v1/consumer-groups/gone?deleteMetadata=true", "").want(t, 200)
	id := w.letters("queue=q&consumerGroup=gone").Messages[0].ID
	if r, status := w.replay(id, ""); status != 409 || *r.DLQRowRemoved {
		t.Errorf("%d %+v", status, r)
	}
	for _, want := range []struct {
		state string
		moved int
	}{{"done", 1}, {"failed", 0}} {
		r := w.ended(w.redrive(`{"queue":"q"}`).ID)
		explained := r.ErrorMessage != nil && strings.Contains(*r.ErrorMessage, "no longer reads this queue")
		if r.State != want.state || r.Progress.Moved != want.moved || r.Progress.Failed != 1 || !explained {
			t.Errorf("got %+v, want %+v with one skipped dead letter and its reason", r, want)
		}
	}
	w.wantRun("gone", "", "a")
	w.replayOf("gone", "")
	w.wantRun("gone", "", "a")
}

func TestJobAfterASkippedReplayIsTheNext(t *testing.T) {
	onEachKind(t, func(t *testing.T, w *world) {
		w.wantPushed("a", "queued@0")
		w.wantRun("billing", "", "a")
		m := w.file("q", "shipping", "boom")
		w.replayOf("shipping", "")
		w.wantPushed("b c", "queued@2 queued@3")
		w.do("POST", "/api/v1/messages/"+m.PartitionID+"/b/dlq", `{"consumerGroup":"billing"}`).want(t, 200)
		w.wantRun("billing", "", "c")
	})
}

func TestConflationAndDelaysSkipReplays(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, delay := range []int{0, 1} {
		w := setup(t, nil)
		w.wantPushed("a b", "queued@0 queued@1")
		w.file("q", "g", "boom")
		w.replayOf("g", "")
		w.wantPushed("newest", "queued@3")
		w.file("q", "g", "boom")
		w.replayOf("g", "")
		w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q","options":{"delayedProcessing":%d}}`, delay)).want(t, 200)
		w.sql("UPDATE queen.log_segments SET created_at = created_at - interval '1 min'")
		w.wantRun("latest", "&conflation=true", "newest")
		w.wantRun("all", "", "a b newest")
	}
}

func (w *world) number(query string) (n int64) {
	w.t.Helper()
	if err := w.pool.QueryRow(w.t.Context(), query).Scan(&n); err != nil {
		w.t.Fatal(err)
	}
	return n
}

func TestRedriveToAnotherQueueCopiesEachMessageOnce(t *testing.T) {
	t.Parallel()
	for _, rate := range []int{4, 1000} { // one dead letter in each step, and all in one
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.do("POST", "/api/v1/configure", `{"queue":"retry","options":{"dedupWindowSeconds":0}}`).want(t, 200)
			w.wantPushed("a b", "queued@0 queued@1")
			for _, group := range []string{"x", "y"} {
				w.file("q", group, "boom")
				w.file("q", group, "boom")
			}
			w.file("q", "z", "another error")
			const body = `{"queue":"q","filter":{"error":"boom"},"rate":%d,"destination":{"queue":"retry","partition":"p"}}`
			got := w.ended(w.redrive(fmt.Sprintf(body, rate)).ID).Progress
			if got.Matched != 4 || got.Moved != 2 || got.Duplicate != 2 {
				t.Errorf("the progress is %+v, want two moved and two duplicates", got)
			}
			if copies := strings.Join(w.payloads("retry", "p"), " "); copies != `"a" "b"` {
				t.Errorf("the destination has %s", copies)
			}
			if left := w.letters("queue=q").Messages; len(left) != 1 || w.number("SELECT count(*) FROM queen.replays") != 4 {
				t.Errorf("the dead letters %+v are left, want that of z and four recorded replays", left)
			}
		})
	}
}

func TestRedriveThatNamesTheOriginalPartitionServesEachGroup(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.wantPushed("a", "queued@0")
	w.file("q", "x", "boom")
	w.file("q", "y", "boom")
	w.ended(w.redrive(`{"queue":"q","destination":{"queue":"q","partition":"Default"}}`).ID)
	w.wantRun("x", "", "a")
	w.wantRun("y", "", "a")
}
