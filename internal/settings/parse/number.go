// Package parse reads the values that people type: durations, sizes, counts and host names. A value is understood, or
// refused with an error that quotes it and says how to write it.
//
// The dashboard has the parsers of durations, sizes, counts and rates in TypeScript too (dashboard/web/src/lib/parse.ts).
// Both are tested against the tables in testdata, so a new spelling needs a row there and a change in both languages.
package parse

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

const (
	// maxWhole is the largest whole number that JSON carries exactly into JavaScript.
	maxWhole = 1<<53 - 1
	// maxText bounds the work of exact arithmetic.
	maxText = 100
)

var (
	// A term is a number and an optional unit. Commas, spaces and apostrophes separate groups of three digits only.
	termPattern = regexp.MustCompile(`^((?:[1-9]\d{0,2}(?:[, '’]\d{3})+|\d+(?:_\d+)*)(?:\.\d+)?|\.\d+)([eE][+-]?\d{1,3})? ?([A-Za-zµμ]*) ?`)
	separators  = strings.NewReplacer(",", "", " ", "", "'", "", "’", "", "_", "")
	// 1.500 is fifteen hundred in much of the world.
	dottedThousands = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`)
	decimalComma    = regexp.MustCompile(`^0,\d|\d,(\d{1,2}|\d{4,})(\D|$)|\d{4},\d`)
)

// A term is one number of a quantity, with its unit as written.
type term struct {
	number *big.Rat
	unit   string
}

// terms splits "1h 30m" into numbers and units. Only a lone number may lack a unit. want describes valid input for errors.
func terms(text, want string) ([]term, error) {
	if len(text) > maxText {
		return nil, fmt.Errorf("the value is too long: want %s", want)
	}
	rest := strings.TrimPrefix(strings.Join(strings.Fields(text), " "), "+")
	switch {
	case strings.HasPrefix(rest, "-"):
		return nil, fmt.Errorf("%q is negative: want %s", text, want)
	case decimalComma.MatchString(rest):
		return nil, fmt.Errorf("%q is ambiguous: write decimals with a point (1.5) and thousands in groups of three (1,500)", text)
	}
	var found []term
	for rest != "" || found == nil {
		match := termPattern.FindStringSubmatch(rest)
		if match == nil || match[3] == "" && (found != nil || match[0] != rest) {
			return nil, fmt.Errorf("%q is not %s", text, want)
		}
		if match[2] == "" && dottedThousands.MatchString(match[1]) {
			return nil, fmt.Errorf("%q is ambiguous: write %s or %s0", text, strings.Replace(match[1], ".", "", 1), match[1])
		}
		number, _ := new(big.Rat).SetString(separators.Replace(match[1]) + match[2]) // the pattern admits only valid numbers
		found, rest = append(found, term{number, match[3]}), rest[len(match[0]):]
	}
	return found, nil
}

// Lower-case m is left out: it also stands for milli and minutes.
var multipliers = map[string]int64{"": 1, "k": 1e3, "K": 1e3, "thousand": 1e3, "M": 1e6, "million": 1e6, "billion": 1e9}

// number reads a lone number with an optional multiplier.
func number(text, want string) (*big.Rat, error) {
	found, err := terms(text, want)
	if err != nil {
		return nil, err
	}
	multiplier, known := multipliers[found[0].unit]
	if !known || len(found) > 1 {
		return nil, fmt.Errorf("%q is not %s", text, want)
	}
	return new(big.Rat).Mul(found[0].number, big.NewRat(multiplier, 1)), nil
}

// whole converts n, which must be a whole number of at most limit. noun completes "a whole number" in errors.
func whole(text string, n *big.Rat, noun string, limit int64) (int64, error) {
	switch {
	case n.Cmp(big.NewRat(limit, 1)) > 0:
		return 0, fmt.Errorf("%q is too large", text)
	case !n.IsInt():
		return 0, fmt.Errorf("%q is not a whole number%s", text, noun)
	}
	return n.Num().Int64(), nil
}

// Count reads a whole number that is not negative, such as "5000", "5,000", "5 000", "5k" or "1.5M".
func Count(text string) (int64, error) {
	n, err := number(text, "a whole number such as 5000, 10k or 2M")
	if err != nil {
		return 0, err
	}
	return whole(text, n, "", maxWhole)
}

// Rate reads a number per second. It is written like a count, but may have a fraction and end in "/s".
func Rate(text string) (float64, error) {
	n, err := number(strings.TrimSuffix(strings.TrimSpace(text), "/s"), "a number per second such as 0.5, 5000 or 10k")
	if err != nil {
		return 0, err
	}
	rate, _ := n.Float64()
	if rate > maxWhole {
		return 0, fmt.Errorf("%q is too large", text)
	}
	return rate, nil
}

// FormatRate writes a number so that Rate reads it back.
func FormatRate(rate float64) string {
	text := strconv.FormatFloat(rate, 'f', -1, 64)
	if dottedThousands.MatchString(text) {
		text += "0"
	}
	return text
}
