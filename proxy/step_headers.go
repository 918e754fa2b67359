package proxy

import (
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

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

// checkConditions refuses conditional headers on a route that would ignore them.
func (ex *exchange) checkConditions() *wire.Error {
	if !ex.headers.Conditional {
		return nil
	}
	return ex.route.CheckConditionHeaders()
}

// classify matches the route and parses its parameters and query. Later steps use only those, never the raw target. A route
// that is not for clients gets the same response as an unknown path.
func (g *Gateway) classify(rh *fasthttp.RequestHeader, ex *exchange) *wire.Error {
	target := rh.RequestURI()
	if len(target) > g.cfg.MaxTargetBytes {
		return &wire.Error{Code: wire.TargetTooLong, Close: true}
	}
	path, query, e := edge.SplitTarget(target, ex.headers.Host)
	if e != nil {
		return e
	}
	if ex.mount = g.findMount(ex, path); ex.mount != nil {
		return nil
	}
	route, params, err := wire.Match(string(rh.Method()), path)
	if err != nil {
		e := wire.AsError(err)
		if e.Code == wire.NoSuchRoute || e.Code == wire.MethodNotAllowed && !served(e.Allow, path) {
			e = &wire.Error{Code: wire.RouteBlocked}
		}
		return e
	}
	if route.Class == wire.ClassBlocked {
		return &wire.Error{Code: wire.RouteBlocked}
	}
	ex.route, ex.params = route, params
	if ex.headers.HasBody && route.Method == fasthttp.MethodGet {
		return edge.Malformed("a GET has no body")
	}
	if route.Cost == wire.CostDelivery {
		if err = ex.parsePop(query); err != nil {
			return wire.AsError(err)
		}
		g.limitWait(&ex.pop)
		return nil
	}
	if route.Op == wire.OpAck || route.Op == wire.OpAckBatch || route.Op == wire.OpTransaction {
		return g.parseNext(ex, query)
	}
	if route.Op == wire.OpPush {
		spools, err := wire.SpoolAllowed(query)
		if !spools {
			ex.query = noSpoolQuery
		}
		return wire.AsError(err)
	}
	if !usesBody(route.Op) || route.Destructive() || route.Feature() == wire.FeatureKV { // other routes with a body ignore their query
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

// noSpoolQuery is the only query that a push is forwarded with.
var noSpoolQuery = []byte("spool=false")

// served reports whether clients may use any of the methods in allow on a path.
func served(allow string, path []byte) bool {
	for method := range strings.SplitSeq(allow, ", ") {
		if r, _, err := wire.Match(method, path); err == nil && r.Class != wire.ClassBlocked {
			return true
		}
	}
	return false
}
