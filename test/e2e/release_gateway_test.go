//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// A broker that hears no gateway suspends its heartbeat, and leases then stop running out. An idle released gateway must be heard.
func TestReleasedGatewayKeepsTheBrokersHeartbeatGoing(t *testing.T) {
	rel := lastRelease(t)
	s := stack.New(t, stack.Options{Gateways: 1, Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"}})
	s.Gateways[0].Binary = rel.server()
	s.Start(t)
	awaitHeartbeatWithoutTraffic(t, s)
}
