package plans

import (
	"slices"
	"strings"
)

// ClaimCondition tests one claim, for an issuer's rule or for single sign-on. Exactly one of Value and Prefix is set.
type ClaimCondition struct {
	Claim  []string // path to the claim through nested objects
	Value  any      // a string or a bool
	Prefix string
}

func (c ClaimCondition) valid() bool {
	if c.Prefix != "" {
		return len(c.Claim) > 0 && c.Value == nil
	}
	text, _ := c.Value.(string)
	_, isBool := c.Value.(bool)
	return len(c.Claim) > 0 && (text != "" || isBool)
}

// MetBy reports whether a decoded claim meets the condition: as a whole, by an element of its list, or by a word of "scope" or "scp".
// A string never equals a boolean.
func (c ClaimCondition) MetBy(claim any) bool {
	switch claim := claim.(type) {
	case []any:
		return slices.ContainsFunc(claim, c.accepts)
	case string:
		if len(c.Claim) == 1 && (c.Claim[0] == "scope" || c.Claim[0] == "scp") {
			for word := range strings.SplitSeq(claim, " ") {
				if c.accepts(word) {
					return true
				}
			}
		}
	}
	return c.accepts(claim)
}

func (c ClaimCondition) accepts(value any) bool {
	if c.Prefix == "" {
		return value != nil && value != "" && value == c.Value
	}
	text, _ := value.(string)
	return strings.HasPrefix(text, c.Prefix)
}
