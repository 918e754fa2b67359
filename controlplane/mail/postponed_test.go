//go:build system

package mail

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/findings"
)

func TestAPostponedDeletionIsAnnouncedOnce(t *testing.T) {
	for _, c := range []struct {
		kind string
		mail []string
	}{
		{"cluster", []string{"ann: acme is scheduled for deletion"}},
		{"tenant", []string{"ann: acme: " + findings.AccountClosed, "sam: acme: " + findings.AccountClosed}},
	} {
		t.Run(c.kind, func(t *testing.T) {
			s := newMailServer(t)
			s.query("UPDATE queengate." + c.kind + "s SET delete_at = now() - interval '2 hours' WHERE slug = 'acme' RETURNING ''")
			own, rival := s.hook(s.acme), s.hook(s.rival)
			var events []string
			wantPostponed := func(hours string) {
				t.Helper()
				for range 2 {
					s.query("SELECT queengate.start_due_deletions()")
				}
				events = append(events, "export_only "+c.kind+"_deletion_postponed "+hours)
				own.want("data->>'status', data->>'cause', round(extract(epoch FROM (data->>'delete_at')::timestamptz - now()) / 3600)", events...)
				at, err := time.Parse(time.RFC3339, s.query("SELECT to_json(delete_at) #>> '{}' FROM queengate." + c.kind + "s WHERE slug = 'acme'")[0])
				s.must(err)
				if m := s.wantMail(c.mail...); !strings.Contains(m.Body, "postponed to "+findings.FormatTime(at)) || !strings.Contains(m.Body, "/dashboard/organization") {
					t.Errorf("got:\n%s", m.Body)
				}
			}
			wantPostponed("24")

			// The deletion is no longer overdue. Only a restore, which may have lost its undo, postpones it again.
			begin := func(kind, sinceLastWrite string) {
				s.query("SELECT (queengate.begin_epoch($1::text || $2::text, $1, now() - $2::interval)).kind", kind, sinceLastWrite)
				s.query("SELECT queengate.start_due_deletions()")
			}
			for kind, gap := range map[string]string{"first": "1 day", "restart": "1 day", "failover": "1 hour", "recovery": "10 s"} {
				begin(kind, gap)
			}
			s.wantMail()
			begin("restore", "10 s")
			begin("restore", "10 s") // by a second gateway
			s.wantMail()
			s.query("SELECT queengate.release_notifications()::text")
			wantPostponed("48")
			begin("recovery", "1 hour") // a disk snapshot
			wantPostponed("72")

			// A deletion that was never postponed is also announced after what may be a cold copy, or a backup without epochs.
			s.query("INSERT INTO queengate.running_gateways (gateway, redis, seen_at) VALUES ('old', '', now() - interval '1 day') RETURNING gateway")
			for i, kind := range []string{"restart", "first"} {
				s.query(`WITH t AS (UPDATE queengate.tenants SET delete_at = delete_at - interval '1 s'),
					c AS (UPDATE queengate.clusters SET delete_at = delete_at - interval '1 s') SELECT ''`)
				begin("restart", "10 s")
				begin("failover", "1 hour")
				s.wantMail()
				begin(kind, "2 days")
				wantPostponed([]string{"96", "120"}[i])
			}
			rival.want("type")
		})
	}
}
