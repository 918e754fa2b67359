// Package dashboard serves the web dashboard from files embedded in the binary.
//
// Applications should not use this package; it is part of the gateway.
//
// The source is in web/; "make dashboard" compiles it into static/dist. The package also builds without that step, and
// then serves a page that says how to add the dashboard. The files are public: all data comes from the HTTP APIs.
package dashboard

import (
	"embed"
	"io/fs"
	"net/http"
	"strings"

	"github.com/queengate/queengate/dashboard/webfiles"
)

// Prefix is the path under which the handlers expect to be mounted. They take the full request path.
const Prefix = "/dashboard/"

//go:embed static
var static embed.FS

// Built reports whether the binary contains the dashboard.
func Built() bool {
	_, err := fs.Stat(static, "static/dist/gateway.html")
	return err == nil
}

// Handler serves the dashboard of a gateway: login, tenant pages and operator pages.
func Handler() http.Handler { return newHandler(static, "gateway.html") }

// BrokerHandler serves the queue pages alone, without a login, for a broker that has authentication off.
func BrokerHandler() http.Handler { return newHandler(static, "broker.html") }

// newHandler serves page for every path outside assets/, so that deep links work.
func newHandler(embedded fs.FS, page string) http.Handler {
	files := &webfiles.Files{FS: embedded}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, ok := webfiles.Begin(w, r, Prefix)
		switch {
		case !ok:
		case strings.HasPrefix(name, "assets/"):
			if !files.Serve(w, r, "static/dist/"+name, http.StatusOK) {
				http.NotFound(w, r)
			}
		case !files.Serve(w, r, "static/dist/"+page, http.StatusOK):
			files.Serve(w, r, "static/not-built.html", http.StatusOK)
		}
	})
}
