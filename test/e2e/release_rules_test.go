//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedGatewaySharesTheLimitOfARule(t *testing.T) {
	rel := lastRelease(t)
	s := stack.New(t, stack.Options{Gateways: 2, Redis: true, Env: []string{loopbackIssuers, "QUEENGATE_QUOTA_MODE=exact"}})
	s.Gateways[0].Binary = rel.server()
	f := startRuleFleet(t, s)
	f.setRules(teamRule("a", "checkout", 2), teamRule("b", "", 0))
	for gateway := range 2 {
		f.push(gateway, f.token("a")).shows(t, 201)
	}
	for gateway := range 2 {
		f.push(gateway, f.token("a")).shows(t, 429, "corp/checkout")
		f.push(gateway, f.token("b")).shows(t, 201)
	}
	f.awaitStored("checkout", 2)
}
