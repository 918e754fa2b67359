package auth

import (
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/restrict"
)

// Restricted reports whether some of the principal's rights are limited to certain queues or KV namespaces. Allow and
// SeesPayloads ignore those rights, so a caller that does not check names refuses them.
func (p *Principal) Restricted() bool {
	if p.Key != nil {
		return p.Key.Only != nil
	}
	return p.External != nil && slices.ContainsFunc(p.External.Rules, func(r *plans.ClaimRule) bool { return r.Only != nil })
}

// AllowNeed is Allow for a principal that is Restricted: its restricted rights count if they have the name in n.
func AllowNeed(p *Principal, c *plans.Cluster, n restrict.Need) error {
	need, ok := grantFor(n.Class)
	if !ok {
		return errNeverAllowed
	}
	return p.holdsNamed(c, need, n)
}

// SeesPayloadsOf is SeesPayloads for a principal that is Restricted, and the name in n.
func SeesPayloadsOf(p *Principal, c *plans.Cluster, n restrict.Need) bool {
	return p.holdsNamed(c, payloadGrant, n) == nil
}

// holdsNamed is holds for a key, or a token of a tenant's issuer. A token's rules add up, but one rule must have both the right
// and the name.
func (p *Principal) holdsNamed(c *plans.Cluster, need grant, n restrict.Need) error {
	if k := p.Key; k != nil {
		switch {
		case k.Cluster.ID != c.ID:
			return errOtherCluster
		case !k.Scopes.Has(need.scopes):
			return missingScopeErrors[need.scopes]
		case !n.MetBy(k.Only):
			return n.Refusal()
		}
		return nil
	}
	if p.External == nil || p.External.Issuer.Tenant != c.TenantID {
		return errOtherCluster
	}
	hasRight := false
	var refusal error = errNoRule
	for _, r := range p.External.Rules {
		switch {
		case !r.Covers(c) || !need.givenBy(r):
		case r.PartitionClaim != nil: // it counts only in a Confinement
			refusal = p.External.confinedRefusal(r)
		case n.MetBy(r.Only):
			return nil
		default:
			hasRight = true
		}
	}
	if hasRight {
		return n.Refusal()
	}
	return refusal
}
