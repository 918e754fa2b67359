package parse

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

var (
	// plainRateLimit matches the limits that are stored as written, because clients compare them with their configuration.
	plainRateLimit = regexp.MustCompile(`^[1-9]\d*/([1-9]\d*)?[smhd]$`)
	bareUnit       = regexp.MustCompile(`^[A-Za-z]+$`)
)

// RateLimit reads a queue's rate limit, such as "1,000/hour" or "1/0.1s", and returns its stored form: "1000/h" or "1/100ms".
// An empty text means no limit.
func RateLimit(text string) (string, error) {
	if text == "" {
		return "", nil
	}
	count, period, err := CountPerPeriod(text)
	if err != nil {
		return "", fmt.Errorf(`%w; a rate limit is a count per period, such as "10/s", "1/100ms" or "5,000/hour"`, err)
	}
	if plainRateLimit.MatchString(text) {
		return text, nil
	}
	per := FormatDuration(period)
	if unit := strings.TrimPrefix(per, "1"); bareUnit.MatchString(unit) {
		per = unit
	}
	return fmt.Sprintf("%d/%s", count, per), nil
}

// CountPerPeriod reads the two parts of a rate limit.
func CountPerPeriod(text string) (count int64, period time.Duration, err error) {
	number, per, found := strings.Cut(text, "/")
	if !found {
		return 0, 0, fmt.Errorf("%q has no period", text)
	}
	if count, err = Count(number); err != nil {
		return 0, 0, err
	}
	if per = strings.TrimSpace(per); bareUnit.MatchString(per) {
		per = "1" + per
	}
	switch period, err = Duration(per); {
	case err != nil:
	case count < 1 || count > 999_999:
		err = fmt.Errorf("%q is out of range: the count must be 1 to 999,999", text)
	case period == 0 || period > 24*time.Hour:
		err = fmt.Errorf("%q is out of range: the period must be 1ms to 1d", text)
	case period%time.Millisecond != 0:
		err = fmt.Errorf("%q is not a whole number of milliseconds", per)
	}
	return count, period, err
}
