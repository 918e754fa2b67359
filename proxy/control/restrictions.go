package control

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/queengate/queengate/wire"
)

// maxPatternBytes bounds a pattern, because every gateway holds all of them in memory.
const maxPatternBytes = 128

var namespacePattern = regexp.MustCompile(`^([a-z0-9][a-z0-9._-]{0,63})?\*?$`)

// checkRestriction validates the restriction, if any, of a key or rule with these scopes and roles.
func checkRestriction(field string, only *wire.Restriction, rights []string) error {
	switch {
	case only == nil:
		return nil
	case slices.Contains(rights, "admin"):
		return badField(field, "cannot be combined with admin")
	case len(only.Produce)+len(only.Consume)+len(only.KV) == 0:
		return badField(field, "allows nothing; give a pattern in produce, consume or kv, or leave the field out")
	}
	for _, list := range []struct {
		name     string
		patterns []string
	}{{"produce", only.Produce}, {"consume", only.Consume}, {"kv", only.KV}} {
		for i, pattern := range list.patterns {
			switch at := fmt.Sprintf("%s.%s[%d]", field, list.name, i); {
			case pattern == "" || len(pattern) > maxPatternBytes || strings.ContainsFunc(pattern, unicode.IsControl):
				return badField(at, "expected 1 to %d bytes without control characters", maxPatternBytes)
			case strings.Contains(strings.TrimSuffix(pattern, "*"), "*"):
				return badField(at, "expected a name, or a prefix with one * at its end")
			case list.name == "kv" && !namespacePattern.MatchString(pattern):
				return badField(at, "expected a namespace or its prefix: up to 64 of a-z, 0-9, '.', '_' and '-', starting with a letter or digit")
			}
		}
	}
	return nil
}

// storedRule is an issuer's rule as the database has it. selectIssuers converts it back.
type storedRule struct {
	wire.ClaimRule
	Restricted *restrictedGrant `json:"restricted,omitzero"`
}

type restrictedGrant struct {
	Roles  []string          `json:"roles,omitzero"`
	Scopes []string          `json:"scopes,omitzero"`
	Only   *wire.Restriction `json:"only"`
}

// storedRules moves the rights of restricted rules to where an earlier release does not find them. Its admin API would otherwise
// show such a rule without "only", and saving that would lift the restriction.
func storedRules(rules []wire.ClaimRule) ([]storedRule, error) {
	stored := make([]storedRule, len(rules))
	for i, r := range rules {
		if err := checkRestriction(fmt.Sprintf("rules[%d].only", i), r.Only, slices.Concat(r.Roles, r.Scopes)); err != nil {
			return nil, err
		}
		if r.Only != nil {
			stored[i].Restricted = &restrictedGrant{r.Roles, r.Scopes, r.Only}
			r.Roles, r.Scopes, r.Only = nil, nil, nil
		}
		stored[i].ClaimRule = r
	}
	return stored, nil
}
