package main

import (
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A scale parses and formats whole quantities with units.
type scale struct {
	example string
	units   []unit // largest first
}

// A unit is written with its first name and read by any, in any case.
type unit struct {
	factor int64
	names  []string
}

func named(factor int64, names ...string) unit { return unit{factor, names} }

var (
	sizes = scale{"a size in whole bytes, such as 512KiB, 20GiB or 1.5GB", []unit{
		named(1<<40, "TiB", "Ti"), named(1e12, "TB"), named(1<<30, "GiB", "Gi"), named(1e9, "GB"),
		named(1<<20, "MiB", "Mi"), named(1e6, "MB"), named(1<<10, "KiB", "Ki"), named(1e3, "kB"), named(1, "B", "bytes"),
	}}
	milliseconds = scale{"a duration such as 250ms, 90s, 1h30m or 7d", []unit{
		named(86400e3, "d", "day", "days"), named(3600e3, "h", "hour", "hours"), named(60e3, "m", "min", "minute", "minutes"),
		named(1e3, "s", "sec", "second", "seconds"), named(1, "ms"),
	}}

	quantityTerm = regexp.MustCompile(`^(\d+(?:_\d+)*(?:\.\d+)?)\s*([A-Za-z]*)\s*`)
	// 1.500 is fifteen hundred in much of the world.
	dottedThousands = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`)
)

// parse reads a quantity such as "20GiB" or "1h30m". The result is exact: nothing is rounded.
func (s scale) parse(text string) (int64, error) {
	rest := strings.TrimSpace(text)
	if rest == "0" {
		return 0, nil
	}
	invalid := fmt.Errorf("%q is not %s", text, s.example)
	sum, allowed := new(big.Rat), s.units
	for {
		term := quantityTerm.FindStringSubmatch(rest)
		if term == nil || dottedThousands.MatchString(term[1]) || term[2] == "M" { // M could mean months or millions
			return 0, invalid
		}
		i := slices.IndexFunc(allowed, func(u unit) bool {
			return slices.ContainsFunc(u.names, func(name string) bool { return strings.EqualFold(name, term[2]) })
		})
		n, ok := new(big.Rat).SetString(strings.ReplaceAll(term[1], "_", ""))
		if i < 0 || !ok {
			return 0, invalid
		}
		sum.Add(sum, n.Mul(n, big.NewRat(allowed[i].factor, 1)))
		if rest, allowed = rest[len(term[0]):], allowed[i+1:]; rest == "" {
			break
		}
	}
	if !sum.IsInt() {
		return 0, invalid
	}
	if !sum.Num().IsInt64() {
		return 0, fmt.Errorf("%q is too large", text)
	}
	return sum.Num().Int64(), nil
}

// format writes n exactly, in the largest unit that divides it.
func (s scale) format(n int64) string {
	if n == 0 {
		return "0"
	}
	u := s.units[slices.IndexFunc(s.units, func(u unit) bool { return n%u.factor == 0 })]
	return strconv.FormatInt(n/u.factor, 10) + u.names[0]
}

// roundedSize formats a measured size for a table.
func roundedSize(n int64) string {
	for _, u := range sizes.units {
		if n >= u.factor && strings.HasSuffix(u.names[0], "iB") {
			return fmt.Sprintf("%.1f%s", float64(n)/float64(u.factor), u.names[0])
		}
	}
	return sizes.format(n)
}

func parseDuration(text string) (time.Duration, error) {
	ms, err := milliseconds.parse(text)
	d := time.Duration(ms) * time.Millisecond
	if d.Milliseconds() != ms {
		return 0, fmt.Errorf("%q is too long", text)
	}
	return d, err
}

// parseSeconds is parseDuration for values that the server keeps in whole seconds.
func parseSeconds(text string) (time.Duration, error) {
	d, err := parseDuration(text)
	if d%time.Second != 0 {
		return 0, fmt.Errorf("%q is not a whole number of seconds", text)
	}
	return d, err
}

func parsePositive(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q is not a whole number above 0", text)
	}
	return n, nil
}

// parsePast reads a time, or a duration before now.
func parsePast(text string) (time.Time, error) { return parseTime(text, -1) }

// parseFuture reads a time, or a duration from now.
func parseFuture(text string) (time.Time, error) { return parseTime(text, 1) }

func parseTime(text string, direction time.Duration) (time.Time, error) {
	// A bare 0 is refused: it could mean now, never or offset 0.
	if d, err := parseDuration(text); err == nil && text != "0" {
		return time.Now().Add(direction * d), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04:05Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && !t.IsZero() {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time with a zone (2026-03-01T12:00:00Z), a UTC date (2026-03-01) or a duration (2h)", text)
}

// secondsAs is parseSeconds for a field that holds a number of seconds.
func secondsAs[N int | int64](text string) (N, error) {
	d, err := parseSeconds(text)
	return N(d / time.Second), err
}
