package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

// warnOfOverlap warns if a token that rules[i] confines to a partition may get more from another rule.
func warnOfOverlap(rules []wire.ClaimRule, i int) []string {
	confined := rules[i]
	if confined.PartitionClaim == nil {
		return nil
	}
	var others []string
	for n, other := range rules {
		if claimName(other.PartitionClaim) != claimName(confined.PartitionClaim) && mayBothMatch(confined, other) {
			others = append(others, fmt.Sprintf("rules[%d]", n))
		}
	}
	if others == nil {
		return nil
	}
	const format = "rules[%d]: a token that also matches %s gets those rights too, beyond its own partition."
	return []string{fmt.Sprintf(format, i, strings.Join(others, " or "))}
}

// claimName gives a name, and a list of just that name, the same text.
func claimName(claim any) string { return strings.Trim(fmt.Sprintf("%q", claim), "[]") }

// mayBothMatch is false if two rules have no cluster in common, or conditions that no token can both meet.
func mayBothMatch(a, b wire.ClaimRule) bool {
	shareCluster := slices.ContainsFunc(a.Clusters, func(slug string) bool { return slices.Contains(b.Clusters, slug) })
	if len(a.Clusters) > 0 && len(b.Clusters) > 0 && !shareCluster {
		return false
	}
	for _, x := range conditionsOf("", a) {
		for _, y := range conditionsOf("", b) {
			name := claimName(x.Claim)
			if name == claimName(y.Claim) && slices.Contains(singleClaims, name) && !implies(x, y) && !implies(y, x) {
				return false
			}
		}
	}
	return true
}

// singleClaims have one value by their standards. Any other claim may be a list, which can meet two different conditions.
var singleClaims = []string{claimName("sub"), claimName("azp"), claimName("client_id")}

// implies reports whether every value that meets x also meets y.
func implies(x, y wire.ClaimCondition) bool {
	return y.Value != nil && x.Value == y.Value || y.Prefix != "" && strings.HasPrefix(textOf(x), y.Prefix)
}
