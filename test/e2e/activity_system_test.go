//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestActivityRanksClustersAndShowsPausedCells(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	plan := op.newPlan()
	throttled, throttledQueues := op.newTenantOn(plan)
	busy, busyQueues := op.newTenantOn(plan)
	op.want(200, "PATCH /clusters/"+throttled, `{"overrides":{"max_msgs_per_sec":0.001,"msgs_burst":1}}`)
	busyQueues.want(201, "POST /api/v1/push", items("q", "p", "t", 40))
	for _, status := range []int{201, 429, 429} {
		throttledQueues.pushOne(status)
	}
	throttledQueues.want(400, "POST /api/v1/push", `{"items":7}`)
	// Twelve more clusters were busier three hours ago, in a time zone whose hours start at half past.
	op.want(200, "PATCH /tenants/"+busy, m{"time_zone": "Asia/Kolkata"})
	op.exec(t, `SELECT queengate.create_cluster(id, 'old-' || i, $2, 'local') FROM queengate.tenants, generate_series(1, 12) i WHERE slug = $1`, busy, plan)
	op.exec(t, `SELECT queengate.add_usage('1', 1, json_agg(json_build_object('cluster', id, 'key', id, 'op', 'push',
		'minute', now() - interval '3 hours', 'n', ARRAY[100 * substr(slug, 5)::int, 0, 0, 0, 0, 0, 0, 0, 0])))
		FROM queengate.clusters WHERE slug LIKE 'old-%'`)

	activity := func(window string) wire.Activity {
		return decode[wire.Activity](t, op.get("/activity?window="+window).body)
	}
	testkit.Eventually(t, time.Minute, "storage samples", func() bool { return len(activity("5m").ByStorage) == 2 })
	op.get("/activity").has(`{
		"by_traffic": [{"cluster":%[1]q,"requests":1,"messages_stored":40}, {"cluster":%[2]q}],
		"by_storage": [{"cluster":%[1]q}, {"cluster":%[2]q}],
		"by_refusals": [{"cluster":%[2]q,"tenant":%[2]q,"plan":%[3]q,"refusals":3,"cause":{"code":"rate_limited","limit":"msgs"}}],
		"cells": [{"cell":"local","requests":2,"refusals":3,"messages_stored":41}]}`, busy, throttled, plan)
	if top := activity("1h").ByTraffic; len(top) != 2 {
		t.Errorf("last hour: got %+v, want two clusters", top)
	}
	if day := activity("24h"); len(day.ByTraffic) != 10 || day.ByTraffic[0].Cluster != "old-12" || day.Cells[0].Requests != 7802 {
		t.Errorf("last day: got %+v, want the top ten, and all clusters in the cell's sum", day)
	}
	for window, step := range map[string]time.Duration{"5m": time.Minute, "1h": time.Minute, "24h": time.Hour} {
		got := activity(window + "&points=true")
		var requests, refusals int64
		next := got.From
		for _, p := range got.Points {
			if !p.At.Equal(next) {
				t.Fatalf("%s: got a point at %v, want one at %v", window, p.At, next)
			}
			requests += p.Requests
			refusals += p.Refusals
			next = next.Add(step)
		}
		if requests != got.Cells[0].Requests || refusals != 3 || !next.Equal(got.To.Truncate(step).Add(step)) {
			t.Errorf("%s: the points end at %v with %d requests and %d refusals, unlike the totals of %+v", window, next, requests, refusals, got)
		}
	}
	op.want(400, "GET /activity?window=7d", nil).has(`{"field":"window"}`)

	op.want(201, "POST /cells", m{"slug": "unreachable", "base_url": op.proc.Credentials.OpsURL}) // not a broker
	op.want(200, "PUT /cells/local/maintenance", `{"pop":true}`)
	testkit.Eventually(t, time.Minute, "the pause and the new cell", func() bool {
		cells := activity("5m").Cells
		return len(cells) == 2 && cells[0].Maintenance != nil && *cells[0].Maintenance.Pop && cells[1].Maintenance == nil
	})
	busyQueues.get("/api/console/maintenance").has(`{"pop":true,"push":false}`)
}
