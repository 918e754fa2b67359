//go:build compat

package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// A gateway or a broker of 0.11.0 cannot confine a token, so it must refuse it.
func TestReleaseRefusesConfinedTokens(t *testing.T) {
	rel := lastRelease(t)
	dir := testkit.ScratchDir(t)
	startRelease(t, stack.Binary(t), dir).stop(t) // migrates the database
	s := startRelease(t, rel.server(), dir)
	_, url := startGatewayOf(t, stack.Binary(t), s, dir, t.TempDir())
	today := strings.TrimPrefix(url, "http://")
	w := newIssuerTenant(t, s)
	c := w.cluster
	rule := m{
		"claim": "sub", "prefix": "user-", "scopes": []string{"produce", "consume"},
		"only": m{"produce": []string{"q"}, "consume": []string{"q"}}, "partition_claim": "sub",
	}
	settings := w.settings(m{"jwks": m{"keys": []m{w.key.jwk()}}, "rules": []m{rule}})
	w.op.want(400, "PUT "+w.path(), settings)
	w.op.at(today).want(200, "PUT "+w.path(), settings)
	c.settle(t)
	c.push(t, items("q", "user-bob", "b", 1))
	leased := c.pop(t, "q", "wait=true").Messages[0]

	backend, ann := w.op.with(key(c.full)).at(today), w.as(w.key, m{"sub": "user-ann"})
	testkit.Eventually(t, time.Minute, "today's gateway to reach the broker", func() bool {
		return backend.do("GET /api/v1/resources/queues", nil).status == http.StatusOK
	})
	for _, caller := range []adminClient{ann, ann.at(today)} {
		caller.want(403, "POST /api/v1/push", m{"items": []m{{"queue": "q", "payload": 1}}})
		caller.want(403, "GET /api/v1/pop/queue/q/partition/user-ann?wait=true", nil)
		caller.want(403, "GET /api/v1/pop/queue/q/partition/user-bob", nil)
		caller.want(403, "POST /api/v1/ack", ackOf(leased, "completed"))
		caller.want(403, "POST /api/v1/lease/"+leased.LeaseID+"/extend", nil)
	}
	backend.want(200, "POST /api/v1/ack", ackOf(leased, "completed")).has(`[{"success": true, "noop": false}]`)

	shown := decode[wire.IssuerConfig](t, w.op.get(w.path()).body)
	w.op.want(400, "PUT "+w.path(), shown).has(`{"field": "rules[0]"}`) // saving what 0.11.0 shows would widen the rule
}
