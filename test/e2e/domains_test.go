//go:build system

package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/dnstest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestCustomDomainBelongsToWhoeverControlsItsDNS(t *testing.T) {
	t.Parallel()
	dns := dnstest.New(t)
	s := start(t, stack.Options{Env: []string{
		"QUEENGATE_ACME_RESOLVERS=" + dns.Server, "QUEENGATE_GATEWAY_DOMAINS=queues.example", "QUEENGATE_GATEWAY_SHARED_HOSTS=127.0.0.1,app.example",
	}})
	owner, other := s.newCluster(t, "{}"), s.newCluster(t, "{}")
	call := func(c *cluster, method, path string, body any, want int) wire.Domain {
		t.Helper()
		r := c.call(t, method, wire.AdminPrefix+"/clusters/"+c.slug+"/domains"+path, body, key(s.proc.Credentials.OperatorKey))
		if r.status != want {
			t.Fatalf("%s %s %v: got %d %s, want %d", method, path, body, r.status, r.body, want)
		}
		return decode[wire.Domain](t, r.body)
	}
	routes := func(c *cluster, want int) {
		t.Helper()
		testkit.Eventually(t, time.Minute, http.StatusText(want), func() bool {
			return c.call(t, "GET", "/api/v1/resources/queues", nil, host("shop.example")).status == want
		})
	}

	for _, name := range []string{
		"", "shop", "*.shop.example", "https://shop.example", "shop.example:443", "10.0.0.1", "a..example", "a b.example", "a.example\n",
		strings.Repeat("a.", 120) + "example", "queues.example", "x.Queues.example", "app.example", "demo.localhost",
	} {
		call(owner, "POST", "", m{"name": name}, 400)
	}
	if d := call(owner, "POST", "", m{"name": "Bücher.example."}, 201); d.Name != "xn--bcher-kva.example" || d.Target != owner.slug+".queues.example" {
		t.Errorf("got %+v", d)
	}

	t.Log("an earlier claim neither blocks the owner nor profits from the owner's record")
	claim, domain := call(other, "POST", "", m{"name": "shop.example"}, 201), call(owner, "POST", "", m{"name": "shop.example"}, 201)
	call(owner, "POST", "/shop.example/verify", nil, 409)
	routes(owner, 421)
	dns.AddTXT(t, domain.TXTName, domain.TXTValue)
	call(other, "POST", "/shop.example/verify", nil, 409)
	call(owner, "POST", "/shop.example/verify", nil, 200)
	routes(owner, 200)
	routes(other, 403)
	for _, path := range []string{"/dashboard", "/auth/me", "/api/console/overview"} {
		if r := owner.call(t, "GET", path, nil, host("shop.example")); r.status != http.StatusNotFound {
			t.Errorf("%s on a custom domain: got %d, want 404", path, r.status)
		}
	}
	if r := owner.call(t, "GET", "/docs/", nil, host("shop.example")); !strings.Contains(string(r.body), "<title>Queengate") {
		t.Errorf("a custom domain does not serve the manual: %d %s", r.status, r.body)
	}

	t.Log("only the owner sees the certificate")
	s.exec(t, `INSERT INTO queengate.certificates (name, cluster_id, due_at, ca) VALUES ('shop.example', $1, now(), '')`, owner.id)
	for status, values := range map[string]string{"verified": "NULL, 0", "active": "'2999-01-01', 0", "failing": "'2999-01-01', 1", "expired": "'epoch', 1"} {
		s.exec(t, `UPDATE queengate.certificates SET (not_after, failures) = (`+values+`)`)
		if d := call(owner, "GET", "/shop.example", nil, 200); d.Status != status || (d.ExpiresAt == nil) != (status == "verified") {
			t.Errorf("got %+v, want %s", d, status)
		}
		if d := call(other, "GET", "/shop.example", nil, 200); d.Status != "pending" || d.ExpiresAt != nil {
			t.Errorf("the other tenant sees %+v", d)
		}
	}

	t.Log("the domain changes hands, and the old record cannot take it back")
	dns.AddTXT(t, claim.TXTName, claim.TXTValue)
	call(other, "POST", "/shop.example/verify", nil, 200)
	call(owner, "POST", "", m{"name": "shop.example"}, 201)
	call(owner, "POST", "/shop.example/verify", nil, 409)
	call(owner, "DELETE", "/shop.example", nil, 200)
	routes(other, 200)

	s.exec(t, `SELECT queengate.add_domain($1, 'd' || n || '.example') FROM generate_series(2, 20) n`, other.id)
	call(other, "POST", "", m{"name": "one-too-many.example"}, 409)

	s.exec(t, `SELECT queengate.delete_tenant(id, true) FROM queengate.tenants WHERE slug = $1`, other.slug)
	routes(owner, 421)
	var left int
	if err := s.db.QueryRow(t.Context(), `SELECT count(*) FROM queengate.certificates`).Scan(&left); err != nil || left != 0 {
		t.Errorf("certificates after deleting the tenant: got %d, %v", left, err)
	}
}
