//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestEphemeralPauseAndTenantDeletion(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	slug, queues := op.newTenant()
	queues.awaitPush(201)
	const pop = "GET /api/v1/ephemeral/pop?queue=q"
	queues.want(201, "POST /api/v1/ephemeral/push", ephemeralPush("q", 3))
	op.want(200, "PUT /cells/local/maintenance", `{"ephemeral":true}`)
	queues.want(503, "POST /api/v1/ephemeral/push", ephemeralPush("q", 3)).has(`{"code":"ephemeral_disabled"}`)
	queues.want(503, pop, nil)
	queues.want(503, pop+"&wait=true", nil)
	queues.get("/api/v1/ephemeral/queues").has(`{"count":1}`)
	op.want(200, "PUT /cells/local/maintenance", `{"ephemeral":false}`)
	queues.want(200, pop, nil).has(`{"messages":[{"payload":"x"}]}`)

	held := func() float64 {
		return metric(t, s.proc.Credentials.BrokerURL+"/metrics/prometheus", "queengate_broker_ephemeral_bytes")
	}
	if held() == 0 {
		t.Fatal("the leased message takes no memory")
	}
	op.want(202, "DELETE /tenants/"+slug, nil)
	testkit.Eventually(t, time.Minute, "the tenant's memory to be freed", func() bool { return held() == 0 })
}
