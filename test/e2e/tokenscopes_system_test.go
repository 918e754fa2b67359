//go:build system

package e2e

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestScopedTokensUseNeitherRateNorUsage(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	op := shared(t).asOperator(t)
	slug := uniqueSlug()
	op.want(201, "POST /plans", m{"code": slug, "limits": m{"max_req_per_sec": 0, "max_queues": 1, "max_retention_seconds": 60}})
	app := op.with(key(op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local", "plan": slug}).text("api_key")))
	_, admin := op.newMember(slug, "admin")
	dashboard, token := admin.bearer(slug), op.scopedToken(slug, "configuration")

	token.awaitStatus(200, listQueues)
	token.want(200, configureRoute, `{"queue": "orders"}`)
	token.want(200, "PUT /api/v1/schedules/nightly", nightlySchedule)
	token.want(403, configureRoute, `{"queue": "second"}`).has(`{"limit": {"name": "queues"}}`)
	token.want(403, configureRoute,
		`{"queue": "orders", "retentionEnabled": true, "retentionSeconds": 61}`).has(`{"limit": {"name": "retention"}}`)

	// The gateway refuses this query without a database. Many run at once, so that even a busy machine exceeds the rate.
	testkit.Eventually(t, testkit.Patience, "the token's own limit", func() bool {
		var limited atomic.Bool
		var clients sync.WaitGroup
		for range 32 {
			clients.Go(func() {
				for i := 0; i < 100 && !limited.Load(); i++ {
					if r := token.do("GET /api/v1/schedules?x=1", nil); r.status == 429 {
						r.has(`{"code": "rate_limited", "retry_after_ms": 1000, "limit": {"name": "configuration"}}`)
						limited.Store(true)
					}
				}
			})
		}
		clients.Wait()
		return limited.Load()
	})
	for range 20 {
		dashboard.want(200, listQueues, nil)
	}

	app.pushOne(403).has(`{"limit": {"name": "req"}}`)
	var operations []string
	testkit.Eventually(t, testkit.Patience, "the usage of the push", func() bool {
		operations = op.get("/usage?group=month&by=op&cluster=" + slug).column("op")
		return slices.Contains(operations, "push")
	})
	if !slices.Equal(operations, []string{"push"}) {
		t.Errorf("the usage has the operations %v, want only the tenant's push", operations)
	}
}
