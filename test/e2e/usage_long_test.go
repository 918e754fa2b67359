//go:build long

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/wire"
)

// traffic sends new, duplicate, large and invalid pushes and a pop through every gateway, and notes the responses.
func (u *usageTotals) traffic(f *fleet) {
	for n := range f.gateways {
		send := func(method, path string, body any) []byte {
			r, err := f.call(f.t.Context(), n, method, path, body)
			if err != nil || r.status >= 500 {
				f.t.Fatalf("%s: %v %d %s", path, err, r.status, r.body)
			}
			if r.status >= 400 {
				u.refusals++
				return nil
			}
			if text, _ := json.Marshal(body); body != nil {
				u.bytesIn += int64(len(text))
			}
			u.requests, u.bytesOut = u.requests+1, u.bytesOut+int64(len(r.body))
			return r.body
		}
		prefix := uuid.NewString()
		for _, body := range []m{items("q", "p", prefix, 3), items("q", "p", prefix, 400), {"items": 7}} {
			results := send("POST", "/api/v1/push", body)
			u.stored += int64(bytes.Count(results, []byte(`"queued"`)) + bytes.Count(results, []byte(`"buffered"`)))
		}
		u.delivered += int64(bytes.Count(send("GET", "/api/v1/pop/queue/q?batch=390&autoAck=true&wait=true", nil), []byte(`"transactionId"`)))
	}
	u.quota = u.stored
}

func TestUsageEqualsTheClientsLedgerThroughKillsAndAnOutage(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	ctx, database := t.Context(), pgtest.NewServer(t, nil)
	f := startFleet(t, 1, stack.Options{ControlDSN: database.DSN()})
	f.addGateway()
	operatorKey := "qa_" + uuid.NewString()
	_, err := f.db.Exec(ctx, "SELECT queengate.issue_operator_key('billing', sha256($1), 'billing0', '{usage}')", []byte(operatorKey))
	noError(t, err)
	api, err := control.New(control.Options{URL: "http://" + f.gateways[0].Addr, Key: operatorKey})
	noError(t, err)
	restart := func(gateways ...*stack.Server) {
		for _, g := range gateways {
			g.Kill()
			f.start(g)
		}
	}
	var want usageTotals
	want.traffic(f)
	restart(f.gateways[0])
	exported, err := control.Collect(api.ExportUsage(ctx, nil))
	noError(t, err)

	// Kill all gateways while their flushes wait for a lock. Those statements may still commit, beside their repeats.
	lock, err := f.db.Begin(ctx)
	noError(t, err)
	defer func() { _ = lock.Rollback(ctx) }() // fails if the transaction has already ended
	_, err = lock.Exec(ctx, "LOCK queengate.usage_pending")
	noError(t, err)
	want.traffic(f)
	testkit.Eventually(t, time.Minute, "a flush to block", func() bool {
		return database.Ask("SELECT count(*)::text FROM pg_locks WHERE NOT granted AND mode = 'RowExclusiveLock' AND relation = 'queengate.usage_pending'::regclass") != "0"
	})
	for _, g := range f.gateways {
		g.Kill()
	}
	noError(t, lock.Rollback(ctx))
	restart(f.gateways...)

	// A quota added in mid-month must not count earlier usage twice.
	want.traffic(f)
	_, err = f.db.Exec(ctx, `SELECT queengate.set_limit_override($1::uuid, $2::jsonb || '{"monthly_msgs_quota":1000000}')`, f.cluster, unlimited)
	noError(t, err)
	want.traffic(f)

	database.Stop()
	want.traffic(f)
	restart(f.gateways[1])
	want.traffic(f)
	f.gateways[2].Kill()
	load := steady.Start(t, func() error {
		body := items("load", "p", uuid.NewString(), 1)
		r, err := f.call(ctx, 0, "POST", "/api/v1/push", body)
		if err != nil || r.status != 201 {
			return fmt.Errorf("push: %d %s, %v", r.status, r.body, err)
		}
		text, err := json.Marshal(body)
		want.requests, want.stored, want.quota = want.requests+1, want.stored+1, want.quota+1
		want.bytesIn, want.bytesOut = want.bytesIn+int64(len(text)), want.bytesOut+int64(len(r.body))
		return err
	})
	database.Start()
	f.start(f.gateways[2])

	for _, g := range f.gateways { // a report makes its gateway flush
		at, _ := control.New(control.Options{URL: "http://" + g.Addr, Key: operatorKey})
		_, _ = at.UsageCSV(ctx, nil)
	}
	testkit.Eventually(t, time.Minute, "saved usage to catch up with the load", func() bool {
		var sent int64
		load.Between(func() { sent = want.requests })
		rows, _ := control.Collect(api.Usage(ctx, control.Filter{"group": "month"}))
		return sumUsage(rows).requests >= sent
	})
	load.FinishWithoutFailures()
	for _, group := range []string{"minute", "hour", "day", "month"} {
		var got usageTotals
		testkit.Eventually(t, time.Minute, "all requests to be reported", func() bool {
			rows, _ := control.Collect(api.Usage(ctx, control.Filter{"group": group, "by": "key,op", "limit": "2"}))
			got = sumUsage(rows)
			return got.requests >= want.requests
		})
		if got != want {
			t.Errorf("by %s: got %+v, want %+v", group, got, want)
		}
	}
	if got := database.Ask("SELECT sum(messages)::text FROM queengate.usage_months"); got != fmt.Sprint(want.quota) {
		t.Errorf("the monthly quota counts %s messages, the bill %d", got, want.quota)
	}
	var all []wire.UsageRow
	testkit.Eventually(t, time.Minute, "the export to add up", func() bool {
		database.Exec("DELETE FROM queengate.leases WHERE task = 'usage_export'") // as if a minute had passed
		all, _ = control.Collect(api.ExportUsage(ctx, control.Filter{"limit": "2"}))
		return sumUsage(all) == want
	})
	rest, err := control.Collect(api.ExportUsage(ctx, control.Filter{"after_id": fmt.Sprint(all[0].ID), "cluster": "orders"}))
	if noError(t, err); !slices.Equal(all[:len(exported)], exported) || rest[0] != all[1] {
		t.Errorf("exported records changed: first %+v, then %+v, after the first id %+v", exported, all, rest)
	}
}
