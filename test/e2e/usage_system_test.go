//go:build system

package e2e

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestUsageSeparatesUnknownOutcomes(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/push" {
			http.Error(w, `{"code":"database_unavailable","outcome":"unknown"}`, http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(broker.Close)
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	op.want(201, "POST /cells", m{"slug": "failing", "base_url": broker.URL})
	app := op.with(key(op.want(200, "POST /bootstrap", m{"tenant_slug": "acme", "cell": "failing", "plan": op.newPlan()}).text("api_key")))
	testkit.Eventually(t, time.Minute, "a push to reach the broker", func() bool {
		return app.do("POST /api/v1/push", items("q", "p", "a", 3)).text("outcome") == "unknown"
	})
	op.get("/usage?cluster=acme&group=month").has(`{"items":[{"requests":0,"messages_stored":0,"messages_unconfirmed":3,"quota_messages":3}]}`)
}
