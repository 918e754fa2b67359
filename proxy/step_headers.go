package proxy

import (
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// checkHeaders validates the request line and headers, identifies the client and matches the route. It sets ex.local
// for a request that needs no credential and no broker. A mount skips the later steps, so its declared body is checked here.
func (g *Gateway) checkHeaders(rh *fasthttp.RequestHeader, ex *exchange) *wire.Error {
	if e := g.parseHeaders(rh, ex); e != nil {
		return e
	}
	if g.needsHTTPS(rh, ex) {
		if !mayRedirect(rh, ex) {
			return errPlainHTTP
		}
		ex.local = (*Gateway).serveRedirect
		return nil
	}

	routeErr := g.matchRoute(rh, ex)
	if ex.mount != nil {
		ex.local = (*Gateway).serveMount
		ex.method = string(rh.Method())
		ex.load = &g.mountLoad
		return g.bodies.checkDeclaredBody(rh, ex)
	}
	if isPreflight(rh, ex) { // no route has the method OPTIONS, so routeErr does not count
		ex.local = (*Gateway).servePreflight
		return nil
	}
	if g.tracer != nil { // a request without a route is traced too
		ex.span = g.tracer.Serve(ex.route.Name(), ex.start, ex.headers.Traceparent, false)
	}
	if routeErr != nil {
		return routeErr
	}
	if isPublic(ex.route) {
		ex.local = (*Gateway).serveOpenAPI
	}
	return nil
}

// parseHeaders sets ex.headers and ex.client, and what a refusal needs for its CORS and HSTS headers.
func (g *Gateway) parseHeaders(rh *fasthttp.RequestHeader, ex *exchange) (e *wire.Error) {
	if e := netconn.CheckVersion(rh); e != nil {
		return e
	}
	ex.headers, e = edge.ParseHeaders(rh.RawHeaders(), rh.IsHTTP11(), g.cfg.MaxHeaders)
	if e != nil {
		return e
	}
	if ex.headers.Origin != "" {
		ex.target = g.hosts.locate(ex, g.cache.Snapshot())
	}
	if ex.headers.Forwarded {
		e = g.acceptor.ApplyForwarded(rh, &ex.client)
	}
	ex.hsts = g.wantsHSTS(ex)
	return e
}

// matchRoute sets ex.mount, or ex.route with its parsed parameters and query. Later steps use only those, never the raw target.
// A route that is not for clients gets the same response as an unknown path.
func (g *Gateway) matchRoute(rh *fasthttp.RequestHeader, ex *exchange) *wire.Error {
	target := rh.RequestURI()
	if len(target) > g.cfg.MaxTargetBytes {
		return &wire.Error{Code: wire.TargetTooLong, Close: true}
	}
	path, query, e := edge.SplitTarget(target, ex.headers.Host)
	if e != nil {
		return e
	}
	ex.mount = g.findMount(ex, path)
	if ex.mount != nil {
		return nil
	}
	route, params, err := wire.Match(string(rh.Method()), path)
	if err != nil {
		return hideBlockedRoutes(wire.AsError(err), path)
	}
	if route.Class == wire.ClassBlocked {
		return &wire.Error{Code: wire.RouteBlocked}
	}
	ex.route, ex.params = route, params
	if ex.headers.HasBody && route.Method == fasthttp.MethodGet {
		return edge.Malformed("a GET has no body")
	}
	return g.parseQuery(ex, query)
}

// hideBlockedRoutes replaces an error of wire.Match that would show whether a path has a blocked route or none.
func hideBlockedRoutes(e *wire.Error, path []byte) *wire.Error {
	onlyBlocked := e.Code == wire.MethodNotAllowed && !hasClientRoute(e.Allow, path)
	if e.Code == wire.NoSuchRoute || onlyBlocked {
		return &wire.Error{Code: wire.RouteBlocked}
	}
	return e
}

// hasClientRoute reports whether clients may use any of the methods in allow on a path.
func hasClientRoute(allow string, path []byte) bool {
	for method := range strings.SplitSeq(allow, ", ") {
		route, _, err := wire.Match(method, path)
		if err == nil && route.Class != wire.ClassBlocked {
			return true
		}
	}
	return false
}

// parseQuery validates the query, and keeps in the exchange what the route uses of it.
func (g *Gateway) parseQuery(ex *exchange, query []byte) *wire.Error {
	route := ex.route
	switch {
	case route.Cost == wire.CostDelivery:
		if err := ex.parsePop(query); err != nil {
			return wire.AsError(err)
		}
		g.limitWait(&ex.pop)
	case route.Op == wire.OpAck, route.Op == wire.OpAckBatch, route.Op == wire.OpTransaction:
		return g.parseNext(ex, query)
	case route.Op == wire.OpPush:
		spooling, err := wire.ParseSpooling(query)
		ex.query = pushQueries[spooling]
		return wire.AsError(err)
	case !usesBody(route.Op), route.Destructive(), route.Feature() == wire.FeatureKV: // other routes with a body ignore their query
		if _, ok := edge.AppendQuery(nil, query); !ok {
			return &wire.Error{Code: wire.InvalidRequest, Detail: "the query has an invalid escape"}
		}
		ex.query = query
	}
	return nil
}

// limitWait applies the default and the maximum of a pop's timeout.
func (g *Gateway) limitWait(q *wire.PopQuery) {
	if !q.TimeoutGiven {
		q.Timeout = g.cfg.PopTimeout
	}
	q.Timeout = min(q.Timeout, g.cfg.LongPollMax)
}

// pushQueries has the only queries that a push is forwarded with.
var pushQueries = [...][]byte{
	wire.SpoolAlways:    nil,
	wire.SpoolUnordered: []byte(wire.SpoolUnordered.Query()),
	wire.SpoolNever:     []byte(wire.SpoolNever.Query()),
}

// checkConditions refuses conditional headers on a route that would ignore them.
func (ex *exchange) checkConditions() *wire.Error {
	if !ex.headers.Conditional {
		return nil
	}
	return ex.route.CheckConditionHeaders()
}
