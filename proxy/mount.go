package proxy

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// maxMountBody is the largest request body that a mounted handler receives.
const maxMountBody = 1 << 20

// Mount is a handler that shares the gateway's listeners, such as the admin API or the dashboard. Connection, header and
// body limits apply to it. Credentials and plans do not: the handler authenticates its callers itself.
//
// In the request, RemoteAddr and URL.Scheme describe the client rather than a trusted proxy, and the X-Queen-Request-Id
// header holds the request id. The body, at most 1 MiB, has been read. The response is buffered.
type Mount struct {
	// Prefix selects a path and everything below it; a trailing slash is ignored. "/" selects only the root.
	Prefix          string
	Handler         http.Handler
	SharedHostsOnly bool // other hosts answer 404
	PrivateOnly     bool // only listeners added with ListenPrivate serve it
	// CustomDomains serves it on tenants' own domains too. Never set it for a handler that takes passwords or cookies:
	// the tenant can point the name at another server and collect them.
	CustomDomains bool
}

// Mount adds a handler. The first matching one wins. Call it before Run, not concurrently. With a handler at
// /docs/, errors and warnings link to the manual there.
func (g *Gateway) Mount(m Mount) {
	g.mounts = append(g.mounts, m)
	g.servesManual = g.servesManual || m.matches([]byte(manualPath))
}

func (m *Mount) matches(path []byte) bool {
	p := strings.TrimSuffix(m.Prefix, "/")
	if p == "" {
		return string(path) == "/"
	}
	return len(path) >= len(p) && string(path[:len(p)]) == p && (len(path) == len(p) || path[len(p)] == '/')
}

// findMount returns the mount that serves a request's path, or nil.
func (g *Gateway) findMount(ex *exchange, path []byte) *Mount {
	for i := range g.mounts {
		m := &g.mounts[i]
		if !m.matches(path) || m.PrivateOnly && !ex.client.Private {
			continue
		}
		if name, ok := edge.AppendHost(nil, ex.headers.Host); ok && g.mountServesHost(m, name) {
			return m
		}
	}
	return nil
}

func (g *Gateway) mountServesHost(m *Mount, host []byte) bool {
	if g.hosts.isShared(host) {
		return true
	}
	return !m.SharedHostsOnly && (m.CustomDomains || g.cache.Snapshot().ClusterByDomain(host) == nil)
}

func (g *Gateway) serveMount(ctx *fasthttp.RequestCtx, c *clientConn) {
	ex := &c.ex
	body, e := g.bodies.readBody(ctx, c)
	if body != nil && ex.headers.Gzip {
		body, e = g.bodies.inflate(ex, body)
	}
	if e != nil {
		g.refuse(ctx, c, e)
		return
	}
	defer body.Release()
	body.Own()
	r, e := standardRequest(&ctx.Request.Header, ex, body)
	if e != nil {
		g.refuse(ctx, c, e)
		return
	}
	deadline, cancel := context.WithTimeout(context.WithValue(context.Background(), claimedKey{}, ex.client.Claimed), g.cfg.UpstreamTime)
	defer cancel()
	w := &mountWriter{response: &ctx.Response, header: http.Header{}}
	ex.mount.Handler.ServeHTTP(w, r.WithContext(deadline))
	w.WriteHeader(http.StatusOK)
	g.linkError(&ctx.Response)
	if ctx.Response.StatusCode() >= 400 {
		g.paceErrorResponse(ctx, ex)
	}
	httpkit.SetRequestID(&ctx.Response.Header, ex.id)
	g.finish(ex, ctx.Response.StatusCode(), "", "", w.size)
}

type claimedKey struct{}

// ClaimedAddrs returns auth.Request.Claimed for the request of a mounted handler.
func ClaimedAddrs(r *http.Request) []netip.Addr {
	addrs, _ := r.Context().Value(claimedKey{}).([]netip.Addr)
	return addrs
}

// standardRequest converts a request for net/http. Unlike fasthttpadaptor it copies every string, so handlers may keep them.
func standardRequest(h *fasthttp.RequestHeader, ex *exchange, body *capacity.Buffer) (*http.Request, *wire.Error) {
	r := &http.Request{
		Method: ex.method, RequestURI: string(h.RequestURI()), Proto: string(h.Protocol()), Host: string(ex.headers.Host),
		Header: http.Header{}, Body: http.NoBody, RemoteAddr: netip.AddrPortFrom(ex.client.Addr, 0).String(),
	}
	r.ProtoMajor, r.ProtoMinor, _ = http.ParseHTTPVersion(r.Proto)
	var err error
	if r.URL, err = url.ParseRequestURI(r.RequestURI); err != nil {
		return nil, edge.Malformed("the request target is malformed")
	}
	r.URL.Scheme = "http"
	if ex.client.HTTPS {
		r.URL.Scheme = "https"
	}
	for key, value := range h.All() {
		switch name := string(key); name {
		case "Host", "Expect", "Content-Length", "Content-Encoding", "Transfer-Encoding": // already applied
		default:
			r.Header.Add(name, string(value))
		}
	}
	r.Header.Set(wire.HeaderRequestID, ex.id)
	if body != nil && len(body.Bytes) > 0 {
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body.Bytes)), int64(len(body.Bytes))
	}
	return r, nil
}

// mountWriter is an http.ResponseWriter that fills a fasthttp response.
type mountWriter struct {
	response *fasthttp.Response
	header   http.Header
	started  bool
	size     int // of the body
}

func (w *mountWriter) Header() http.Header { return w.header }

func (w *mountWriter) WriteHeader(status int) {
	if w.started {
		return
	}
	w.started = true
	w.response.SetStatusCode(status)
	for name, values := range w.header {
		for _, v := range values {
			w.response.Header.Add(name, v)
		}
	}
}

func (w *mountWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.response.AppendBody(p)
	w.size += len(p)
	return len(p), nil
}

// StreamBody takes the place of Write for a large body. The body is not buffered: it is read after the handler has
// returned, as fast as the client takes it.
func (w *mountWriter) StreamBody(body io.Reader, size int) {
	w.WriteHeader(http.StatusOK)
	w.response.SetBodyStream(body, size)
	w.size = size
}

// openAPIDocument describes the routes that clients can reach through a gateway. It depends only on the route table, so
// it is built once.
var openAPIDocument = sync.OnceValue(func() []byte {
	return wire.OpenAPI(wire.OpenAPIInfo{
		Title: "Queengate", Version: "1", Gateway: true, Serves: func(r *wire.Route) bool { return r.Class != wire.ClassBlocked },
	})
})

// isPublic reports whether the gateway serves a route itself, to anybody. The response says nothing about a cluster, so it
// needs no credential and no plan is charged.
func isPublic(r *wire.Route) bool { return r.Op == wire.OpOpenAPI }

// serveOpenAPI responds with openAPIDocument.
func (g *Gateway) serveOpenAPI(ctx *fasthttp.RequestCtx, c *clientConn) {
	httpkit.SetRequestID(&ctx.Response.Header, c.ex.id)
	doc := openAPIDocument()
	httpkit.WriteJSON(ctx, fasthttp.StatusOK, doc)
	g.finish(&c.ex, fasthttp.StatusOK, "", "", len(doc))
}
