package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

var keyKind = &kind{"key", field{"name", readLabel}, []field{
	{"public_id", readPublicID},
	{"scopes", list(16, enumOf[wire.APIKeyCreate]("Scopes"))},
	{"only", readRestriction},
	{"limits", readKeyLimits},
	{"allowed_cidrs", list(64, parseNetwork)},
	{"not_before", scalar(parseTime)},
	{"expires_at", scalar(parseTime)},
}, []string{"scopes"}}

func keyDefaults() values {
	return values{"only": unrestricted, "limits": planLimits{}, "allowed_cidrs": []string{}, "not_before": nil, "expires_at": nil}
}

func keyValues(k wire.APIKey) values {
	v := values{"scopes": sortedSet(k.Scopes), "only": unrestricted, "limits": planLimits(k.Limits), "allowed_cidrs": sortedSet(k.AllowedCIDRs)}
	if k.Only != nil {
		v["only"] = restrictionOf(k.Only)
	}
	for name, at := range map[string]*time.Time{"not_before": k.NotBefore, "expires_at": k.ExpiresAt} {
		if at != nil {
			v[name] = at.UTC()
		}
	}
	return v
}

// keyFrom sets the fields of a wire.APIKey, a request for one, or an issuer's rule.
func keyFrom(v values, target any) error {
	if v.text("only") == unrestricted {
		v = v.with(values{"only": nil, "unrestricted": true})
	}
	return v.into(target)
}

// readPublicID does not repeat a wrong value, which may be a pasted secret.
func readPublicID(n *yaml.Node) (any, error) {
	if len(n.Value) != 8 {
		return nil, errors.New("want the 8 characters that 'queenctl keys list' shows, never the secret")
	}
	return n.Value, nil
}

// The value of only is a restriction or this word.
const unrestricted = "unrestricted"

type restriction map[string][]string

func restrictionOf(only *wire.Restriction) restriction {
	return restriction{"produce": only.Produce, "consume": only.Consume, "kv": only.KV}.normalized()
}

func (r restriction) normalized() restriction {
	for name, patterns := range r {
		if r[name] = sortedSet(patterns); len(patterns) == 0 {
			delete(r, name)
		}
	}
	return r
}

func readRestriction(n *yaml.Node) (any, error) {
	if n.Value == unrestricted {
		return unrestricted, nil
	}
	nodes, err := readMapping(n)
	if err != nil {
		return nil, errors.New("want the lists produce, consume and kv, or the word unrestricted")
	}
	if _, err := findUnknown(nodes, []string{"produce", "consume", "kv"}); err != nil {
		return nil, err
	}
	r := restriction{}
	for name, node := range nodes {
		patterns, err := list(32, verbatim)(resolve(&node))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		r[name] = patterns.([]string)
	}
	return r.normalized(), nil
}

func readKeyLimits(n *yaml.Node) (any, error) {
	value, err := readLimits(n)
	if err != nil {
		return nil, err
	}
	limits := value.(planLimits)
	for names := range slices.Chunk(keyrules.LimitNames, 2) {
		rate, burst := *cmp.Or(limits[names[0]], new(0.0)), *cmp.Or(limits[names[1]], new(1.0))
		if max(rate, burst) > 1e9 || rate > 0 && burst < 1 {
			return nil, fmt.Errorf("want %s up to 1e9, and %s from 1 to 1e9", names[0], names[1])
		}
	}
	_, err = findUnknown(limits, keyrules.LimitNames)
	return limits, err
}

func parseNetwork(text string) (string, error) {
	networks, bad := keyrules.ParseNetworks([]string{text})
	if bad != nil {
		return "", fmt.Errorf("%q: %s", text, bad.Reason)
	}
	return networks[0].String(), nil
}

// parseTime takes no lifetime such as 90d, which would mean another time at every apply.
func parseTime(text string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04:05Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && t.Year() >= 2000 && t.Year() <= 3000 {
			return t.Truncate(time.Microsecond), nil // as PostgreSQL stores it
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a UTC date (2030-03-01) or a time with a zone (2030-03-01T12:00:00Z) in the years 2000 to 3000", text)
}
