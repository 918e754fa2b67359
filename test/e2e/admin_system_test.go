//go:build system

package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestAdminConsoleIsBounded(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	op.exec(t, `SELECT queengate.issue_api_key(id, 'k', sha256(n::text::bytea), NULL, '{read}')
		FROM queengate.clusters, generate_series(3, 1000) n WHERE slug = $1`, slug)
	admin.want(201, "POST /api/console/keys", `{"name":"the thousandth","scopes":["read"]}`)
	admin.want(409, "POST /api/console/keys", `{"name":"one more","scopes":["read"]}`)

	const issuer = "/api/console/issuers/ci"
	admin.want(200, "PUT "+issuer, `{"issuer":"https://id.invalid","audience":"q","rules":[]}`)
	op.exec(t, `INSERT INTO queengate.token_cutoffs (tenant_id, issuer_id, subject, not_before)
		SELECT tenant_id, id, n, now() FROM queengate.issuers, generate_series(2, 10000) n`)
	admin.want(200, "POST "+issuer+"/revoke", `{"jti":"last","expires_at":"2999-01-01T00:00:00Z"}`)
	admin.want(409, "POST "+issuer+"/revoke", `{"subject":"one more"}`)
	admin.want(200, "POST "+issuer+"/revoke", nil)

	for sent := 0; admin.do("POST /api/console/keys", nil).status != 429; sent++ {
		if sent == 2000 {
			t.Fatal("the user is never throttled")
		}
	}
	_, colleague := op.newMember(slug, "viewer")
	colleague.get("/api/console/overview")
}

func TestAdminPlacementAndBrokers(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op, unused := s.asOperator(t), "http://"+testkit.FreeAddr(t)
	slug, queues := op.newTenant()
	place := func(status int) adminReply {
		return op.want(status, "POST /clusters", m{"tenant": slug, "slug": uniqueSlug(), "plan": "dedicated-s"})
	}
	place(409).has(`{"field":"cell"}`)
	op.want(201, "POST /cells", m{"slug": "0-misnamed", "base_url": s.proc.Credentials.BrokerURL, "class": "dedicated"})
	if text := place(503).text("error"); !strings.Contains(text, `broker.cell is "local"`) {
		t.Errorf("the error does not name the mismatch: %s", text)
	}
	op.want(201, "POST /cells", m{"slug": "0-dead", "base_url": unused, "class": "dedicated"})
	hung := make(chan struct{})
	ready := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/system/maintenance" {
			hung <- struct{}{}
			<-hung
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer ready.Close()
	for cell, capacity := range map[string]int{"a": 1000, "b": 2500} {
		op.want(201, "POST /cells", m{"slug": cell, "base_url": ready.URL, "class": "dedicated", "capacity_msgs_per_sec": capacity})
	}
	for _, cell := range []string{"a", "b", "b", "b", "a"} {
		place(201).has(`{"cell":%q}`, cell)
	}
	op.want(200, "PATCH /cells/b", `{"status":"draining","region":"eu"}`).has(`{"clusters":3,"committed_msgs_per_sec":1800,"region":"eu"}`)
	place(201).has(`{"cell":"a"}`)

	// A write that waits for a cell does not hold the write lock.
	var pausing sync.WaitGroup
	pausing.Go(func() { op.want(503, "PUT /cells/a/maintenance", `{"push":true}`) })
	<-hung
	if _, err := s.db.Exec(t.Context(), "SET LOCAL lock_timeout = '1s'; SELECT queengate.lock_changes()"); err != nil {
		t.Errorf("the write lock: %v", err)
	}
	pausing.Wait()
	close(hung)

	other := "http://" + testkit.FreeAddr(t)
	op.want(200, "POST /cells/a/brokers", m{"url": other}).has(`{"base_url":%q}`, ready.URL+","+other)
	op.want(200, "DELETE /cells/a/brokers?url="+ready.URL, nil).has(`{"base_url":%q}`, other)
	op.want(409, "DELETE /cells/a/brokers?url="+other, nil)
	op.get("/cells/0-dead/brokers").has(`{"items":[{"state":"down","spool_pending":null}]}`)
	op.want(503, "GET /cells/0-dead/maintenance", nil)

	queues.awaitPush(201)
	op.want(200, "PUT /cells/local/maintenance", `{"push":true}`).has(`{"push":true,"pop":false}`)
	queues.pushOne(201).has(`[{"status":"buffered"}]`)
	queues.want(503, "POST /api/v1/push?spool=false", `{"items":[{"queue":"q","payload":1}]}`).has(`{"code":"maintenance","outcome":"none"}`)
	op.get("/cells/local/brokers").has(`{"items":[{"state":"ready","spool_pending":1}]}`)
	op.want(200, "PUT /cells/local/maintenance", `{"push":false,"pop":true}`).has(`{"push":false,"pop":true}`)
	op.get("/audit?limit=1").has(`{"items":[{"action":"cell_maintenance_set","meta":{"pop":true}}]}`)
	op.get("/status").has(`{"cells":5,"redis":{"state":"not_configured"}}`)
}

func TestAdminDeletionJobs(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Env: []string{"QUEENGATE_GATEWAY_WIPE_SETTLE=0s"}})
	op := s.asOperator(t)
	for _, kind := range []string{"tenant", "cluster"} {
		slug, queues := op.newTenant()
		queues.awaitPush(201)
		path, once := "/"+kind+"s/"+slug, op.with(header("Idempotency-Key", kind))
		id := once.want(202, "DELETE "+path, nil).
			has(`{"kind":"delete_%s","state":"running","progress":0,"clusters":[{"cluster":%q,"state":"waiting"}]}`, kind, slug).text("id")
		testkit.Eventually(t, time.Minute, "the job to finish", func() bool { return op.get("/jobs/"+id).text("state") == "done" })
		op.get("/jobs/"+id).has(`{"target":%q,"progress":1,"bytes_removed":%d,"clusters":[]}`, slug, len(`{"n":0}`))
		op.want(404, "GET "+path, nil)
		once.want(202, "DELETE "+path, nil)
	}

	op.want(201, "POST /tenants", `{"slug":"empty"}`)
	op.want(202, "DELETE /tenants/empty", nil).has(`{"state":"done"}`)

	op.want(201, "POST /cells", m{"slug": "lost", "base_url": "http://" + testkit.FreeAddr(t)})
	id := op.want(200, "POST /bootstrap", `{"tenant_slug":"stuck","cell":"lost"}`).text("tenant_id")
	op.want(202, "DELETE /tenants/stuck", nil)
	op.want(409, "PUT /tenants/stuck/status", `{"status":"active"}`)
	op.get("/jobs?state=running").has(`{"items":[{"target":"stuck"}]}`)
	testkit.Eventually(t, time.Minute, "the job to report why it is stuck", func() bool {
		return decode[wire.Job](t, op.get("/jobs/"+id).body).Clusters[0].Failure != ""
	})
	op.want(202, "DELETE /tenants/stuck?force=true", nil).has(`{"state":"done"}`)
	op.get("/audit?limit=1&tenant=" + id).has(`{"items":[{"action":"tenant_deleted"}]}`)
}

func TestAdminPrivateListener(t *testing.T) {
	t.Parallel()
	addr := testkit.FreeAddr(t)
	s := start(t, stack.Options{Args: []string{"--admin", addr}})
	public := s.asOperator(t)
	public.want(404, "GET /plans", nil)
	public.with(host(addr)).want(404, "GET /plans", nil)
	public.at(addr).with(host("admin.internal")).get("/plans")
	public.anonymous().at(addr).want(401, "GET /plans", nil)
	public.with(key(s.proc.Credentials.APIKey)).at(addr).pushOne(201)
}

func TestAdminKeyLifecycle(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	keys := "/clusters/" + slug + "/keys"
	create := func(fields string) adminReply {
		return op.want(201, "POST "+keys, `{"name":"app","scopes":["produce"],`+fields+`}`)
	}
	using := func(r adminReply) adminClient { return op.with(key(r.text("key"))) }

	using(create(`"allowed_cidrs":["192.0.2.0/24"]`)).awaitPush(403)
	using(create(`"not_before":"2999-01-01T00:00:00Z"`).has(`{"status":"pending"}`)).pushOne(401)
	first := create(`"allowed_cidrs":["127.0.0.1"],"limits":{"max_req_per_sec":500}`)
	second := op.want(201, "POST "+keys+"/"+first.text("public_id")+"/rotate", nil).
		has(`{"rotated_from":%q,"allowed_cidrs":["127.0.0.1/32"],"limits":{"max_req_per_sec":500}}`, first.text("id"))
	third := op.want(201, "POST "+keys+"/"+second.text("id")+"/rotate", `{"overlap_s":0}`)
	using(second).awaitPush(401)
	using(third).awaitPush(201)
	using(first).pushOne(201)

	op.want(200, "PATCH "+keys+"/"+third.text("id"), `{"limits":{"max_req_per_sec":0.001,"req_burst":1}}`)
	using(third).awaitPush(429)
	op.want(200, "DELETE "+keys+"/"+third.text("id"), nil)
	using(third).awaitPush(401)
	op.get(keys+"?status=revoked").has(`{"items":[{"id":%q}]}`, third.text("id"))
	if list := op.get(keys); strings.Contains(string(list.body), "qk_") {
		t.Errorf("the list holds a secret: %s", list.body)
	}
	testkit.Eventually(t, time.Minute, "the key's use to be recorded", func() bool {
		return op.get(keys+"/"+first.text("id")).text("last_used_at") != ""
	})
}
