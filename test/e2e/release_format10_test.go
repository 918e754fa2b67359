//go:build compat

package e2e

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// Format 10 indexes the refusals by limit, and records the demand of long polls that were refused for lack of a slot.
func TestReleasedRefusalsAndDemandAreKept(t *testing.T) {
	forReleases(t, 10, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		op := s.asOperator(t)
		slug, queues := op.newTenant()
		op.want(200, "PATCH /clusters/"+slug+"/overrides", `{"max_batch_items":1,"max_parked_pops":0}`)
		queues.awaitStatus(403, "GET /api/v1/pop/queue/q?wait=true&timeout=100")
		refused := queues.want(413, "POST /api/v1/push", items("q", "p", "t", 2)).text("request_id")

		s.stop(t) // saves the refusals and the demand
		upgrade()

		op = s.asOperator(t)
		op.get("/refusals?limit_name=batch&cluster="+slug).has(`{"items":[{"request_id":%q}]}`, refused)
		testkit.Eventually(t, testkit.Patience, "the demand of the refused poll", func() bool {
			history := decode[wire.LimitHistory](t, op.get("/clusters/"+slug+"/limits/parked/history").body)
			return slices.ContainsFunc(history.Points, func(p wire.LimitPoint) bool { return p.Peak == 1 })
		})
	})
}
