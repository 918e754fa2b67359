package main

import (
	"bytes"
	"io"
	"net/http/httputil"
	"net/url"
	"testing"
)

// proxyTo returns a reverse proxy that reads a request's whole body before it forwards the request.
//
// Go's server closes the request's body when the response begins. If the proxy is still reading the body then, it drops
// its connection to the gateway in the middle of the response.
func proxyTo(t *testing.T, address string) *httputil.ReverseProxy {
	t.Helper()
	gateway, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(gateway)
		if r.Out.Body == nil {
			return
		}
		body, _ := io.ReadAll(r.Out.Body) // the transport refuses a body that is shorter than its stated length
		r.Out.Body = io.NopCloser(bytes.NewReader(body))
	}}
}
