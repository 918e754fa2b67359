//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestARedriveIsBilledOnceThroughKills(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	f := startFleet(t, 1, stack.Options{Redis: true})
	ctx, operatorKey := t.Context(), "qa_"+uniqueSlug()+"-billing-0123456789abcdef0123456789"
	_, err := f.db.Exec(ctx, "SELECT queengate.issue_operator_key('billing', sha256($1), 'billing0', '{usage}')", []byte(operatorKey))
	noError(t, err)
	_, err = f.db.Exec(ctx, `SELECT queengate.set_limit_override($1::uuid, $2::jsonb || '{"monthly_msgs_quota":80,"max_payload_bytes":50}')`, f.cluster, unlimited)
	noError(t, err)
	call := func(gateway, status int, method, path string, body any) []byte {
		t.Helper()
		r, err := f.call(ctx, gateway, method, path, body)
		if err != nil || r.status != status {
			t.Fatalf("%s %s: %d %s, error %v", method, path, r.status, r.body, err)
		}
		return r.body
	}
	for gateway := range f.gateways {
		testkit.Eventually(t, time.Minute, "the limits to apply", func() bool {
			r, _ := f.call(ctx, gateway, "POST", "/api/v1/ephemeral/push", ephemeralPush("e", 51))
			return r.status == 413
		})
	}
	call(0, 201, "POST", "/api/v1/push", items("q", "p", "a", 40))
	for range 40 {
		call(0, 200, "POST", "/api/v1/ack", ackOf(decode[popAnswer](t, call(0, 200, "GET", "/api/v1/pop/queue/q?batch=1&wait=true", nil)).Messages[0], "dlq"))
	}
	id := decode[redriveState](t, call(0, 202, "POST", "/api/v1/dlq/redrive", m{"queue": "q", "rate": 8})).ID
	call(1, 403, "POST", "/api/v1/push", items("other", "p", "a", 1)) // the other gateway finds the reservation in Redis

	count := func(sql string) (n int) {
		noError(t, f.db.QueryRow(ctx, sql).Scan(&n))
		return n
	}
	testkit.Eventually(t, time.Minute, "a part to be billed", func() bool { return count("SELECT billed FROM queen.redrives") > 0 })
	for _, p := range append(f.brokers[:len(f.brokers):len(f.brokers)], f.gateways[0]) {
		p.Kill()
	}
	// As if the claim had expired and the last confirmation had been lost.
	_, err = f.db.Exec(ctx, "UPDATE queen.redrives SET lease_until = NULL, billed = 0")
	noError(t, err)
	for _, p := range append(f.brokers[:len(f.brokers):len(f.brokers)], f.gateways[0]) {
		f.start(p)
	}
	testkit.Eventually(t, time.Minute, "the redrive to end and be billed", func() bool {
		_, _ = f.call(ctx, 0, "GET", "/api/v1/dlq/redrive/"+id, nil)
		return count("SELECT count(*) FROM queen.redrives WHERE state = 'done' AND billing_key IS NULL") == 1
	})
	api, err := control.New(control.Options{URL: "http://" + f.gateways[0].Addr, Key: operatorKey})
	noError(t, err)
	rows, err := control.Collect(api.Usage(ctx, control.Filter{"group": "month", "op": "replay", "by": "key"}))
	if noError(t, err); len(rows) != 1 || rows[0].Key == "" || rows[0].Stored != 40 || rows[0].QuotaMessages != 40 {
		t.Errorf("the bill is %+v, want 40 messages for the key", rows)
	}
	testkit.Eventually(t, time.Minute, "the month to count 80", func() bool { return count("SELECT sum(messages) FROM queengate.usage_months") == 80 })
}
