package broker

import (
	"strings"

	"github.com/valyala/fasthttp"
	"github.com/valyala/fasthttp/fasthttpadaptor"
)

// serveDashboard responds to a request for the dashboard and reports whether it did. A broker has no logins, so it serves
// the dashboard only with authentication off.
func (b *Broker) serveDashboard(ctx *fasthttp.RequestCtx) bool {
	if b.deps.Dashboard == nil || b.cfg.Tenancy || b.cfg.JWT != nil {
		return false
	}
	if path := string(ctx.URI().PathOriginal()); path != "/" && !strings.HasPrefix(path+"/", "/dashboard/") {
		return false
	}
	fasthttpadaptor.NewFastHTTPHandler(b.deps.Dashboard)(ctx)
	return true
}
