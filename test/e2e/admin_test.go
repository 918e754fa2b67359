package e2e

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func limitLevel(r adminReply, name string) wire.LimitLevel {
	levels := decode[wire.EffectiveLimits](r.t, r.body).Levels
	return levels[slices.IndexFunc(levels, func(l wire.LimitLevel) bool { return l.Name == name })]
}

// awaitPush repeats a push until a change is in force.
func (a adminClient) awaitPush(status int) {
	a.t.Helper()
	testkit.Eventually(a.t, testkit.Patience, "the change to apply to pushes", func() bool {
		return a.do("POST /api/v1/push", items("orders", "p", uniqueSlug(), 1)).status == status
	})
}

func TestAdminLimitsApplyToTraffic(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	op, slug := shared(t).asOperator(t), uniqueSlug()
	path := "/clusters/" + slug
	op.want(201, "POST /plans", m{"code": slug, "limits": m{"max_msgs_per_sec": 0.001, "msgs_burst": 2, "max_queues": 5}})
	op.want(201, "POST /tenants", m{"slug": slug})
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug, "plan": slug})
	_, admin := op.newMember(slug, "admin")
	queues := op.with(key(admin.want(201, "POST /api/console/keys", `{"name":"app","scopes":["produce"]}`).text("key")))
	queues.awaitPush(201)
	queues.pushOne(201)
	queues.pushOne(429)

	limits := admin.get("/api/console/limits")
	if l := limitLevel(limits, "msgs"); l.Refused != 1 || l.LastRefusedAt == nil || *l.Used < 1.5 || *l.Burst != 2 {
		t.Errorf("message rate after a refusal: %s", limits.body)
	}
	if *limitLevel(limits, "queues").Used != 1 || *limitLevel(limits, "storage").Used == 0 {
		t.Errorf("usage after two pushes: %s", limits.body)
	}
	admin.get("/api/console/overview").has(`{"slug":%q,"role":"admin","usage":{"msgs":2},"push_block":null}`, slug)

	op.want(200, "PUT "+path+"/mode", `{"msgs":"shadow"}`)
	queues.awaitPush(201)
	if l := limitLevel(op.get(path+"/effective"), "msgs"); l.Shadowed != 1 || l.Mode != "shadow" {
		t.Errorf("message rate in shadow mode: %+v", l)
	}
	op.want(200, "PUT "+path+"/mode", `{}`)
	queues.awaitPush(429)
	op.want(200, "PUT "+path+"/overrides", `{"max_msgs_per_sec":1000}`)
	queues.awaitPush(201)

	op.want(200, "PATCH /plans/"+slug, `{"limits":{"monthly_msgs_quota":1}}`)
	queues.awaitPush(403)
	op.get(path + "/effective").has(`{"block_reasons":["monthly_quota"],"limits":{"max_msgs_per_sec":1000},"plan_limits":{"max_msgs_per_sec":0.001}}`)
	op.want(200, "PATCH "+path+"/overrides", `{"monthly_msgs_quota":null}`).has(`{"overrides":{"max_msgs_per_sec":1000,"monthly_msgs_quota":null}}`)
	queues.awaitPush(201)

	op.want(200, "PUT /tenants/"+slug+"/status", `{"status":"suspended"}`)
	queues.awaitPush(403)
	admin.want(403, "GET /api/console/keys", nil).has(`{"code":"cluster_suspended"}`)
}

func TestAdminPatchesChangeOnlyTheirFields(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	op.want(201, "POST /plans", m{"code": slug})
	issuer := "/tenants/" + slug + "/issuers/ci"
	const config = `{"issuer":"https://id.invalid","audience":"q","rules":[{"claim":["a","b"],"value":"v","roles":["viewer"]}]}`
	op.want(200, "PUT "+issuer, config).has(`{"active":true,"algorithms":["RS256","ES256","EdDSA"]}`)
	for path, patches := range map[string][]string{
		"/plans/" + slug: {
			`{"name":"<b>'Ü'</b>"}`, `{"active":false}`, `{"cell_class":"dedicated"}`, `{"features":{"traces":true}}`, `{"modes":{"req":"off"}}`,
			`{"unbounded_retention":"refuse"}`, `{"monthly_basis":"push+delivery"}`,
			`{"limits":{"max_retained_bytes":1e15,"max_queues":0}}`, `{"limits":{"max_delay_ms":250,"req_burst":null}}`,
		},
		"/tenants/" + slug: {`{"name":"Acme"}`, `{"time_zone":"Asia/Tokyo"}`},
		"/clusters/" + slug: {
			`{"plan":"pro"}`, `{"overrides":{"max_msgs_per_sec":1,"msgs_burst":1}}`, `{"modes":{"month":"shadow"}}`, `{"spread":4}`,
			`{"unbounded_retention":"ceiling"}`, `{"monthly_basis":"push"}`, `{"cors_origins":["https://app.example"]}`,
		},
		issuer: {`{"active":false}`},
	} {
		for _, patch := range patches {
			op.want(200, "PATCH "+path, patch)
		}
		for _, patch := range patches {
			op.get(path).has("%s", patch)
		}
	}
	op.get(issuer).has(config)
	const cleared = `{"overrides":{},"modes":{},"cors_origins":[],"monthly_basis":"inherit"}`
	op.want(200, "PATCH /clusters/"+slug, cleared).has(cleared)
	op.want(200, "PUT /clusters/"+slug+"/overrides", "null")
}

func TestAdminBootstrapKeepsWhatExists(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op, slug := shared(t).asOperator(t), uniqueSlug()
	body := m{"tenant_slug": slug, "admin_email": slug + "@example.com", "password": memberPassword}
	op.scoped("tenants", "clusters").want(403, "POST /bootstrap", body)
	op.want(200, "POST /bootstrap", body).has(`{"created":true,"password_set":true,"can_login":true,"plan":"free"}`)
	kept := op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "plan": "pro"})
	kept.has(`{"plan":"free","warning":"cluster %s already exists, and keeps plan free and cell %s"}`, slug, kept.text("cell"))
	body["password"] = "another " + memberPassword
	op.want(200, "POST /bootstrap", body).has(`{"created":false,"password_set":false,"api_key":null}`)
	op.loggedIn(slug+"@example.com", memberPassword).get("/api/console/overview").has(`{"role":"admin"}`)
	body["tenant_slug"] = uniqueSlug()
	op.want(409, "POST /bootstrap", body).has(`{"field":"admin_email"}`)
}

func TestAdminAuditNamesTheActor(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	op.scoped("clusters").want(200, "PUT /clusters/"+slug+"/plan", `{"plan":"pro"}`)
	admin.want(200, "PATCH /api/console/settings", `{"cors_origins":["*"]}`)
	const newest = `{"items":[{"action":"cluster_cors_set","actor":"user","actor_name":%q},
		{"action":"plan_assigned","actor":"api_key","actor_name":%q,"meta":{"from":"free"}}]}`
	op.get("/audit?limit=2&cluster="+slug).has(newest, email, "scoped")
	admin.get("/api/console/audit?limit=2").has(newest, email, "operator")
	op.get("/audit?q=CORS&actor=" + email).has(`{"items":[{"action":"cluster_cors_set"}]}`)
	op.get("/audit?from=2999-01-01T00:00:00Z").has(`{"items":[]}`)
	admin.get("/api/console/audit?actor=scoped").has(`{"items":[]}`)
	if tenants := slices.Compact(admin.get("/api/console/audit").column("tenant")); !slices.Equal(tenants, []string{slug}) {
		t.Errorf("the console shows rows of %v", tenants)
	}

	admin.get("/api/console/audit?action=tenant_created").has(`{"items":[{"target":%q}]}`, slug)
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": uniqueSlug()}) // now the user is not admin of the whole tenant
	admin.get("/api/console/audit?action=tenant_created").has(`{"items":[]}`)
}

func TestOnlyOperatorsAreWarnedOfAReissuedSlug(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	warning, second := "another tenant had the slug "+slug, uniqueSlug()
	op.want(202, "DELETE /tenants/"+slug+"?force=true", nil)
	op.want(201, "POST /tenants", m{"slug": second})
	op.do("POST /clusters", m{"tenant": second, "slug": slug, "cell": "local"}).shows(t, 201, warning)
	op.want(202, "DELETE /tenants/"+second+"?force=true", nil)
	op.do("POST /bootstrap", m{"tenant_slug": slug, "cell": "local"}).shows(t, 200, warning)

	if slugs := op.get("/audit?action=cluster_slug_reissued").column("target"); !slices.Contains(slugs, slug) {
		t.Errorf("the operators are warned of %v, want %s", slugs, slug)
	}
	_, admin := op.newMember(slug, "admin")
	if actions := admin.get("/api/console/audit").column("action"); !slices.Contains(actions, "cluster_created") || slices.Contains(actions, "cluster_slug_reissued") {
		t.Errorf("the tenant's audit log has %v, want the creation without the warning", actions)
	}
}
