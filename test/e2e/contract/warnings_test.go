package contract

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/routetest"
	"github.com/queengate/queengate/wire"
)

func TestEveryBrokerRouteWarnsOrRefuses(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	routetest.WantNothingIgnored(t, s.api(), func(r *wire.Route) bool { return !r.GatewayOnly() })

	poll := s.do("GET", "/api/v1/pop/queue/q?wait=true&timeout=1500&wiat=1", "").want(t, 204)
	if got := poll.header.Get(wire.HeaderWarning); !strings.Contains(got, "wiat") {
		t.Errorf("a parked poll got the warning %q, want one about wiat", got)
	}
}

func TestBrokerWarnsOnlyAuthenticatedCallers(t *testing.T) {
	t.Parallel()
	s := guarded(t)
	for _, path := range []string{"/api/v1/pop/queue/q", "/health"} {
		if got := s.do("GET", path+"?wiat=1", "").header.Get(wire.HeaderWarning); got != "" {
			t.Errorf("%s: got the warning %s without a credential", path, got)
		}
	}
}
