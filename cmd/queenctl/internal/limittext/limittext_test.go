package limittext

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

func TestParseLimit(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		valid   map[string]float64
		invalid []string
	}{
		"max_retained_bytes": {
			map[string]float64{"20GiB": 20 << 30, "20 gb": 20e9, "1.5Mi": 3 << 19, "1.1kB": 1100, "4096": 4096, "0": 0, "1.1 GiB": 1181116006},
			[]string{"20G", "1,5GiB", "1.500MB", "-1", "7d", "GiB", "1GiB 1GiB", "99999999999TiB", ""},
		},
		"max_retention_seconds": {
			map[string]float64{"7d": 604800, "1h30m": 5400, "2 days": 172800, "0.5h": 1800, "60": 60},
			[]string{"1M", "1h30", "1500ms", "1:30", "1y"},
		},
		"max_queues":      {map[string]float64{"1_000": 1000, "1e6": 1e6, "010": 10, "5.0": 5, "1,000": 1000, "10k": 1e4}, []string{"1.000", "1,5", "1.5", "0x10", "off", "1e999"}},
		"max_req_per_sec": {map[string]float64{"0.125": 0.125}, []string{"NaN", "inf", "100/min"}},
		"req_burst":       {nil, []string{"unlimited"}},

		"max_bytes_per_sec": {map[string]float64{"10MiB": 10 << 20, "1.5 MB/s": 1.5e6, "5B": 5, "0.5": 0.5}, []string{"1MiB/min", "1.000"}},
		"bytes_burst":       {map[string]float64{"16 MiB": 16 << 20}, []string{"unlimited"}},
	} {
		for text, want := range tc.valid {
			if got, err := Parse(name, text); err != nil || got == nil || *got != want {
				t.Errorf("%s: %q = %s, %v; want %v", name, text, Format(name, got), err, want)
			}
		}
		for _, text := range tc.invalid {
			if got, err := Parse(name, text); err == nil {
				t.Errorf("%s: %q was read as %s", name, text, Format(name, got))
			}
		}
	}
}

func TestLimitsSurviveExport(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		n := float64(r.Int64N(100_000) << r.IntN(25))
		for name, value := range map[string]*float64{
			"max_body_bytes": &n, "max_retention_seconds": &n, "max_delay_ms": &n, "max_queues": &n, "max_req_per_sec": new(n / 1000), "req_burst": nil,
			"max_bytes_per_sec": new(n / 1000), "bytes_burst": &n,
		} {
			text := Format(name, value)
			if got, err := Parse(name, text); err != nil || !reflect.DeepEqual(got, value) {
				t.Fatalf("%s: %q was read back as %s, %v", name, text, Format(name, got), err)
			}
		}
	}
}
