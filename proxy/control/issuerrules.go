package control

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/queengate/queengate/internal/keyrules"
	"github.com/queengate/queengate/wire"
)

// storedRule is an issuer's rule as the database has it. selectIssuers converts it back.
type storedRule struct {
	wire.ClaimRule
	Restricted *restrictedGrant `json:"restricted,omitzero"`
	Confined   *restrictedGrant `json:"confined,omitzero"` // instead of Restricted, if the rule has a partition_claim
}

type restrictedGrant struct {
	Roles  []string          `json:"roles,omitzero"`
	Scopes []string          `json:"scopes,omitzero"`
	Only   *wire.Restriction `json:"only"`

	PartitionClaim any    `json:"partition_claim,omitzero"`
	Group          string `json:"group,omitzero"`
}

// storedRules checks rules, and returns them in their stored form.
func storedRules(c *call, rules []wire.ClaimRule) ([]any, error) {
	if err := invalid(keyrules.CheckRuleNames(rules)); err != nil {
		return nil, err
	}
	stored := make([]any, len(rules))
	for i, r := range rules {
		if err := checkRule(c, fmt.Sprintf("rules[%d]", i), r); err != nil {
			return nil, err
		}
		stored[i] = storedForm(r)
	}
	bad, err := value[*int](c, "rules", `SELECT min(n) - 1 FROM jsonb_array_elements($1) WITH ORDINALITY r (rule, n)
		WHERE NOT queengate.valid_claim_rule(rule)`, stored)
	if bad != nil {
		return nil, badField(fmt.Sprintf("rules[%d]", *bad),
			"expected each claim to be a name or up to 8 nested names, at least one role or scope, and optionally 1 to 64 cluster slugs")
	}
	return stored, err
}

// storedForm moves the rights of a rule to where a release that does not know all its fields cannot find them. That release's admin
// API would otherwise show the rule without those fields, and saving that would widen it.
func storedForm(r wire.ClaimRule) any {
	stored := storedRule{ClaimRule: r}
	if r.Only != nil {
		stored.Restricted = &restrictedGrant{r.Roles, r.Scopes, r.Only, r.PartitionClaim, r.Group}
		stored.Roles, stored.Scopes, stored.Only, stored.PartitionClaim, stored.Group = nil, nil, nil, nil, ""
	}
	if r.PartitionClaim != nil {
		stored.Confined, stored.Restricted = stored.Restricted, nil
	}
	if r.PartitionClaim != nil || r.Prefix != "" || len(r.When) > 0 || r.Name != "" || len(r.Limits) > 0 {
		return map[string]storedRule{"extended": stored}
	}
	stored.When, stored.Limits = nil, nil // they may be empty rather than absent
	return stored
}

func checkRule(c *call, field string, r wire.ClaimRule) error {
	for name, condition := range conditionsOf(field, r) {
		if (condition.Value == "") == (condition.Prefix == "") {
			return badField(name, "give either value or prefix")
		}
	}
	if bad := keyrules.CheckPartitionClaim(field+".", r); bad != nil {
		return invalid(bad)
	}
	if err := checkRestriction(c, field+".only", r.Only, slices.Concat(r.Roles, r.Scopes)); err != nil {
		return err
	}
	return checkLimits(c, field+".limits", r.Limits, nil, keyrules.LimitNames)
}

// conditionsOf yields a rule's own condition and those in its when, each with the name of its field.
func conditionsOf(field string, r wire.ClaimRule) iter.Seq2[string, wire.ClaimCondition] {
	return func(yield func(string, wire.ClaimCondition) bool) {
		if !yield(field, wire.ClaimCondition{Claim: r.Claim, Value: r.Value, Prefix: r.Prefix}) {
			return
		}
		for i, condition := range r.When {
			if !yield(fmt.Sprintf("%s.when[%d]", field, i), condition) {
				return
			}
		}
	}
}

const maxRuleWarnings = 5

// warnOfRules describes the likely mistakes in rules, or returns "". clusters holds the slugs of the tenant's clusters.
func warnOfRules(rules []wire.ClaimRule, clusters []string) string {
	var warnings []string
	for i := range rules { // first, so that they are not among those left out
		warnings = append(warnings, warnOfOverlap(rules, i)...)
	}
	for i, r := range rules {
		field := fmt.Sprintf("rules[%d]", i)
		for _, slug := range r.Clusters {
			if !slices.Contains(clusters, slug) {
				warnings = append(warnings, fmt.Sprintf("%s: the tenant has no cluster %q.", field, slug))
			}
		}
		for name, condition := range conditionsOf(field, r) {
			warnings = append(warnings, warnOfCondition(name, condition)...)
		}
		warnings = append(warnings, warnOfCondition(field+".partition_claim", wire.ClaimCondition{Claim: r.PartitionClaim})...)
	}
	if more := len(warnings) - maxRuleWarnings; more > 0 {
		warnings = append(warnings[:maxRuleWarnings], fmt.Sprintf("Further warnings: %d.", more))
	}
	return strings.Join(warnings, " ")
}

func warnOfCondition(field string, c wire.ClaimCondition) (warnings []string) {
	name, _ := c.Claim.(string)
	isNamespaced := strings.ContainsAny(name, ":/") // such as https://example.com/roles
	if strings.Contains(name, ".") && !isNamespaced {
		nested := strings.ReplaceAll(name, ".", `", "`)
		warnings = append(warnings, fmt.Sprintf(`%s: %q is read as one name; for a nested claim, write ["%s"].`, field, name, nested))
	}
	if strings.HasSuffix(c.Value+c.Prefix, "*") {
		warnings = append(warnings, field+": * is not a wildcard; give the text before it as prefix.")
	}
	return warnings
}
