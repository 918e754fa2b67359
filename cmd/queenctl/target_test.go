package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestLocalhostSubdomainsReachLoopback(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Seen-Host", r.Host) }))
	defer server.Close()
	transport := newTransport()
	transport.Proxy = nil
	res, err := (&http.Client{Transport: transport}).Get(strings.Replace(server.URL, "127.0.0.1", "acme.localhost", 1))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if host := res.Header.Get("Seen-Host"); !strings.HasPrefix(host, "acme.localhost:") {
		t.Errorf("Host = %q, want the cluster's name", host)
	}
}
