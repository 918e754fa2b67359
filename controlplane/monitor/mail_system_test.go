//go:build system

package monitor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestProblemsAreMailedTogetherAndWithoutErrorTexts(t *testing.T) {
	s := newMailServer(t)
	w := s.gateway()
	s.groups, s.queues = failingGroup, `{"name":"q"},{"name":"a\nBcc: x@example.com","messages":{"deadLetter":2}}`
	s.pass(4, w)
	m := s.wantMail("ann: acme needs attention, and 1 more update")
	if diff := cmp.Diff(`acme: Jobs in q are failing for g, with 2 retrying.
https://queues.example/dashboard/queues/detail?group=g&queue=q&state=retrying&tab=jobs&cluster=acme
Guide: https://queues.example/docs/guides/failing-jobs

acme: 2 dead letters to review in "a\u000aBcc: x@example.com".
https://queues.example/dashboard/dead-letters?queue=a%0ABcc%3A+x%40example.com&cluster=acme
Guide: https://queues.example/docs/guides/failing-jobs#recover-dead-letters

`+"-- "+`
Sent by Queengate. To choose your emails or switch them off, open
https://queues.example/dashboard/notifications?cluster=acme
`, m.Body); diff != "" || m.Header.Get("List-Unsubscribe") != "<https://queues.example/dashboard/notifications?cluster=acme>" {
		t.Errorf("%v (-want +got):\n%s", m.Header, diff)
	}
	s.groups = ""
	s.pass(6, w)
	s.wantMail()
	s.advance(30 * time.Minute)
	s.pass(2, w, s.gateway())
	s.wantMail("ann: A problem of acme has ended")
}

func TestSuspensionAndDeletionHaveTheirOwnSubjects(t *testing.T) {
	s := newMailServer(t)
	s.choose("ann", false, nil, nil)
	s.choose("sam", false, nil, nil)
	w, h := s.gateway(), s.hook(s.acme)
	after := func(call, subject string) smtptest.Message {
		t.Helper()
		s.query("SELECT queengate."+call+" FROM queengate.clusters WHERE id = $1", s.acme)
		s.pass(6, w)
		return s.wantMail("ann: " + subject)
	}
	after("set_cluster_status(id, 'suspended')", "acme is suspended")
	if m := after("set_cluster_status(id, 'push_blocked')", "acme is closed to pushes, and 1 more update"); !strings.Contains(m.Body,
		"The cluster is no longer suspended.") {
		t.Errorf("got:\n%s", m.Body)
	}
	after("set_cluster_status(id, 'active')", "acme: The cluster is active again")
	after("schedule_deletion(tenant_id, id)", "acme is scheduled for deletion")
	after("undo_deletion(tenant_id, id)", "acme: The cluster is no longer scheduled for deletion")

	m := after("schedule_deletion(tenant_id, NULL)", "acme: The account has been closed") // which has two clusters
	if strings.Count(m.Body, "will be deleted on") != 1 ||
		!strings.Contains(m.Body, "reopens it.\nhttps://queues.example/dashboard/organization?cluster=") {
		t.Errorf("want one sentence, and the link to Organization:\n%s", m.Body)
	}
	after("undo_deletion(tenant_id, NULL)", "acme: The account has been reopened")
	h.want("type", slices.Repeat([]string{"cluster.status_changed"}, 7)...)
}

func TestWebhookIsMailedIfItsReceiverDisabledItButNotIfAUserDid(t *testing.T) {
	s := newMailServer(t)
	w, h := s.gateway(), s.hook(s.acme)
	setActive := func(active bool) { s.query("SELECT queengate.update_webhook($1, NULL, NULL, $2)", h.id, active) }
	h.respond(410)
	s.pass(6, w)
	if m := s.wantMail("ann: acme needs attention"); !strings.Contains(m.Body, " to hooks.invalid was disabled") {
		t.Errorf("got:\n%s", m.Body)
	}
	setActive(true)
	s.pass(6, w)
	s.wantMail("ann: A problem of acme has ended")
	setActive(false)
	s.pass(6, w)
	s.wantMail()
}

func TestProblemsOfAClosingClusterAreMailedOnlyAfterAnUndo(t *testing.T) {
	for name, cluster := range map[string]string{"account": "NULL", "cluster": "id"} {
		t.Run(name, func(t *testing.T) {
			s := newMailServer(t)
			w := s.gateway()
			s.query(addSchedule, s.acme)
			s.groups = stoppedGroup
			for _, routine := range []string{"schedule_deletion", "undo_deletion"} {
				s.query("SELECT queengate."+routine+"(tenant_id, "+cluster+") FROM queengate.clusters WHERE id = $1", s.acme)
				s.pass(8, w)
				sent := s.collect()
				for _, problem := range []string{"The schedule nightly", "stopped reading"} {
					mailed := slices.ContainsFunc(sent, func(m smtptest.Message) bool { return strings.Contains(m.Body, problem) })
					if mailed != (routine == "undo_deletion") {
						t.Errorf("after %s, %q was mailed: %t", routine, problem, mailed)
					}
				}
			}
		})
	}
}
