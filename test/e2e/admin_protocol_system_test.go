//go:build system

package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestAdminRefusalsNameTheFieldAndChangeNothing(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	op.want(200, "POST /bootstrap", `{"tenant_slug":"acme"}`)
	const (
		plan, acme, keys, issuer = "PATCH /plans/free", "PATCH /clusters/acme", "POST /clusters/acme/keys", "/tenants/acme/issuers/ci"
		aKey, anIssuer           = `{"name":"k","scopes":["read"],`, `{"issuer":"https://id.invalid","audience":"q",`
	)
	op.want(200, "PUT "+issuer, anIssuer+`"rules":[]}`)
	before := op.lastChange()
	for _, c := range []struct {
		status               int
		request, body, field string
	}{
		{400, "POST /plans", ``, "code"},
		{400, "POST /plans", `null`, "code"},
		{400, "POST /plans", `[]`, ""},
		{400, "POST /plans", `{"code":"a"} {}`, ""},
		{400, "POST /plans", `{"code":"Gold"}`, "code"},
		{400, "POST /plans", `{"Code":"a"}`, "Code"},
		{400, "POST /plans", `{"code":"a","code":"b"}`, "code"},
		{409, "POST /plans", `{"code":"free"}`, "code"},
		{413, "POST /plans", strings.Repeat(" ", 300<<10), ""},
		{400, plan, `{"name":"ok","colour":1}`, "colour"},
		{400, plan, `{"name":""}`, "name"},
		{400, plan, `{"name":null}`, "name"},
		{400, plan, "{\"name\":\"\xff\"}", "name"},
		{400, plan, `{"active":"no"}`, "active"},
		{400, plan, `{"limits":{"max_queue":1}}`, "limits.max_queue"},
		{400, plan, `{"limits":{"max_queues":-1}}`, "limits.max_queues"},
		{400, plan, `{"limits":{"max_queues":1.5}}`, "limits.max_queues"},
		{400, plan, `{"limits":{"max_queues":"1"}}`, "limits.max_queues"},
		{400, plan, `{"limits":{"max_queues":1e999}}`, "limits.max_queues"},
		{400, plan, `{"limits":{"max_delay_ms":25001}}`, "limits.max_delay_ms"},
		{400, plan, `{"limits":{"msgs_burst":5}}`, "limits.msgs_burst"},
		{400, plan, `{"limits":{"max_batch_items":500}}`, "limits.max_batch_items"},
		{400, plan, `{"modes":{"req":"maybe"}}`, "modes.req"},
		{400, plan, `{"features":{"K V":true}}`, "features.K V"},
		{400, plan, `{"features":{"timer":true}}`, "features.timer"},
		{400, "POST /plans", `{"code":"a","features":{"stream":true}}`, "features.stream"},
		{400, plan, `{"features":{"kv":null}}`, "features.kv"},
		{409, "DELETE /plans/free", ``, ""},
		{404, "DELETE /plans/none", ``, ""},
		{405, "PUT /plans/free", `{}`, ""},
		{400, "POST /tenants", `{"slug":"a_b"}`, "slug"},
		{400, "POST /tenants", `{"slug":"new","time_zone":"Mars/Base"}`, "time_zone"},
		{409, "POST /tenants", `{"slug":"acme"}`, "slug"},
		{400, "PUT /tenants/acme/status", `{"status":"deleting"}`, "status"},
		{400, "DELETE /tenants/acme?force=maybe", ``, "force"},
		{400, "DELETE /tenants/acme", `{"dry_run":true}`, "dry_run"},
		{400, "GET /tenants/%00", ``, ""},
		{400, "POST /clusters", `{"tenant":"none","slug":"new"}`, "tenant"},
		{400, "POST /clusters", `{"tenant":"\u0000","slug":"new"}`, "tenant"},
		{400, "POST /clusters", `{"tenant":"acme","slug":"new","plan":"none"}`, "plan"},
		{400, "POST /clusters", `{"tenant":"acme","slug":"new","cell":"none"}`, "cell"},
		{400, "POST /bootstrap", `{"tenant_slug":"new","cell":"none"}`, "cell"},
		{400, "POST /bootstrap", `{"tenant_slug":"new","admin_email":"A <a@example.com>"}`, "admin_email"},
		{400, "POST /bootstrap", `{"tenant_slug":"new","admin_email":"a@example.com","password":"a"}`, "password"},
		{409, "POST /bootstrap", `{"tenant_slug":"new","cluster_slug":"acme"}`, "cluster_slug"},
		{400, acme, `{"cell":"local"}`, "cell"},
		{400, acme, `{"spread":0}`, "spread"},
		{400, acme, `{"plan":"pro","cors_origins":["nonsense"]}`, "cors_origins"},
		{400, acme, `{"plan":"pro","overrides":{"req_burst":0}}`, "overrides.req_burst"},
		{400, "PUT /clusters/acme/overrides", `{"max_batch_items":101}`, "max_batch_items"},
		{400, "PUT /clusters/acme/overrides", ``, ""},
		{400, "PUT /clusters/acme/mode", `{"speed":"off"}`, "speed"},
		{400, keys, `{"name":"k","scopes":[]}`, "scopes"},
		{400, keys, `{"name":"k","scopes":null}`, "scopes"},
		{400, keys, `{"name":"k","scopes":["root"]}`, "scopes[0]"},
		{400, keys, aKey + `"expires_at":"tomorrow"}`, "expires_at"},
		{400, keys, aKey + `"expires_at":"2020-01-01T00:00:00Z"}`, "expires_at"},
		{400, keys, aKey + `"allowed_cidrs":["10.0.0.1/8"]}`, "allowed_cidrs[0]"},
		{400, keys, aKey + `"limits":{"max_queues":1}}`, "limits.max_queues"},
		{400, "PUT " + issuer, `{"issuer":"id","audience":"q","rules":[]}`, "issuer"},
		{400, "PUT " + issuer, anIssuer + `"rules":[{"claim":"sub","value":"v"}]}`, "rules[0].roles"},
		{400, "POST " + issuer + "/revoke", `{"jti":"a"}`, "expires_at"},
		{400, "POST " + issuer + "/revoke", `{"subject":null}`, "subject"},
		{400, "POST " + issuer + "/revoke", `{"before":"2999-01-01T00:00:00Z"}`, "before"},
		{400, "POST /cells", `{"slug":"new"}`, "base_url"},
		{400, "POST /cells", `{"slug":"new","base_url":"https://b.invalid"}`, "base_url"},
		{400, "POST /cells", `{"slug":"new","base_url":"http://b.invalid:99999"}`, "base_url"},
		{400, "PATCH /cells/local", `{"region":"North Pole"}`, "region"},
		{409, "DELETE /cells/local", ``, ""},
		{400, "GET /clusters?limit=0", ``, "limit"},
		{400, "GET /clusters?status=gone", ``, "status"},
		{400, "GET /clusters?tennant=acme", ``, "tennant"},
		{400, "GET /clusters?q=%ff", ``, "q"},
		{400, "GET /clusters?after=nonsense", ``, "after"},
		{400, "GET /audit?after=WyJhIiwiYiJd", ``, "after"}, // ["a","b"]
		{400, "GET /audit?from=yesterday", ``, "from"},
	} {
		if r := op.do(c.request, c.body); r.status != c.status || r.text("field") != c.field {
			t.Errorf("%s %.100s: got %d %s, want %d for field %q", c.request, c.body, r.status, r.body, c.status, c.field)
		}
	}
	if op.lastChange() != before {
		t.Errorf("a refused request changed something: %s", op.get("/audit?limit=1").body)
	}
}
