package e2e

import (
	"bytes"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestRemovingAMemberListsTheirKeys(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	email, leaver := op.newMember(slug, "admin")
	adminEmail, admin := op.newMember(slug, "admin")
	admin.get(consoleKeys).has(`{"items": [{"created_by": {"kind": "operator"}}]}`)
	create := func(by adminClient, name string) adminReply {
		return by.want(201, "POST "+consoleKeys, m{"name": name, "scopes": []string{"keys", "produce"}})
	}
	pipeline := op.with(key(create(leaver, "pipeline").text("key")))
	pipeline.awaitStatus(200, "GET "+consoleKeys)
	app := op.with(key(create(pipeline, "app").text("key")))
	handedOver := admin.want(201, "POST "+consoleKeys+"/"+create(leaver, "handed over").text("id")+"/rotate", m{"overlap_s": 0}).
		has(`{"created_by": {"kind": "user", "email": %q}}`, adminEmail)

	// Existing credentials learn nothing that their scopes hid.
	for _, r := range []adminReply{pipeline.get(consoleKeys), create(pipeline, "job"), op.scoped("clusters").get("/clusters/" + slug + "/keys")} {
		if bytes.ContainsRune(r.body, '@') {
			t.Errorf("a key without the scope audit sees an address: %s", r.body)
		}
	}
	pipeline.want(403, "GET "+consoleKeys+"?creator="+email, nil)
	op.scoped("users").want(403, "DELETE /clusters/"+slug+"/members/"+email+"?revoke_keys=true", nil)

	remove := "DELETE /api/console/members/" + email
	admin.want(400, remove+"?revoke_keys=yes", nil)
	admin.want(200, remove, nil).has(`{"ok": true, "keys": [{"name": "job"},
		{"name": "app", "created_by": {"kind": "api_key", "key_name": "pipeline", "email": %q, "former_member": true}},
		{"name": "pipeline", "status": "active"}]}`, email)
	app.awaitPush(201)
	admin.get(consoleKeys + "?status=active&creator=" + email).has(`{"items": [{"name": "job"}, {"name": "app"}, {"name": "pipeline"}]}`)
	admin.want(404, "GET "+consoleKeys+"?creator=x"+email, nil)

	admin.want(200, "POST /api/console/members", m{"email": email, "role": "viewer"})
	admin.want(200, remove+"?revoke_keys=true", nil).has(`{"keys": [%s, %[1]s, %[1]s]}`, `{"status": "revoked"}`)
	app.awaitPush(401)
	op.with(key(handedOver.text("key"))).pushOne(201)
}
