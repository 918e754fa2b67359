package e2e

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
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
		{400, "PUT " + issuer, anIssuer + `"rules":[{"claim":"sub","value":"v"}]}`, "rules[0]"},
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

func TestAdminPagingReturnsEveryRowOnce(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	for i := range 5 {
		op.want(201, "POST /clusters", m{"tenant": slug, "slug": fmt.Sprintf("%s-%d", slug, i)})
	}
	// Keys from one transaction have the same creation time.
	op.exec(t, `SELECT queengate.issue_api_key(id, 'k', sha256((slug || n)::bytea), NULL, '{read}')
		FROM queengate.clusters, generate_series(1, 6) n WHERE slug = $1`, slug)
	for path, count := range map[string]int{
		"/clusters?tenant=" + slug:                     6,
		"/clusters?plan=free&q=" + slug + "-":          5,
		"/clusters?q=%25":                              0,
		"/clusters?tenant=none":                        0,
		"/clusters/" + slug + "/keys?status=active":    7,
		"/audit?action=cluster_created&tenant=" + slug: 6,
	} {
		page := op.get(path + "&limit=2")
		ids := page.column("id")
		for page.text("next") != "" && len(ids) <= count {
			page = op.get(path + "&limit=2&after=" + page.text("next"))
			ids = append(ids, page.column("id")...)
		}
		if all := op.get(path).column("id"); len(all) != count || !slices.Equal(ids, all) {
			t.Errorf("%s: pages give %v, one page gives %v, want %d rows", path, ids, all, count)
		}
	}
}

func TestAdminIfMatch(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	after := func(r adminReply) adminClient { return op.with(header("If-Match", r.header.Get("ETag"))) }

	plan, read := op.want(201, "POST /plans", m{"code": slug}), op.get("/clusters/"+slug)
	written := after(read).want(200, "PUT /clusters/"+slug+"/plan", m{"plan": slug})
	after(read).want(412, "DELETE /clusters/"+slug, nil)
	after(written).want(200, "PUT /clusters/"+slug+"/mode", `{"req":"off"}`)

	plan = after(plan).want(200, "PATCH /plans/"+slug, `{"name":"A new cluster is no edit"}`)
	op.exec(t, `SELECT queengate.set_plan($1, '{"max_queues":1}')`, slug)
	after(plan).want(412, "PATCH /plans/"+slug, `{"name":"An edit in SQL is"}`)
}

func TestAdminSurvivesADatabaseOutage(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op, elsewhere := s.asOperator(t), &system{db: pgtest.New(t)}
	name := s.db.Config().ConnConfig.Database
	allow := "ALTER DATABASE " + pgx.Identifier{name}.Sanitize() + " ALLOW_CONNECTIONS "
	elsewhere.exec(t, allow+"false")
	elsewhere.exec(t, "SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity WHERE datname = $1", name)
	for range 6 { // first the pool's dead connections fail, then new ones
		op.want(503, "POST /tenants", `{"slug":"later"}`).has(`{"code":"database_unavailable","retryable":true}`)
	}
	elsewhere.exec(t, allow+"true")
	op.want(201, "POST /tenants", `{"slug":"later"}`)
}

func TestAdminWritesRaceAcrossGateways(t *testing.T) {
	t.Parallel()
	f := startFleet(t, 1, stack.Options{})
	credentials := decode[launch.Credentials](t, f.stack.Run(f.t, "operator", "--email", "ops@example.com", "--key", "test"))
	credentials.GatewayURL = "http://" + f.gateways[0].Addr
	op := (&system{proc: &launch.Process{Credentials: credentials}, db: f.db}).asOperator(t)
	race := func(a adminClient, request, body string) (statuses map[int]int, secrets map[string]int) {
		replies := make([]adminReply, 8)
		var racing sync.WaitGroup
		for i := range replies {
			racing.Go(func() { replies[i] = a.at(f.gateways[i%2].Addr).do(request, body) })
		}
		racing.Wait()
		statuses, secrets = map[int]int{}, map[string]int{}
		for _, r := range replies {
			statuses[r.status]++
			secrets[r.text("key")]++
		}
		return statuses, secrets
	}

	unchanged := op.with(header("If-Match", op.get("/plans/pro").header.Get("ETag")))
	if statuses, _ := race(unchanged, "PATCH /plans/pro", `{"name":"Mine"}`); statuses[200] != 1 || statuses[412] != 7 {
		t.Errorf("edits of one version: %v, want one winner", statuses)
	}

	const create, body = "POST /clusters/orders/keys", `{"name":"once","scopes":["read"]}`
	once := header("Idempotency-Key", "deploy-1")
	op.with(once).want(400, create, `{"name":"once","scopes":["read"],"limits":{"speed":1}}`) // a failure does not use up the key
	statuses, secrets := race(op.with(once), create, body)
	if statuses[201] != 8 || len(secrets) != 1 || secrets[""] > 0 {
		t.Errorf("repeats: statuses %v with %d secrets, want the same secret for all", statuses, len(secrets))
	}
	op.get("/clusters/orders/keys?q=once").has(`{"items":[{"name":"once"}]}`)
	op.with(once).want(409, create, `{"name":"other","scopes":["read"]}`).has(`{"field":"Idempotency-Key"}`)
	var stored []byte
	if err := f.db.QueryRow(t.Context(), "SELECT response FROM queengate.idempotent_responses").Scan(&stored); err != nil || strings.Contains(string(stored), "qk_live") {
		t.Errorf("stored response %q, error %v; want ciphertext", stored, err)
	}
	if secrets[op.scoped("clusters").with(once).want(201, create, body).text("key")] > 0 {
		t.Error("another caller received the stored response")
	}
	op.exec(t, "UPDATE queengate.idempotent_responses SET expires_at = now()")
	if secrets[op.with(once).want(201, create, body).text("key")] > 0 {
		t.Error("an expired response was replayed")
	}
	op.exec(t, "SELECT queengate.sweep_admin_api()")
	var left int
	if err := f.db.QueryRow(t.Context(), "SELECT count(*) FROM queengate.idempotent_responses").Scan(&left); err != nil || left != 1 {
		t.Errorf("%d responses after the sweep, error %v; want 1", left, err)
	}
}
