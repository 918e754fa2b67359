package keyrules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

// CheckRuleNames validates the names of an issuer's rules. A name identifies a rule's buckets and its usage, so limits need one,
// and no two rules may share it. Letter case is ignored, as in the filter of usage reports.
func CheckRuleNames(rules []wire.ClaimRule) *Violation {
	for i, rule := range rules {
		field := fmt.Sprintf("rules[%d].name", i)
		first := slices.IndexFunc(rules, func(other wire.ClaimRule) bool { return strings.EqualFold(other.Name, rule.Name) })
		switch {
		case rule.Name == "" && len(rule.Limits) > 0:
			return violation(field, "is required in a rule with limits")
		case rule.Name != "" && first < i:
			return violation(field, "%q is already the name of rules[%d]", rule.Name, first)
		}
	}
	return nil
}
