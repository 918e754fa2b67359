package mail

import (
	"fmt"
	"strings"
	"testing"
)

const needsAttention = "ann: acme needs attention"

// store adds a finding of acme whose id is its text.
func (s *mailServer) store(text, state string) {
	s.query(`INSERT INTO queengate.findings (cluster_id, id, source, state, finding) VALUES ($1, $2, '', $3,
		jsonb_build_object('kind', 'dead_letters', 'severity', 'critical', 'text', $2::text, 'page', 'dead-letters?queue=q')) RETURNING ''`, s.acme, text, state)
}

func (s *mailServer) mute(name, finding string) error {
	_, err := s.pool.Exec(s.t.Context(), "SELECT queengate.mute_finding(id, $2, $3) FROM queengate.users WHERE email = $1", name+"@example.com", s.acme, finding)
	return err
}

// reachLimit uses up ann's emails about acme.
func (s *mailServer) reachLimit() {
	s.query("INSERT INTO queengate.mail_days (user_id, cluster_id, sent) SELECT id, $1, 20 FROM queengate.users WHERE email LIKE 'ann@%' RETURNING ''", s.acme)
}

func (s *mailServer) endDay() {
	s.query("WITH d AS (UPDATE queengate.mail_days SET ends_at = now()) UPDATE queengate.mailboxes SET day_ends = now() RETURNING ''")
}

func wantText(t *testing.T, text, part string, want bool) {
	t.Helper()
	if strings.Contains(text, part) != want {
		t.Errorf("contains %q: want %v in:\n%s", part, want, text)
	}
}

func TestExemptionsAreBoundedPerKindAndSeverity(t *testing.T) {
	s := newMailServer(t)
	s.reachLimit()
	for i := range 52 {
		s.raise("limit", fmt.Sprint(i), "severity", "warning")
		s.raise("limit", fmt.Sprint(i))
	}
	s.raise("failing_jobs", "Real")
	wantRows(t, s.query("SELECT concat_ws(' ', data->>'kind', data->>'severity', count(*)) FROM queengate.mail_queue GROUP BY data->>'kind', data->>'severity' ORDER BY 1"),
		"failing_jobs critical 1", "limit critical 50", "limit warning 5")
}

func TestDigestListsOpenFindings(t *testing.T) {
	s := newMailServer(t)
	s.reachLimit()
	for text, state := range map[string]string{"Still open": "open", "Hidden by a mute": "open", "Hidden as ended": "ending", "Hidden as new": "pending"} {
		s.store(text, state)
		s.raise("dead_letters", "Hidden event", "outcome", "recovered")
	}
	s.must(s.mute("ann", "Hidden by a mute"))
	s.wantMail()
	s.endDay()
	body := s.wantMail("ann: Daily summary of acme: 1 open finding").Body
	wantText(t, body, "left out 4 updates", true)
	wantText(t, body, "acme: Still open.\nhttps://queues.example/dashboard/dead-letters?queue=q&cluster=acme\n", true)
	wantText(t, body, "Hidden", false)

	s.raise("dead_letters", "Still open", "outcome", "recovered")
	s.wantMail("ann: A problem of acme has ended")
	s.endDay()
	s.wantMail()
}

func TestSuspensionPassesTheLimitOfAccountMail(t *testing.T) {
	s := newMailServer(t)
	s.query("INSERT INTO queengate.mailboxes VALUES ('ann@example.com', 'account', now(), 0, 20, now() + '1 day') RETURNING ''")
	s.raise("status", "Suspended")
	wantText(t, s.wantMail("ann: acme is suspended").Body, "daily limit of emails about your account", true)
	s.raise("status", "The cluster is active again", "outcome", "recovered")
	s.wantMail()
	s.endDay()
	s.wantMail("ann: acme: The cluster is active again")
}

func TestOnlyRecoveryIsGoodNews(t *testing.T) {
	s := newMailServer(t)
	for outcome, subject := range map[string]string{
		"recovered": "ann: A problem of acme has ended", "expired": needsAttention, "dead_lettered": needsAttention,
		"deleted": "ann: Update on a problem of acme", "of a later release": "ann: Update on a problem of acme",
	} {
		s.raise("stopped_group", "One", "outcome", "recovered")
		s.raise("stopped_group", "Other", "outcome", outcome)
		s.wantMail(subject + ", and 1 more update")
	}
}

func TestMutingOneFinding(t *testing.T) {
	s := newMailServer(t)
	s.choose("vic", true, nil, nil)
	s.store("Noise", "open")
	s.raise("dead_letters", "Noise")
	s.must(s.mute("ann", "Noise"))
	s.wantMail("vic: acme needs attention")

	s.must(s.mute("sam", "Noise")) // who has no role on this cluster
	s.must(s.mute("vic", "Noise"))
	wantRows(t, s.query("SELECT count(*)::text FROM queengate.muted_findings"), "2")
	s.query("DELETE FROM queengate.findings RETURNING ''")
	s.raise("dead_letters", "Noise")
	s.wantMail()
	s.raise("dead_letters", "Another queue")
	s.wantMail(needsAttention, "vic: acme needs attention")
	s.raiseIn("staging", "dead_letters", "Noise")
	s.wantMail("ann: staging needs attention", "sam: staging needs attention")

	s.query("SELECT queengate.unmute_finding(id, $1, 'Noise') FROM queengate.users WHERE email LIKE 'ann@%'", s.acme)
	s.raise("dead_letters", "Noise")
	s.wantMail(needsAttention)

	s.query("INSERT INTO queengate.muted_findings SELECT user_id, cluster_id, n, finding FROM queengate.muted_findings, generate_series(2, 100) n RETURNING ''")
	s.store("One too many", "open")
	wantText(t, fmt.Sprint(s.mute("vic", "One too many")), "you can mute 100", true)
}

func TestMutedWarningIsMailedWhenItBecomesCritical(t *testing.T) {
	s := newMailServer(t)
	s.store("Schedule", "open")
	muteAs := func(severity string) {
		s.query("UPDATE queengate.findings SET finding['severity'] = to_jsonb($1::text) RETURNING ''", severity)
		s.must(s.mute("ann", "Schedule"))
		s.raise("failing_schedule", "Schedule", "severity", "warning")
		s.raise("failing_schedule", "Schedule", "severity", "critical")
	}
	muteAs("warning")
	s.wantMail(needsAttention)
	muteAs("critical")
	s.wantMail()
}
