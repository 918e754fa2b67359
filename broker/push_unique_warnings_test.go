package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const asWorkers = "&consumerGroup=workers&subscriptionMode=all"

// wantLagging pushes three ids with dedupUntil: alone, in a transaction and with a delay.
func (w *world) wantLagging(ids, until string, group *string) {
	w.t.Helper()
	id, text := strings.Fields(ids), strings.Join(jobid.WarnLagging(group), "|")
	w.wantIDWarning(w.do("POST", "/api/v1/push", "{"+itemsWithRules(id[0]+"/"+until)+"}").want(w.t, 201), text)
	w.wantIDWarning(w.do("POST", "/api/v1/transaction", `{"operations":[{"type":"push",`+itemsWithRules(id[1]+"/"+until)+"}]}").want(w.t, 200), text)
	w.wantIDWarning(w.do("POST", "/api/v1/timers", "["+delayedPush(id[2], inAnHour+`,"dedupUntil":"`+until+`"`)+"]").want(w.t, 200), text)
}

func TestAPushNamesTheGroupThatHoldsItsID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, unordered := range []bool{false, true} {
		w, _ := pairWithTimers(t)
		if unordered {
			w.unordered()
		}
		w.wantPushed("x", "queued@0")
		w.wantLagging("x x x", "finished", nil) // nobody reads
		first := w.job(asWorkers)
		w.wantLagging("x x x", "finished", nil) // one group reads
		w.ack("completed", "workers", first)
		w.ack("completed", "", w.job(""))

		w.wantPushed("x/started", "queued@1")
		w.wantLagging("x x x", "started", nil) // both groups wait
		running := w.job(asWorkers)
		w.wantLagging("x x x", "finished", nil)
		w.ack("completed", "workers", running)
		w.wantLagging("x x x", "finished", new(wire.QueueModeGroup))
		w.wantIDWarning(w.wantPushed("x", "duplicate@0"), "")
		w.wantLagging("a b c", "finished", nil)
	}
}

func TestAWarningCanQuoteAnyGroup(t *testing.T) {
	t.Parallel()
	var p wire.Parser
	p.Warn(jobid.WarnLagging(new("'\n" + strings.Repeat("é", 500)))...)
	if got := wire.ParseWarnings(string(p.Header())); len(got) != 1 || !strings.Contains(got[0], "'%27%0A%C3%A9") {
		t.Errorf("got %q", got)
	}
}

func TestACancelWarnsOfAnotherJobWithItsID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.unordered()
	cancel := func(ref, want string) {
		t.Helper()
		w.wantIDWarning(w.do("POST", "/api/v1/queues/q/jobs/cancel", ref).want(t, 200), want)
	}
	const byID = `{"transactionId":"x"}`
	cancelDelayed := func(want string) {
		t.Helper()
		w.schedule(delayedPush("x", replacing))
		cancel(byID, want)
	}
	cancelDelayed("")
	w.wantPushed("x", "queued@0")
	cancelDelayed(jobid.WarnJobLeft)
	running := w.job("")
	var backlog strings.Builder
	for i := range 5000 {
		fmt.Fprint(&backlog, i, " ")
	}
	w.push("{" + itemsWithRules(backlog.String()) + "}")
	cancelDelayed(jobid.WarnJobLeft)
	w.wantPushed("x/started", "queued@5001")
	cancel(byID, jobid.WarnJobLeft)
	cancel(`{"offset":5001}`, "")
	w.ack("completed", "", running)
	cancelDelayed("") // one job is completed and one cancelled
	w.wantPushed("x/started", "queued@5002")
	cancelDelayed(jobid.WarnJobLeft)
	w.job(asWorkers)
	cancel(byID, "") // the other group's jobs are its own
	w.schedule(`{"op":"schedule","queue":"q","timerKey":"next","txn":"x","payload":"MQ==",` + inAnHour + "}")
	cancel(byID, jobid.WarnJobLeft)
}

func TestAJobThatFollowsItselfKeepsANewerChange(t *testing.T) {
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.unordered()
	follow := func(job message) {
		t.Helper()
		a := w.do("POST", "/api/v1/transaction", fmt.Sprintf(`{"operations":[%s],"timers":[%s]}`,
			ackOp(job, "completed", ""), delayedPush("x", inAnHour+`,"dedupUntil":"finished"`)))
		if w.wantIDWarning(a, ""); !strings.Contains(a.body, `"status":"duplicate"`) {
			t.Fatalf("the handler's push must be skipped: %s", a.body)
		}
	}
	w.wantPushed("x", "queued@0")
	running := w.job("")
	w.wantPushed("x/started", "queued@1") // the change is already due
	follow(running)
	running = w.job("")
	w.schedule(delayedPush("x", replacing))
	follow(running)
}
