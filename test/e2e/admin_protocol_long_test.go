//go:build long

package e2e

import (
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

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

	const create, body = "POST /clusters/orders/keys", `{"name":"only-once","scopes":["read"]}`
	once := header("Idempotency-Key", "deploy-1")
	op.with(once).want(400, create, `{"name":"only-once","scopes":["read"],"limits":{"speed":1}}`) // a failure does not use up the key
	statuses, secrets := race(op.with(once), create, body)
	if statuses[201] != 8 || len(secrets) != 1 || secrets[""] > 0 {
		t.Errorf("repeats: statuses %v with %d secrets, want the same secret for all", statuses, len(secrets))
	}
	op.get("/clusters/orders/keys?q=only-once").has(`{"items":[{"name":"only-once"}]}`)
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
