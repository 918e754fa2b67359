package dashboard

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"
)

var script = strings.Repeat("console.log(1);", 100)

func built() http.Handler {
	return newHandler(fstest.MapFS{
		"static/dist/gateway.html":     {Data: []byte("the page")},
		"static/dist/assets/main-1.js": {Data: []byte(script)},
	}, "gateway.html")
}

func request(h http.Handler, method, target string, header http.Header) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, target, nil), httptest.NewRecorder()
	r.Header = header
	h.ServeHTTP(w, r)
	return w
}

func TestRouting(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		method, target string
		status         int
		body, cache    string
	}{
		"the root is the page":            {"GET", "/dashboard/", 200, "the page", "no-cache"},
		"a deep link is the page":         {"GET", "/dashboard/queues/orders.js", 200, "the page", "no-cache"},
		"a missing slash redirects":       {"GET", "/dashboard", 302, Prefix, "no-cache"},
		"assets are cached":               {"GET", "/dashboard/assets/main-1.js", 200, script, "immutable"},
		"a missing asset is not the page": {"GET", "/dashboard/assets/main-0.js", 404, "not found", "no-cache"},
		"dot segments are not resolved":   {"GET", "/dashboard/assets/../gateway.html", 404, "not found", "no-cache"},
		"writes are refused":              {"POST", "/dashboard/", 405, "not allowed", "no-cache"},
	} {
		w := request(built(), c.method, c.target, nil)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.body) || !strings.Contains(w.Header().Get("Cache-Control"), c.cache) {
			t.Errorf("%s: %d %v %q", name, w.Code, w.Header(), w.Body)
		}
		if csp := w.Header().Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
			t.Errorf("%s: policy %q is not strict", name, csp)
		}
	}
}

func TestCompression(t *testing.T) {
	t.Parallel()
	for accept, compressed := range map[string]bool{"": false, "br": false, "gzip;q=0": false, "br, gzip": true, "GZIP; q=0.5": true} {
		w := request(built(), "GET", "/dashboard/assets/main-1.js", http.Header{"Accept-Encoding": {accept}})
		if got := w.Header().Get("Content-Encoding") == "gzip"; got != compressed {
			t.Fatalf("Accept-Encoding %q: compressed is %v", accept, got)
		}
		var body io.Reader = w.Body
		if compressed {
			var err error
			if body, err = gzip.NewReader(body); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := io.ReadAll(body); err != nil || string(got) != script {
			t.Errorf("Accept-Encoding %q: body %q, %v", accept, got, err)
		}
	}
}

func TestRevalidation(t *testing.T) {
	t.Parallel()
	etag := request(built(), "GET", Prefix, nil).Header().Get("ETag")
	if w := request(built(), "GET", Prefix, http.Header{"If-None-Match": {etag}}); w.Code != http.StatusNotModified {
		t.Errorf("status %d, want 304", w.Code)
	}
}

func TestWithoutBuildExplainsHowToAddIt(t *testing.T) {
	t.Parallel()
	w := request(newHandler(static, "absent.html"), "GET", "/dashboard/queues", nil)
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "make dashboard") {
		t.Errorf("%d %q", w.Code, w.Body)
	}
}
