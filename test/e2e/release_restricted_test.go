//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedGatewayEnforcesRestrictions(t *testing.T) {
	rel := lastRelease(t)
	dir := testkit.ScratchDir(t)
	c := startRelease(t, stack.Binary(t), dir).newCluster(t, `{}`)
	op, keys, created := c.asOperator(t), "/clusters/"+c.slug+"/keys", c.restrictedKey(t)
	restricted, manager := created.text("key"), op.want(201, "POST "+keys, `{"name": "ci", "scopes": ["keys"]}`).text("key")
	_, url := startGatewayOf(t, rel.server(), c.system, dir, t.TempDir())
	push := func(key, queue string) reply {
		return plainRequest(t, "POST", url+"/api/v1/push", "Bearer "+key, `{"items":[{"queue":"`+queue+`","payload":1}]}`)
	}
	testkit.Eventually(t, time.Minute, "the gateway to reach the broker", func() bool { return push(c.produce, "out").status == 201 })
	push(restricted, "secret").shows(t, 403)
	push(manager, "out").shows(t, 403)
	push(restricted, "out").shows(t, 201)
	plainRequest(t, "POST", url+"/api/console/keys", "Bearer "+manager, `{"name": "k", "scopes": ["admin"]}`).shows(t, 403)
	op.want(200, "PATCH "+keys+"/"+created.text("id"), `{"only": {"produce": ["other"]}}`)
	testkit.Eventually(t, time.Minute, "the gateway to enforce the edit", func() bool { return push(restricted, "out").status == 403 })
}
