package main

import (
	"fmt"
	"strconv"
	"time"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// roundedSize formats a measured size for a table.
func roundedSize(n int64) string {
	for i, name := range []string{"TiB", "GiB", "MiB", "KiB"} {
		if size := int64(1) << (40 - 10*i); n >= size {
			return fmt.Sprintf("%.1f%s", float64(n)/float64(size), name)
		}
	}
	return parse.FormatBytes(n)
}

// parseDuration reads a duration for the server, which counts milliseconds.
func parseDuration(text string) (time.Duration, error) {
	d, err := parse.Duration(text)
	if d%time.Millisecond != 0 {
		return 0, fmt.Errorf("%q is not a whole number of milliseconds", text)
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

// parseInt reads a count or a negative number. The command or the server checks the range.
func parseInt(text string) (int, error) {
	if n, err := strconv.Atoi(text); err == nil {
		return n, nil
	}
	n, err := parse.Count(text)
	return int(n), err
}

func parsePositive(text string) (int, error) { return positive(parse.Count)(text) }

// positive returns a parser that also refuses 0, which requests use for "not given".
func positive(read func(string) (int64, error)) func(string) (int, error) {
	return func(text string) (int, error) {
		n, err := read(text)
		if err == nil && n == 0 {
			err = fmt.Errorf("%q is not above 0", text)
		}
		return int(n), err
	}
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
	if t, ok := wire.ParseZonedTime(text); ok && !t.IsZero() {
		return t, nil
	}
	if t, err := time.Parse(time.DateOnly, text); err == nil && !t.IsZero() {
		return t, nil
	}
	return time.Time{}, fmt.Errorf("%q is not a time with a zone (2026-03-01T12:00:00Z), a UTC date (2026-03-01) or a duration (2h)", text)
}

// secondsAs is parseSeconds for a field that holds a number of seconds.
func secondsAs[N int | int64](text string) (N, error) {
	d, err := parseSeconds(text)
	return N(d / time.Second), err
}

func parseMilliseconds(text string) (int, error) {
	n, err := parse.Milliseconds(text)
	return int(n), err
}
