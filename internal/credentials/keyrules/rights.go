package keyrules

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// Exceeds returns the first right that key has and bound lacks, or nil. The reason has bound as its subject, as in "lacks the
// scope admin".
func Exceeds(key, bound wire.APIKey) *Violation {
	for _, scope := range key.Scopes {
		if !HasScope(bound.Scopes, scope) {
			return violation("scopes", "lacks the scope %s", scope)
		}
	}
	if end := bound.ExpiresAt; end != nil && (key.ExpiresAt == nil || key.ExpiresAt.After(*end)) {
		return violation("expires_at", "expires at %s", end.UTC().Format(time.RFC3339))
	}
	if !networksWithin(key.AllowedCIDRs, bound.AllowedCIDRs) {
		return violation("allowed_cidrs", "works only from %s", strings.Join(bound.AllowedCIDRs, ", "))
	}
	return cmp.Or(exceedsRestriction(key.Only, bound.Only), exceedsLimits(key.Limits, bound.Limits))
}

// HasScope reports whether one of scopes is or includes scope.
func HasScope(scopes []string, scope string) bool {
	return slices.ContainsFunc(scopes, func(s string) bool {
		return s == scope || scope == "read" && (s == "admin" || s == "read:payload") || scope == "audit" && s == "audit:tenant"
	})
}

// networksWithin treats an empty list as all addresses.
func networksWithin(inner, outer []string) bool {
	if len(outer) == 0 {
		return true
	}
	networks, _ := ParseNetworks(inner) // an invalid list comes back empty, and fails the comparison
	allowed, _ := ParseNetworks(outer)
	for _, n := range networks {
		if !slices.ContainsFunc(allowed, func(a netip.Prefix) bool { return a.Bits() <= n.Bits() && a.Contains(n.Addr()) }) {
			return false
		}
	}
	return len(networks) > 0
}

func exceedsRestriction(only, bound *wire.Restriction) *Violation {
	if bound == nil {
		return nil
	}
	if only == nil {
		return violation("only", "is restricted to some queues and KV namespaces")
	}
	return cmp.Or(
		exceedsPatterns("produce to", only.Produce, bound.Produce),
		exceedsPatterns("consume from", only.Consume, bound.Consume),
		exceedsPatterns("use the KV namespace", only.KV, bound.KV),
	)
}

func exceedsPatterns(action string, patterns, allowed []string) *Violation {
	for _, pattern := range patterns {
		covered := slices.ContainsFunc(allowed, func(a string) bool {
			prefix, isPrefix := strings.CutSuffix(a, "*")
			return a == pattern || isPrefix && strings.HasPrefix(pattern, prefix)
		})
		if !covered {
			return violation("only", "may not %s %q", action, pattern)
		}
	}
	return nil
}

func exceedsLimits(limits, bound wire.Limits) *Violation {
	for names := range slices.Chunk(LimitNames, 2) {
		rate, burst := names[0], names[1]
		if bound[rate] == nil {
			continue
		}
		if limits[rate] == nil || *limits[rate] > *bound[rate] {
			return violation("limits", "has a %s of %.10g", rate, *bound[rate])
		}
		most := effectiveBurst(*bound[rate], bound[burst])
		// An unset bytes_burst grows to the plan's largest payload, so it may exceed any that is set.
		unbounded := burst == "bytes_burst" && *limits[rate] > 0 && limits[burst] == nil && bound[burst] != nil
		if unbounded || effectiveBurst(*limits[rate], limits[burst]) > most {
			return violation("limits", "has a %s of %.10g", burst, most)
		}
	}
	return nil
}

// effectiveBurst returns the burst that gateways enforce.
func effectiveBurst(rate float64, burst *float64) float64 {
	if rate == 0 {
		return 0
	}
	return *cmp.Or(burst, new(max(1, 2*rate)))
}
