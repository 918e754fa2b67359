package e2e

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const consoleKeys = "/api/console/keys"

func keyWith(scopes ...string) m { return m{"name": "reports", "scopes": scopes} }

func TestNobodyGrantsAScopeBeyondWhatTheyRead(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-prod", "cell": "local"})
	_, admin := op.newMember(slug, "admin")
	email, owner := op.newMember(slug, "admin")
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": email})
	owner = owner.with(header(wire.HeaderActCluster, slug))
	manager := op.usingNewKey(slug, `"scopes": ["produce", "consume", "admin", "read:payload", "keys", "webhooks"]`)
	provisioner, reporter := op.scoped("clusters"), op.scoped("clusters", "audit", "usage")

	for scope, byAdmin := range map[string]int{"audit": 201, "usage": 201, "audit:tenant": 403, "billing": 403} {
		id := owner.want(201, "POST "+consoleKeys, keyWith(scope)).text("id")
		for suffix, body := range map[string]any{"": keyWith(scope), "/" + id + "/rotate": nil} {
			admin.want(byAdmin, "POST "+consoleKeys+suffix, body)
			manager.want(403, "POST "+consoleKeys+suffix, body).has(`{"field": "scopes"}`)
			provisioner.want(403, "POST /clusters/"+slug+"/keys"+suffix, body).has(`{"field": "scopes"}`)
			reporter.want(201, "POST /clusters/"+slug+"/keys"+suffix, body)
		}
		owner.want(400, "PATCH "+consoleKeys+"/"+id, `{"only": {"kv": ["a"]}}`).has(`{"field": "only"}`)
		admin.want(200, "DELETE "+consoleKeys+"/"+id, nil)
	}
	billing := consoleKeys + "/" + owner.want(201, "POST "+consoleKeys, keyWith("billing")).text("id")
	op.want(200, "DELETE /tenants/"+slug+"/owners/"+email, nil)
	op.want(200, "PUT /tenants/"+slug+"/billing-role", `{"enabled": true, "members": []}`)
	admin.get(billing).has(`{"created_by": {"lost_right": true}}`)

	reader := op.usingNewKey(slug, `"scopes": ["keys", "audit:tenant", "usage", "billing"]`)
	reader.want(201, "POST "+consoleKeys, keyWith("audit", "billing"))
	reader.want(403, listQueues, nil)
}

func TestAuditScopesSelectTheEntries(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-prod", "cell": "local"})
	op.exec(t, `SELECT queengate.audit(tenant_id, id, 'elsewhere', 'marked') FROM queengate.clusters WHERE slug = $1`, other)
	op.exec(t, `SELECT queengate.audit(tenant_id, id, 'of_sibling', 'marked'), queengate.audit(tenant_id, gen_random_uuid(), 'of_deleted', 'marked')
		FROM queengate.clusters WHERE slug = $1`, slug+"-prod")
	op.exec(t, `SELECT queengate.audit(tenant_id, id, 'of_cluster', 'marked'), queengate.audit(tenant_id, NULL, 'of_tenant', 'marked'),
		queengate.audit(tenant_id, NULL, 'price_changed', 'marked') FROM queengate.clusters WHERE slug = $1`, slug)
	for scopes, want := range map[string][]string{
		`"audit"`:                   {"of_cluster"},
		`"audit:tenant"`:            {"of_cluster", "of_deleted", "of_sibling", "of_tenant"},
		`"audit:tenant", "billing"`: {"of_cluster", "of_deleted", "of_sibling", "of_tenant", "price_changed"},
	} {
		got := op.usingNewKey(slug, `"scopes": [`+scopes+`]`).get("/api/console/audit?q=marked").column("action")
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("a key with %s reads %v, want %v", scopes, got, want)
		}
	}

	collector := op.usingNewKey(slug, `"scopes": ["audit:tenant"]`)
	collector.get("/api/console/audit?action=cluster_created&cluster="+slug+"-prod").has(`{"items":[{"cluster":%q}]}`, slug+"-prod")
	collector.wantAuditActions("cluster=" + other)
	email, admin := op.newMember(slug, "admin")
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": email})
	admin.with(header(wire.HeaderActCluster, slug)).wantAuditActions("q=marked", "of_cluster", "of_deleted", "of_tenant", "price_changed")
}

func TestABillingKeyWorksDuringASuspension(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	billing := op.usingNewKey(slug, `"scopes": ["billing", "audit", "usage"]`)
	other := op.usingNewKey(slug, `"scopes": ["admin", "keys", "webhooks"]`)
	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "suspended"})
	testkit.Eventually(t, testkit.Patience, "the suspension", func() bool { return billing.do("GET /api/console/audit", nil).status == 403 })
	for _, path := range []string{"/cost", "/statements", "/plan-history"} {
		billing.get("/api/console" + path)
		other.want(403, "GET /api/console"+path, nil)
	}
	for _, path := range []string{"/usage", "/plans", "/notifications", "/keys", "/limits"} {
		billing.want(403, "GET /api/console"+path, nil)
		other.want(403, "GET /api/console"+path, nil)
	}
}

func TestAuditFeedMissesNoLateEntry(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	email, _ := op.newMember(slug, "viewer")
	collector := op.usingNewKey(slug, `"scopes": ["audit:tenant"]`)
	var cursor string
	var got []string
	poll := func() {
		page := collector.get("/api/console/audit/feed?q=failed&limit=1&after=" + cursor)
		cursor, got = page.text("cursor"), append(got, page.column("action")...)
	}
	await := func(n int) {
		testkit.Eventually(t, testkit.Patience, "the feed's entries", func() bool { poll(); return len(got) >= n })
	}

	const record = "SELECT queengate.audit(tenant_id, NULL, $2, NULL) FROM queengate.users WHERE email = $1"
	commitAfterALaterEntry := func(sql string, args ...any) {
		slow, err := op.db.Begin(t.Context())
		noError(t, err)
		defer func() { _ = slow.Rollback(t.Context()) }()
		_, err = slow.Exec(t.Context(), sql, args...)
		noError(t, err)
		op.exec(t, record, email, "fast_failed")
		poll()
		noError(t, slow.Commit(t.Context()))
	}
	commitAfterALaterEntry(record, email, "slow_failed")
	await(2)
	commitAfterALaterEntry("SELECT queengate.record_login_failure(id, 'password', '192.0.2.1') FROM queengate.users WHERE email = $1", email)
	await(4)

	op.exec(t, `SELECT queengate.record_data_operations(jsonb_agg(e)) FROM (SELECT gen_random_uuid() AS id, now() - interval '1 day' AS at,
		id AS cluster_id, 'system' AS actor, 'buffered_failed' AS action FROM queengate.clusters WHERE slug = $1) e`, slug)
	await(5)
	poll()
	poll() // an empty page keeps the position
	if want := []string{"slow_failed", "fast_failed", "login_failed", "fast_failed", "buffered_failed"}; !slices.Equal(got, want) {
		t.Errorf("the feed gave %q, want %q", got, want)
	}
	collector.want(400, "GET /api/console/audit/feed?after=nonsense", nil).has(`{"field": "after"}`)
}
