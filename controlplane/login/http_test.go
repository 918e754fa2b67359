package login

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestCookieAttributes(t *testing.T) {
	t.Parallel()
	const secure = "__Host-queen_session=v; Path=/; Max-Age=60; HttpOnly; Secure; SameSite=Lax"
	s := &Service{opts: Options{Config: Config{PublicURL: "https://public.example"}}}
	for target, want := range map[string]string{
		"http://127.0.0.1:6711/": "queen_session=v; Path=/; Max-Age=60; HttpOnly; SameSite=Lax",
		"https://a.example/":     secure,
		"http://public.example/": secure,
	} {
		c := call{Service: s, w: httptest.NewRecorder(), r: httptest.NewRequest("GET", target, nil)}
		c.setCookie(sessionCookie, "v", time.Minute)
		if got := c.w.Header().Get("Set-Cookie"); got != want {
			t.Errorf("%s: got %q, want %q", target, got, want)
		}
	}
}

func TestCrossSiteWritesAreRefused(t *testing.T) {
	t.Parallel()
	for line, allowed := range map[string]bool{
		"Origin: https://q.example":               true,
		"Referer: https://q.example/dashboard/":   true,
		"Sec-Fetch-Site: same-origin":             true,
		"Sec-Fetch-Site: same-site":               false,
		"Origin: null":                            false,
		"Origin: http://q.example":                false,
		"Origin: https://q.example:8443":          false,
		"Origin: https://tenant.q.example":        false,
		"Referer: https://q.example@evil.example": false,
		"Accept: */*":                             false,
	} {
		r := httptest.NewRequest("POST", "https://q.example/auth/logout", nil)
		r.AddCookie(&http.Cookie{Name: "__Host-queen_session", Value: "v"})
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Set(name, value)
		if err := new(Service).checkOrigin(r); (err == nil) != allowed {
			t.Errorf("%s: got %v, want allowed = %v", line, err, allowed)
		}
	}
}

func TestRedirectsStayInTheDashboard(t *testing.T) {
	t.Parallel()
	for _, next := range []string{
		"", "//evil.example/dashboard/", "https://evil.example/dashboard/", `/dashboard/..\auth`, "/dashboard/%2e%2e/auth/me", "/dashboard/\r\nX: y",
		"/dashboard/#\r\nX: y",
	} {
		if got := safeNext(next); !strings.HasPrefix(got, "/dashboard/") || got == next {
			t.Errorf("safeNext(%q) = %q", next, got)
		}
	}
}

func TestInvalidSettingsAreNamed(t *testing.T) {
	t.Parallel()
	for setting, c := range map[string]Config{
		"login.public_url: ":  {PublicURL: "https://q.example/path"},
		"login.public_url is": {SMTP: SMTP{Addr: "mail.example:587", From: "a@b.example"}},
		"oidc.client_id":      {OIDC: OIDC{Issuer: "https://id.example"}},
		"oidc.issuer = ":      {OIDC: OIDC{Issuer: "http://id.example", ClientID: "q"}},
		"smtp.addr = ":        {SMTP: SMTP{Addr: "mail.example"}},
		"smtp.from":           {SMTP: SMTP{Addr: "mail.example:587"}},
	} {
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), setting) {
			t.Errorf("got %v, want an error about %s", err, setting)
		}
	}
}
