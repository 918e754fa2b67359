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
