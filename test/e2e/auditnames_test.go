package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// wantAuditActions checks the sorted actions of the entries that a query finds in the console.
func (a adminClient) wantAuditActions(query string, want ...string) {
	a.t.Helper()
	got := a.get("/api/console/audit?" + query).column("action")
	if slices.Sort(got); !slices.Equal(got, want) {
		a.t.Errorf("%s finds %q, want %q", query, got, want)
	}
}

func TestAuditSearchFindsOnlyVisibleNames(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	otherTenantsAdmin, _ := op.newMember(other, "admin")

	id := admin.want(201, "POST "+consoleKeys, m{"name": "Zoë", "scopes": []string{"read"}}).text("id")
	admin.want(200, "DELETE "+consoleKeys+"/"+id, nil)
	admin.wantAuditActions("q=zo%C3%8B", "api_key_issued", "api_key_revoked")
	admin.wantAuditActions("q="+strings.ToUpper(email), "cluster_role_granted", "login", "user_created")

	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-prod", "cell": "local"})
	siblingKey := op.want(201, "POST /clusters/"+slug+"-prod/keys", keyWith("read")).text("id")
	op.exec(t, `SELECT queengate.audit(c.tenant_id, c.id, 'mentioned', u.id::text), queengate.audit(c.tenant_id, c.id, 'mentioned', $3)
		FROM queengate.clusters c, queengate.users u WHERE c.slug = $1 AND u.email = $2`, slug, otherTenantsAdmin, siblingKey)
	admin.wantAuditActions("q=" + otherTenantsAdmin)
	admin.wantAuditActions("q=reports")
	op.get("/audit?action=mentioned&q="+otherTenantsAdmin).has(`{"items":[{"target_name":%q}]}`, otherTenantsAdmin)
}

func TestAuditNamesTheUsersOfInvitationsAndSessions(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	email := uniqueSlug() + "@example.com"
	wantNamed := func(actions ...string) {
		t.Helper()
		for _, action := range actions {
			admin.get("/api/console/audit?limit=1&action="+action+"&q="+email).has(`{"items":[{"target_name":%q}]}`, email)
		}
	}
	token := admin.want(201, "POST /api/console/invites", m{"email": email, "role": "viewer"}).linkToken()
	wantNamed("member_invited")
	op.useLink(200, "invite", token)
	op.loggedIn(email, otherPassword)
	op.exec(t, "SELECT queengate.end_sessions(id) FROM queengate.users WHERE email = $1", email)
	wantNamed("member_invited", "invite_accepted", "session_revoked")

	op.want(200, "DELETE /users/"+email, nil)
	admin.wantAuditActions("q=" + email)
}

func TestAuditNamesAWebhookOnlyByItsHost(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	config := m{"url": "https://one.invalid/hunter2?token=hunter2", "active": false, "thresholds": m{"dead_letters": 5}}
	id := admin.want(201, "POST /api/console/webhooks", config).text("id")
	wantLatest := func(entry string) { t.Helper(); admin.get("/api/console/audit?limit=1").has(`{"items":[%s]}`, entry) }
	wantLatest(`{"action":"webhook_thresholds_set","target_name":"one.invalid"}`)
	admin.want(200, "PATCH /api/console/webhooks/"+id, m{"url": "https://one.invalid/hunter22"})
	wantLatest(`{"meta":{"url_changed":true,"previous_host":"one.invalid","host":"one.invalid"}}`)
	op.exec(t, "SELECT queengate.update_webhook($1, 'https://hunter2:hunter2@x@two.invalid:8443?hunter2@hunter2', NULL, NULL)", id)
	wantLatest(`{"meta":{"url_changed":true,"previous_host":"one.invalid","host":"two.invalid:8443"}}`)
	admin.want(200, "PATCH /api/console/webhooks/"+id, m{"events": []string{}, "thresholds": m{}})
	admin.wantAuditActions("q=two.invalid", "webhook_thresholds_set", "webhook_updated")
	admin.want(200, "DELETE /api/console/webhooks/"+id, nil)
	wantLatest(`{"action":"webhook_deleted","target_name":"two.invalid:8443"}`)
	admin.wantAuditActions("q=one.invalid", "webhook_created", "webhook_thresholds_set", "webhook_updated", "webhook_updated")
	if all := op.get("/audit?tenant=" + slug).body; strings.Contains(string(all), "hunter2") {
		t.Errorf("the audit log has a part of a webhook's URL: %s", all)
	}
}

func TestAuditActorFilterTakesAPartOfAName(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	op.exec(t, `SELECT queengate.record_data_operations(jsonb_agg(jsonb_build_object('id', gen_random_uuid(), 'at', now(),
			'cluster_id', c.id, 'actor', 'token', 'actor_id', name, 'actor_name', name, 'action', action)))
		FROM queengate.clusters c, (VALUES ('ci:job1', 'queue_cleared'), ('ci:job10', 'queue_deleted')) e (name, action) WHERE slug = $1`, slug)
	admin.wantAuditActions("actor="+strings.ToUpper(email[1:9]), "login")
	admin.wantAuditActions("actor=JOB1", "queue_cleared", "queue_deleted")
	admin.wantAuditActions("actor=ci:job1", "queue_cleared") // a whole name selects only its actor
	op.get("/audit?actor="+email[:9]).has(`{"items":[{"actor_name":%q}]}`, email)

	// The names of the operator's staff cannot be found by trying their parts.
	op.operatorSession().want(201, "POST /clusters/"+slug+"/keys", keyWith("read"))
	op.get("/audit?actor=queengate.local&tenant=" + slug).has(`{"items":[{"action":"api_key_issued"}]}`)
	admin.wantAuditActions("actor=queengate.local")
}
