//go:build compat

package e2e

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/pquerna/otp/totp"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/dnstest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// upgradable starts a release on an empty database. upgrade kills it and starts today's program in its place, behind the
// same pointer.
func upgradable(t *testing.T, rel release, env []string, args ...string) (s *system, upgrade func()) {
	s = start(t, stack.Options{Binary: rel.server(), DSN: pgtest.DSN(t), Env: append(env, releaseEncryptionKey), Args: args})
	return s, func() {
		s.proc.Kill()
		today := s.stack.Options
		today.Binary = stack.Binary(t)
		*s = *start(t, today)
	}
}

func TestReleasedStateOpens(t *testing.T) { forReleases(t, 2, releasedStateOpens) }

func releasedStateOpens(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil)
	q := s.newStreamQuery(t, "")
	c := q.cluster
	q.post(200, "cycle", setState("kept")).has(`{"success":true}`)
	q.want(200, "PUT /api/v1/kv/n/forever", m{"value": m{"a": 1}, "forever": true})
	q.want(200, "PUT /api/v1/kv/n/expiring", m{"value": "ü", "ttlSeconds": 3600})
	lock := m{"op": "acquire", "name": "report", "owner": "first", "ttlSeconds": 3600}
	q.want(200, "POST /api/v1/locks", m{"operations": []m{lock}}).shows(t, 200, `"acquired":true`)
	q.want(200, "POST /api/v1/configure", m{"queue": "later", "options": m{"encryptionEnabled": true}})
	q.want(200, "POST "+timersPath, []m{timerIn(time.Hour, "later", "reminder")})
	c.push(t, m{"items": []m{{"queue": "tagged", "payload": 1, "headers": m{"a": "b"}}}})
	read := func() []any {
		return []any{
			decode[any](t, q.post(200, "state/get", m{}).body), decode[any](t, q.get("/api/v1/kv/n/forever").body),
			decode[any](t, q.get("/api/v1/kv/n/expiring").body), decode[any](t, q.get(timersPath+"/later/reminder").body),
		}
	}
	before := read()

	upgrade()
	if diff := cmp.Diff(before, projectOnto(before, read())); diff != "" {
		t.Errorf("stream state, keys and timer (-before +after):\n%s", diff)
	}
	lock["owner"] = "second"
	q.want(200, "POST /api/v1/locks", m{"operations": []m{lock}}).shows(t, 200, `"acquired":false`)
	q.get("/api/v1/pop/queue/tagged").shows(t, 200, `"headers":{"a":"b"}`)
	c.exec(t, `UPDATE queen.timers SET deliver_at = now()`)
	q.get("/api/v1/pop/queue/later?wait=true&timeout=50000").shows(t, 200, `"transactionId":"reminder"`, `"data":1111111111`)
}

func TestReleasedLoginsWork(t *testing.T) { forReleases(t, 2, releasedLoginsWork) }

func releasedLoginsWork(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, []string{"QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32"}, "--http", testkit.FreeAddr(t))
	op := s.asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	invitation := admin.invite("invited@example.com")
	const decomposed = "cafe\u0301 trellis 48 orbit"
	addresses := []string{"Kim@Example.com", "kim@bücher.example", "Élodie@example.com"}
	for _, email := range addresses {
		op.want(201, "POST /users", m{"email": email, "tenant": slug, "password": decomposed})
	}
	email, member := op.newMember(slug, "viewer")
	seed := member.want(200, "POST /auth/totp/setup", m{"password": memberPassword}).text("secret")
	code := func(at time.Time) string {
		code, err := totp.GenerateCode(seed, at)
		noError(t, err)
		return code
	}
	member.want(200, "POST /auth/totp/enable", m{"code": code(time.Now())})
	mux, events := http.NewServeMux(), make(chan string, 100)
	receiver := httptest.NewServer(mux)
	defer receiver.Close()
	mux.Handle("/", receiveWebhooks(t, op.want(201, "POST /clusters/"+slug+"/webhooks", m{"url": receiver.URL}).text("secret"), events))

	upgrade()
	admin.bearer(slug).awaitStatus(200, listQueues)
	op.operatorSession().get("/tenants")
	op.useLink(200, "invite", invitation)
	testkit.Eventually(t, time.Minute, "encrypted TOTP secrets and normalized addresses", func() bool {
		var left int
		noError(t, op.db.QueryRow(t.Context(), `SELECT count(*) FROM queengate.users u WHERE strpos(u::text, $1) > 0 OR email ~ 'ü|É'`, seed).Scan(&left))
		return left == 0
	})
	for _, email := range append(addresses, "kim@xn--bcher-kva.example", "élodie@example.com") {
		op.loggedIn(email, decomposed)
	}
	op.tryLogin(401, email, memberPassword).has(`{"code":"totp_required"}`)
	op.anonymous().want(200, "POST /auth/login", m{"email": email, "password": memberPassword, "code": code(time.Now().Add(30 * time.Second))})
	op.want(200, "PUT /clusters/"+slug+"/status", m{"status": "push_blocked"})
	testkit.Eventually(t, time.Minute, "an event signed with the stored secret", func() bool { return len(events) > 0 })
}

func TestReleasedUsageIsKept(t *testing.T) { forReleases(t, 2, releasedUsageIsKept) }

func releasedUsageIsKept(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil, "--http", testkit.FreeAddr(t))
	c := s.newCluster(t, "")
	api, err := control.New(control.Options{URL: s.proc.Credentials.GatewayURL, Key: s.proc.Credentials.OperatorKey})
	noError(t, err)
	export := func(stored int64) (rows []wire.UsageRow) {
		testkit.Eventually(t, time.Minute, "the export to add up", func() bool {
			s.exec(t, "DELETE FROM queengate.leases WHERE task = 'usage_export'") // as if a minute had passed
			rows, _ = control.Collect(api.ExportUsage(t.Context(), control.Filter{"cluster": c.slug}))
			return sumUsage(rows).stored == stored
		})
		return rows
	}
	c.push(t, items("q", "p", "exported", 3))
	before := export(3)
	c.push(t, items("q", "p", "only in the journal", 4))

	upgrade()
	var tenant uuid.UUID // the release did not export it
	noError(t, c.db.QueryRow(t.Context(), "SELECT tenant_id FROM queengate.clusters WHERE slug = $1", c.slug).Scan(&tenant))
	for i := range before {
		before[i].TenantID = tenant
	}
	if diff := cmp.Diff(before, export(7)[:len(before)]); diff != "" {
		t.Errorf("exported records (-before +after):\n%s", diff)
	}
	report, err := control.Collect(api.Usage(t.Context(), control.Filter{"cluster": c.slug, "group": "month"}))
	if noError(t, err); sumUsage(report).stored != 7 {
		t.Errorf("got %+v, want 7 stored messages", report)
	}
}

func TestReleasedCertificatesAreServed(t *testing.T) {
	forReleases(t, 2, releasedCertificatesAreServed)
}

func releasedCertificatesAreServed(t *testing.T, rel release) {
	plain := testkit.FreeAddr(t)
	f := &acmeFleet{fleet: &fleet{t: t}, dns: dnstest.New(t), secure: []string{testkit.FreeAddr(t)}}
	f.port80, f.port443 = newBalancer(t, plain), newBalancer(t, f.secure...)
	s, upgrade := upgradable(t, rel, append(f.acmeSettings(f.startPebble()), "QUEENGATE_ACME_CHALLENGES=http-01"), "--http", plain, "--https", f.secure[0])
	before := f.await(demoHost, nil)

	upgrade()
	if !f.await(demoHost, nil).Equal(before) {
		t.Error("the stored certificate was replaced")
	}
	s.asOperator(t).want(200, "POST /bootstrap", m{"tenant_slug": "second", "cell": "local"})
	f.await("second.queues.example", nil)
	f.wantOrders(2) // from the stored account
}
