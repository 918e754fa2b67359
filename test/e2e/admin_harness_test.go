package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/wire"
)

// adminClient calls a gateway with one credential. Paths outside /api, /auth and /streams are relative to the admin API.
type adminClient struct {
	*system
	t    *testing.T
	opts []callOption
}

// asOperator returns a client with the operator key of `up`.
func (s *system) asOperator(t *testing.T) adminClient {
	return adminClient{s, t, []callOption{key(s.proc.Credentials.OperatorKey)}}
}

func (a adminClient) with(opts ...callOption) adminClient {
	a.opts = slices.Concat(a.opts, opts)
	return a
}

func (a adminClient) anonymous() adminClient {
	a.opts = []callOption{func(r *http.Request) { r.Header.Del("Authorization") }, header("Origin", a.proc.Credentials.GatewayURL)}
	return a
}

// at sends the requests to another address.
func (a adminClient) at(addr string) adminClient {
	return a.with(func(r *http.Request) { r.URL.Host, r.Host = addr, addr })
}

func (a adminClient) loggedIn(email, password string) adminClient {
	a.t.Helper()
	r := a.anonymous().want(200, "POST /auth/login", m{"email": email, "password": password})
	cookie, _, _ := strings.Cut(r.header.Get("Set-Cookie"), ";")
	return a.anonymous().with(header("Cookie", cookie))
}

func (a adminClient) scoped(scopes ...string) adminClient {
	a.t.Helper()
	return a.with(key(a.want(201, "POST /operator-keys", m{"name": "scoped", "scopes": scopes}).text("key")))
}

func splitRequest(request string) (method, path string) {
	method, path, _ = strings.Cut(request, " ")
	if !strings.HasPrefix(path, "/api/") && !strings.HasPrefix(path, "/auth/") && !strings.HasPrefix(path, "/streams/") {
		path = wire.AdminPrefix + path
	}
	return method, path
}

// do sends a request given as "METHOD path".
func (a adminClient) do(request string, body any) adminReply {
	a.t.Helper()
	method, path := splitRequest(request)
	c := cluster{system: a.system, client: http.DefaultClient}
	return adminReply{c.call(a.t, method, path, body, a.opts...), a.t}
}

func (a adminClient) want(status int, request string, body any) adminReply {
	a.t.Helper()
	r := a.do(request, body)
	if r.status != status {
		a.t.Fatalf("%s %v: got %d %s, want %d", request, body, r.status, r.body, status)
	}
	return r
}

func (a adminClient) get(path string) adminReply {
	a.t.Helper()
	return a.want(200, "GET "+path, nil)
}

// newTenant creates a tenant and a cluster with the same slug, and returns a client for its queues.
func (a adminClient) newTenant() (slug string, queues adminClient) {
	a.t.Helper()
	slug = uniqueSlug()
	return slug, a.with(key(a.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local"}).text("api_key")))
}

const memberPassword = "plum trellis 48 orbit"

// newMember logs in a new user who has a role on the cluster that is named like the tenant.
func (a adminClient) newMember(tenant, role string) (email string, member adminClient) {
	a.t.Helper()
	email = uniqueSlug() + "@example.com"
	a.want(201, "POST /users", m{"email": email, "tenant": tenant, "password": memberPassword})
	a.want(200, "POST /clusters/"+tenant+"/members", m{"email": email, "role": role})
	return email, a.loggedIn(email, memberPassword)
}

func (a adminClient) pushOne(status int) adminReply {
	a.t.Helper()
	return a.want(status, "POST /api/v1/push", items("orders", "p", uniqueSlug(), 1))
}

// lastChange returns the id of the newest audit row.
func (a adminClient) lastChange() string { return a.get("/audit?limit=1").column("id")[0] }

func uniqueSlug() string { return fmt.Sprintf("n%06d", clusterSerial.Add(1)) }

type adminReply struct {
	reply
	t *testing.T
}

func (r adminReply) text(field string) string {
	s, _ := decode[m](r.t, r.body)[field].(string)
	return s
}

// column returns one field of every item of a list.
func (r adminReply) column(field string) (values []string) {
	for _, item := range decode[wire.List[m]](r.t, r.body).Items {
		values = append(values, fmt.Sprint(item[field]))
	}
	return values
}

// has checks the body against a JSON object. Objects may have further fields, unless the expected one is empty.
func (r adminReply) has(format string, args ...any) adminReply {
	r.t.Helper()
	want := decode[any](r.t, fmt.Appendf(nil, format, args...))
	if diff := cmp.Diff(want, projectOnto(want, decode[any](r.t, r.body))); diff != "" {
		r.t.Errorf("response differs (-want +got):\n%s\n%s", diff, r.body)
	}
	return r
}

// projectOnto drops the fields of got that want does not mention.
func projectOnto(want, got any) any {
	switch got := got.(type) {
	case m:
		fields, _ := want.(m)
		for name := range got {
			if field, ok := fields[name]; ok {
				got[name] = projectOnto(field, got[name])
			} else if len(fields) > 0 {
				delete(got, name)
			}
		}
	case []any:
		list, _ := want.([]any)
		for i := range min(len(list), len(got)) {
			got[i] = projectOnto(list[i], got[i])
		}
	}
	return got
}
