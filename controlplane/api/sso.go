package control

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func ssoRoutes() []route {
	return under("/tenants/{tenant}", scopeTenants|scopeUsers, roleOwner, []route{
		{method: "GET", console: "/sso", summary: "Get the tenant's single sign-on", handler: noBody(getSSO)},
		{method: "PUT", console: "/sso", freshLogin: true, summary: "Set the tenant's identity provider", prepare: prepareSSO, handler: withBody(putSSO)},
		{method: "DELETE", console: "/sso", freshLogin: true, summary: "Remove the tenant's identity provider and unlink its members", handler: noBody(deleteSSO)},
		{
			method: "PUT", console: "/sso/required", freshLogin: true, summary: "Set whether members must use single sign-on",
			prepare: findOwnSession, handler: withBody(requireSSO),
		},
	})
}

const (
	googleIssuer = "https://accounts.google.com"
	maxClaimText = 500 // bytes of a claim's name and value
)

type ssoConfig struct {
	Issuer         string            `json:"issuer" maxLength:"512"`
	ClientID       string            `json:"client_id" minLength:"1" maxLength:"512"`
	ClientSecret   string            `json:"client_secret,omitzero" minLength:"1" maxLength:"1024" doc:"Leave it out to keep the secret of the same issuer and client."`
	RequiredClaims map[string]string `json:"required_claims,omitzero" maxProperties:"10" doc:"In every ID token, each claim must equal its value or list it."`
	Join           *ssoJoin          `json:"join,omitzero" doc:"The invitation that is mailed to people without an account."`
}

type ssoJoin struct {
	Cluster string `json:"cluster" format:"slug"`
	Role    string `json:"role" enum:"viewer,producer,consumer"`
}

type ssoSettings struct {
	RedirectURI    string            `json:"redirect_uri" doc:"Register it at the provider."`
	LoginURL       string            `json:"login_url" doc:"Where members start to log in."`
	Available      bool              `json:"available" etag:"-" doc:"The tenant has a provider, or a plan that includes one."`
	Issuer         string            `json:"issuer,omitzero" doc:"This and the next fields are absent without a provider."`
	ClientID       string            `json:"client_id,omitzero"`
	RequiredClaims map[string]string `json:"required_claims,omitzero"`
	Join           *ssoJoin          `json:"join,omitzero"`
	JoinDeleted    bool              `json:"join_deleted,omitzero" doc:"The cluster of join was deleted, so newcomers get no invitation."`
	Required       *bool             `json:"required,omitzero"`
	LastError      *ssoError         `json:"last_error,omitzero" etag:"-" doc:"The last failed exchange since the settings were saved."`
}

type ssoError struct {
	At    time.Time `json:"at"`
	Cause string    `json:"cause"`
}

type ssoRule struct {
	Required bool `json:"required" doc:"Other logins and their sessions end, except those of operators and of owners with TOTP. Keys keep working."`
}

func getSSO(c *call) (ssoSettings, error) {
	s, err := one[ssoSettings](c, "tenant", `SELECT issuer, client_id, required_claims, required, last_error,
			CASE WHEN j.id IS NOT NULL THEN json_build_object('cluster', j.slug, 'role', join_role) END AS "join",
			join_role IS NOT NULL AND j.id IS NULL AS join_deleted,
			s.id IS NOT NULL OR EXISTS (SELECT FROM queengate.clusters c JOIN queengate.plans p ON p.code = c.plan_code
				WHERE c.tenant_id = $1 AND c.status <> 'deleting' AND p.features -> $2 = 'true') AS available
		FROM queengate.tenants t LEFT JOIN queengate.sso_providers s ON s.tenant_id = t.id
		LEFT JOIN queengate.clusters j ON j.id = join_cluster AND j.status <> 'deleting' WHERE t.id = $1`, c.tenant, wire.FeatureSSO)
	s.LoginURL, s.RedirectURI = c.api.opts.Login.SSOAddresses(c.tenant)
	return s, err
}

// prepareSSO makes the checks that need no write lock. Only a tenant that may have a provider can make the gateway fetch from one.
func prepareSSO(c *call) error {
	in := c.input.(ssoConfig)
	if err := c.resolvePath(); err != nil {
		return err
	}
	current, err := getSSO(c)
	switch {
	case err != nil:
		return err
	case !current.Available:
		return wire.Errorf(wire.FeatureGated, "no cluster of the organization has a plan that includes single sign-on")
	case in.Issuer == googleIssuer && in.RequiredClaims["hd"] == "":
		return badField("required_claims", "every Google account has this issuer, so require your domain in the claim hd")
	}
	for name, value := range in.RequiredClaims {
		if name == "" || value == "" || len(name)+len(value) > maxClaimText {
			return badField("required_claims", "each claim needs a name and a value, with at most %d bytes together", maxClaimText)
		}
	}
	c.prepared, err = c.api.opts.Login.PrepareSSO(c.ctx, c.tenant, in.Issuer, in.ClientSecret)
	return err
}

func putSSO(c *call, in ssoConfig) (ssoSettings, error) {
	var cluster, role *string
	if in.Join != nil {
		cluster, role = &in.Join.Cluster, &in.Join.Role
	}
	err := c.exec("", "SELECT queengate.set_sso_provider($1, $2, $3, $4, coalesce($5::jsonb, '{}'), $6, $7)",
		c.tenant, in.Issuer, in.ClientID, c.prepared, in.RequiredClaims, cluster, role)
	return edited(edit{c, err}, getSSO)
}

func deleteSSO(c *call) (wire.OK, error) {
	return c.act("SELECT queengate.delete_sso_provider($1)", c.tenant)
}

func findOwnSession(c *call) (err error) {
	if c.prepared = uuid.Nil; c.caller.user != uuid.Nil {
		c.prepared, err = c.api.opts.Login.SessionID(c.r)
	}
	return err
}

func requireSSO(c *call, in ssoRule) (ssoRule, error) {
	return in, c.exec("", "SELECT queengate.set_sso_requirement($1, $2, $3)", c.tenant, in.Required, c.prepared)
}
