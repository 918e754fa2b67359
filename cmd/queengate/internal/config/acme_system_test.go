//go:build system

package config

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/cloudflare"
	"github.com/mholt/acmez/v3/acme"

	"github.com/queengate/queengate/internal/testkit/dnstest"
)

// cloudflareAPI is an in-memory stand-in for Cloudflare with one zone and at most one record.
type cloudflareAPI struct{ record, authorization string }

func (api *cloudflareAPI) Do(r *http.Request) (*http.Response, error) {
	api.authorization = r.Header.Get("Authorization")
	result := "[" + api.record + "]"
	switch r.Method + " " + r.URL.Path {
	case "GET /client/v4/zones":
		result = `[{"id":"z"}]`
	case "POST /client/v4/zones/z/dns_records":
		body, _ := io.ReadAll(r.Body)
		api.record = `{"id":"r",` + string(body[1:])
		result = api.record
	case "DELETE /client/v4/zones/z/dns_records/r":
		result, api.record = api.record, ""
	}
	w := httptest.NewRecorder()
	fmt.Fprintf(w, `{"success":true,"result":%s}`, result)
	return w.Result(), nil
}

func TestACMECloudflareProviderAddsAndRemovesTheRecord(t *testing.T) {
	t.Parallel()
	provider, err := (&ACME{DNSProvider: "cloudflare", CloudflareToken: "token"}).dnsProvider()
	if err != nil {
		t.Fatal(err)
	}
	api := &cloudflareAPI{}
	provider.(*cloudflare.Provider).HTTPClient = api
	solver := certmagic.DNS01Solver{DNSManager: certmagic.DNSManager{DNSProvider: provider, Resolvers: []string{dnstest.New(t).Server}}}
	challenge := acme.Challenge{Identifier: acme.Identifier{Value: "queues.example"}, KeyAuthorization: "proof"}
	err = solver.Present(t.Context(), challenge)
	if err != nil || !strings.Contains(api.record, challenge.DNS01KeyAuthorization()) || api.authorization != "Bearer token" {
		t.Fatalf("present: got %+v, %v", api, err)
	}
	if err := solver.CleanUp(t.Context(), challenge); err != nil || api.record != "" {
		t.Errorf("clean up: got %+v, %v", api, err)
	}
}
