package control

import (
	"slices"

	"github.com/queengate/queengate/wire"
)

// checkKeepsConfinement refuses rules that may be the stored ones without their partition_claim. A client that does not know that
// field drops it from every rule, which would open all partitions to the rule's tokens.
func checkKeepsConfinement(c *call, issuer string, rules []wire.ClaimRule) error {
	if slices.ContainsFunc(rules, isConfined) {
		return nil
	}
	const sql = "SELECT coalesce((SELECT rules FROM (" + selectIssuers + " AND name = $2) i), '{}')"
	stored, err := value[[]wire.ClaimRule](c, "", sql, c.tenant, issuer)
	if err != nil || !slices.ContainsFunc(stored, isConfined) {
		return err
	}
	restricted := slices.DeleteFunc(stored, func(r wire.ClaimRule) bool { return r.Only == nil || isConfined(r) })
	for _, rule := range rules {
		if rule.Only == nil {
			continue
		}
		at := slices.IndexFunc(restricted, func(r wire.ClaimRule) bool {
			return claimName(r.Claim) == claimName(rule.Claim) && r.Value == rule.Value && r.Prefix == rule.Prefix
		})
		if at < 0 {
			return fieldError(wire.Conflict, "rules", "this would replace a rule that has partition_claim with one that opens all partitions; "+
				"upgrade queenctl or, if you mean it, first save the issuer without that rule")
		}
		restricted = slices.Delete(restricted, at, at+1)
	}
	return nil
}

func isConfined(r wire.ClaimRule) bool { return r.PartitionClaim != nil }
