package parse

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"
)

// A table maps valid texts to their values, and invalid ones to a part of their error.
type table[T comparable] struct {
	Valid   map[string]T
	Invalid map[string]string
}

func (cases table[T]) check(t *testing.T, parse func(string) (T, error)) {
	t.Helper()
	for text, want := range cases.Valid {
		if got, err := parse(text); err != nil || got != want {
			t.Errorf("%q = %v, %v; want %v", text, got, err, want)
		}
	}
	for text, want := range cases.Invalid {
		if got, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q = %v, %v; want an error with %q", text, got, err, want)
		}
	}
}

// checkSharedTable runs testdata/NAME.json. dashboard/web/tests/parse.spec.ts runs the tables of numbers too.
func checkSharedTable[T comparable](t *testing.T, name string, parse func(string) (T, error)) {
	t.Run(name, func(t *testing.T) {
		data, err := os.ReadFile("testdata/" + name + ".json")
		if err != nil {
			t.Fatal(err)
		}
		var cases table[T]
		if err := json.Unmarshal(data, &cases); err != nil || len(cases.Valid) == 0 || len(cases.Invalid) == 0 {
			t.Fatalf("want valid and invalid cases: %v", err)
		}
		cases.check(t, parse)
	})
}

func TestSharedTables(t *testing.T) {
	t.Parallel()
	checkSharedTable(t, "count", Count)
	checkSharedTable(t, "rate", Rate)
	checkSharedTable(t, "ratelimit", RateLimit)
	checkSharedTable(t, "seconds", Seconds)
	checkSharedTable(t, "milliseconds", Milliseconds)
	checkSharedTable(t, "bytes", Bytes)
	checkSharedTable(t, "domain", Domain)
	checkSharedTable(t, "emails", Email)
}

func TestDuration(t *testing.T) {
	t.Parallel()
	table[time.Duration]{
		map[string]time.Duration{"0": 0, "7d": 168 * time.Hour, "1m30s": 90 * time.Second, "1.5us": 1500},
		map[string]string{"30": "has no unit", "10k": "is not a duration", "200000d": "too large"},
	}.check(t, Duration)
}

func TestMebibytes(t *testing.T) {
	t.Parallel()
	table[int64]{
		map[string]int64{"512": 512, "2GiB": 2048, "2 GB": 1907},
		map[string]string{"100kB": "whole number of MiB", "2G": "is not a size"},
	}.check(t, Mebibytes)
}

func TestHost(t *testing.T) {
	t.Parallel()
	const want = "not a URL, port or wildcard"
	table[string]{
		map[string]string{
			"Bücher.example.": "xn--bcher-kva.example", "LocalHost": "localhost", "app_gateway_1": "app_gateway_1", "3f2a9c": "3f2a9c",
			"127.0.0.1": "127.0.0.1", "::1": "::1", "[2001:DB8:0::1]": "2001:db8::1",
		},
		map[string]string{"": want, "*": want, "https://a.example": want, "b.example:8443": want, "[::1]:80": want, "10.0.0.256": want, "10.0.0.0/8": want, "a b": want},
	}.check(t, Host)
}

func TestHostSuffix(t *testing.T) {
	t.Parallel()
	const want = "want a domain"
	table[string]{
		map[string]string{"*.W.example": "w.example", ".bücher.example": "xn--bcher-kva.example", "localhost": "localhost"},
		map[string]string{"*": want, "*.*.example": want, "https://w.example": want, "w.example:443": want, "10.0.0.1": want},
	}.check(t, HostSuffix)
}

func TestFormattedValuesAreReadBack(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		n := r.Int64N(100_000) << r.IntN(35)
		table[int64]{Valid: map[string]int64{FormatBytes(n): n}}.check(t, Bytes)
		table[int64]{Valid: map[string]int64{FormatSeconds(n): n}}.check(t, Seconds)
		table[int64]{Valid: map[string]int64{FormatMilliseconds(n): n}}.check(t, Milliseconds)
		table[time.Duration]{Valid: map[string]time.Duration{FormatDuration(time.Duration(n)): time.Duration(n)}}.check(t, Duration)
		rate := float64(n%1e6) / 1000
		table[float64]{Valid: map[string]float64{FormatRate(rate): rate}}.check(t, Rate)
	}
}
