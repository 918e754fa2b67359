// Package limittext reads and writes limits with units. The name of a limit tells its unit, so queenctl needs no list of the
// server's limits.
package limittext

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const maxLimit = 1e15 // exact in a float64

// DefaultRetention is a setting that stands among the limits.
const DefaultRetention = "default_completed_retention_seconds"

func isRate(name string) bool {
	return strings.HasSuffix(name, "_per_sec") || strings.HasSuffix(name, "_burst")
}

// IsSize reports whether a limit, a rate or a burst counts bytes.
func IsSize(name string) bool { return strings.Contains(name, "bytes") }

// limitUnit returns the parser and the formatter of a limit's whole values; both are nil for a rate without a unit.
func limitUnit(name string) (read func(string) (int64, error), write func(int64) string) {
	switch {
	case IsSize(name):
		return parse.Bytes, parse.FormatBytes
	case isRate(name):
		return nil, nil
	case strings.HasSuffix(name, "_seconds"), strings.HasSuffix(name, "_s"):
		return parse.Seconds, parse.FormatSeconds
	case strings.HasSuffix(name, "_ms"):
		return parse.Milliseconds, parse.FormatMilliseconds
	}
	return parse.Count, func(n int64) string { return strconv.FormatInt(n, 10) }
}

// unsetWord says what null means for a limit.
func unsetWord(name string) string {
	switch {
	case strings.HasSuffix(name, "_burst"), name == "max_delivery_per_sec":
		return "default" // twice the rate; counted in the message rate
	case name == "max_delay_ms", name == DefaultRetention:
		return "off"
	}
	return "unlimited"
}

// Parse reads the value of a limit; nil is unset. A number without a unit is in the unit of the name.
func Parse(name, text string) (*float64, error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, unsetWord(name)) || strings.EqualFold(text, "null") || text == "~" {
		return nil, nil
	}
	value, err := parseNumber(name, text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; to unset the limit, write %q", name, err, unsetWord(name))
	}
	if value > maxLimit {
		return nil, fmt.Errorf("%s: %s is too large", name, text)
	}
	return &value, nil
}

// parseNumber reads a value that is set.
func parseNumber(name, text string) (float64, error) {
	read, _ := limitUnit(name)
	if isRate(name) {
		if rate, err := parse.Rate(text); err == nil || read == nil {
			return rate, err
		}
		text = strings.TrimSuffix(text, "/s")
	}
	n, err := read(text)
	return float64(n), err
}

// Format is the inverse of Parse.
func Format(name string, value *float64) string {
	if value == nil {
		return unsetWord(name)
	}
	if _, write := limitUnit(name); write != nil && *value == math.Trunc(*value) {
		return write(int64(*value))
	}
	return parse.FormatRate(*value)
}

// FormatAll returns sorted NAME=VALUE pairs.
func FormatAll(limits wire.Limits) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		pairs = append(pairs, name+"="+Format(name, limits[name]))
	}
	return pairs
}
