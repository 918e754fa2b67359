//go:build system

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestAnotherGatewayFindsRefusalsAndDemand(t *testing.T) {
	t.Parallel()
	op := start(t, stack.Options{}).asOperator(t)
	plan := op.newPlan()
	slug, queues := op.newTenantOn(plan)
	second := op.stack.NewGateway(t)
	stack.StartServers(t, second)

	anonymous := op.anonymous().at(second.Addr).pushOne(401).text("request_id")
	testkit.Eventually(t, time.Minute, "the refusal", func() bool { return op.do("GET /refusals/"+anonymous, nil).status == 200 })
	queues.pushOne(201)
	queues.at(second.Addr).pushOne(201)
	queues.want(200, "GET /api/v1/pop/queue/orders?batch=1&wait=true", nil)
	queues.pushOne(201)
	const threeTokens = `{"limits":{"max_msgs_per_sec":0.001,"msgs_burst":3}}` // for three pushes and a delivery
	op.at(second.Addr).preview(plan, threeTokens)                              // saves the second gateway's demand
	op.preview(plan, threeTokens).has(`{"items":[{"cluster":%q,"limit":"msgs","refused":1}]}`, slug)

	op.want(201, "POST /cells", m{"slug": "down", "base_url": "http://" + second.Ops}) // not a broker
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": "stranded", "cell": "down", "plan": plan})
	if r := op.preview(plan, `{"limits":{"max_queues":0}}`); !strings.Contains(string(r.body), "cell down") {
		t.Errorf("no warning in %s", r.body)
	}
}
