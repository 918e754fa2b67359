//go:build long

package e2e

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// This covers the guards around docs/operations/rescue.md, whose commands test/deploy runs.
func TestRescueFromABaseBackup(t *testing.T) {
	t.Parallel()
	const rescue, retention = "QUEENGATE_BROKER_RESCUE=true", "QUEENGATE_BROKER_RETENTION_INTERVAL=200ms"
	s, production := startTwoCells(t), pgtest.NewServer(t, nil)
	op := s.asOperator(t)
	s.addCell(t, "main", production.DSN(), movePayloadKey, "QUEENGATE_BROKER_MIGRATE=true")
	s.exec(t, "UPDATE queengate.cells SET capacity_msgs_per_sec = 1e9")
	create := func(slug string) *movable {
		op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "main", "plan": "dedicated-s"})
		c := s.open(t, slug)
		c.api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"encryptionEnabled": true}})
		c.push(t, items("q", "p", "old", 1))
		return c
	}
	careless, deleted, other := create("careless"), create("deleted"), create("other")
	deleted.api.want(200, "POST /api/v1/configure", m{"queue": "brief", "options": m{"retentionEnabled": true, "retentionSeconds": 3}})
	production.Exec("UPDATE queen.maintenance_leases SET enabled = false") // until the backup is taken
	deleted.push(t, items("brief", "p", "expired", 1))
	backup := production.Standby()
	backup.Promote()
	backup.Exec("UPDATE queen.maintenance_leases SET enabled = true")
	backup.Exec("INSERT INTO queen.stranded_messages (tenant, record) VALUES ('" + deleted.tenant + "', 'spooled')")

	careless.api.want(200, "DELETE /api/v1/resources/queues/q", nil)
	careless.push(t, items("q", "p", "new", 1))
	other.push(t, items("q", "p", "new", 1))
	op.want(202, "DELETE /tenants/deleted", nil)
	op.awaitStatus(404, "GET /tenants/deleted")
	url, broker := s.startBroker(t, "rescue", backup.DSN(), movePayloadKey, rescue, retention)
	op.want(201, "POST /cells", m{"slug": "rescue", "base_url": url, "status": "draining"})
	lacks := func(out reply, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if strings.Contains(string(out.body), text) {
				t.Errorf("want no %q in:\n%s", text, out.body)
			}
		}
	}
	out := s.command("reconcile", "--repair")
	out.shows(t, 3, "deleted-data "+deleted.tenant, "--attach")
	lacks(out, "wipe", other.tenant)

	file := filepath.Join(t.TempDir(), "yesterday.qgx")
	s.command("export", "--cluster", "careless", "--cell", "rescue", "--file", file, "--max-pause", "2m").shows(t, 0)
	asCopy := []string{"import", "--plan", "dedicated-s", "--as-copy", "--file", file, "--tenant", "careless", "--cluster", "yesterday"}
	s.command(append(asCopy, "--cell", "rescue")...).shows(t, 1, "is draining")
	s.command(append(asCopy, "--cell", "main")...).shows(t, 0)

	time.Sleep(6 * time.Second) // for a turn of retention, and of the gateway's forwarding
	if n := backup.Ask("WITH kept AS (DELETE FROM queen.stranded_messages RETURNING 1) SELECT count(*)::text FROM kept"); n != "1" {
		t.Errorf("%s spooled messages of the deleted cluster are left, want 1", n)
	}
	s.command("reconcile", "--attach", deleted.tenant, "--tenant", "deleted", "--cluster", "deleted", "--plan", "dedicated-s").
		shows(t, 0, "attached as cluster deleted", "unfinished rescue")
	back := s.open(t, "deleted")
	deleted.api.want(401, "GET /api/v1/pop/queue/q", nil)
	back.api.get("/api/v1/pop/queue/brief?autoAck=true&wait=true&timeout=5000").shows(t, 200, "expired-0")
	back.moveTo("main")
	s.command("reconcile").shows(t, 0, "agree")

	// Without the setting, an operator can set a cluster back. Today's copy must not pass for the older one.
	broker.Kill()
	url, _ = s.startBroker(t, "rescue", backup.DSN(), movePayloadKey)
	op.want(200, "PATCH /cells/rescue", m{"base_url": url})
	out = s.command("reconcile", "--repair", "--assign", careless.tenant, "--cell", "rescue")
	out.shows(t, 3, "may have newer messages", "queengate export --cluster careless --cell main")
	lacks(out, "wipe", "older")
	s.command("reconcile", "--assign", careless.tenant, "--cell", "main").shows(t, 3, "assigned to cell main")
	testkit.Eventually(t, time.Minute, "the rescue cell to be deleted", func() bool { return op.do("DELETE /cells/rescue", nil).status == 200 })

	for slug, want := range map[string]string{"careless": "new ", "yesterday": "old ", "deleted": "old ", "other": "old new "} {
		if got := s.open(t, slug).messages(); got != want {
			t.Errorf("cluster %s has the messages %q, want %q", slug, got, want)
		}
	}
	s.exec(t, "SELECT queengate.schedule_deletion(tenant_id, CASE slug WHEN 'yesterday' THEN id END) FROM queengate.clusters WHERE slug IN ('yesterday', 'other')")
	s.command("reconcile").shows(t, 0, "pending deletion: cluster yesterday", "pending deletion: tenant other", "agree")
}
