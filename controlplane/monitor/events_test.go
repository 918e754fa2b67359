package monitor

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"
)

func TestStatusEventsFollowTheEffectiveStatusAndEndWithTheTenant(t *testing.T) {
	w := newWorld(t)
	own, operator := w.hook(w.acme), w.hook(nil)
	rival, filtered, disabled := w.hook(w.rival), w.hook(w.acme), w.hook(w.acme)
	w.query("SELECT queengate.update_webhook($1, NULL, '{key.expiring}', NULL)", filtered.id)
	w.query("SELECT queengate.update_webhook($1, NULL, NULL, false)", disabled.id)
	const tenant = "(queengate.cluster($1)).tenant_id"
	w.query("SELECT queengate.set_cluster_status($1, 'paused')", w.acme)
	w.query("SELECT queengate.set_tenant_status("+tenant+", 'grace')", w.acme) // the cluster stays paused
	w.query("SELECT queengate.set_cluster_status($1, 'active')", w.acme)
	w.query("SELECT queengate.set_tenant_status("+tenant+", 'deleting')", w.acme)
	for _, h := range []*hook{own, operator} {
		h.want("data->>'cluster', data->>'previous_status', data->>'status'", "acme active paused", "acme paused push_blocked", "acme push_blocked deleting")
	}
	for _, h := range []*hook{rival, filtered, disabled} {
		h.want("type")
	}
	w.query("SELECT queengate.delete_tenant("+tenant+", true)", w.acme)
	own.want("type")
	operator.want("type, data->>'cluster'", "cluster.deleted acme")
}

func TestScheduledDeletionsAndTheirUndoAreStatusEvents(t *testing.T) {
	w := newWorld(t)
	operator := w.hook(nil)
	for _, call := range []string{
		"schedule_deletion(tenant_id, id)", "schedule_deletion(tenant_id, id)", "undo_deletion(tenant_id, id)",
		"set_cluster_status(id, 'suspended')", "schedule_deletion(tenant_id, NULL)", "set_cluster_status(id, 'active')", "undo_deletion(tenant_id, NULL)",
		"set_cluster_status(id, 'deleting')", "schedule_deletion(tenant_id, NULL)",
	} {
		w.query("SELECT queengate."+call+" FROM queengate.clusters WHERE id = $1", w.acme)
	}
	operator.want("data->>'previous_status', data->>'status', data->>'cause', round(extract(epoch FROM (data->>'delete_at')::timestamptz - now()) / 86400)",
		"active export_only cluster_deletion_scheduled 7", "export_only active cluster_deletion_undone",
		"active suspended", "suspended suspended tenant_deletion_scheduled 7", "suspended export_only 7", "export_only active tenant_deletion_undone",
		"active deleting")
}

func TestStorageThresholdIsReportedAgainOnlyAfterUsageFalls(t *testing.T) {
	w := newWorld(t)
	h := w.hook(w.acme)
	for _, used := range []int{799, 800, 760, 810, 1000, 1001, 849, 900} {
		w.query("SELECT queengate.raise_quota_events($1, 'storage', $2, 1000)", w.acme, used)
	}
	h.want("data->'percent', data->'used'", "80 800", "90 1000", "100 1000", "90 900")
}

func TestExpiriesAreReportedOnce(t *testing.T) {
	w := newWorld(t)
	own, operator := w.hook(w.acme), w.hook(nil)
	w.query(`SELECT queengate.issue_api_key($1, name, sha256(name::bytea), rpad(name, 8, '0'), '{read}', NULL, now() + days * interval '1 day')
		FROM (VALUES ('soon', 6), ('later', 8), ('revoked', 2), ('rotated', 99)) k (name, days)`, w.acme)
	w.query("SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys WHERE name = 'revoked'")
	w.query("SELECT queengate.rotate_api_key(cluster_id, id, sha256('x'), 'NEWNEW00') FROM queengate.api_keys WHERE name = 'rotated'")
	w.query("SELECT queengate.issue_operator_key('ops', sha256('y'), 'OPERATOR', '{audit}', now() + '5 hours')")
	w.query(`INSERT INTO queengate.certificates (name, cluster_id, not_after, due_at, ca, failures)
		SELECT name, $1, now() + '3 days', now() + '1 hour', '', failures FROM (VALUES ('failing.test', 2), ('healthy.test', 0)) c (name, failures)`, w.acme)
	files := []*x509.Certificate{
		{DNSNames: []string{"file.test"}, NotAfter: w.now.Add(time.Hour)},
		{DNSNames: []string{"fresh.test"}, NotAfter: w.now.AddDate(0, 1, 0)},
	}
	for range 3 {
		w.options.FileCertificates = func() []*x509.Certificate { return files }
		w.pass(1, w.gateway())
		w.query("DELETE FROM queengate.leases")
	}
	own.want("type, data->>'name', data->'within_days'", "key.expiring soon 7", "certificate.expiring failing.test 7")
	got := w.query("SELECT concat_ws(' ', data->>'name', data->'within_days') FROM queengate.webhook_deliveries WHERE webhook_id = $1 ORDER BY 1", operator.id)
	if want := []string{"failing.test 7", "file.test 1", "ops 1", "soon 7"}; !slices.Equal(got, want) {
		t.Errorf("the operator got %q, want %q", got, want)
	}
}

func TestPruningIsPerClusterAndPrefersPendingDeliveries(t *testing.T) {
	w := newWorld(t)
	w.hook(nil)
	w.query("SELECT queengate.raise_event($1, 'waiting', '{}', 'expired alert', now())", w.acme)
	w.query("SELECT queengate.raise_event($1, type, '{}') FROM unnest(ARRAY['old', 'rival']) type", w.rival)
	w.query("SELECT queengate.raise_event($1, 'flood', '{}') FROM generate_series(1, 1010)", w.acme)
	w.query("UPDATE queengate.webhook_deliveries SET status = 'delivered', next_attempt_at = NULL WHERE type <> 'waiting'")
	w.query("UPDATE queengate.webhook_deliveries SET created_at = now() - interval '31 days' WHERE type = 'old'")
	w.pass(1, w.gateway())
	got := w.query("SELECT type || ' ' || count(*) FROM queengate.webhook_deliveries GROUP BY type UNION SELECT name FROM queengate.webhook_alerts ORDER BY 1")
	if want := []string{"flood 999", "rival 1", "waiting 1"}; !slices.Equal(got, want) {
		t.Errorf("kept %q, want %q", got, want)
	}
}
