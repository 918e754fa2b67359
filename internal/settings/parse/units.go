package parse

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A scale is a family of units.
type scale struct {
	want  string
	units []unit // largest first
}

// A unit is written with its first name and read by any of them, in any letter case.
type unit struct {
	size  int64
	names string
}

const (
	day  = int64(24 * time.Hour)
	week = 7 * day
)

var (
	inThousands = regexp.MustCompile(`[\d\s][kK]\s*$`)

	durations = scale{"a duration such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w)", []unit{
		{week, "w week weeks"},
		{day, "d day days"},
		{int64(time.Hour), "h hr hrs hour hours"},
		{int64(time.Minute), "m min mins minute minutes"},
		{int64(time.Second), "s sec secs second seconds"},
		{int64(time.Millisecond), "ms msec millisecond milliseconds"},
		{int64(time.Microsecond), "us µs μs"},
		{1, "ns"},
	}}
	sizes = scale{"a size such as 512KiB, 20GiB or 1.5GB (units: B, kB, KiB, MB, MiB, GB, GiB, TB, TiB)", []unit{
		{1 << 40, "TiB Ti"},
		{1e12, "TB"},
		{1 << 30, "GiB Gi"},
		{1e9, "GB"},
		{1 << 20, "MiB Mi"},
		{1e6, "MB"},
		{1 << 10, "KiB Ki"},
		{1e3, "kB"},
		{1, "B byte bytes"},
	}}
)

// sum adds up the terms of text, whose units must decrease, and returns the total as a multiple of per. A lone number
// without a unit is such a multiple already.
func (s scale) sum(text string, per int64) (total *big.Rat, hasUnit bool, err error) {
	found, err := terms(text, s.want)
	if err != nil {
		return nil, false, err
	}
	if found[0].unit == "" {
		return found[0].number, false, nil
	}
	total, allowed := new(big.Rat), s.units
	for _, t := range found {
		i := slices.IndexFunc(allowed, func(u unit) bool {
			return slices.Contains(strings.Fields(strings.ToLower(u.names)), strings.ToLower(t.unit))
		})
		if i < 0 || t.unit == "M" { // M could mean months or millions
			return nil, false, fmt.Errorf("%q is not %s", text, s.want)
		}
		total.Add(total, t.number.Mul(t.number, big.NewRat(allowed[i].size, per)))
		allowed = allowed[i+1:]
	}
	return total, true, nil
}

// format writes n times per exactly, in the largest unit that divides it. Weeks are left to days, which people count in.
func (s scale) format(n, per int64) string {
	if n == 0 {
		return "0"
	}
	u := s.units[slices.IndexFunc(s.units, func(u unit) bool { return u.size != week && u.size%per == 0 && n%(u.size/per) == 0 })]
	return strconv.FormatInt(n/(u.size/per), 10) + strings.Fields(u.names)[0]
}

// Duration reads a duration such as "250ms", "1h30m" or "7 days". Every number but 0 needs a unit. A day has 24 hours.
func Duration(text string) (time.Duration, error) {
	total, hasUnit, err := durations.sum(text, 1)
	if err != nil {
		return 0, err
	}
	if !hasUnit && total.Sign() != 0 {
		return 0, fmt.Errorf("%q has no unit: want %s", text, durations.want)
	}
	n, err := whole(text, total, " of nanoseconds", math.MaxInt64)
	return time.Duration(n), err
}

// Seconds reads a duration for a field that counts whole seconds. A number without a unit is in seconds.
func Seconds(text string) (int64, error) { return durationIn(text, time.Second, " of seconds") }

// Milliseconds is Seconds for a field that counts whole milliseconds.
func Milliseconds(text string) (int64, error) {
	return durationIn(text, time.Millisecond, " of milliseconds")
}

func durationIn(text string, per time.Duration, noun string) (int64, error) {
	if inThousands.MatchString(text) {
		return Count(text)
	}
	total, _, err := durations.sum(text, int64(per))
	if err != nil {
		return 0, err
	}
	return whole(text, total, noun, maxWhole)
}

// Bytes reads a size such as "4096", "5 GB" or "1.1GiB". A size with a unit is rounded to the nearest byte.
func Bytes(text string) (int64, error) { return sizeIn(text, 1, " of bytes") }

// Mebibytes is Bytes for a field that counts MiB. A number without a unit is in MiB.
func Mebibytes(text string) (int64, error) { return sizeIn(text, 1<<20, " of MiB") }

func sizeIn(text string, per int64, noun string) (int64, error) {
	total, hasUnit, err := sizes.sum(text, per)
	if err != nil {
		return 0, err
	}
	// Rounding must not produce 0, which often means "off" or "blocked".
	if hasUnit && total.Cmp(big.NewRat(1, 1)) > 0 {
		total.Add(total, big.NewRat(1, 2))
		total.SetInt(new(big.Int).Quo(total.Num(), total.Denom()))
	}
	return whole(text, total, noun, maxWhole)
}

// FormatDuration writes d exactly, such as "90s" or "7d".
func FormatDuration(d time.Duration) string { return durations.format(int64(d), 1) }

// FormatSeconds is FormatDuration for a number of seconds.
func FormatSeconds(n int64) string { return durations.format(n, int64(time.Second)) }

// FormatMilliseconds is FormatDuration for a number of milliseconds.
func FormatMilliseconds(n int64) string { return durations.format(n, int64(time.Millisecond)) }

// FormatBytes writes a size exactly, such as "20GiB" or "1500kB".
func FormatBytes(n int64) string { return sizes.format(n, 1) }
