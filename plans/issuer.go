package plans

import (
	"encoding/json"
	"fmt"
	"reflect"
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
	Audience   string   // that its tokens must name; never ""
	Algorithms []string // some of RS256, ES256, EdDSA
	Rules      []ClaimRule
}

// ClaimRule grants roles and scopes to tokens in which a claim has a given value.
type ClaimRule struct {
	Claim    []string // path to the claim through nested objects
	Value    string   // matches a string claim, or one element of a list, exactly
	Roles    []Role
	Scopes   Scope
	Clusters []string          // slugs; empty means all of the tenant's clusters
	Only     *wire.Restriction // the names to which Roles and Scopes apply; nil: all
}

// Covers reports whether the rule applies to the cluster, which must belong to the issuer's tenant.
func (r *ClaimRule) Covers(c *Cluster) bool {
	return len(r.Clusters) == 0 || slices.Contains(r.Clusters, c.Slug)
}

// ParseClaimRules parses an issuer's rules column. Unknown roles and scopes grant nothing. A rule with an unknown member is
// dropped, because that member may be a condition. The only error is input that is not a list of objects.
func ParseClaimRules(text []byte) ([]ClaimRule, error) {
	var rows []map[string]json.RawMessage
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

func parseClaimRule(row map[string]json.RawMessage) (r ClaimRule, ok bool) {
	var name string
	var roles, scopes []string
	for member, into := range map[string]any{"value": &r.Value, "roles": &roles, "scopes": &scopes, "clusters": &r.Clusters} {
		raw, stated := row[member]
		if stated && json.Unmarshal(raw, into) != nil {
			return r, false
		}
		delete(row, member)
	}
	if json.Unmarshal(row["claim"], &name) == nil {
		r.Claim = []string{name}
	} else if json.Unmarshal(row["claim"], &r.Claim) != nil {
		return r, false
	}
	delete(row, "claim")
	r.Roles, r.Scopes = parseRoles(roles), ParseScopes(scopes)
	if raw, restricted := row["restricted"]; restricted {
		grant := parseRestrictedGrant(raw)
		r.Roles, r.Scopes, r.Only = grant.roles, grant.scopes, grant.only
		delete(row, "restricted")
	}
	return r, len(row) == 0 && len(r.Claim) > 0 && r.Value != ""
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

// equal reports whether both are the same in every respect.
func (i *Issuer) equal(o *Issuer) bool {
	return i.ID == o.ID && i.Tenant == o.Tenant && i.Name == o.Name && i.URL == o.URL && i.KeysURL == o.KeysURL &&
		i.Audience == o.Audience && slices.Equal(i.Algorithms, o.Algorithms) &&
		slices.EqualFunc(i.Rules, o.Rules, func(a, b ClaimRule) bool {
			return a.Value == b.Value && a.Scopes == b.Scopes && slices.Equal(a.Claim, b.Claim) &&
				slices.Equal(a.Roles, b.Roles) && slices.Equal(a.Clusters, b.Clusters) && reflect.DeepEqual(a.Only, b.Only)
		})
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
