package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestALimitsHistoryShowsRefusalsAndItsSuggestionEndsThem(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	plan := op.newPlan()
	op.want(200, "PATCH /plans/"+plan, `{"limits":{"max_msgs_per_sec":2,"max_parked_pops":0}}`)
	slug, queues := op.newTenantOn(plan)
	_, neighbour := op.newTenantOn(plan)
	awaitPeak := func(a adminClient, path string, peak int64) (r adminReply) {
		t.Helper()
		testkit.Eventually(t, testkit.Patience, "the demand in "+path, func() bool {
			r = a.get(path)
			return slices.ContainsFunc(decode[wire.LimitHistory](t, r.body).Points, func(p wire.LimitPoint) bool { return p.Peak == peak })
		})
		return r
	}

	queues.want(413, "POST /api/v1/push", items("q", "p", "t", 9))
	const values = `{"limit":"msgs","allowed":2,"burst":4,"step_seconds":%d,"suggested":{"rate":2,"burst":10}}`
	awaitPeak(queues, "/api/console/limits/msgs/history", 9).has(values, 10)
	awaitPeak(op, "/clusters/"+slug+"/limits/msgs/history?window=24h", 9).has(values, 300)
	neighbour.get("/api/console/limits/msgs/history").has(`{"allowed":2,"suggested":null}`)

	queues.want(403, "GET /api/v1/pop/queue/q?wait=true", nil)
	awaitPeak(queues, "/api/console/limits/parked/history", 1).has(`{"allowed":0,"burst":null,"suggested":{"rate":1,"burst":null}}`)

	op.want(200, "PATCH /clusters/"+slug+"/overrides", `{"max_msgs_per_sec":2,"msgs_burst":10}`)
	queues.get("/api/console/limits/msgs/history").has(`{"burst":10,"suggested":null}`)
	queues.get("/api/console/limits/req/history").has(`{"allowed":null,"burst":null,"suggested":null}`)

	op.anonymous().want(401, "GET /api/console/limits/nothing/history?window=2h", nil)
	queues.want(400, "GET /api/console/limits/msgs/history?window=2h", nil).has(`{"error":"window: expected one of 1h, 24h"}`)
	unknown := queues.want(404, "GET /api/console/limits/storage/history", nil)
	if !strings.Contains(unknown.text("error"), "req, msgs, bytes, delivery") {
		t.Errorf("the error does not list the limits: %s", unknown.body)
	}
}
