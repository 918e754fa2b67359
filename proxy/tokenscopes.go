package proxy

import (
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

// configurationReads are the routes that queenctl diff and export call. None returns a message's payload, headers or error.
var configurationReads = []wire.Op{
	wire.OpListQueues, wire.OpGetQueue, wire.OpBlockedOptions, wire.OpPreviewRetention, wire.OpListSchedules, wire.OpGetSchedule,
}

// scopeRoutes lists all routes that an operator's token with a scope may call. It lists routes instead of classes, so that a
// new route is closed until it is added here.
var scopeRoutes = map[string][]wire.Op{
	wire.TokenScopeConfigurationRead: configurationReads,
	wire.TokenScopeConfiguration:     slices.Concat(configurationReads, []wire.Op{wire.OpConfigure, wire.OpPutSchedule}),
}

// authorizeScope is authorize for a token with a scope. resolveCluster has checked that the token is for this cluster.
func authorizeScope(p *auth.Principal, cluster *plans.Cluster, route *wire.Route) *wire.Error {
	if !slices.Contains(scopeRoutes[p.Scope], route.Op) {
		return wire.Errorf(wire.Forbidden, "the token's scope %s does not allow this route", p.Scope)
	}
	return checkCluster(cluster, route)
}

// hasScopedToken reports whether an operator sent the request with a scoped token. Such requests have their own budget, and
// count in neither the cluster's request rate nor its usage. The plan's other limits apply to them.
func (ex *exchange) hasScopedToken() bool { return ex.principal.Scope != "" }
