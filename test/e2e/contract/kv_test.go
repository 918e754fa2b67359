package contract

import (
	"testing"

	"github.com/google/uuid"
)

func (s *service) kvResults(t *testing.T, path string, ops ...any) []m {
	t.Helper()
	results := decode[struct{ Results []m }](t, s.do("POST", path, text(t, m{"operations": ops})).want(t, 200)).Results
	if len(results) != len(ops) {
		t.Fatalf("%d operations have the results %v", len(ops), results)
	}
	return results
}

func testKV(t *testing.T, s *service) {
	has(t, decode[m](t, s.do("PUT", "/api/v1/kv/n/k", `{"value":null,"ttlSeconds":600}`).want(t, 200)), "applied", "key", "value", "version")
	r := s.kvResults(t, "/api/v1/kv", m{"op": "putIfAbsent", "ns": "n", "key": "k", "value": 1, "forever": true}, m{"op": "get", "ns": "n", "key": "k"})
	if r[0]["applied"] != false || r[1]["found"] != true || r[0]["version"] != r[1]["version"] {
		t.Error(r)
	}
}

func testRowLocks(t *testing.T, s *service) {
	lock := s.kvResults(t, "/api/v1/locks", m{"op": "acquire", "name": "job", "ttlSeconds": 600}, m{"op": "get", "name": "job"})[0]
	check := s.kvResults(t, "/api/v1/kv", lock["guard"])[0]
	if _, hasValue := check["value"]; hasValue || check["applied"] != true || check["version"] != lock["token"] {
		t.Errorf("lock %v, check %v", lock, check)
	}
}

func (d *document) talkKV(tenant uuid.UUID) {
	unmet := []m{{"op": "check", "ns": "n", "key": "k", "expect": 0, "required": true}}
	lists := []m{{"op": "getMany", "ns": "n", "keys": []string{"k", "x"}}, {"op": "getPrefix", "ns": "n", "prefix": "k"}}
	acquire := m{"op": "acquire", "name": "job", "ttlSeconds": 600}
	d.ask(tenant, "PUT", "/api/v1/kv/n/k", m{"value": 1, "ttlSeconds": 600}, 200)
	d.ask(tenant, "GET", "/api/v1/kv/n/k", nil, 200)
	d.ask(tenant, "POST", "/api/v1/kv", m{"operations": lists}, 200)
	d.ask(tenant, "POST", "/api/v1/kv", m{"operations": unmet}, 200)
	d.ask(tenant, "POST", "/api/v1/transaction", m{"operations": []m{}, "kv": unmet}, 200)
	d.ask(tenant, "POST", "/api/v1/locks", m{"operations": []m{acquire, acquire, {"op": "get", "name": "job"}}}, 200)
	d.ask(tenant, "GET", "/api/v1/resources/kv/namespaces", nil, 200)
	d.ask(tenant, "POST", "/api/v1/resources/kv/list", m{"namespace": "n"}, 200)
	d.ask(tenant, "DELETE", "/api/v1/kv/n/k", nil, 200)
}
