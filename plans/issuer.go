package plans

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Issuer is an identity provider whose tokens are accepted on one tenant's clusters (docs/design/gateway.md). Immutable.
type Issuer struct {
	ID         uuid.UUID
	Tenant     uuid.UUID
	Name       string   // a slug that the tenant chooses
	URL        string   // "iss" of its tokens, exactly
	KeysURL    string   // of its key set; "" uses OIDC discovery
	InlineKeys string   // a JSON Web Key Set to use instead of fetching one, or ""
	Audiences  []string // of which a token must name one; never empty
	Algorithms []string // none with a shared secret
	Rules      []ClaimRule
}

// ClaimRule grants roles and scopes to tokens that meet its own condition and all those in When.
type ClaimRule struct {
	Claim  []string // with Value and Prefix, as in ClaimCondition
	Value  any
	Prefix string
	When   []ClaimCondition

	Roles    []Role
	Scopes   Scope
	Clusters []string          // slugs; empty means all of the tenant's clusters
	Only     *wire.Restriction // the names to which Roles and Scopes apply; nil: all

	PartitionClaim []string // path to the claim that names the token's one partition; nil: all partitions
	Group          string   // the consumer group of such a token; "": none

	Name    string
	Limits  wire.Limits
	Account *Key // made of Name and Limits; nil without a name
}

// Matches reports whether a token meets all of the rule's conditions.
func (r *ClaimRule) Matches(claimAt func(path []string) any) bool {
	fails := func(c ClaimCondition) bool { return !c.MetBy(claimAt(c.Claim)) }
	return !fails(r.condition()) && !slices.ContainsFunc(r.When, fails)
}

func (r *ClaimRule) condition() ClaimCondition { return ClaimCondition{r.Claim, r.Value, r.Prefix} }

// Covers reports whether the rule applies to the cluster, which must belong to the issuer's tenant.
func (r *ClaimRule) Covers(c *Cluster) bool {
	return len(r.Clusters) == 0 || slices.Contains(r.Clusters, c.Slug)
}

// ParseClaimRules parses an issuer's rules column. Unknown roles and scopes grant nothing. A rule with an unknown member is
// dropped, because that member may be a condition. The only error is input that is not a list of objects.
func ParseClaimRules(text []byte) ([]ClaimRule, error) {
	var rows []jsonObject
	if err := json.Unmarshal(text, &rows); err != nil {
		return nil, fmt.Errorf("rules: %w", err)
	}
	rules := make([]ClaimRule, 0, len(rows))
	for _, row := range rows {
		if r, ok := parseClaimRule(row); ok {
			rules = append(rules, r)
		}
	}
	return rules, nil
}

type jsonObject map[string]json.RawMessage

// decode decodes the members into their targets. It reports false if one is malformed or has no target.
func (o jsonObject) decode(targets map[string]any) bool {
	for member, raw := range o {
		into, known := targets[member]
		if !known || json.Unmarshal(raw, into) != nil {
			return false
		}
	}
	return true
}

// claimPath decodes a claim's name, or a list of nested names.
type claimPath []string

// UnmarshalJSON implements json.Unmarshaler.
func (p *claimPath) UnmarshalJSON(text []byte) error {
	var name string
	if json.Unmarshal(text, &name) == nil {
		*p = claimPath{name}
		return nil
	}
	return json.Unmarshal(text, (*[]string)(p))
}

func parseClaimRule(row jsonObject) (r ClaimRule, ok bool) {
	var extended jsonObject
	if row.decode(map[string]any{"extended": &extended}) {
		row = extended
	}
	var roles, scopes []string
	var when []jsonObject
	var restricted json.RawMessage
	var confined jsonObject
	ok = row.decode(map[string]any{
		"claim": (*claimPath)(&r.Claim), "value": &r.Value, "prefix": &r.Prefix, "when": &when, "name": &r.Name, "limits": &r.Limits,
		"roles": &roles, "scopes": &scopes, "clusters": &r.Clusters, "restricted": &restricted, "confined": &confined,
	})
	if !ok || !r.condition().valid() {
		return r, false
	}
	for _, stored := range when {
		var c ClaimCondition
		ok = stored.decode(map[string]any{"claim": (*claimPath)(&c.Claim), "value": &c.Value, "prefix": &c.Prefix})
		if !ok || !c.valid() {
			return r, false
		}
		r.When = append(r.When, c)
	}
	r.Roles, r.Scopes = parseRoles(roles), ParseScopes(scopes)
	if restricted != nil {
		grant := parseRestrictedGrant(restricted)
		r.Roles, r.Scopes, r.Only = grant.roles, grant.scopes, grant.only
	}
	if confined != nil {
		ok = confined.decode(map[string]any{
			"roles": &roles, "scopes": &scopes, "only": &r.Only, "partition_claim": (*claimPath)(&r.PartitionClaim), "group": &r.Group,
		})
		r.Roles, r.Scopes = parseRoles(roles), ParseScopes(scopes)
		return r, ok && r.Only != nil && len(r.PartitionClaim) > 0
	}
	return r, true
}

// parseRoles returns the known roles among names.
func parseRoles(names []string) (roles []Role) {
	for _, name := range names {
		if role := ParseRole(name); role != RoleNone {
			roles = append(roles, role)
		}
	}
	return roles
}

// Cutoff revokes the tokens issued before an instant. Of is a tenant (all tokens on its clusters), a user (tokens that we
// issued) or an issuer (its tokens, or only those of Subject). If User is set, Of is a cluster, and only the roles that the
// user's tokens claim on it are revoked.
type Cutoff struct {
	Of      uuid.UUID
	Subject string
	User    uuid.UUID
	Before  time.Time
}

type cutoffKey struct {
	of, user uuid.UUID
	subject  string
}

// indexCutoffs finds cut-offs by what they are of. All ids are random, so one map does for all kinds.
func indexCutoffs(cutoffs []Cutoff) map[cutoffKey]time.Time {
	index := make(map[cutoffKey]time.Time, len(cutoffs))
	for _, c := range cutoffs {
		index[cutoffKey{c.Of, c.User, c.Subject}] = c.Before
	}
	return index
}
