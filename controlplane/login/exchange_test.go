package login

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestHowACodeIsExchanged(t *testing.T) {
	t.Parallel()
	const (
		header, body  = `["client_secret_basic"]`, `["client_secret_post"]`
		both, omitted = `["client_secret_post","client_secret_basic","none"]`, "null"
		ok, refused   = "200", "401 invalid_client"
		spent         = "400 invalid_grant"
	)
	for _, c := range []struct {
		name, secret, listed string
		toHeader, toBody     string // the status and error code for each method
		wantSent, wantCause  string
	}{
		{"only the header", "s", header, ok, refused, "header", ""},
		{"only the body", "s", body, refused, ok, "body", ""},
		{"both", "s", both, ok, ok, "header", ""},
		{"a client that is registered for the body", "s", both, refused, ok, "header body", ""},
		{"such a client, refused with another code", "s", both, "400 unauthorized_client", ok, "header body", ""},
		{"such a client, refused without a code", "s", both, "400", ok, "header body", ""},
		{"such a client with an unknown code", "s", both, refused, spent, "header body", "invalid_grant"},
		{"an unknown code", "s", both, spent, spent, "header", "invalid_grant"},
		{"throttling", "s", both, "429", refused, "header", "status 429"},
		{"an outage", "s", header, "503", refused, "header", "status 503"},
		{"a wrong secret", "s", both, refused, refused, "header body", "invalid_client"},
		{"a wrong secret that spends the code", "s", body, spent, refused, "body header", "invalid_client"},

		{"the header is listed wrongly", "s", header, "400 invalid_request", ok, "header body", ""},
		{"the body is listed wrongly", "s", body, ok, refused, "body header", ""},
		{"a wrong list, and throttling", "s", header, refused, "429", "header body", "status 429"},
		{"no list", "s", omitted, ok, refused, "header", ""},
		{"no list, and the header is not understood", "s", omitted, "500", ok, "header body", ""},
		{"no list, and throttling", "s", omitted, "429", refused, "header", "status 429"},
		{"no list, and an unknown code", "s", omitted, spent, refused, "header body", "invalid_grant"},
		{"a malformed list", "s", `"client_secret_post"`, refused, ok, "header body", ""},

		{"a public client", "", both, refused, ok, "body", ""},
		{"a public client at a provider that lists the header", "", header, refused, ok, "body", ""},
		{"a public client that must use the header", "", both, ok, refused, "body header", ""},
	} {
		var sent []string
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if r.URL.Path != "/token" {
				const document = `{"issuer":"http://%s","token_endpoint":"http://%[1]s/token","token_endpoint_auth_methods_supported":%s}`
				_, _ = fmt.Fprintf(w, document, r.Host, c.listed)
				return
			}
			method, response := "header", c.toHeader
			client, secret, inHeader := r.BasicAuth()
			if !inHeader {
				method, response = "body", c.toBody
				client, secret = r.FormValue("client_id"), r.FormValue("client_secret")
			}
			if client != "queengate" || secret != c.secret || r.FormValue("code_verifier") != "v" {
				t.Errorf("%s: the %s has the client %q and the secret %q; the form is %v", c.name, method, client, secret, r.Form)
			}
			sent = append(sent, method)
			var status int
			var code string
			_, _ = fmt.Sscan(response, &status, &code) // the code is optional
			w.WriteHeader(status)
			_, _ = fmt.Fprintf(w, `{"access_token":"a","error":%q}`, code)
		}))
		p := newProvider(OIDC{Issuer: server.URL, ClientID: "queengate", ClientSecret: c.secret}, "")
		_, _, err := p.redeem(t.Context(), "code", url.Values{"verifier": {"v"}})
		server.Close()
		want := "cannot redeem the code: " + c.wantCause
		if c.wantCause == "" { // the exchange has succeeded
			want = "cannot verify the ID token: the provider sent none"
		}
		if got := strings.Join(sent, " "); got != c.wantSent || publicCause(err) != want {
			t.Errorf("%s: sent %q with the result %q, want %q and %q", c.name, got, publicCause(err), c.wantSent, want)
		}
	}
}
