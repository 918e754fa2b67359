//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestReleasedGatewayGivesARestrictedKeyNothing(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) {
		dir := dataDir(t)
		c := startRelease(t, bin, dir).newCluster(t, `{}`)
		restricted := c.restrictedKey(t).text("key")
		_, url := startGatewayOf(t, rel.server(), c.system, dir, t.TempDir())
		push := func(key string) reply {
			return plainRequest(t, "POST", url+"/api/v1/push", "Bearer "+key, `{"items":[{"queue":"out","payload":1}]}`)
		}
		testkit.Eventually(t, time.Minute, "the gateway to reach the broker", func() bool { return push(c.produce).status == 201 })
		if r := push(restricted); r.status != 403 {
			t.Errorf("got %d %s, want 403", r.status, r.body)
		}
	})
}
