// Package keyrules validates the fields of API keys and compares the rights of two keys. The gateway enforces these rules,
// and queenctl checks a file against them before it changes anything.
package keyrules

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/queengate/queengate/wire"
)

// LimitNames are the limits that a key can have. Each rate is followed by its burst.
var LimitNames = []string{"max_req_per_sec", "req_burst", "max_msgs_per_sec", "msgs_burst", "max_bytes_per_sec", "bytes_burst"}

// Violation is a field that breaks a rule.
type Violation struct{ Field, Reason string }

func violation(field, format string, args ...any) *Violation {
	return &Violation{field, fmt.Sprintf(format, args...)}
}

// maxPatternBytes bounds a pattern, because every gateway holds all of them in memory.
const maxPatternBytes = 128

var namespacePattern = regexp.MustCompile(`^([a-z0-9][a-z0-9._-]{0,63})?\*?$`)

// CheckRestriction validates the restriction, if any, of a key or rule with these scopes and roles.
func CheckRestriction(field string, only *wire.Restriction, rights []string) *Violation {
	switch {
	case only == nil:
		return nil
	case slices.Contains(rights, "admin"):
		return violation(field, "cannot be combined with the scope admin")
	case slices.Contains(rights, "members"):
		return violation(field, "cannot be combined with the scope members, which can give a person every right")
	case slices.Contains(rights, "webhooks"):
		return violation(field, "cannot be combined with the scope webhooks, whose events name all queues")
	case HasScope(rights, "audit"), HasScope(rights, "usage"), HasScope(rights, "billing"):
		return violation(field, "cannot be combined with the scopes audit, usage or billing, which cover all queues")
	case len(only.Produce)+len(only.Consume)+len(only.KV) == 0:
		return violation(field, "allows nothing; give a pattern in produce, consume or kv, or leave the field out")
	}
	for _, list := range []struct {
		name     string
		patterns []string
	}{{"produce", only.Produce}, {"consume", only.Consume}, {"kv", only.KV}} {
		for i, pattern := range list.patterns {
			switch at := fmt.Sprintf("%s.%s[%d]", field, list.name, i); {
			case pattern == "" || len(pattern) > maxPatternBytes || strings.ContainsFunc(pattern, unicode.IsControl):
				return violation(at, "expected 1 to %d bytes without control characters", maxPatternBytes)
			case strings.Contains(strings.TrimSuffix(pattern, "*"), "*"):
				return violation(at, "expected a name, or a prefix with one * at its end")
			case list.name == "kv" && !namespacePattern.MatchString(pattern):
				return violation(at, "expected a namespace or its prefix: up to 64 of a-z, 0-9, '.', '_' and '-', starting with a letter or digit")
			}
		}
	}
	return nil
}

// UnusedList returns a list of a valid restriction that the scopes and roles in rights cannot use, or nil. A credential that can
// read may list queues only to watch them, unless that leaves its other scope without any queue.
func UnusedList(field string, only *wire.Restriction, rights []string) *Violation {
	if only == nil {
		return nil
	}
	has := func(names ...string) bool {
		return slices.ContainsFunc(rights, func(right string) bool { return slices.Contains(names, right) })
	}
	produces, consumes := has("produce", "producer"), has("consume", "consumer")
	reads := has("read", "read:payload", "viewer", "producer", "consumer")
	switch {
	case len(only.Produce) > 0 && !produces && (!reads || consumes && len(only.Consume) == 0):
		return violation(field+".produce", "allows no push without the scope produce")
	case len(only.Consume) > 0 && !consumes && (!reads || produces && len(only.Produce) == 0):
		return violation(field+".consume", "allows no pop without the scope consume")
	}
	return nil
}

// ParseNetworks reads the allowed_cidrs of a key.
func ParseNetworks(texts []string) (networks []netip.Prefix, _ *Violation) {
	for i, text := range texts {
		field := fmt.Sprintf("allowed_cidrs[%d]", i)
		if addr, err := netip.ParseAddr(text); err == nil {
			text = fmt.Sprintf("%s/%d", addr, addr.BitLen())
		}
		network, err := netip.ParsePrefix(text)
		if err != nil || network.Addr().Is4In6() {
			return nil, violation(field, "expected an address or network, such as 10.0.0.0/8 or 2001:db8::/32")
		}
		if network != network.Masked() {
			return nil, violation(field, "has host bits set; use %s or %s", network.Masked(), network.Addr())
		}
		networks = append(networks, network)
	}
	return networks, nil
}
