package manual

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/queengate/queengate/dashboard/webfiles"
)

func TestRouting(t *testing.T) {
	t.Parallel()
	notBuilt, err := static.ReadFile("static/not-built.html")
	if err != nil {
		t.Fatal(err)
	}
	bare := &handler{files: &webfiles.Files{FS: fstest.MapFS{"static/not-built.html": {Data: notBuilt}}}}
	built := &handler{dashboardURL: "https://queues.example/dashboard/", files: &webfiles.Files{FS: fstest.MapFS{
		folder + "index.html":          {Data: []byte("the index")},
		folder + "404.html":            {Data: []byte("no such page")},
		folder + "guides/produce.html": {Data: []byte("the guide")},
		folder + "guides/produce.md":   {Data: []byte("# The guide")},
		folder + "llms.txt":            {Data: []byte("# Queengate")},
		folder + "assets/search.json":  {Data: []byte("[]")},
	}}}
	for _, c := range []struct {
		handler        *handler
		method, target string
		status         int
		body, cache    string
	}{
		{built, "GET", "/docs/", 200, "the index", "no-cache"},
		{built, "GET", "/docs", 302, `"/docs/"`, "no-cache"},
		{built, "GET", "/docs/guides/produce", 200, "the guide", "no-cache"},
		{built, "GET", "/docs/guides/produce/", 200, "the guide", "no-cache"},
		{built, "GET", "/docs/guides/produce.md", 200, "# The guide", "no-cache"},
		{built, "GET", "/docs/operations/edge.md", 404, "no such page", "no-cache"},
		{built, "GET", "/llms.txt", 200, "# Queengate", "no-cache"},
		{built, "GET", "/docs/assets/search.json", 200, "[]", "immutable"},
		{built, "GET", "/docs/assets/missing.json", 404, "no such page", "no-cache"},
		{built, "GET", "/docs/assets/", 404, "no such page", "no-cache"},
		{built, "GET", "/docs/operations/edge", 404, "no such page", "no-cache"},
		{built, "GET", "/docs/guides/../index", 404, "no such page", "no-cache"},
		{built, "POST", "/docs/", 405, "not allowed", "no-cache"},
		{built, "GET", "/docs/dashboard", 302, "https://queues.example/dashboard/", "no-cache"},
		{bare, "GET", "/docs/dashboard", 404, "where you log in", "no-cache"},
		{bare, "GET", "/docs/", 404, "needs Node.js", "no-cache"},
		{bare, "GET", "/docs/reference/errors", 404, "needs Node.js", "no-cache"},
	} {
		w := httptest.NewRecorder()
		c.handler.ServeHTTP(w, httptest.NewRequest(c.method, c.target, http.NoBody))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.body) || !strings.Contains(w.Header().Get("Cache-Control"), c.cache) ||
			!strings.Contains(w.Header().Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s %s: %d %v %q", c.method, c.target, w.Code, w.Header(), w.Body)
		}
	}
}
