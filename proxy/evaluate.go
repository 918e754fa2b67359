package proxy

import (
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// An extent says how far evaluate may go.
type extent uint8

const (
	headersOnly extent = iota // the server has not read the body yet
	wholeRequest
)

// evaluate is the order of evaluation: the first step that refuses a request decides its response.
//
// The server calls it twice for a request with a body: with headersOnly before it reads the body, so that a refused
// client need not send one, and then with wholeRequest, which continues where the first call stopped.
//
// It returns the refusal of a header step, which the caller sends; the caller also runs ex.local, if a step has set it.
// The later steps write the response themselves.
func (g *Gateway) evaluate(ctx *fasthttp.RequestCtx, c *clientConn, upTo extent) *wire.Error {
	ex := &c.ex
	if !ex.begun {
		ex.begun = true
		if e := g.checkHeaders(&ctx.Request.Header, ex); e != nil || ex.local != nil {
			return e
		}
		if e := g.checkAccess(c); e != nil {
			return e
		}
		if e := g.precheck(&ctx.Request.Header, ex); e != nil {
			return e
		}
	}
	if upTo == headersOnly {
		return nil
	}

	buffer, ask, e := g.bodies.readAndMeasure(ctx, c)
	defer func() { buffer.Release() }()
	if ex.route.GatewayOnly() {
		buffer.Own()
	}
	ex.warnOfIgnoredInput(&ctx.Request.Header, buffer)
	if e == nil {
		e = authorizeBody(g.book, ex)
	}
	if e != nil {
		g.refuse(ctx, c, e)
		return nil
	}
	var body []byte
	if buffer != nil && usesBody(ex.route.Op) {
		body = buffer.Bytes
		ask.BodyBytes = int64(len(body))
	}
	if !g.admit(ctx, c, &ask, body, ex.cluster.Limits.MaxDelay()) {
		return nil
	}
	ex.limitLeases()
	next := g.admitNext(ex)
	defer g.refundNext(next)
	g.forward(ctx, c, body, &ask)
	if ex.result != nil {
		buffer.Release()
		buffer = nil
		g.pollNext(ctx, c, next)
	}
	return nil
}

// checkAccess finds out who is calling and for which cluster, and whether they may use the route. HTTP requests and Kafka
// calls share it.
func (g *Gateway) checkAccess(c *clientConn) *wire.Error {
	ex := &c.ex
	snap, e := g.authenticator.authenticate(ex)
	if e != nil {
		return e
	}
	if ex.cluster, e = resolveCluster(ex, snap); e != nil {
		return e
	}
	if e = g.countConnection(c); e != nil {
		return e
	}
	e = ex.authorize(snap, &ex.principal, ex.cluster)
	ex.authorized = e == nil
	return e
}

// checkHeaders validates the request line and headers, identifies the client and matches the route. It sets ex.local
// for a request that needs no credential and no broker.
func (g *Gateway) checkHeaders(rh *fasthttp.RequestHeader, ex *exchange) (e *wire.Error) {
	if e = netconn.CheckVersion(rh); e != nil {
		return e
	}
	if ex.headers, e = edge.ParseHeaders(rh.RawHeaders(), rh.IsHTTP11(), g.cfg.MaxHeaders); e != nil {
		return e
	}
	if ex.headers.Origin != "" {
		ex.target = g.hosts.locate(ex, g.book.Snapshot()) // refusals before authentication need CORS headers too
	}
	e = g.acceptor.ApplyForwarded(rh, &ex.client)
	ex.hsts = g.wantsHSTS(ex)
	if e != nil {
		return e
	}
	if g.needsRedirect(rh, ex) {
		ex.local = (*Gateway).serveRedirect
		return nil
	}
	e = g.classify(rh, ex)
	switch {
	case ex.mount != nil:
		ex.local, ex.method, ex.load = (*Gateway).serveMount, string(rh.Method()), &g.mountLoad
		return g.bodies.checkDeclaredBody(rh, ex)
	case isPreflight(rh, ex):
		ex.local = (*Gateway).servePreflight
		return nil
	}
	if g.tracer != nil {
		ex.span = g.tracer.Serve(ex.route.Name(), ex.start, ex.headers.Traceparent, false)
	}
	if e == nil && isPublic(ex.route) {
		ex.local = (*Gateway).openAPI
	}
	return e
}

// countConnection sets ex.load, and counts the connection against the limit of the first cluster served on it.
func (g *Gateway) countConnection(c *clientConn) *wire.Error {
	ex := &c.ex
	ex.span.SetCluster(ex.cluster.Slug)
	if c.load != nil && c.load.ID == ex.cluster.ID && !c.load.Moved() {
		ex.load = c.load
	} else {
		ex.load = g.loads.Cluster(ex.cluster.ID)
	}
	if ex.route != nil && onlyReads(ex.route) {
		ex.load.TouchRead(ex.start)
	} else {
		ex.load.Touch(ex.start)
	}
	if c.load == nil {
		c.load = ex.load
		if n := c.CountIn(&ex.load.Conns); g.cfg.MaxClusterConns >= 0 && n > int64(g.cfg.MaxClusterConns) {
			return overloaded("the cluster has too many clients on this gateway")
		}
	}
	return nil
}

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

// precheck refuses what would fail whatever the body holds: unsupported conditional headers, an exhausted request rate,
// or a declared body that is too large. It takes nothing from the plan's limits.
func (g *Gateway) precheck(rh *fasthttp.RequestHeader, ex *exchange) (e *wire.Error) {
	if ex.headers.Conditional {
		if e = ex.route.CheckConditionHeaders(); e != nil {
			return e
		}
	}
	if ex.dashboardRead() {
		return ex.load.Dashboard.Take(ex.principal.User, ex.start)
	}
	if ex.hasScopedToken() {
		if e = ex.load.ScopedTokens.Take(ex.start); e != nil {
			return e
		}
	} else if ex.report, e = g.gate.AskHead(ex.cluster, ex.principal.Key, headCost(ex.route), ex.start); e != nil {
		endAdmission(ex.span.Child(spanAdmission, tracing.Internal), &ex.report, e)
		return e
	}
	return g.bodies.checkDeclaredBody(rh, ex)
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
