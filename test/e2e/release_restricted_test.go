//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// A gateway before 0.4.0 cannot enforce restrictions, so it must refuse the key altogether. Later ones allow only its queues.
func TestReleasedGatewayGivesARestrictedKeyNothing(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) {
		dir := testkit.ScratchDir(t)
		c := startRelease(t, stack.Binary(t), dir).newCluster(t, `{}`)
		restricted := c.restrictedKey(t).text("key")
		_, url := startGatewayOf(t, rel.server(), c.system, dir, t.TempDir())
		push := func(key, queue string) reply {
			return plainRequest(t, "POST", url+"/api/v1/push", "Bearer "+key, `{"items":[{"queue":"`+queue+`","payload":1}]}`)
		}
		testkit.Eventually(t, time.Minute, "the gateway to reach the broker", func() bool { return push(c.produce, "out").status == 201 })
		push(restricted, "secret").shows(t, 403)
		if rel.format() < 4 {
			push(restricted, "out").shows(t, 403)
		} else {
			push(restricted, "out").shows(t, 201)
		}
	})
}
