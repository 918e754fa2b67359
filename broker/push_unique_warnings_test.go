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

// wantSlowGroups pushes three ids with dedupUntil: alone, in a transaction and with a delay.
func (w *world) wantSlowGroups(ids, until string, want jobid.SlowGroups) {
	w.t.Helper()
	id, text := strings.Fields(ids), strings.Join(want.Warnings(), "|")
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
		none, idle := jobid.SlowGroups{}, jobid.SlowGroups{Lagging: new(wire.QueueModeGroup)}
		w.wantPushed("x", "queued@0")
		w.wantSlowGroups("x x x", "finished", none) // nobody reads
		first := w.job(asWorkers)
		w.wantSlowGroups("x x x", "finished", none) // one group reads
		w.ack("completed", "workers", first)
		w.ack("completed", "", w.job(""))

		w.wantPushed("x/started", "queued@1")
		w.wantSlowGroups("x x x", "started", none) // both groups wait
		running := w.job(asWorkers)
		w.wantSlowGroups("x x x", "finished", none)
		w.wantSlowGroups("x x x", "started", idle)
		w.ack("completed", "workers", running)
		w.wantSlowGroups("x x x", "finished", idle)
		w.wantIDWarning(w.wantPushed("x", "duplicate@0"), "")
		w.wantSlowGroups("a b c", "finished", none)
	}
}

func TestAPushWarnsOfJobsOlderThanTheWindow(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.unordered()
	none := jobid.SlowGroups{}
	w.wantPushed("old cancelled", "queued@0 queued@1")
	w.sql(`UPDATE queen.log_segments SET created_at = created_at - interval '61 min';
UPDATE queen.log_txns SET created_at = created_at - interval '61 min'; UPDATE queen.log_partitions SET oldest_live_at = oldest_live_at - interval '61 min'`)
	w.wantSlowGroups("a b c", "started", jobid.SlowGroups{Overdue: new("")})
	w.wantSlowGroups("a b c", "started", none) // duplicates add no run
	w.wantIDWarning(w.wantPushed("plain", "queued@4"), "")
	running := w.job(asWorkers)
	w.act("cancel", `{"offset":1,"consumerGroup":"workers"}`, 200, "waiting")
	w.wantSlowGroups("d e f", "started", none) // a running job would not hold its id anyway
	w.wantSlowGroups("old g h", "finished", jobid.SlowGroups{Overdue: new("workers")})
	w.ack("completed", "workers", running)
	w.wantSlowGroups("i j k", "finished", none)
}

func TestAWarningCanQuoteAnyGroup(t *testing.T) {
	t.Parallel()
	var p wire.Parser
	p.Warn(jobid.SlowGroups{Lagging: new("'\n" + strings.Repeat("é", 500))}.Warnings()...)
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
