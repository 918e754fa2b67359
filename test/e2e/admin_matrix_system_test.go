//go:build system

package e2e

import (
	"bytes"
	_ "embed"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/queengate/queengate/wire"
)

//go:embed testdata/access.txt
var accessTable string

var allScopes = []string{"plans", "tenants", "clusters", "cells", "users", "audit", "usage"}

// accessRow is one line of accessTable.
type accessRow struct{ who, request, body string }

func (r accessRow) pattern() (method, path string) {
	method, path = splitRequest(r.request)
	path, _, _ = strings.Cut(path, "?")
	return strings.ToLower(method), path
}

func accessRows() (rows []accessRow) {
	for line := range strings.Lines(accessTable) {
		if f := strings.Fields(line); len(f) > 0 && f[0] != "#" {
			rows = append(rows, accessRow{f[0], f[1] + " " + f[2], strings.Join(f[3:], " ")})
		}
	}
	return rows
}

// matrixCaller is a credential with the words of accessTable that describe it.
type matrixCaller struct {
	adminClient
	is []string // nil: not authenticated
}

func (c matrixCaller) may(row accessRow) bool {
	return row.who == "public" || slices.ContainsFunc(strings.Split(row.who, "|"), func(needs string) bool {
		return !slices.ContainsFunc(strings.Split(needs, "+"), func(need string) bool { return !slices.Contains(c.is, need) })
	})
}

// matrix is a system with two tenants. Every request aims at own, which has a second cluster.
type matrix struct {
	op         adminClient
	own, other string
	callers    map[string]matrixCaller
	openAPI    *jsonschema.Compiler
}

func newMatrix(t *testing.T) *matrix {
	s := startTwoCells(t, "QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example", "QUEENGATE_LOGIN_PAYMENT_URL=https://pay.example", providerNetwork)
	op := s.asOperator(t)
	own, clusterKey := op.newTenant()
	other, _ := op.newTenant()
	op.want(201, "POST /clusters", m{"tenant": own, "slug": "sibling"})
	x := &matrix{op: op, own: own, other: other, callers: map[string]matrixCaller{}, openAPI: jsonschema.NewCompiler()}
	add := func(name string, a adminClient, is ...string) {
		x.callers[name] = matrixCaller{a.with(header(wire.HeaderActCluster, own)), is}
	}

	add("anonymous", op.anonymous())
	add("unknown key", op.with(key("qa_unknown")))
	add("expired key", op.scoped(allScopes...))
	op.exec(t, "UPDATE queengate.operator_keys SET expires_at = now() WHERE name = 'scoped'")
	revoked := op.want(201, "POST /operator-keys", m{"name": "revoked", "scopes": allScopes})
	op.want(200, "DELETE /operator-keys/"+revoked.text("id"), nil)
	add("revoked key", op.with(key(revoked.text("key"))))
	add("cluster key", clusterKey, "key")
	add("key manager", op.usingNewKey(own, `"scopes": ["keys", "read"]`), "key", "keys")
	add("member manager", op.usingNewKey(own, `"scopes": ["members", "read"]`), "key", "members")
	add("webhook manager", op.usingNewKey(own, `"scopes": ["webhooks", "read"]`), "key", "webhooks")
	for _, scope := range []string{"audit", "usage", "billing"} {
		add(scope+" reader", op.usingNewKey(own, `"scopes": ["read", "`+scope+`"]`), "key", "qk-"+scope)
	}
	add("full key", op, slices.Concat(allScopes, []string{"all", "qa"})...)
	for i, scope := range allScopes {
		rest := slices.Concat(allScopes[:i], allScopes[i+1:])
		add("key with "+scope, op.scoped(scope), scope, "qa")
		add("key without "+scope, op.scoped(rest...), append(rest, "qa")...)
	}

	add("operator", op.loggedIn(s.proc.Credentials.AdminEmail, s.proc.Credentials.AdminPassword),
		slices.Concat(allScopes, []string{"all", "login", "member", "admin", "tenant-admin", "owner"})...)
	for _, role := range []string{"viewer", "consumer", "producer", "admin"} {
		_, member := op.newMember(own, role)
		add(role, member, "login", "member", role)
		_, member = op.newMember(other, role)
		add("other tenant's "+role, member, "login")
	}
	email, member := op.newMember(own, "admin")
	op.want(200, "POST /clusters/sibling/members", m{"email": email, "role": "admin"})
	add("admin of both clusters", member, "login", "member", "admin", "tenant-admin")
	email, member = op.newMember(own, "viewer")
	op.want(200, "POST /clusters/sibling/members", m{"email": email, "role": "admin"})
	op.want(200, "DELETE /clusters/"+own+"/members/"+email, nil)
	add("admin of the sibling cluster", member, "login")
	email, member = op.newMember(own, "viewer")
	op.want(201, "POST /tenants/"+own+"/owners", m{"email": email})
	add("owner", member, "login", "member", "admin", "tenant-admin", "owner")
	op.want(201, "POST /tenants/"+other+"/owners", m{"email": x.callers["other tenant's admin"].get("/auth/me").text("email")})
	op.want(200, "PATCH /plans/free", m{"self_service": true})
	op.want(200, "PATCH /tenants/"+own, m{"max_clusters": 10})
	return x
}

var placeholder = regexp.MustCompile(`\{[a-z_]+\}`)

// send makes a row's request valid by creating the objects that it names, and returns a function that sends it.
func (x *matrix) send(row accessRow) func(adminClient) adminReply {
	if strings.HasSuffix(row.request, "/sso") {
		x.op.exec(x.op.t, "SELECT queengate.set_sso_provider(id, 'i', 'c', 's', '{}', NULL, NULL) FROM queengate.tenants WHERE slug = $1", x.own)
	}
	fill := func(name string) string { return x.create(name, row.request) }
	request, body := placeholder.ReplaceAllStringFunc(row.request, fill), placeholder.ReplaceAllStringFunc(row.body, fill)
	return func(a adminClient) adminReply { return a.do(request, body) }
}

func (x *matrix) create(placeholder, request string) string {
	op, name, cluster := x.op, uniqueSlug(), "POST /clusters/"+x.own
	email := name + "@example.com"
	switch placeholder {
	case "{tenant}", "{cluster}":
		if !slices.Contains([]string{"DELETE /tenants/{tenant}", "DELETE /clusters/{cluster}", "POST /tenants/{tenant}/tokens/revoke", "POST /clusters/{cluster}/move"}, request) {
			return x.own
		}
		name, _ = op.newTenant() // the request would lock the members out
	case "{plan}":
		op.want(201, "POST /plans", m{"code": name})
	case "{cell}":
		if strings.HasSuffix(request, "/maintenance") || strings.HasSuffix(request, "/database") {
			return "local"
		}
		op.want(201, "POST /cells", m{"slug": name, "class": "dedicated", "base_url": op.proc.Credentials.BrokerURL + "," + op.proc.Credentials.OpsURL})
	case "{request_id}":
		return x.callers["cluster key"].with(header(wire.HeaderActCluster, name)).pushOne(403).text("request_id") // not the key's cluster
	case "{url}":
		return op.proc.Credentials.OpsURL
	case "{provider}":
		return newRogueProvider(op.t).URL
	case "{job}":
		name, _ = op.newTenant()
		return op.want(202, "DELETE /tenants/"+name, nil).text("id")
	case "{move}": // an export that stays queued, because no command runs it
		name, _ = op.newTenant()
		noError(op.t, op.db.QueryRow(op.t.Context(), "SELECT queengate.start_move(id, NULL, false, 1024, 1000, 0) FROM queengate.clusters WHERE slug = $1", name).Scan(&name))
	case "{key}":
		if strings.Contains(request, "/operator-keys") {
			return op.want(201, "POST /operator-keys", `{"name":"k","scopes":["audit"]}`).text("id")
		}
		return op.want(201, cluster+"/keys", `{"name":"k","scopes":["read"]}`).text("id")
	case "{producer}":
		return op.want(201, cluster+"/keys", `{"name":"k","scopes":["read"]}`).text("public_id")
	case "{issuer}":
		return op.want(200, "PUT /tenants/"+x.own+"/issuers/ci", `{"issuer":"https://id.invalid","audience":"q","rules":[]}`).text("name")
	case "{domain}":
		name = "shop.example" // verified in SQL, so that no route asks DNS
		op.exec(op.t, "SELECT queengate.add_domain(id, $2), queengate.verify_domain(id, $2) FROM queengate.clusters WHERE slug = $1", x.own, name)
	case "{webhook}":
		op.exec(op.t, "DELETE FROM queengate.webhooks") // an owner has at most ten
		_, path, _ := strings.Cut(request, " ")
		if strings.HasPrefix(path, "/webhooks") {
			cluster = "POST "
		}
		url := strings.Replace(op.proc.Credentials.OpsURL, "http://127.0.0.1", "https://localhost", 1)
		return op.want(201, cluster+"/webhooks", m{"url": url}).text("id")
	case "{delivery}":
		if err := op.db.QueryRow(op.t.Context(), "SELECT queengate.test_webhook(id) FROM queengate.webhooks").Scan(&name); err != nil {
			op.t.Fatal(err)
		}
	case "{statement}":
		name = uuid.NewString()
		op.exec(op.t, `INSERT INTO queengate.statements SELECT $2, id, slug, NULL, '2030-01', 'UTC', now(), now(), $3, 0, '[]', now()
			FROM queengate.tenants WHERE slug = $1`, x.own, name, email)
	case "{user}":
		op.want(201, "POST /users", m{"email": email, "tenant": x.own})
		op.want(200, cluster+"/members", m{"email": email, "role": "viewer"})
		if strings.Contains(request, "/owners/") {
			op.want(201, "POST /tenants/"+x.own+"/owners", m{"email": email})
		}
		return email
	case "{token}":
		_, name, _ = strings.Cut(x.callers["owner"].want(200, "POST /api/console/payment-link", nil).text("url"), "token=")
	case "{limit}":
		return "msgs"
	case "{invite}":
		return op.want(201, cluster+"/invites", m{"email": email, "role": "viewer"}).text("id")
	}
	return name
}

// checkCoverage fails for a route of the OpenAPI document that has no row.
func (x *matrix) checkCoverage(t *testing.T, rows []accessRow) {
	text := x.op.anonymous().get("/openapi.json").body
	if err := x.openAPI.AddResource("urn:admin", decode[any](t, text)); err != nil {
		t.Fatal(err)
	}
	paths := decode[struct{ Paths map[string]m }](t, text).Paths
	for _, row := range rows {
		method, path := row.pattern()
		if paths[path][method] == nil {
			t.Errorf("%s is not in the OpenAPI document", row.request)
		}
		delete(paths[path], method)
	}
	for path, methods := range paths {
		for method := range methods {
			t.Errorf("%s %s has no row in testdata/access.txt", method, path)
		}
	}
}

// documented validates a response against the schema of its route and status.
func (x *matrix) documented(row accessRow, r adminReply) error {
	method, path := row.pattern()
	mediaType := strings.TrimSuffix(r.header.Get("Content-Type"), "; charset=utf-8")
	escape := func(s string) string { return url.PathEscape(strings.ReplaceAll(s, "/", "~1")) }
	schema, err := x.openAPI.Compile(fmt.Sprintf("urn:admin#/paths/%s/%s/responses/%d/content/%s/schema", escape(path), method, r.status, escape(mediaType)))
	if err != nil || mediaType != "application/json" {
		return err
	}
	return schema.Validate(decode[any](r.t, r.body))
}

func (x *matrix) checkRefused(t *testing.T, row accessRow) {
	send := x.send(row)
	for name, c := range x.callers {
		want := 403
		if c.is == nil || row.who == "login" {
			want = 401
		}
		if c.may(row) {
			continue
		}
		if r := send(c.adminClient); r.status != want {
			t.Errorf("%s by %s: got %d %s, want %d", row.request, name, r.status, r.body, want)
		}
	}
	if !strings.Contains(row.request, wire.ConsolePrefix) || strings.HasPrefix(row.request, "PUT") {
		return
	}
	// The other tenant's admin, on their own cluster, finds none of our objects.
	r := send(x.callers["other tenant's admin"].with(header(wire.HeaderActCluster, x.other)))
	request := strings.ReplaceAll(row.request, "{limit}", "") // every cluster has the same limits
	namesObject := strings.Contains(request, "{") || strings.Contains(row.body, "{user}")
	if namesObject && r.status != 404 || bytes.Contains(r.body, []byte(x.own)) {
		t.Errorf("%s from another tenant's cluster: got %d %s", row.request, r.status, r.body)
	}
}

func (x *matrix) checkAllowed(t *testing.T, row accessRow) {
	for name, c := range x.callers {
		switch {
		case !c.may(row), row.who == "public" && name != "anonymous": // public routes include logout
		case strings.HasPrefix(name, "key without") && !strings.Contains(row.who, "+"): // the key with one scope proves more
		case strings.Contains(row.request, "/auth/"): // the login tests supply valid passwords, codes and links
			if r := x.send(row)(c.adminClient); r.status == 401 || r.status == 403 || r.status >= 500 {
				t.Errorf("%s by %s: got %d %s", row.request, name, r.status, r.body)
			}
		default:
			r := x.send(row)(c.adminClient)
			if err := x.documented(row, r); err != nil {
				t.Errorf("%s by %s: got %d %s, want the documented success: %v", row.request, name, r.status, r.body, err)
				return
			}
		}
	}
}

// checkMissingSecondFactor expects every route outside /auth to refuse an owner who lacks a required second factor.
func (x *matrix) checkMissingSecondFactor(rows []accessRow) {
	email := x.callers["owner"].get("/auth/me").text("email")
	x.op.want(200, "PUT /tenants/"+x.own+"/two-factor", totpRequired)
	owner := x.op.loggedIn(email, memberPassword)
	for _, row := range rows {
		if row.who != "public" && !strings.Contains(row.request, "/auth/") {
			owner.want(403, placeholder.ReplaceAllString(row.request, x.own), nil).has(`{"code": "totp_setup_required"}`)
		}
	}
}

func TestAdminAuthorizationMatrix(t *testing.T) {
	t.Parallel()
	x, rows := newMatrix(t), accessRows()
	x.checkCoverage(t, rows)
	for _, row := range rows {
		if row.who == "owner" {
			x.op.exec(t, "UPDATE queengate.sessions SET created_at = now()") // some need a fresh login
		}
		x.checkRefused(t, row)
		x.checkAllowed(t, row)
	}
	x.checkMissingSecondFactor(rows)
}
