package control

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/queengate/queengate/internal/credentials/keyrules"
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
	return stored, nil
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
	_, hasText := r.Value.(string) // otherwise it has a prefix or a boolean
	if !hasText || r.PartitionClaim != nil || len(r.When) > 0 || r.Name != "" || len(r.Limits) > 0 {
		return map[string]storedRule{"extended": stored}
	}
	stored.When, stored.Limits = nil, nil // they may be empty rather than absent
	return stored
}

func checkRule(c *call, field string, r wire.ClaimRule) error {
	for name, condition := range conditionsOf(field, r) {
		if err := checkCondition(name, condition); err != nil {
			return err
		}
	}
	isInvalidSlug := func(slug string) bool { return !slugPattern.MatchString(slug) }
	switch {
	case len(r.Roles)+len(r.Scopes) == 0:
		return badField(field+".roles", `the rule grants nothing; list a role, such as "producer", or give scopes`)
	case r.Clusters != nil && len(r.Clusters) == 0:
		return badField(field+".clusters", "is empty; list at least one cluster, or leave the field out for all clusters")
	case slices.ContainsFunc(r.Clusters, isInvalidSlug):
		return badField(field+".clusters", "expected slugs of %s", slugRule)
	case r.PartitionClaim != nil && !isClaim(r.PartitionClaim):
		return badField(field+".partition_claim", "expected %s", claimRule)
	}
	if bad := keyrules.CheckPartitionClaim(field+".", r); bad != nil {
		return invalid(bad)
	}
	if err := checkRestriction(c, field+".only", r.Only, slices.Concat(r.Roles, r.Scopes)); err != nil {
		return err
	}
	return checkLimits(c, field+".limits", r.Limits, nil, keyrules.LimitNames)
}

const (
	maxClaimDepth       = 8
	maxClaimNameLength  = 200
	maxClaimValueLength = 512

	claimRule = "a name of 1 to 200 characters, or a list of 1 to 8 such names for a nested claim"
)

func checkCondition(field string, c wire.ClaimCondition) error {
	_, isBool := c.Value.(bool)
	switch {
	case !isClaim(c.Claim):
		return badField(field+".claim", "expected %s", claimRule)
	case (c.Value == nil) == (c.Prefix == ""):
		return badField(field, "give either value or prefix")
	case c.Value != nil && !isBool && !isText(c.Value, maxClaimValueLength):
		return badField(field+".value", "expected true, false, or a string of 1 to %d characters", maxClaimValueLength)
	}
	return nil
}

func isClaim(claim any) bool {
	names := asList(claim)
	isInvalid := func(name any) bool { return !isText(name, maxClaimNameLength) }
	return len(names) > 0 && len(names) <= maxClaimDepth && !slices.ContainsFunc(names, isInvalid)
}

// isText reports whether a JSON value is a string of 1 to most characters.
func isText(value any, most int) bool {
	text, _ := value.(string)
	return text != "" && utf8.RuneCountInString(text) <= most
}

// asList returns a JSON list as it is, and any other value as a list of one.
func asList(value any) []any {
	if list, ok := value.([]any); ok {
		return list
	}
	return []any{value}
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

// textOf returns a condition's string value or prefix, or "" if it tests for a boolean.
func textOf(c wire.ClaimCondition) string {
	value, _ := c.Value.(string)
	return value + c.Prefix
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
	if strings.HasSuffix(textOf(c), "*") {
		warnings = append(warnings, field+": * is not a wildcard; give the text before it as prefix.")
	}
	return warnings
}
