//go:build compat

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestReleasedKeysHaveTheirCreators(t *testing.T) {
	forReleases(t, 6, func(t *testing.T, rel release) {
		dir := testkit.ScratchDir(t)
		op := startRelease(t, rel.server(), dir).asOperator(t)
		slug, _ := op.newTenant()
		op.want(201, "POST /clusters", m{"tenant": slug, "slug": "prod"})
		email, admin := op.newMember(slug, "admin")
		manager := key(admin.want(201, "POST "+consoleKeys, m{"name": "ci", "scopes": []string{"keys", "admin"}}).text("key"))
		op.with(manager).awaitStatus(200, "GET "+consoleKeys)
		op.with(manager).want(201, "POST "+consoleKeys, keyWith("read"))
		op.stop(t)

		op = startRelease(t, stack.Binary(t), dir).asOperator(t)
		admin = op.loggedIn(email, memberPassword)
		admin.get(consoleKeys).has(`{"items": [{"created_by": {"kind": "api_key", "key_name": "ci", "email": %q}},
			{"created_by": {"kind": "user", "email": %[1]q}}, {"created_by": {"kind": "operator"}}]}`, email)
	})
}

func TestReleasedAndCurrentGatewaysAcceptEachOthersSessionTokens(t *testing.T) {
	rel := lastRelease(t)
	dir := testkit.ScratchDir(t)
	op := startRelease(t, stack.Binary(t), dir).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	_, url := startGatewayOf(t, rel.server(), op.system, dir, t.TempDir())
	old := func(r *http.Request) { r.URL.Host = strings.TrimPrefix(url, "http://") }

	admin.bearer(slug).with(old).awaitStatus(200, listQueues)
	oldToken := admin.with(old).get("/auth/session-token").text("token")
	admin.anonymous().with(key(oldToken), header(wire.HeaderActCluster, slug)).awaitStatus(200, listQueues)
}

func TestReleasedGatewayWidensNoAccess(t *testing.T) {
	rel := lastRelease(t)
	dir := testkit.ScratchDir(t)
	op := startRelease(t, stack.Binary(t), dir).asOperator(t)
	slug, _ := op.newTenant()
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": "prod"})
	email, admin := op.newMember(slug, "admin")
	manager := key(admin.want(201, "POST "+consoleKeys, m{"name": "ci", "scopes": []string{"keys", "admin"}}).text("key"))

	reports := op.want(201, "POST /clusters/"+slug+"/keys", keyWith("audit:tenant", "usage", "billing"))
	_, url := startGatewayOf(t, rel.server(), op.system, dir, t.TempDir())
	old := func(r *http.Request) { r.URL.Host = strings.TrimPrefix(url, "http://") }
	token := admin.with(old).bearer(slug).with(old)
	token.awaitStatus(200, listQueues)
	op.with(old, key(reports.text("key"))).want(403, listQueues, nil)
	rotate := "POST " + consoleKeys + "/" + reports.text("id") + "/rotate"
	op.with(old, manager).want(403, rotate, nil)
	if r := admin.with(old).do(rotate, nil); r.text("field") != "scopes" {
		t.Errorf("the admin of one cluster rotates a key with the scope billing: %s", r.body)
	}

	op.want(200, "PUT /tenants/"+slug+"/two-factor", totpRequired)
	token.awaitStatus(401, listQueues)
	admin = op.loggedIn(email, memberPassword)
	for _, path := range []string{"/auth/session-token", consoleKeys} {
		if r := admin.with(old).do("GET "+path, nil); r.status != 401 && r.status != 403 {
			t.Errorf("%s without a second factor: got %d", path, r.status)
		}
	}
	admin.enableTOTP()
	admin.with(old).get(consoleKeys)
}
