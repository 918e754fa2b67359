package broker

import (
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// gatewayOnlyRoutes explains to the clients of a standalone broker why it has no schedules.
func gatewayOnlyRoutes() httpapi.Routes {
	routes := httpapi.Routes{}
	for _, r := range wire.Routes {
		if r.GatewayOnly() {
			routes[r.Op] = func(*httpapi.Exchange) error {
				return wire.Errorf(wire.NoSuchRoute, "schedules are kept by gateways; a broker alone has only timers")
			}
		}
	}
	return routes
}
