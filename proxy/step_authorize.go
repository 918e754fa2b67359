package proxy

import (
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// authorize checks the request's route, and for a restricted principal also its names.
func (ex *exchange) authorize(snap *plans.Snapshot, p *auth.Principal, cluster *plans.Cluster) *wire.Error {
	if p.Scope != "" {
		return authorizeScope(p, cluster, ex.route)
	}
	if p.Restricted() {
		return ex.authorizeRestricted(p, cluster)
	}
	return authorize(snap, p, cluster, ex.route)
}

// authorize checks a route against the cluster's state, its plan's features and the principal's unrestricted rights.
func authorize(snap *plans.Snapshot, p *auth.Principal, cluster *plans.Cluster, route *wire.Route) *wire.Error {
	if e := checkCluster(cluster, route); e != nil {
		return e
	}
	return wire.AsError(auth.Allow(snap, p, cluster, route.Class))
}

// checkCluster checks a route against the cluster's state and its plan's features.
func checkCluster(cluster *plans.Cluster, route *wire.Route) *wire.Error {
	if e := quota.AskLife(cluster.Status, route.Flow()); e != nil {
		return e
	}
	if f := route.Gate(); f != "" && !cluster.Features[string(f)] {
		return wire.Errorf(wire.FeatureGated, "the plan does not include %s", f)
	}
	return nil
}

// authorizeBody is authorize for the operations that the scanner found in the body.
func authorizeBody(book Book, ex *exchange) *wire.Error {
	for _, r := range ex.requirements {
		if e := quota.AskLife(ex.cluster.Status, r.flow); e != nil {
			return e
		}
		if r.feature != "" && r.flow.In() && !ex.cluster.Features[string(r.feature)] {
			if r.feature == wire.FeatureTimers {
				return wire.AsError(wire.Grants{NoTimers: true}.Require(r.feature))
			}
			return wire.Errorf(wire.FeatureGated, "the plan does not include %s", r.feature)
		}
		if e := ex.allow(book, r.class); e != nil {
			return e
		}
	}
	if ex.acks {
		return ex.allow(book, wire.ClassConsume)
	}
	return nil
}

// allow checks the principal's role for an operation in the body. Restricted rights count once the names have been checked.
func (ex *exchange) allow(book Book, class wire.Class) *wire.Error {
	if ex.needsKnown {
		return checkNeeds(&ex.principal, ex.cluster, restrict.Need{Class: class, List: restrict.Any})
	}
	return wire.AsError(auth.Allow(book.Snapshot(), &ex.principal, ex.cluster, class))
}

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
