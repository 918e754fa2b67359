package control

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/wire"
)

// An issuer opens all the tenant's clusters, so the tenants scope alone is not enough.
const issuerScopes = scopeTenants | scopeClusters

func issuerRoutes() []route {
	const issuer = "/issuers/{issuer}"
	issuers := under("/tenants/{tenant}", issuerScopes, roleTenantAdmin, []route{
		{method: "GET", console: "/issuers", summary: "List token issuers", query: paged(), handler: noBody(listIssuers)},
		{method: "GET", console: issuer, summary: "Get a token issuer", handler: noBody(getIssuer)},
		{method: "PUT", console: issuer, summary: "Create or replace a token issuer", upserts: true, handler: withBody(putIssuer)},
		{method: "PATCH", console: issuer, summary: "Enable or disable a token issuer", handler: withBody(patchIssuer)},
		{method: "DELETE", console: issuer, summary: "Delete a token issuer", handler: noBody(deleteIssuer)},
		{method: "POST", console: issuer + "/revoke", summary: "Revoke tokens of an issuer", handler: withBody(revokeIssuerTokens)},
	})
	return append(issuers,
		route{
			method: "POST", admin: "/tenants/{tenant}/tokens/revoke", scope: scopeTenants,
			summary: "Revoke all tokens issued so far for a tenant's clusters", handler: withBody(revokeTenantTokens),
		},
		route{method: "POST", admin: "/tokens/revoke", scope: scopeAll, summary: "Revoke a token signed by Queengate", handler: withBody(revokeToken)},
	)
}

const selectIssuers = `SELECT id, name, issuer, algorithms, active, created_at, jwks,
		CASE WHEN jwks IS NULL THEN jwks_url END AS jwks_url,
		coalesce(to_jsonb(audiences), to_jsonb(audience)) AS audience,
		queengate.given_rules(rules) AS rules
	FROM queengate.issuers WHERE tenant_id = $1`

// selectIssuersWithKeyFetch is only for lists, because clients send a single issuer back with the fields that they do not know.
const selectIssuersWithKeyFetch = `SELECT i.*, CASE WHEN coalesce(fetched_at, failed_at) IS NOT NULL THEN
			json_build_object('fetched_at', fetched_at, 'failed_at', failed_at, 'error', cause) END AS key_fetch
	FROM (` + selectIssuers + `) i LEFT JOIN queengate.issuer_keys k ON k.issuer_id = i.id
	LEFT JOIN queengate.issuer_failures f ON f.issuer_id = i.id AND failed_at > coalesce(fetched_at, '-infinity')`

func listIssuers(c *call) (wire.List[wire.Issuer], error) {
	page, err := list[wire.Issuer](c, listing{sql: selectIssuersWithKeyFetch, args: []any{c.tenant}, key: "name"})
	if err != nil {
		return page, err
	}
	clusters, err := clusterSlugs(c)
	for i, issuer := range page.Items {
		page.Items[i].Warning = warnOfRules(issuer.Rules, clusters)
	}
	return page, err
}

func getIssuer(c *call) (wire.Issuer, error) {
	issuer, err := one[wire.Issuer](c, "issuer", selectIssuers+" AND name = $2", c.tenant, c.r.PathValue("issuer"))
	if err != nil {
		return issuer, err
	}
	clusters, err := clusterSlugs(c)
	issuer.Warning = warnOfRules(issuer.Rules, clusters)
	return issuer, err
}

func clusterSlugs(c *call) ([]string, error) {
	return value[[]string](c, "", "SELECT ARRAY(SELECT slug::text FROM queengate.clusters WHERE tenant_id = $1)", c.tenant)
}

func putIssuer(c *call, in wire.IssuerConfig) (wire.Issuer, error) {
	name := c.r.PathValue("issuer")
	if in.Algorithms == nil {
		in.Algorithms = []string{"RS256", "ES256", "EdDSA"}
	}
	if err := cmp.Or(checkAudience(in.Audience), checkInlineKeys(in)); err != nil {
		return wire.Issuer{}, err
	}
	if err := checkKeepsConfinement(c, name, in.Rules); err != nil {
		return wire.Issuer{}, err
	}
	rules, err := storedRules(c, in.Rules)
	e := edit{c, err}
	e.set(true, "name", "SELECT $1::queengate.slug", name)
	e.set(true, "", "SELECT queengate.put_issuer($1, $2, $3, $4::jsonb -> 0, $5, nullif($6, ''), $7, $8)",
		c.tenant, name, in.Issuer, []any{in.Audience}, rules, in.JWKSURL, in.Algorithms, in.JWKS) // pgx would read a bare string as JSON
	if e.err == nil && in.Active != nil {
		return patchIssuer(c, wire.IssuerPatch{Active: *in.Active})
	}
	return edited(e, getIssuer)
}

const (
	maxAudiences      = 64
	maxAudienceLength = 512
)

func checkAudience(audience any) error {
	names := asList(audience)
	isInvalid := func(name any) bool {
		return !isText(name, maxAudienceLength) || strings.ContainsFunc(name.(string), unicode.IsControl)
	}
	if len(names) == 0 || len(names) > maxAudiences || slices.ContainsFunc(names, isInvalid) {
		return badField("audience", "expected a string of 1 to %d characters without control characters, or a list of 1 to %d such strings",
			maxAudienceLength, maxAudiences)
	}
	return nil
}

func checkInlineKeys(in wire.IssuerConfig) error {
	if in.JWKS == nil {
		return nil
	}
	if in.JWKSURL != "" {
		return badField("jwks", "cannot be combined with jwks_url")
	}
	text, err := json.Marshal(in.JWKS)
	if err != nil {
		return err
	}
	if err := bearer.CheckPublicSet(text, in.Algorithms); err != nil {
		return badField("jwks", "%v", err)
	}
	return nil
}

func patchIssuer(c *call, in wire.IssuerPatch) (wire.Issuer, error) {
	old, err := getIssuer(c)
	e := edit{c, err}
	e.set(differs(old.Active, in.Active), "", "SELECT queengate.set_issuer_active($1, $2, $3)", c.tenant, old.Name, in.Active)
	return edited(e, getIssuer)
}

func deleteIssuer(c *call) (wire.OK, error) {
	return c.act("SELECT queengate.delete_issuer($1, $2)", c.tenant, c.r.PathValue("issuer"))
}

// maxRevocations bounds the single revocations that tenants can store for an issuer; every gateway holds them in memory.
const maxRevocations = 10_000

func revokeIssuerTokens(c *call, in wire.TokenRevocation) (wire.OK, error) {
	issuer, err := getIssuer(c)
	switch {
	case err != nil:
	case in.JTI != nil && (in.Subject != nil || in.Before != nil):
		err = badField("jti", "cannot be combined with subject or before")
	case (in.JTI == nil) != (in.ExpiresAt == nil):
		err = badField("expires_at", "give jti and expires_at together")
	case c.console && (in.JTI != nil || in.Subject != nil):
		err = checkRevocationCount(c, issuer)
	}
	if err := cmp.Or(err, checkCutoff(in.TokenCutoff), checkYear("expires_at", in.ExpiresAt)); err != nil {
		return wire.OK{}, err
	}
	if in.JTI != nil {
		return c.act("SELECT queengate.revoke_issuer_token($1, $2, $3, $4)", c.tenant, issuer.Name, in.JTI, in.ExpiresAt)
	}
	const sql = "SELECT queengate.revoke_issuer_tokens($1, $2, sub, coalesce($4, clock_timestamp())) FROM unnest($3::text[]) sub"
	return c.act(sql, c.tenant, issuer.Name, meantSubjects(issuer.Name, in.Subject), in.Before)
}

// meantSubjects returns the sub claims that a revocation may mean; nil among them means all. Refusals, messages and the audit log show a
// subject as issuer:sub, but a real sub can begin that way too.
func meantSubjects(issuer string, subject *string) []*string {
	if subject != nil {
		if sub, found := strings.CutPrefix(*subject, issuer+":"); found && sub != "" {
			return []*string{subject, &sub}
		}
	}
	return []*string{subject}
}

func checkRevocationCount(c *call, issuer wire.Issuer) error {
	count, err := value[int](c, "", `SELECT (SELECT count(*) FROM queengate.token_cutoffs WHERE issuer_id = $1)
		+ (SELECT count(*) FROM queengate.revoked_tokens WHERE split_part(jti, ' ', 1) = $1::text)`, issuer.ID)
	if count >= maxRevocations {
		return wire.Errorf(wire.Conflict, "the issuer already has %d revocations; revoke all its tokens instead", count)
	}
	return err
}

func revokeTenantTokens(c *call, in wire.TokenCutoff) (wire.OK, error) {
	if err := checkCutoff(in); err != nil {
		return wire.OK{}, err
	}
	return c.act("SELECT queengate.revoke_tenant_tokens($1, coalesce($2, clock_timestamp()))", c.tenant, in.Before)
}

// checkCutoff guards against a mistyped date: a cutoff can never be moved back.
func checkCutoff(in wire.TokenCutoff) error {
	if in.Before != nil && time.Until(*in.Before) > time.Hour {
		return badField("before", "must be at most one hour in the future")
	}
	return checkYear("before", in.Before)
}

func revokeToken(c *call, in wire.SessionRevocation) (wire.OK, error) {
	return c.act("SELECT queengate.revoke_session($1, $2)", in.JTI, in.ExpiresAt)
}
