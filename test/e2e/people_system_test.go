//go:build system

package e2e

import (
	"bytes"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestPeopleAreRemovedEverywhere(t *testing.T) {
	x := newTeam(t)
	person := ownPeople + "/" + x.email
	keys := []adminClient{x.colleague.ownKey(x.prod), x.colleague.ownKey(x.staging)}
	ownersKey, token := x.owner.ownKey(x.prod), x.colleague.bearer(x.staging)
	accomplice := x.colleague.inCluster(x.prod).invite(uniqueSlug() + "@example.com")
	x.owner.want(200, "PUT /api/console/billing-role", m{"enabled": true})
	x.owner.want(201, "POST /api/console/owners", m{"email": x.email})
	x.colleague.enableTOTP()
	x.owner.get(ownPeople+"?q="+x.email).has(`{"items":[{"billing":true,"totp_enabled":true,
		"clusters":[{"slug":%q,"roles":["admin"],"key_count":1},{"slug":%q,"roles":["admin"],"key_count":1}]}]}`, x.prod, x.staging)
	token.awaitStatus(200, listQueues)

	x.owner.want(400, "DELETE "+person+"?revoke_keys=yes", nil)
	x.op.scoped("tenants", "users").want(403, "DELETE /tenants/"+x.prod+"/people/"+x.email+"?revoke_keys=true", nil)
	x.owner.want(200, "DELETE "+person, nil).has(`{"clusters":[{"keys":[{"status":"active"}]},{"keys":[{"status":"active"}]}]}`)
	x.colleague.get("/auth/me").has(`{"clusters":[]}`)
	x.colleague.want(403, "GET "+ownPeople, nil)
	token.awaitStatus(403, listQueues)
	x.op.useLink(404, "invite", accomplice)
	x.owner.get("/api/console/billing-role").has(`{"members":[]}`)
	keys[1].awaitStatus(200, listQueues)
	if listed := x.owner.get(ownPeople); len(listed.column("email")) != 2 {
		t.Errorf("want the owner, and the colleague whose keys are valid; got %s", listed.body)
	}

	x.owner.want(200, "DELETE "+person+"?revoke_keys=true", nil).
		has(`{"clusters":[{"keys":[{"status":"revoked"}]},{"keys":[{"status":"revoked"}]}]}`)
	for _, k := range keys {
		k.awaitStatus(401, listQueues)
	}
	ownersKey.awaitStatus(200, listQueues)
	x.owner.want(200, "DELETE "+person+"?revoke_keys=true", nil).has(`{"clusters":[]}`)
	x.owner.get(ownPeople).has(`{"items":[{"email":%q}]}`, x.ownerEmail)
}

func TestPeopleWhoJoinAnotherTenantStayListedWithTheirKeys(t *testing.T) {
	x := newTeam(t)
	kept := x.colleague.ownKey(x.prod)
	x.colleague.inCluster(x.staging).want(201, "POST /api/console/keys", `{"name":"k","scopes":["billing"]}`)
	id := x.colleague.get("/auth/me").text("user_id")
	x.owner.want(200, "DELETE "+ownPeople+"/"+x.email, nil)
	other, _ := x.op.newTenant()
	_, host := x.op.newMember(other, "admin")
	x.colleague.want(200, "POST /auth/invite", m{"token": host.invite(x.email), "password": memberPassword})
	x.op.want(201, "POST /tenants/"+other+"/owners", m{"email": x.email})
	moved := x.op.loggedIn(x.email, memberPassword)
	moved.enableTOTP()
	moved.ownKey(other)

	listed := x.owner.get(ownPeople+"?q="+x.email).has(`{"items":[{"user_id":%q,"left":true,"owner":false,"totp_enabled":false,
		"last_login_at":null,
		"clusters":[{"slug":%q,"roles":[],"key_count":1},{"slug":%q,"roles":[],"key_count":1}]}]}`, id, x.prod, x.staging)
	if bytes.Contains(listed.body, []byte("billing")) || bytes.Contains(listed.body, []byte("owner_since")) {
		t.Errorf("the list shows rights in another tenant: %s", listed.body)
	}
	x.owner.get(ownPeople + "/" + id).has(`{"clusters":[{"key_count":1},{"keys":[{"created_by":{"lost_right":true}}]}]}`)

	x.owner.want(200, "DELETE "+ownPeople+"/"+x.email+"?revoke_keys=true", nil)
	kept.awaitStatus(401, listQueues)
	x.owner.want(404, "GET "+ownPeople+"/"+id, nil)
	moved.get(ownPeople + "/" + id).has(`{"owner":true,"clusters":[{"keys":[{"status":"active"}]}]}`)
}

func TestPeopleKeepEverythingIfARemovalIsRefused(t *testing.T) {
	x := newTeam(t)
	x.owner.ownKey(x.prod)
	x.owner.want(409, "DELETE "+ownPeople+"/"+x.ownerEmail+"?revoke_keys=true", nil) // the last owner
	x.op.want(200, "DELETE /clusters/"+x.staging+"/members/"+x.email, nil)
	x.op.want(409, "DELETE /tenants/"+x.prod+"/people/"+x.ownerEmail+"?revoke_keys=true", nil) // the last admin of staging
	x.owner.get(ownPeople + "/" + x.ownerEmail).has(`{"clusters":[{"roles":["admin"],"keys":[{"status":"active"}]},{"roles":["admin"]}]}`)

	x.op.exec(t, "UPDATE queengate.sessions SET created_at = now() - interval '6 minutes' WHERE user_id = $1",
		x.owner.get("/auth/me").text("user_id"))
	x.owner.want(403, "DELETE "+ownPeople+"/"+x.email, nil).has(`{"code":"fresh_login_required"}`)
}

func TestARemovalRevokesMoreKeysThanItLists(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	slug, _ := op.newTenant()
	email, _ := op.newMember(slug, "admin")
	_, admin := op.newMember(slug, "admin")
	_, err := s.db.Exec(t.Context(), `INSERT INTO queengate.api_keys (cluster_id, name, public_id, hash, scopes, creator, creator_user)
		SELECT c.id, 'k' || n, lpad(n::text, 8, '0'), sha256(n::text::bytea), '{read}', 'user', u.id
		FROM queengate.clusters c, queengate.users u, generate_series(1, 1001) n WHERE c.slug = $1 AND u.email = $2`, slug, email)
	noError(t, err)
	removal := admin.want(200, "DELETE /api/console/members/"+email+"?revoke_keys=true", nil)
	if listed := len(decode[wire.MemberRemoval](t, removal.body).Keys); listed != 1000 {
		t.Errorf("%d keys are listed, want 1,000", listed)
	}
	if left := admin.get(consoleKeys + "?status=active&creator=" + email).column("id"); len(left) > 0 {
		t.Errorf("the keys %v are still active", left)
	}
}
