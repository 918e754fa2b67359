//go:build system

package monitor

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestReturningFindingStaysOpenLongerUntilAQuietDay(t *testing.T) {
	w := newWorld(t)
	h := w.listen(w.acme, findingEvents)
	for _, hold := range []time.Duration{45 * time.Second, 20 * time.Minute, 4 * time.Hour, day, 45 * time.Second} {
		m := w.gateway()
		w.quiet = false
		w.show(failingGroup, 4, m)
		w.show("", 1, m)
		w.quiet = true
		w.advance(hold - 2*interval)
		w.pass(1, m)
		h.take(changes, "opened failing_jobs")
		w.pass(1, m)
		h.take(changes, "resolved failing_jobs recovered")
	}
	for range 2 {
		w.advance(day)
		w.pass(1, w.gateway())
	}
	wantRows(t, w.query("SELECT id FROM queengate.finding_history"))
}

func TestIncidentIsReportedWhileItsFindingIsHeldOpen(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, findingEvents), w.gateway()
	for range 3 {
		w.show(failingGroup, 4, m)
		w.show("", 4, m)
	}
	h.take(changes, "opened failing_jobs", "resolved failing_jobs recovered", "opened failing_jobs")

	for _, wait := range []time.Duration{6 * time.Minute, 12 * time.Minute} {
		w.show(failingGroup, 1, m)
		w.quiet = true
		w.advance(wait - 2*interval)
		w.pass(1, m)
		h.take(changes)
		w.pass(1, m)
		h.take(changes, "opened failing_jobs lasting")
		w.advance(time.Hour)
		w.pass(1, m)
		w.quiet = false
		w.show("", 1, m)
	}
	w.show(strings.Replace(failingGroup, `"retrying":2`, `"retrying":20`, 1), 4, m, w.gateway(), w.gateway())
	h.take(changes, "opened failing_jobs grown")
}

func TestFindingIsReportedAgainWhenItGetsWorse(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, findingEvents), w.gateway()
	for _, n := range []int{1, 9, 61, 609, 2, 20} {
		w.queues = deadLetters(n)
		w.pass(4, m)
	}
	h.take("data->>'summary'", "1 dead letter to review in q", "61 dead letters to review in q; this has grown at least tenfold",
		"20 dead letters to review in q; this has grown at least tenfold")

	w.query(addSchedule, w.acme)
	for _, status := range []string{"retrying", "skipped", "retrying", "skipped"} {
		w.query("UPDATE queengate.schedules SET last_result = jsonb_build_object('status', $1::text)", status)
		w.pass(4, m)
	}
	w.query("DELETE FROM queengate.schedules")
	w.audit("schedule_deleted", "nightly")
	w.pass(4, m)
	h.take(changes, "opened failing_schedule", "opened failing_schedule critical", "resolved failing_schedule deleted")
}

func TestOnlyWorkThatRecoveredGetsAnAllClear(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, "{finding.resolved}"), w.gateway()
	for _, tt := range []struct {
		outcome string
		end     func()
	}{
		{"recovered", func() {
			w.audit("queue_cleared", "other")
			w.audit("group_moved", "g/q2")
			w.audit("group_deleted", "q")
		}},
		{"expired", func() { w.expired = `{"queueName":"q","unfinishedMsgs":50}` }},
		{"dead_lettered", func() { w.queues = deadLetters(50) }},
		{"cleared", func() { w.audit("queue_cleared", "q") }},
		{"cleared", func() { w.audit("group_moved", "g/q/p") }},
		{"deleted", func() { w.groups = "[]" }},
		{"deleted", func() { w.groups, w.queues = "[]", `{"name":"other"}` }},
		{"deleted", func() { w.audit("queue_deleted", "q") }}, // and created again
		{"superseded", func() { w.groups = `[{"name":"g","queue":"q","pausedAt":"2020-01-01T00:00:00Z"}]` }},
	} {
		w.query("DELETE FROM queengate.findings")
		w.advance(day)
		w.queues, w.expired = "", ""
		w.show(stoppedGroup, 4, m)
		w.groups = ""
		tt.end()
		w.pass(4, m)
		h.take(changes, "resolved stopped_group "+tt.outcome)
	}
	for action, outcome := range map[string]string{"redrive_started": "recovered", "dead_letters_purged": "cleared"} {
		w.advance(day)
		w.queues = deadLetters(3)
		w.pass(4, m)
		w.queues = ""
		w.audit(action, "q")
		w.pass(4, m)
		h.take(changes, "resolved dead_letters "+outcome)
	}
}

func TestRememberedFindingsAreBoundedAndHideNoNewOne(t *testing.T) {
	w := newWorld(t)
	w.listen(w.acme, "{finding.opened}")
	m := w.gateway()
	for round := range 14 { // each set of queues comes twice, and is then held open
		var queues []string
		for i := range maxPresent {
			queues = append(queues, fmt.Sprintf(`{"name":"q%d-%d","messages":{"deadLetter":1}}`, round/2, i))
		}
		w.queues = strings.Join(queues, ",")
		w.pass(4, m)
		w.queues = ""
		w.pass(5, m)
		if n := len(w.query("SELECT id FROM queengate.finding_history")); n > maxTracked {
			t.Fatalf("%d findings are stored", n)
		}
	}
	wantRows(t, w.query("SELECT count(*)::text FROM queengate.webhook_deliveries"), fmt.Sprint(14*maxPresent))
}
