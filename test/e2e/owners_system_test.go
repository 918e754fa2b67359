//go:build system

package e2e

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const (
	ownClusters = "/api/console/clusters"
	ownTenant   = "/api/console/tenant"
	ownOwners   = "/api/console/owners"
)

// ownedTenant is a new tenant with one cluster of the same slug, and its first admin.
type ownedTenant struct {
	op, owner, queues adminClient
	slug, email       string
}

func (a adminClient) newOwnedTenant() ownedTenant {
	a.t.Helper()
	o := ownedTenant{op: a}
	o.slug, o.queues = a.newTenant()
	o.email = o.slug + "-owner@example.com"
	a.want(200, "POST /bootstrap", m{"tenant_slug": o.slug, "admin_email": o.email, "password": memberPassword})
	o.owner = a.loggedIn(o.email, memberPassword).with(header(wire.HeaderActCluster, o.slug))
	return o
}

func (o ownedTenant) create(status int, name, plan string) adminReply {
	o.op.t.Helper()
	return o.owner.want(status, "POST "+ownClusters, m{"name": name, "plan": plan})
}

func (o ownedTenant) deleteCluster(slug string) adminReply {
	o.op.t.Helper()
	return o.owner.want(202, "POST "+ownClusters+"/"+slug+"/deletion", m{"confirm": slug})
}

func (o ownedTenant) close() adminReply {
	o.op.t.Helper()
	return o.owner.want(202, "POST "+ownTenant+"/deletion", m{"confirm": o.slug})
}

func (r adminReply) says(text string) adminReply {
	r.t.Helper()
	if !strings.Contains(r.text("error"), text) {
		r.t.Errorf("want an error with %q, got %s", text, r.body)
	}
	return r
}

func TestOwners(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	op := startLogins(t, testkit.FreeAddr(t), "QUEENGATE_GATEWAY_WIPE_SETTLE=0s", "QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example",
		"QUEENGATE_LOGIN_PAYMENT_URL=https://pay.example/start", "QUEENGATE_LOGIN_SUPPORT_URL=mailto:help@example.com")
	op.want(200, "PATCH /plans/free", m{"self_service": true})
	op.want(201, "POST /plans", m{"code": "team", "self_service": true, "price": m{"currency": "EUR", "monthly_fee": "49"}})
	for name, test := range map[string]func(*testing.T, adminClient){
		"who becomes an owner":             testWhoBecomesAnOwner,
		"ownership is handed over":         testHandOver,
		"admins cannot take an ownership":  testAdminsCannotTakeOwnership,
		"clusters are capped":              testClustersAreCapped,
		"unused clusters free their place": testUnusedClustersFreeTheirPlace,
		"changes of rights are announced":  testChangesOfRightsAreAnnounced,
		"the billing role decides":         testBillingRoleDecides,
		"a deletion is undone":             testDeletionIsUndone,
		"a suspended account closes":       testSuspendedAccountCloses,
		"an address changes its tenant":    testAddressChangesTenant,
		"priced plans need payment":        testPricedPlansNeedPayment,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, op.asOperator(t))
		})
	}
}

func testWhoBecomesAnOwner(_ *testing.T, op adminClient) {
	slug := uniqueSlug()
	op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": slug + "@example.com", "password": memberPassword})
	op.newMember(slug, "admin")
	op.get("/tenants/"+slug+"/owners").has(`{"items":[{"email":"%s@example.com"}]}`, slug)
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-2"})
	op.loggedIn(slug+"@example.com", memberPassword).get("/auth/me").has(`{"owner":true,"clusters":[{"role":"admin"},{"role":"admin"}]}`)

	inviteAdmin := func(cluster, email string) {
		token := op.want(201, "POST /clusters/"+cluster+"/invites", m{"email": email, "role": "admin"}).linkToken()
		op.anonymous().want(200, "POST /auth/invite", m{"token": token, "password": memberPassword})
	}
	slug, _ = op.newTenant()
	inviteAdmin(slug, slug+"@example.com")
	op.get("/tenants/"+slug+"/owners").has(`{"items":[{"email":"%s@example.com"}]}`, slug)

	// The admin of one cluster does not gain the other.
	slug, _ = op.newTenant()
	email := slug + "@example.com"
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-2"})
	inviteAdmin(slug, email)
	op.get("/tenants/" + slug + "/owners").has(`{"items":[]}`)
	op.want(201, "POST /clusters/"+slug+"-2/invites", m{"email": email, "role": "admin"}).has(`{"status":"added"}`)
	op.get("/tenants/"+slug+"/owners").has(`{"items":[{"email":%q}]}`, email)

	// An admin whose role was set directly cannot make anyone an owner.
	slug, _ = op.newTenant()
	_, admin := op.newMember(slug, "admin")
	token := admin.want(201, "POST /api/console/invites", m{"email": slug + "@example.com", "role": "admin"}).linkToken()
	admin.useLink(200, "invite", token)
	op.get("/tenants/" + slug + "/owners").has(`{"items":[]}`)

	// As in a tenant that is older than owners.
	slug, _ = op.newTenant()
	op.want(200, "PATCH /tenants/"+slug, m{"first_admin_owns": false})
	inviteAdmin(slug, slug+"@example.com")
	admin = op.loggedIn(slug+"@example.com", memberPassword)
	admin.want(403, "GET "+ownTenant, nil)
	op.want(404, "POST /tenants/"+slug+"/owners", m{"email": email})
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": slug + "@example.com"})
	admin.get(ownTenant).has(`{"slug":%q,"undo_days":7,"max_clusters":3,"counted_clusters":1}`, slug)
}

func testHandOver(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	email, next := op.newMember(o.slug, "viewer")
	o.owner.want(409, "DELETE "+ownOwners+"/"+o.email, nil).says("last owner")
	o.owner.want(409, "POST /auth/leave", m{"confirm": o.slug}).says("hand over")

	// An account that cannot log in is no successor.
	absent := uniqueSlug() + "@example.com"
	op.want(201, "POST /users", m{"email": absent, "tenant": o.slug})
	o.owner.want(201, "POST "+ownOwners, m{"email": absent})
	o.owner.want(409, "DELETE "+ownOwners+"/"+o.email, nil)
	op.want(200, "DELETE /users/"+absent, nil)

	o.owner.want(201, "POST "+ownOwners, m{"email": email})
	next.get("/auth/me").has(`{"owner":true,"clusters":[{"role":"admin"}]}`)
	wantRace(t, []int{200, 409}, func(i int) adminReply {
		return []adminClient{o.owner, next}[i].do("DELETE "+ownOwners+"/"+[]string{o.email, email}[i], nil)
	})

	// An operator's script can still remove anyone. Nobody inherits the ownership.
	last := op.get("/tenants/" + o.slug + "/owners").column("email")[0]
	op.want(200, "DELETE /clusters/"+o.slug+"/members/"+last, nil)
	op.newMember(o.slug, "admin")
	op.get("/tenants/" + o.slug + "/owners").has(`{"items":[]}`)
}

func testAdminsCannotTakeOwnership(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	_, admin := op.newMember(o.slug, "admin")
	admin.want(403, "POST /api/console/members/"+o.email+"/reset", nil)
	o.owner.want(403, "POST /api/console/members/"+o.email+"/reset", nil)
	admin.want(409, "DELETE /api/console/members/"+o.email, nil)
	admin.want(409, "POST /api/console/members", m{"email": o.email, "role": "viewer"})

	// The admin was shown this account's link, and a reset link for the next.
	puppet := uniqueSlug() + "@example.com"
	admin.register(puppet)
	o.owner.want(409, "POST "+ownOwners, m{"email": puppet}).says("reset the password")
	email, _ := op.newMember(o.slug, "viewer")
	link := admin.want(200, "POST /api/console/members/"+email+"/reset", nil).linkToken()
	o.owner.want(201, "POST "+ownOwners, m{"email": email})
	admin.useLink(404, "reset", link)

	op.exec(t, "UPDATE queengate.sessions SET created_at = now() - interval '301 seconds' FROM queengate.users u WHERE u.id = user_id AND email = $1", o.email)
	for request, body := range map[string]any{
		"POST " + ownOwners:                                m{"email": puppet},
		"DELETE " + ownOwners + "/" + email:                nil,
		"POST " + ownTenant + "/deletion":                  m{"confirm": o.slug},
		"POST " + ownClusters + "/" + o.slug + "/deletion": m{"confirm": o.slug},
	} {
		o.owner.want(403, request, body).has(`{"code":"fresh_login_required"}`)
	}
	op.loggedIn(o.email, memberPassword).want(200, "DELETE "+ownOwners+"/"+email, nil)
}

// makeDue moves the time of a scheduled deletion into the past, and does what each gateway does every ten seconds.
func makeDue(op adminClient, table, slug, late string) {
	op.exec(op.t, "UPDATE queengate."+table+" SET delete_at = now() - $2::interval WHERE slug = $1", slug, late)
	op.exec(op.t, "SELECT queengate.start_due_deletions()")
}

func testClustersAreCapped(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	o.create(400, "staging", "pro").has(`{"field":"plan"}`)
	o.create(400, "Staging!", "free").has(`{"field":"name"}`)
	staging := o.create(201, "staging", "free").has(`{"slug":"%s-staging","plan":"free"}`, o.slug).text("slug")
	o.create(409, "staging", "free").has(`{"field":"name"}`)
	o.owner.bearer(staging).pushOne(201)
	wantRace(t, []int{201, 409}, func(i int) adminReply {
		return o.owner.do("POST "+ownClusters, m{"name": []string{"a", "b"}[i], "plan": "free"})
	})
	op.want(200, "PATCH /tenants/"+o.slug, m{"max_clusters": 4}).has(`{"max_clusters":4}`)
	unused := o.create(201, "unused", "free").text("slug")

	// A cluster that has used its quota keeps its place during the undo period and afterwards.
	o.deleteCluster(staging)
	testkit.Eventually(t, testkit.Patience, "the usage to be saved", func() bool { return o.owner.get(ownTenant).text("obstacle") != "" })
	o.create(409, "more", "free").says("limit of clusters (4)")
	o.deleteCluster(unused)
	for _, slug := range []string{staging, unused} {
		makeDue(op, "clusters", slug, "0")
	}
	for _, slug := range []string{staging, unused} {
		op.awaitStatus(404, "GET /clusters/"+slug)
	}
	o.owner.get(ownTenant).has(`{"counted_clusters":3}`)

	op.want(200, "PUT /clusters/"+o.slug+"/status", m{"status": "suspended"})
	o.create(409, "escape", "free").says("not active")
}

func testUnusedClustersFreeTheirPlace(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	op.want(200, "PATCH /tenants/"+o.slug, m{"max_clusters": 2})
	undo := func(status int, name string) adminReply {
		t.Helper()
		return o.owner.want(status, "DELETE "+ownClusters+"/"+o.slug+"-"+name+"/deletion", nil)
	}
	for _, name := range []string{"a", "b", "c"} {
		slug := o.create(201, name, "free").text("slug")
		o.owner.get(ownClusters + "/" + slug + "/deletion-preview").has(`{"frees_place":true}`)
		o.deleteCluster(slug).has(`{"place_freed":true}`)
	}
	o.create(409, "a", "free").says("undo that deletion")
	undo(200, "a")
	undo(409, "c").says("limit of clusters (2)")
	o.deleteCluster(o.slug + "-a")

	// The fourth keeps its place, which ends a loop.
	o.deleteCluster(o.create(201, "d", "free").text("slug"))
	o.create(409, "e", "free").says("limit of clusters (2)")
	undo(409, "a")

	// The limit binds neither the operator, nor an undo that only returns to what the operator allowed.
	op.want(200, "DELETE /clusters/"+o.slug+"-a/deletion", nil)
	o.deleteCluster(o.slug + "-a").has(`{"place_freed":true}`)
	undo(200, "a")
}

func testDeletionIsUndone(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	op.want(200, "PATCH /tenants/"+o.slug, m{"external_id": "cus_1"})
	op.want(200, "PUT /clusters/"+o.slug+"/plan", m{"plan": "team"})
	o.queues.pushOne(201)
	deletion, history := ownClusters+"/"+o.slug+"/deletion", "/clusters/"+o.slug+"/plan-history"
	o.owner.want(400, "POST "+deletion, m{"confirm": "other"})
	at := decode[wire.OwnCluster](t, o.deleteCluster(o.slug).body).DeleteAt
	if left := time.Until(at); left < 167*time.Hour || left > 168*time.Hour {
		t.Errorf("the deletion is at %v", at)
	}
	o.queues.pushOne(403).has(`{"code":"export_only"}`)
	o.queues.get("/api/v1/messages?queue=orders").has(`{"messages":[{"queue":"orders"}]}`)
	o.owner.want(409, "PUT /api/console/plan", m{"plan": "free"})
	stopped := decode[wire.List[wire.PlanPeriod]](t, op.get(history).body).Items[0]
	if stopped.To == nil {
		t.Fatal("the cluster is still charged")
	}

	// A late deletion waits another day, and neither the operator's states nor the undo cancel each other.
	makeDue(op, "clusters", o.slug, "2 hours")
	op.want(200, "PUT /clusters/"+o.slug+"/status", m{"status": "push_blocked"})
	o.queues.pushOne(403).has(`{"code":"export_only"}`)
	testkit.Eventually(t, testkit.Patience, "the billing clock to advance", func() bool { return time.Since(*stopped.To) > time.Second })
	o.owner.want(200, "DELETE "+deletion, nil)
	o.queues.pushOne(403).has(`{"code":"push_blocked"}`)
	op.want(200, "PUT /clusters/"+o.slug+"/status", m{"status": "active"})
	o.queues.pushOne(201)
	if resumed := decode[wire.List[wire.PlanPeriod]](t, op.get(history).body).Items[0]; resumed.To != nil || !resumed.From.Equal(*stopped.To) {
		t.Errorf("charges stopped at %v and resumed as %+v", stopped.To, resumed)
	}

	o.deleteCluster(o.slug)
	makeDue(op, "clusters", o.slug, "0")
	op.awaitStatus(404, "GET /clusters/"+o.slug)
	o.owner = op.loggedIn(o.email, memberPassword)
	o.owner.get("/api/console/cost")
	o.create(201, "again", "free")
}

func testSuspendedAccountCloses(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	_, viewer := op.newMember(o.slug, "viewer")
	status := "PUT /tenants/" + o.slug + "/status"
	op.want(400, status, m{"status": "active", "reason": "x"})
	op.want(400, status, m{"status": "suspended", "reason": "a\nb"})
	op.want(200, status, m{"status": "suspended", "reason": "Invoice 7 is <b>overdue</b>."})
	op.want(200, status, m{"status": "suspended"})
	viewer.get("/auth/me").has(`{"clusters":[{"status":"suspended","status_reason":"Invoice 7 is <b>overdue</b>."}]}`)
	viewer.want(403, "GET /api/console/overview", nil).has(`{"status_reason":"Invoice 7 is <b>overdue</b>.","support_url":"mailto:help@example.com"}`)
	if r := o.queues.want(403, "GET /api/console/limits", nil); strings.Contains(string(r.body), "Invoice") {
		t.Errorf("an API key learns the reason: %s", r.body)
	}

	o.create(409, "escape", "free")
	o.close()
	o.owner.want(200, "DELETE "+ownTenant+"/deletion", nil).has(`{"status":"suspended"}`)
	o.queues.pushOne(403).has(`{"code":"cluster_suspended"}`)
	if r := op.want(200, status, m{"status": "active"}); r.text("status_reason") != "" {
		t.Errorf("the reason outlasts the state: %s", r.body)
	}

	operator := o.slug + "@example.com"
	op.want(201, "POST /users", m{"email": operator, "tenant": o.slug, "is_operator": true})
	o.owner.want(409, "POST "+ownTenant+"/deletion", m{"confirm": o.slug}).says("operator accounts")
	op.want(200, "DELETE /users/"+operator, nil)

	o.close()
	o.queues.pushOne(403).has(`{"code":"export_only"}`)
	o.create(409, "late", "free")
	op.exec(t, "UPDATE queengate.tenants SET delete_at = now() WHERE slug = $1", o.slug)
	testkit.Eventually(t, time.Minute, "the gateway to delete the tenant", func() bool { return op.do("GET /tenants/"+o.slug, nil).status == 404 })
	o.owner.want(401, "GET /auth/me", nil)
}

func testAddressChangesTenant(t *testing.T, op adminClient) {
	trial, company := op.newOwnedTenant(), op.newOwnedTenant()
	anyone := op.anonymous()
	accept := func(status int, body m) adminReply {
		t.Helper()
		return anyone.want(status, "POST /auth/invite", body)
	}

	// A member leaves. The trial's owner was shown their link, so the password must not come along.
	email := uniqueSlug() + "@example.com"
	member := trial.owner.register(email)
	token := company.owner.invite(email)
	accept(409, m{"token": token, "password": otherPassword}).says("leave or close")
	op.want(409, "POST /clusters/"+company.slug+"/invites", m{"email": email, "role": "viewer"})
	member.want(400, "POST /auth/leave", m{"confirm": company.slug})
	member.want(200, "POST /auth/leave", m{"confirm": trial.slug})
	anyone.want(200, "POST /auth/link", m{"token": token}).has(`{"has_account":true,"changes_tenant":true,"needs_new_password":true}`)
	accept(400, m{"token": token, "password": memberPassword}).has(`{"field":"new_password"}`)
	accept(400, m{"token": token, "password": memberPassword, "new_password": memberPassword}).has(`{"field":"new_password"}`)
	accept(400, m{"token": token, "password": "not the right password", "new_password": otherPassword}).has(`{"field":"password"}`)
	accept(200, m{"token": token, "password": memberPassword, "new_password": otherPassword}).has(`{"tenant_slug":%q}`, company.slug)
	member.want(401, "GET /auth/me", nil)
	op.loggedIn(email, otherPassword).get("/auth/me").has(`{"clusters":[{"slug":%q}]}`, company.slug)
	trial.owner.get("/api/console/audit?action=cluster_role_revoked").has(`{"items":[{"actor_name":%q}]}`, email)

	// The trial's owner closes it and joins at once.
	trial.close()
	token = op.want(201, "POST /clusters/"+company.slug+"/invites", m{"email": trial.email, "role": "viewer"}).linkToken()
	accept(200, m{"token": token, "password": memberPassword}).has(`{"clusters":[{"slug":%q,"role":"viewer"}]}`, company.slug)
	op.loggedIn(trial.email, memberPassword).want(403, "DELETE "+ownTenant+"/deletion", nil)
	makeDue(op, "tenants", trial.slug, "0")
	op.awaitStatus(404, "GET /tenants/"+trial.slug)
	op.loggedIn(trial.email, memberPassword).get("/api/console/overview")
}

func testPricedPlansNeedPayment(t *testing.T, op adminClient) {
	o := op.newOwnedTenant()
	tenant, cluster := "PATCH /tenants/"+o.slug, "/clusters/"+o.slug
	o.owner.get("/auth/me").has(`{"payment_missing":true}`)
	o.owner.want(200, "POST /api/console/plan/preview", m{"plan": "team"}).has(`{"payment_required":true}`)
	o.create(402, "paid", "team")
	op.want(402, "PUT "+cluster+"/plan", m{"plan": "team"}).says("external ID")
	op.want(402, "PATCH "+cluster, m{"plan": "team"})
	op.want(402, "POST /clusters", m{"tenant": o.slug, "slug": uniqueSlug(), "plan": "team"})
	op.want(402, "POST /bootstrap", m{"tenant_slug": uniqueSlug(), "plan": "team"})

	link, err := url.Parse(o.owner.want(402, "PUT /api/console/plan", m{"plan": "team"}).has(`{"code":"payment_required"}`).text("payment_url"))
	if err != nil || link.Host != "pay.example" {
		t.Fatalf("payment_url is %v, %v", link, err)
	}
	token := m{"token": link.Query().Get("token")}
	op.want(200, "POST /payment-tokens/verify", token).
		has(`{"tenant":{"slug":%q},"email":%q,"return_url":"https://queues.example/dashboard/billing?cluster=%[1]s"}`, o.slug, o.email)
	op.want(400, "POST /payment-tokens/verify", m{"token": "x" + link.Query().Get("token")})
	o.owner.want(400, "POST /api/console/payment-link", m{"next": "//evil.example"})

	// A price on a plan in use starts charges too, unless it is zero or replaces another.
	own := op.want(201, "POST /plans", m{"code": uniqueSlug(), "price": m{"currency": "EUR"}}).text("code")
	op.want(200, "PUT "+cluster+"/plan", m{"plan": own})
	op.want(402, "PATCH /plans/"+own, m{"price": m{"per_million_messages": "1"}})
	op.want(200, tenant, m{"external_id": "cus_2"})
	op.want(200, "PATCH /plans/"+own, m{"price": m{"per_million_messages": "1"}})
	o.create(201, "paid", "team")
	op.want(200, tenant, m{"external_id": ""})
	op.want(200, "PATCH /plans/"+own, m{"price": m{"per_million_messages": "2"}})

	// So does an undo, after the billing system has forgotten the tenant.
	o.deleteCluster(o.slug)
	o.owner.want(402, "DELETE "+ownClusters+"/"+o.slug+"/deletion", nil)
	o.close()
	o.owner.want(402, "DELETE "+ownTenant+"/deletion", nil)
	op.want(402, "DELETE /tenants/"+o.slug+"/deletion", nil)
	op.want(200, tenant, m{"external_id": "cus_2"})
	o.owner.want(200, "DELETE "+ownTenant+"/deletion", nil)

	o.owner.want(200, "DELETE "+ownClusters+"/"+o.slug+"/deletion", nil)
	op.newMember(o.slug, "admin")
	op.want(200, "DELETE "+cluster+"/members/"+o.email, nil)
	op.want(400, "POST /payment-tokens/verify", token)
}

func TestAnOwnerIsToldOfAWrongClusterName(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	email, owner := op.newMember(slug, "admin")
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": email})
	_, viewer := op.newMember(slug, "viewer")
	for _, name := range []string{"typo", other} {
		refused := func(caller adminClient) adminReply {
			return caller.with(header(wire.HeaderActCluster, name)).want(403, "GET /api/console/clusters", nil)
		}
		refused(owner).has(`{"error":"you have no cluster \"%s\"; check %s"}`, name, wire.HeaderActCluster)
		refused(owner.with(host(slug+".localhost"))).has(`{"error":"\"%s\" is not the cluster of this host; check %s"}`, name, wire.HeaderActCluster)
		refused(viewer).has(`{"error":"this needs ownership of the tenant"}`)
	}
}
