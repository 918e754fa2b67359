// Package manual serves the tenants' manual, which "make manual" builds from docs/ and embeds in the binary.
//
// The pages are the same for every host and visitor. A script in the browser puts the installation's address into the examples.
package manual

import (
	"embed"
	"io/fs"
	"net/http"
	"strings"

	"github.com/queengate/queengate/dashboard/webfiles"
)

// Prefix is the path of the manual's index.
const Prefix = "/docs/"

// AgentIndex is the path of the list of the pages' Markdown, at which coding agents look for it.
const AgentIndex = "/llms.txt"

const folder = "static/dist/"

//go:embed static
var static embed.FS

var embedded = &webfiles.Files{FS: static}

// Built reports whether the binary contains the manual.
func Built() bool {
	_, err := fs.Stat(static, folder+"index.html")
	return err == nil
}

// Handler serves the manual. It takes the full request path. The pages' link to the dashboard redirects to dashboardURL, which is
// empty if that address is unknown.
func Handler(dashboardURL string) http.Handler { return &handler{embedded, dashboardURL} }

type handler struct {
	files        *webfiles.Files
	dashboardURL string
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	prefix := Prefix
	if r.URL.Path == AgentIndex {
		prefix = "/"
	}
	name, ok := webfiles.Begin(w, r, prefix)
	if !ok {
		return
	}
	switch {
	case name == "dashboard" && h.dashboardURL != "":
		http.Redirect(w, r, h.dashboardURL, http.StatusFound)
		return
	case name == "dashboard":
		http.Error(w, "This domain does not serve the dashboard. Open it at the address where you log in.", http.StatusNotFound)
		return
	case name == "":
		name = "index.html"
	case name == AgentIndex[1:], strings.HasSuffix(name, ".md"), strings.HasPrefix(name, "assets/"):
	default:
		name = strings.TrimSuffix(name, "/") + ".html"
	}
	if !h.files.Serve(w, r, folder+name, http.StatusOK) && !h.files.Serve(w, r, folder+"404.html", http.StatusNotFound) {
		h.files.Serve(w, r, "static/not-built.html", http.StatusNotFound)
	}
}
