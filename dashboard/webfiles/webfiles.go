// Package webfiles serves the embedded files of the dashboard and the manual, with compression, cache headers and a strict
// content security policy.
package webfiles

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"
)

// contentSecurityPolicy allows no inline code, no other host, and no assignment of strings to innerHTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// contentTypes is used instead of package mime, whose results depend on files of the host.
var contentTypes = map[string]string{
	".css":   "text/css; charset=utf-8",
	".html":  "text/html; charset=utf-8",
	".js":    "text/javascript; charset=utf-8",
	".json":  "application/json",
	".md":    "text/markdown; charset=utf-8",
	".png":   "image/png",
	".svg":   "image/svg+xml",
	".txt":   "text/plain; charset=utf-8",
	".woff2": "font/woff2",
}

// Begin sets the headers that every response has, and returns the request's path without the prefix. If ok is false, it has
// already responded: with 405 to a method other than GET and HEAD, or with a redirect to the prefix.
func Begin(w http.ResponseWriter, r *http.Request, prefix string) (name string, ok bool) {
	header := w.Header()
	header.Set("Content-Security-Policy", contentSecurityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cache-Control", "no-cache")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		header.Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return "", false
	}
	if name, ok = strings.CutPrefix(r.URL.Path, prefix); !ok {
		http.Redirect(w, r, prefix, http.StatusFound)
	}
	return name, ok
}

// Files serves the files of FS. It compresses each on first use and keeps it in memory, so FS must not change. It is safe for
// concurrent use.
type Files struct {
	FS    fs.FS
	cache sync.Map // name → *file; holds only files that exist
}

type file struct {
	etag           string
	plain, gzipped []byte
}

// Serve responds with a file and a status. If there is no such file, it writes nothing and returns false.
// Files in a folder named assets are cached for a year, so their names must contain a content hash.
func (s *Files) Serve(w http.ResponseWriter, r *http.Request, name string, status int) bool {
	f := s.open(name)
	if f == nil {
		return false
	}
	header, body := w.Header(), f.plain
	if acceptsGzip(r) && len(f.gzipped) < len(body) {
		body = f.gzipped
		header.Set("Content-Encoding", "gzip")
	}
	header.Set("Vary", "Accept-Encoding")
	header.Set("Content-Type", contentTypes[path.Ext(name)])
	if status != http.StatusOK {
		w.WriteHeader(status)
		_, _ = w.Write(body)
		return true
	}
	if path.Base(path.Dir(name)) == "assets" {
		header.Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	header.Set("ETag", f.etag)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
	return true
}

func (s *Files) open(name string) *file {
	if f, ok := s.cache.Load(name); ok {
		return f.(*file)
	}
	plain, err := fs.ReadFile(s.FS, name)
	if err != nil {
		return nil
	}
	var gzipped bytes.Buffer // writing to it cannot fail
	zw := gzip.NewWriter(&gzipped)
	_, _ = zw.Write(plain)
	_ = zw.Close()
	f := &file{etag: fmt.Sprintf(`W/"%.12x"`, sha256.Sum256(plain)), plain: plain, gzipped: gzipped.Bytes()}
	s.cache.Store(name, f)
	return f
}

func acceptsGzip(r *http.Request) bool {
	for entry := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		coding, weight, weighted := strings.Cut(strings.ToLower(strings.ReplaceAll(entry, " ", "")), ";q=")
		if coding == "gzip" {
			q, _ := strconv.ParseFloat(weight, 64)
			return !weighted || q > 0
		}
	}
	return false
}
