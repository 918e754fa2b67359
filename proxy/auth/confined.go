package auth

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/wire"
)

var (
	errConfined       = noRule("the token is confined to its own partition and may not use this route")
	errPartitionClaim = noRule("the claim that the rule's partition_claim names must be one string, and a valid name other than Default")
)

// notePartition records the partition that the token's claims give it under a rule, if the rule has a partition_claim.
func (f *External) notePartition(rule *plans.ClaimRule, claims *bearer.Claims) {
	name, _ := claims.At(rule.PartitionClaim).(string)
	ambiguous := strings.ContainsRune(name, utf8.RuneError) // every invalid character is decoded as this one
	if !wire.ValidName(name) || name == wire.DefaultPartition || ambiguous {
		return
	}
	if f.partitions == nil {
		f.partitions = map[*plans.ClaimRule]string{}
	}
	f.partitions[rule] = name
}

// confinedRefusal says why a rule with a partition_claim does not allow a request that has no Confinement.
func (f *External) confinedRefusal(rule *plans.ClaimRule) error {
	if f.partitions[rule] == "" {
		return errPartitionClaim
	}
	return errConfined
}

// Confinement returns the principal's rights on a route, if they include a rule with a partition_claim. Otherwise it returns nil,
// without allocating, and Allow or AllowNeed decides. Those ignore such rules.
func (p *Principal) Confinement(c *plans.Cluster, route *wire.Route) (all wire.Confinement) {
	f := p.External
	if f == nil || f.partitions == nil || f.Issuer.Tenant != c.TenantID || !route.Confinable() {
		return nil
	}
	need, _ := grantFor(route.Class)
	pushes := route.Class == wire.ClassProduce
	if !pushes && p.holdsNamed(c, need, restrict.Need{List: restrict.Unrestricted}) == nil {
		return nil // a push stays confined, because that gives an omitted partition its meaning
	}
	for _, r := range f.Rules {
		own := f.partitions[r]
		if !r.Covers(c) || !need.givenBy(r) || r.PartitionClaim != nil && own == "" {
			continue
		}
		only := cmp.Or(r.Only, &wire.Restriction{Produce: []string{"*"}})
		queues := only.Consume
		if pushes {
			queues = only.Produce
		}
		if len(queues) > 0 {
			all = append(all, wire.QueueGrant{Queues: queues, Partition: own, Group: cmp.Or(r.Group, wire.QueueModeGroup)})
		}
	}
	if !slices.ContainsFunc(all, func(g wire.QueueGrant) bool { return g.Partition != "" }) {
		return nil
	}
	return all
}
