package e2e

import (
	"bytes"
	"slices"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// usingNewKey creates an API key with the name ci and some JSON fields, and returns a client that sends it.
func (a adminClient) usingNewKey(cluster, fields string) adminClient {
	a.t.Helper()
	a = a.with(key(a.want(201, "POST /clusters/"+cluster+"/keys", `{"name": "ci", `+fields+`}`).text("key")))
	testkit.Eventually(a.t, testkit.Patience, "the gateway to load the key", func() bool { return a.do("GET /api/console/keys", nil).status != 401 })
	return a
}

func TestEditingAKeysRestriction(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	keys := "/clusters/" + slug + "/keys"
	op.want(400, "PATCH "+keys+"/"+op.get(keys).column("id")[0], `{"only": {"kv": ["a"]}}`).
		has(`{"error": "only: cannot be combined with the scope admin"}`)
	old := op.want(201, "POST "+keys, `{"name": "app", "scopes": ["produce"]}`)
	rotated := op.want(201, "POST "+keys+"/"+old.text("id")+"/rotate", nil)
	patch := "PATCH " + keys + "/" + rotated.text("id")
	edit := func(body string, push int) {
		t.Helper()
		op.want(200, patch, body).has(`{"scopes": ["produce"]}`)
		op.with(key(rotated.text("key"))).awaitPush(push)
		op.with(key(old.text("key"))).pushOne(push)
	}
	edit(`{"only": {"produce": ["mail"]}}`, 403)
	edit(`{"only": {"produce": ["mail", "orders"]}}`, 201)
	edit(`{"only": {"kv": ["a"]}}`, 403)
	edit(`{"unrestricted": true}`, 201)
	op.get("/audit?limit=1&action=api_key_restricted&cluster=" + slug).has(`{"items": [{"meta": {"from": {"kv": ["a"]}, "to": null}}]}`)
	for _, body := range []string{`{}`, `{"only": null}`, `{"only": {}}`, `{"only": {"kv": ["A"]}}`, `{"only": {"kv": ["a"]}, "unrestricted": true}`} {
		op.want(400, patch, body)
	}
}

func TestKeyManagerStaysWithinItsOwnRights(t *testing.T) {
	t.Parallel()
	const (
		keys   = "/api/console/keys"
		only   = `"only": {"produce": ["team.*"]}`
		bounds = only + `, "expires_at": "2900-01-01T00:00:00Z", "limits": {"max_req_per_sec": 10}`
	)
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	ci := op.usingNewKey(slug, `"scopes": ["keys", "produce"], `+bounds)
	ids := ci.get(keys).column("id")
	self, stronger := keys+"/"+ids[0], keys+"/"+ids[1]
	refused := func(field, request string, body any) {
		t.Helper()
		ci.want(403, request, body).has(`{"field": %q}`, field)
	}

	child := ci.want(201, "POST "+keys, `{"name": "app", "scopes": ["produce"], `+bounds+`}`).text("id")
	refused("scopes", "POST "+keys, `{"name": "app", "scopes": ["consume"], `+bounds+`}`)
	refused("expires_at", "POST "+keys, `{"name": "app", "scopes": ["produce"], `+only+`}`)
	for _, target := range []string{self, keys + "/" + child} {
		refused("only", "PATCH "+target, `{"unrestricted": true}`)
		refused("limits", "PATCH "+target, `{"limits": {"max_req_per_sec": null}}`)
		refused("expires_at", "POST "+target+"/rotate", nil) // the same lifetime would end later
	}
	refused("scopes", "PATCH "+stronger, `{"limits": {"max_req_per_sec": 0}}`)
	refused("scopes", "POST "+stronger+"/rotate", nil)
	refused("scopes", "DELETE "+stronger, nil)
	ci.get(keys).has(`{"items": [{%s}, {%[1]s}, {"status": "active"}]}`, only)
	op.get("/audit?actor=ci&action=api_key_issued&cluster=" + slug).has(`{"items": [{"actor": "api_key", "actor_name": "ci"}]}`)

	ci.want(404, "DELETE "+keys+"/"+op.get("/clusters/" + other + "/keys").column("id")[0], nil)
	ci.with(header(wire.HeaderActCluster, other)).want(403, "GET "+keys, nil)
	ci.want(403, "GET /clusters/"+other+"/keys", nil)

	// An edit would also reach the replacement, which outlasts the manager.
	ci.want(200, "PATCH "+keys+"/"+child, `{"only": {"produce": ["team.a"]}}`)
	op.want(201, "POST /clusters/"+slug+"/keys/"+child+"/rotate", nil)
	refused("expires_at", "PATCH "+keys+"/"+child, `{`+only+`}`)
	ci.want(200, "DELETE "+self, nil)
	ci.want(401, "GET "+keys, nil)
}

func TestKeyManagerCannotCreateKeysWithoutEnd(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	ci := op.usingNewKey(slug, `"scopes": ["keys"]`)
	ci.want(403, "GET /api/v1/resources/queues", nil)
	op.exec(t, `INSERT INTO queengate.api_keys (cluster_id, name, public_id, hash, scopes, revoked_at)
		SELECT id, 'old', right(slug, 4) || lpad(n::text, 4, '0'), sha256((slug || n)::bytea), '{read}', now()
		FROM queengate.clusters, generate_series(1, 997) n WHERE slug = $1`, slug)
	const another = `{"name": "k", "scopes": ["keys"]}`
	ci.want(201, "POST /api/console/keys", another)
	ci.want(409, "POST /api/console/keys", another)
	op.want(201, "POST /clusters/"+slug+"/keys", another)
}

func TestUniqueKeyNames(t *testing.T) {
	t.Parallel()
	s := shared(t)
	op := s.asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	keys := "/clusters/" + slug + "/keys"
	const worker = `{"name": "worker", "scopes": ["produce"], "only": {"produce": ["team.a"]}, "unique_name": true}`

	statuses := make([]int, 4)
	var requests sync.WaitGroup
	for i := range statuses {
		requests.Go(func() { statuses[i] = op.do("POST "+keys, worker).status })
	}
	requests.Wait()
	if slices.Sort(statuses); !slices.Equal(statuses, []int{201, 409, 409, 409}) {
		t.Fatalf("simultaneous requests got %v", statuses)
	}
	op.want(201, "POST /clusters/"+other+"/keys", worker)
	op.want(200, "DELETE "+keys+"/"+op.get(keys + "?q=worker").column("id")[0], nil)
	expired := op.want(201, "POST "+keys, worker).text("id")
	s.exec(t, "UPDATE queengate.api_keys SET expires_at = now() WHERE id = $1::uuid", expired)
	op.want(201, "POST "+keys, `{"name": "worker", "scopes": ["admin"], "not_before": "2999-01-01T00:00:00Z", "unique_name": true}`)

	_, admin := op.newMember(slug, "admin")
	team := op.usingNewKey(slug, `"scopes": ["keys", "produce"], "only": {"produce": ["team.*"]}`)
	for _, caller := range []adminClient{admin, team} {
		caller.want(409, "POST /api/console/keys", worker).has(
			`{"code": "conflict", "field": "name", "error": "name: the cluster already has a key with this name; choose another name, or revoke that key"}`,
		)
	}
	op.want(201, "POST "+keys, `{"name": "worker", "scopes": ["read"]}`)
}

func TestClusterTokenOpensOnlyOneClustersQueues(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	token := op.with(key(op.scoped("clusters").want(200, "POST /clusters/"+slug+"/token", nil).text("token")))
	token.awaitPush(201)
	token.want(200, "POST /api/v1/configure", `{"queue": "orders"}`)
	token.with(header(wire.HeaderActCluster, other)).pushOne(403)
	token.want(401, "GET /api/console/keys", nil)
	token.want(401, "POST /clusters/"+slug+"/token", nil)
	testkit.Eventually(t, testkit.Patience, "the audit entries", func() bool { return len(op.get("/audit?actor=scoped&cluster="+slug).column("id")) == 2 })
	if log := op.get("/audit?cluster=" + slug).body; bytes.Contains(log, []byte(`"client"`)) {
		t.Errorf("the tenant can read the operator's address: %s", log)
	}
}
