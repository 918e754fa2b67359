package login

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

const (
	sessionCookie = "queen_session"
	ssoCookie     = "queen_sso"
	tenantCookie  = "queen_tenant_sso"
)

// origin returns the scheme and host that the browser used. A request for the public host counts as HTTPS if the public
// URL does, because a load balancer may have ended TLS without saying so.
func (s *Service) origin(r *http.Request) string {
	if secure := "https://" + r.Host; r.TLS != nil || r.URL.Scheme == "https" || strings.EqualFold(secure, s.opts.PublicURL) {
		return secure
	}
	return "http://" + r.Host
}

// newCookie returns a cookie without a value. On HTTPS the __Host- prefix keeps sibling domains from setting it.
func (s *Service) newCookie(r *http.Request, name string) *http.Cookie {
	c := &http.Cookie{Name: name, Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
	if strings.HasPrefix(s.origin(r), "https:") {
		c.Name, c.Secure = "__Host-"+name, true
	}
	return c
}

func (s *Service) cookie(r *http.Request, name string) string {
	c, err := r.Cookie(s.newCookie(r, name).Name)
	if err != nil {
		return ""
	}
	return c.Value
}

func (c *call) setCookie(name, value string, ttl time.Duration) {
	cookie := c.newCookie(c.r, name)
	cookie.Value, cookie.MaxAge = value, int(ttl.Seconds())
	http.SetCookie(c.w, cookie)
}

func (c *call) clearCookie(name string) { c.setCookie(name, "", -time.Second) }

// checkOrigin refuses cross-site request forgery. Unlike http.CrossOriginProtection, it also refuses a write that carries
// the session cookie but does not say where it comes from.
func (s *Service) checkOrigin(r *http.Request) error {
	site, source := r.Header.Get("Sec-Fetch-Site"), cmp.Or(r.Header.Get("Origin"), r.Referer())
	var allowed bool
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		allowed = true
	case site != "":
		allowed = site == "same-origin"
	case source != "":
		u, err := url.Parse(source)
		allowed = err == nil && strings.EqualFold(u.Scheme+"://"+u.Host, s.origin(r))
	default:
		allowed = s.cookie(r, sessionCookie) == ""
	}
	if !allowed {
		return &wire.Error{Code: wire.CSRFRejected}
	}
	return nil
}
