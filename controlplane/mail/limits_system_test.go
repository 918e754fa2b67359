//go:build system

package mail

import (
	"testing"
)

func TestOnlyNewBadNewsPassesTheDailyLimit(t *testing.T) {
	s := newMailServer(t)
	for n := 1; n <= 21; n++ { // the noisy finding itself passes the limit once
		s.raise("stopped_group", "Noise")
		wantText(t, s.wantMail(needsAttention).Body, "reached the daily limit of emails about the cluster acme", n >= 20)
	}
	s.raise("stopped_group", "Noise", "outcome", "recovered")
	s.raise("stopped_group", "Noise")
	s.wantMail()

	for _, news := range [][]string{
		{"failing_jobs", "Another kind"},
		{"stopped_group", "Another group"},
		{"dead_letters", "A warning", "severity", "warning"},
		{"stopped_group", "Noise", "repeat", "grown"},
		{"stopped_group", "Noise", "outcome", "expired"},
	} {
		s.raise(news[0], news[1], news[2:]...)
		s.raise(news[0], news[1], news[2:]...)
		s.wantMail(needsAttention)
	}
	s.raiseIn("staging", "stopped_group", "Noise", "outcome", "recovered")
	s.wantMail("ann: A problem of staging has ended", "sam: A problem of staging has ended")
}

func TestPruningKeepsImportantNews(t *testing.T) {
	s := newMailServer(t)
	s.raise("failing_jobs", "First of its kind")
	s.raise("failing_jobs", "Second of its kind")
	s.raise("failing_jobs", "Lost", "outcome", "expired")
	s.raise("failing_jobs", "Open")
	s.store("Open", "open")
	s.raiseIn("staging", "failing_jobs", "Other cluster", "outcome", "recovered")
	s.query(`SELECT queengate.queue_finding_mail($1, 'problems', 'finding.resolved', '{"summary":"Noise"}') FROM generate_series(1, 205)`,
		s.acme)
	keptAfter := func(age string) []string {
		s.query("UPDATE queengate.mail_queue SET created_at = now() - $1::interval RETURNING ''", age)
		s.query("SELECT queengate.prune_mail()")
		return s.query("SELECT count(*) || ' ' || (data->>'summary') FROM queengate.mail_queue WHERE email LIKE 'ann@%' " +
			"GROUP BY data->>'summary' ORDER BY min(id)")
	}
	wantRows(t, keptAfter("6 days"), "1 First of its kind", "1 Lost", "1 Open", "1 Other cluster", "200 Noise")
	wantRows(t, keptAfter("8 days"), "1 Open")
}
