package proxy

import (
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// authorize checks the request's route against the cluster's state, the plan's features and the principal's rights.
// auth/roles.go says which rights a route needs. A parked request repeats it after each change of the control database.
func (ex *exchange) authorize(snap *plans.Snapshot, p *auth.Principal, cluster *plans.Cluster) *wire.Error {
	if p.Scope != "" {
		return authorizeScopedToken(p, cluster, ex.route)
	}
	if p.Restricted() {
		return ex.authorizeRestricted(p, cluster) // also checks queue names; see restrictions.go
	}
	if e := checkCluster(cluster, ex.route); e != nil {
		return e
	}
	err := auth.Allow(snap, p, cluster, ex.route.Class)
	return wire.AsError(err)
}

// checkCluster checks a route against the cluster's state and its plan's features.
func checkCluster(cluster *plans.Cluster, route *wire.Route) *wire.Error {
	if e := quota.CheckState(cluster.Status, route.Flow()); e != nil {
		return e
	}
	feature := route.RequiredFeature()
	if feature != "" && !cluster.Features[string(feature)] {
		return wire.Errorf(wire.FeatureGated, "the plan does not include %s", feature)
	}
	return nil
}

// authorizeBody is authorize for the operations that the scanner found in the body.
func authorizeBody(cache Cache, ex *exchange) *wire.Error {
	for _, r := range ex.requirements {
		if e := quota.CheckState(ex.cluster.Status, r.flow); e != nil {
			return e
		}
		if e := checkBodyFeature(ex.cluster, r); e != nil {
			return e
		}
		if e := ex.checkBodyRole(cache, r.class); e != nil {
			return e
		}
	}
	if ex.acks {
		return ex.checkBodyRole(cache, wire.ClassConsume)
	}
	return nil
}

// checkBodyFeature refuses an operation that adds data to a feature that the plan lacks. Reading and deleting stay possible.
func checkBodyFeature(cluster *plans.Cluster, r requirement) *wire.Error {
	needsFeature := r.feature != "" && r.flow.In()
	if !needsFeature || cluster.Features[string(r.feature)] {
		return nil
	}
	if r.feature == wire.FeatureTimers {
		err := wire.Grants{NoTimers: true}.Require(r.feature) // the broker's text, which mentions delayed pushes
		return wire.AsError(err)
	}
	return wire.Errorf(wire.FeatureGated, "the plan does not include %s", r.feature)
}

// checkBodyRole checks the principal's role for an operation in the body. Restricted rights count once the names have been checked.
func (ex *exchange) checkBodyRole(cache Cache, class wire.Class) *wire.Error {
	if ex.needsKnown {
		return checkNeeds(&ex.principal, ex.cluster, restrict.Need{Class: class, List: restrict.Any})
	}
	err := auth.Allow(cache.Snapshot(), &ex.principal, ex.cluster, class)
	return wire.AsError(err)
}

// configurationReads are the routes that queenctl diff and export call. None returns a message's payload, headers or error.
var configurationReads = []wire.Op{
	wire.OpListQueues, wire.OpListQueueOptions, wire.OpGetQueue, wire.OpBlockedOptions, wire.OpPreviewRetention,
	wire.OpListSchedules, wire.OpGetSchedule,
}

// scopeRoutes lists all routes that an operator's token with a scope may call. It lists routes instead of classes, so that a
// new route is closed until it is added here.
var scopeRoutes = map[string][]wire.Op{
	wire.TokenScopeConfigurationRead: configurationReads,
	wire.TokenScopeConfiguration:     slices.Concat(configurationReads, []wire.Op{wire.OpConfigure, wire.OpPutSchedule}),
}

// authorizeScopedToken is authorize for a token with a scope. resolveCluster has checked that the token is for this cluster.
func authorizeScopedToken(p *auth.Principal, cluster *plans.Cluster, route *wire.Route) *wire.Error {
	if !slices.Contains(scopeRoutes[p.Scope], route.Op) {
		return wire.Errorf(wire.Forbidden, "the token's scope %s does not allow this route", p.Scope)
	}
	return checkCluster(cluster, route)
}

// hasScopedToken reports whether an operator sent the request with a scoped token. Such requests have their own budget, and
// count in neither the cluster's request rate nor its usage. The plan's other limits apply to them.
func (ex *exchange) hasScopedToken() bool { return ex.principal.Scope != "" }
