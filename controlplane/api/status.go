package control

import (
	"os"

	"github.com/queengate/queengate/wire"
)

func statusRoutes() []route {
	return []route{{method: "GET", admin: "/status", scope: scopeCells, summary: "Get the state of the gateway and Redis", handler: noBody(getStatus)}}
}

var redisStates = map[string]string{"none": "not_configured", "ok": "connected", "unavailable": "degraded"}

func getStatus(c *call) (wire.GatewayStatus, error) {
	// The condition is that of queengate.register_gateway.
	s, err := one[wire.GatewayStatus](c, "status", `SELECT (SELECT count(*) FROM queengate.tenants) AS tenants,
		(SELECT count(*) FROM queengate.clusters) AS clusters, (SELECT count(*) FROM queengate.cells) AS cells,
		json_build_object('degraded_gateways', ARRAY(SELECT gateway FROM queengate.running_gateways
			WHERE redis = 'unavailable' AND seen_at > greatest(started_at, now() - interval '5 seconds') ORDER BY 1)) AS redis,
		ARRAY(SELECT json_strip_nulls(json_build_object('id', gateway, 'host', host, 'version', version, 'started_at', started_at))
			FROM queengate.running_gateways WHERE seen_at > now() - interval '5 seconds' ORDER BY started_at) AS running_gateways`)
	s.Gateway, _ = os.Hostname() // empty if the system has none
	s.Version, s.StartedAt, s.SyncedAt = c.api.opts.Version, c.api.started, c.api.opts.Cache.Synced()
	fleet := c.api.opts.Gateway.Limiter().FleetStatus()
	s.Redis.State, s.Redis.Mode, s.Redis.Gateways, s.Redis.Problem = redisStates[fleet.Redis], fleet.Mode, fleet.Gateways, fleet.Problem
	return s, err
}
