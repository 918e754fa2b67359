package main

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/queengate/queengate/wire"
)

// The name of a limit tells its unit, so that queenctl needs no list of the server's limits.

const maxLimit = 1e15 // exact in a float64

var plainNumber = regexp.MustCompile(`^\d+(_\d+)*(\.\d+)?([eE][+-]?\d+)?$`)

// limitScale returns the scale of a limit that has units, and how many of the scale's smallest unit make one of the limit's.
func limitScale(name string) (*scale, int64) {
	switch {
	case strings.HasSuffix(name, "_bytes"):
		return &sizes, 1
	case strings.HasSuffix(name, "_seconds"), strings.HasSuffix(name, "_s"):
		return &milliseconds, 1000
	case strings.HasSuffix(name, "_ms"):
		return &milliseconds, 1
	}
	return nil, 1
}

// unsetWord says what null means for a limit.
func unsetWord(name string) string {
	switch {
	case strings.HasSuffix(name, "_burst"), name == "max_delivery_per_sec":
		return "default" // twice the rate; counted in the message rate
	case name == "max_delay_ms":
		return "off"
	}
	return "unlimited"
}

// parseLimit reads the value of a limit; nil is unset. A number without a unit is in the unit of the name.
func parseLimit(name, text string) (*float64, error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, unsetWord(name)) || strings.EqualFold(text, "null") || text == "~" {
		return nil, nil
	}
	var value float64
	switch s, per := limitScale(name); {
	case dottedThousands.MatchString(text):
		return nil, fmt.Errorf("%s: %s is ambiguous: write %s or %[2]s0", name, text, strings.Replace(text, ".", "", 1))
	case plainNumber.MatchString(text):
		value, _ = strconv.ParseFloat(strings.ReplaceAll(text, "_", ""), 64) // overflow gives +Inf, refused below
	case s != nil:
		n, err := s.parse(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		value = float64(n) / float64(per)
	default:
		return nil, fmt.Errorf("%s: %q is neither a number such as 5000 nor %q", name, text, unsetWord(name))
	}
	if value > maxLimit {
		return nil, fmt.Errorf("%s: %s is too large", name, text)
	}
	if isRate := strings.HasSuffix(name, "_per_sec") || strings.HasSuffix(name, "_burst"); !isRate && value != math.Trunc(value) {
		return nil, fmt.Errorf("%s: %s is not a whole number in the limit's unit", name, text)
	}
	return &value, nil
}

// formatLimit is the inverse of parseLimit.
func formatLimit(name string, value *float64) string {
	if value == nil {
		return unsetWord(name)
	}
	if s, per := limitScale(name); s != nil {
		return s.format(int64(*value) * per)
	}
	text := cell(*value)
	if dottedThousands.MatchString(text) {
		text += "0"
	}
	return text
}

// formatLimits returns sorted NAME=VALUE pairs.
func formatLimits(limits wire.Limits) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		pairs = append(pairs, name+"="+formatLimit(name, limits[name]))
	}
	return pairs
}

// assign applies NAME=VALUE arguments to a copy of current. The value "inherit" removes a name.
func assign[M ~map[string]V, V any](current M, pairs []string, parse func(name, text string) (V, error)) (M, error) {
	result := M{}
	maps.Copy(result, current)
	for _, pair := range pairs {
		name, text, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("%q: want NAME=VALUE", pair)
		}
		if text == "inherit" {
			if _, set := result[name]; !set {
				return nil, fmt.Errorf("%s is not overridden", name)
			}
			delete(result, name)
			continue
		}
		value, err := parse(name, text)
		if err != nil {
			return nil, err
		}
		result[name] = value
	}
	return result, nil
}
