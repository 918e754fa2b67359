package monitor

import (
	"fmt"
	"testing"
)

const (
	findingEvents = "{finding.opened,finding.resolved}"
	changes       = "substr(type, 9), data->>'kind', data->>'repeat', data->>'outcome'"
	stoppedGroup  = `[{"name":"g","queue":"q","stopped":true,"lagMessages":50,"lastPollAt":"2020-01-01T00:00:00Z"}]`
	addSchedule   = `INSERT INTO queengate.schedules (cluster_id, name, queue, partition, cron, timezone, payload, key_id, next_tick, due_at,
		last_result)
		VALUES ($1, 'nightly', 'q', 'p', '* * * * *', 'UTC', '', 0, now(), now(), '{"status":"retrying"}')`
)

func deadLetters(n int) string { return fmt.Sprintf(`{"name":"q","messages":{"deadLetter":%d}}`, n) }

// show gives acme some groups for some checks.
func (w *world) show(groups string, checks int, gateways ...*Monitor) {
	w.t.Helper()
	w.groups = groups
	w.pass(checks, gateways...)
}

func (w *world) audit(action, target string) {
	w.query(`INSERT INTO queengate.data_operations (id, at, tenant_id, cluster_id, actor, action, target, meta)
		SELECT gen_random_uuid(), now(), tenant_id, id, 'user', $2, $3, '{}' FROM queengate.clusters WHERE id = $1`, w.acme, action, target)
}

func TestFailingJobsThatMayHaveBeenDroppedGetNoAllClear(t *testing.T) {
	s := newMailServer(t)
	h, m := s.listen(s.acme, "{finding.resolved}"), s.gateway()
	s.show(failingGroup, 4, m)
	s.wantMail("ann: acme needs attention")
	s.serve = func(_, path string) string {
		if routeOf(path) == "resources/queues/q" {
			return `{"options":{"deadLetterQueue":false,"dlqAfterMaxRetries":false}}`
		}
		return respond(path, `[{"name":"g","queue":"q"}]`, `{"name":"q"}`, "")
	}
	s.pass(4, m)
	h.want(changes, "resolved failing_jobs unknown")
	s.wantMail("ann: Update on a problem of acme")
}

func TestExpiryIsAFindingWhoseEndIsNotMailed(t *testing.T) {
	s := newMailServer(t)
	h, covered, m := s.listen(s.acme, findingEvents), s.listen(s.acme, "{finding.opened,messages.expired}"), s.gateway()
	s.pass(1, m)
	s.queues = `{"name":"q"},{"name":"log"}`
	s.expired = `{"queueName":"q","unfinishedMsgs":50},{"queueName":"log","unfinishedMsgs":9}` // log has no group
	s.pass(1, m)
	s.quiet = true
	s.pass(3, m)
	s.wantMail("ann: acme needs attention")
	covered.want("type")
	card, err := m.Attention(t.Context(), s.cache.Snapshot().ClusterByID(s.acme))
	if err != nil || !card.Complete || len(card.Items) != 1 || card.Items[0].Text != "50 unfinished messages expired in q in the last day" {
		t.Errorf("got %+v, %v", card, err)
	}
	s.expired = ""
	s.advance(day)
	s.pass(1, m)
	s.wantMail()
	h.want(changes, "opened expired_messages", "resolved expired_messages expired")
}
