package login

import (
	"net/http"
	"reflect"
)

// Prefix is the path under which a Service is mounted.
const Prefix = "/auth/"

// Route describes one route, for the OpenAPI document.
type Route struct {
	Method, Path, Summary string
	Public                bool // no session is needed
	Status                int
	Query                 []string
	In, Out               reflect.Type // JSON bodies; nil for none

	handle func(*call) (any, error)
}

// Routes returns all routes of a Service.
func Routes() []Route {
	return []Route{
		noBody("GET", "/auth/config", "List the login methods", (*call).options).public(),
		withBody("/auth/login", "Log in with a password", (*call).login).public(),
		noBody("POST", "/auth/logout", "End this session and revoke its tokens", (*call).logout).public(),
		withBody("/auth/link", "Describe an invitation or reset link", (*call).describeLink).public(),
		withBody("/auth/invite", "Accept an invitation and log in", (*call).acceptInvite).public(),
		withBody("/auth/forgot", "Request a password reset by email", (*call).forgotPassword).public(),
		withBody("/auth/reset", "Set a password with a reset link", (*call).resetPassword).public(),
		withBody("/auth/signup", "Request a sign-up link by email", (*call).requestSignUp).public(),
		withBody("/auth/signup/link", "Describe a sign-up link and the plans on offer", (*call).describeSignUp).public(),
		withBody("/auth/signup/complete", "Create a tenant with a sign-up link and log in", (*call).completeSignUp).public(),
		redirecting(startPath, "Start single sign-on", (*call).startSSO, "next", "fresh"),
		redirecting(callbackPath, "Return from the identity provider", (*call).finishSSO, "code", "state"),
		withBody("/auth/oidc/invite", "Accept an invitation with single sign-on", (*call).inviteSSO).public(),
		withBody("/auth/oidc/totp", "Complete single sign-on with a TOTP code", (*call).confirmSSO).public(),
		redirecting(tenantPrefix+"{tenant}/start", "Start single sign-on with a tenant's own provider", (*call).startTenantSSO, "next", "fresh"),
		redirecting(tenantPrefix+"{tenant}/callback", "Return from a tenant's own provider", (*call).finishTenantSSO, "code", "state"),
		withBody(tenantPrefix+"link", "Link an account to its tenant's provider, with a fresh session or a link", (*call).linkTenantSSO).public(),

		noBody("GET", "/auth/me", "Describe the logged-in user", (*call).me),
		noBody("GET", "/auth/session-token", "Get a bearer token for the queue routes", (*call).sessionToken),
		noBody("POST", "/auth/session-token", "Create a bearer token for the queue routes", (*call).sessionToken),
		withBody("/auth/password", "Change your password", (*call).changePassword),
		withBody("/auth/leave", "Give up all your roles in your tenant", (*call).leave),
		noBody("GET", "/auth/sessions", "List your sessions", (*call).listSessions),
		noBody("DELETE", "/auth/sessions", "End your other sessions", (*call).endOtherSessions),
		noBody("DELETE", "/auth/sessions/{id}", "End one of your sessions", (*call).endSession),
		withBody("/auth/totp/setup", "Create a TOTP secret", (*call).setupTOTP),
		withBody("/auth/totp/enable", "Turn TOTP on and get recovery codes", (*call).enableTOTP),
		withBody("/auth/totp/recovery-codes", "Replace your recovery codes", (*call).replaceRecoveryCodes),
		withBody("/auth/totp/disable", "Turn TOTP off", (*call).disableTOTP),
	}
}

func (r Route) public() Route {
	r.Public = true
	return r
}

func noBody[Out any](method, path, summary string, f func(*call) (Out, error)) Route {
	return Route{
		Method: method, Path: path, Summary: summary, Status: http.StatusOK, Out: reflect.TypeFor[Out](),
		handle: func(c *call) (any, error) { return f(c) },
	}
}

// withBody declares a POST route.
func withBody[In, Out any](path, summary string, f func(*call, In) (Out, error)) Route {
	r := noBody("POST", path, summary, func(c *call) (out Out, err error) {
		var in In
		if err := c.decode(&in); err != nil {
			return out, err
		}
		return f(c, in)
	})
	r.In = reflect.TypeFor[In]()
	return r
}

// redirecting declares a public route that browsers navigate to. f returns where they go next.
func redirecting(path, summary string, f func(*call) string, query ...string) Route {
	return Route{
		Method: "GET", Path: path, Summary: summary, Public: true, Status: http.StatusFound, Query: query,
		handle: func(c *call) (any, error) {
			c.w.Header().Set("Location", f(c))
			return nil, nil
		},
	}
}
