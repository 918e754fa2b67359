package proxy

import (
	"bytes"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/wire"
)

// longestHolds is the longest delay, as a multiple of Config.RefusalHold.
const longestHolds = int(fair.MaxRefusalDelay / time.Second)

// chargeRefusal charges a refusal to the cluster of its credential or, without one, to its client's address. It returns the delay.
func (g *Gateway) chargeRefusal(ex *exchange, bodyBytes int, closes bool, retryAfter time.Duration) time.Duration {
	if ex.throttled { // it waits for RefusalHold anyway, and must not spend the budget of others at its address
		return 0
	}
	size := min(int64(bodyBytes), g.cfg.MaxBodyBytes)
	cost := fair.RefusalCost(size)
	cluster := g.clusterOfCredential(ex)
	switch {
	case closes:
		cost += fair.ConnectionCost
	case ex.firstOnConn && cluster != nil && cluster.Limits.RequestsPerSecond != nil:
		cost += fair.OpenedConnectionCost(*cluster.Limits.RequestsPerSecond)
	case ex.firstOnConn:
		cost += fair.ConnectionCost
	}
	longest := g.longestDelay(ex, cost, retryAfter)
	ex.sawRefusal = true
	if longest <= 0 {
		return 0
	}

	now := time.Now()
	var delay time.Duration
	switch {
	case cluster == nil:
		delay = min(longest, g.addressBudget(ex).Charge(cost, fair.RefusalRate, now))
	case size < fair.RefusalUnitBytes && g.loads.Cluster(cluster.ID).Refusals.WithinPlan(&cluster.Limits, now):
		g.limiter.DelayRefusal(cluster, cost, 0, now) // charged, so that a flood does not get the plan's rate on top of the budget
	default:
		delay = g.limiter.DelayRefusal(cluster, cost, longest, now)
	}
	if retryAfter > time.Second && !ex.waitsItself && delay+wholeSeconds(retryAfter-delay) > wholeSeconds(retryAfter) {
		return delay.Truncate(time.Second) // otherwise the header, which is rounded up, would add to the wait
	}
	return delay
}

// longestDelay returns how long a refusal may be delayed. If that is not positive, the refusal is free: its connection has
// paused for a second per unit of cost, and so is not flooding.
//
// The delay ends before retryAfter does, so a client that obeys Retry-After loses no time.
func (g *Gateway) longestDelay(ex *exchange, cost int64, retryAfter time.Duration) time.Duration {
	hold := g.cfg.RefusalHold
	longest := time.Duration(longestHolds) * min(hold, time.Duration(cost)*hold-ex.pause)
	if !ex.sawRefusal { // a client with a short timeout must see the cause, or it would only reconnect
		longest = min(longest, hold)
	}
	switch {
	case retryAfter > time.Second: // the header has whole seconds, and at least one of them must remain
		longest = min(longest, (retryAfter - 1).Truncate(time.Second))
	case retryAfter > 0:
		longest = min(longest, retryAfter)
	}
	if ex.waitsItself {
		longest = min(longest, maxSDKDelay)
	}
	return longest
}

func wholeSeconds(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// maxSDKDelay bounds the delay of a refusal after which the SDK pauses anyway. An SDK has 128 requests in flight, so longer delays
// would hold up its other calls. This one still slows an application that has turned retries off and loops.
const maxSDKDelay = 100 * time.Millisecond

var sdkAgent = []byte("queengate-")

func waitsItself(ctx *fasthttp.RequestCtx, status int) bool {
	return (status == fasthttp.StatusTooManyRequests || status >= 500) && bytes.Contains(ctx.Request.Header.UserAgent(), sdkAgent)
}

// clusterOfCredential returns the cluster on which the request's credential is valid and has some right, or nil. Nobody else
// may spend that cluster's budget.
func (g *Gateway) clusterOfCredential(ex *exchange) *plans.Cluster {
	switch {
	case ex.authorized:
		return ex.cluster
	case ex.principal.Key != nil:
		return ex.principal.Key.Cluster
	case ex.mount != nil || ex.throttled || len(ex.headers.Authorization) == 0:
		return nil
	}

	snap := g.cache.Snapshot()
	caller := ex
	if ex.cluster == nil {
		// The request may have been refused before authentication, as for its path or query. Its own exchange stays anonymous.
		// No signature is checked for that, since an untrusted client could make it costly.
		caller = &exchange{headers: ex.headers, client: ex.client, start: ex.start}
		if g.authenticator.verifyWith(caller, snap, auth.Request{CachedOnly: true}) != nil {
			return nil
		}
		caller.cluster, _ = resolveCluster(caller, snap) // nil after an error
	}
	if !hasSomeRight(snap, &caller.principal, caller.cluster) {
		return nil
	}
	return caller.cluster
}

func hasSomeRight(snap *plans.Snapshot, p *auth.Principal, cluster *plans.Cluster) bool {
	if cluster == nil {
		return false
	}
	if p.Restricted() {
		return auth.AllowNeed(p, cluster, restrict.Need{Class: wire.ClassAnyRole, List: restrict.Any}) == nil
	}
	return auth.Allow(snap, p, cluster, wire.ClassAnyRole) == nil
}

func (g *Gateway) addressBudget(ex *exchange) *fair.RefusalBudget {
	kind := edge.RequestKind{Mount: ex.mount != nil, Authorization: len(ex.headers.Authorization) > 0}
	return g.addressRefusals.Of(ex.client.Addr, kind)
}

// overBudget reports whether the request's cluster or address has used up its budget.
func (g *Gateway) overBudget(ex *exchange) bool {
	cluster := g.clusterOfCredential(ex)
	if cluster == nil {
		return g.addressBudget(ex).InDebt(ex.start)
	}
	return !g.limiter.BodyRefusalAllowed(cluster, ex.start)
}
