package main

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestPathSizesFollowTheSeed(t *testing.T) {
	p, sizes := pathRow{name: "p"}, sizeRange{10, 12}
	seen := map[int]bool{}
	for seed := range uint64(100) {
		size := p.draw(seed, "small", sizes).size
		if again := p.draw(seed, "small", sizes).size; again != size {
			t.Fatalf("seed %d gave %d and then %d", seed, size, again)
		}
		seen[size] = true
	}
	if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, []int{10, 11, 12}) {
		t.Errorf("sizes: %v", got)
	}
}

func TestPathTableShowsTheWorstRatioFirst(t *testing.T) {
	p := pathRow{input: "%d jobs", run: func(_ context.Context, size int) (pathCosts, error) {
		return pathCosts{float64(size), 2, "ms"}, nil
	}}
	inputs := []pathInput{{p, "fine", 4}, {p, "not-selected", 100}, {p, "slow", 8}}
	results := map[string][]sample{}
	for _, in := range []pathInput{inputs[0], inputs[2]} {
		s, err := in.measure(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		results[in.caseName] = []sample{s}
	}
	rows := strings.Split(strings.TrimSpace(pathTable(inputs, results)), "\n")[2:]
	want := []string{
		"| 4.00 [4.00–4.00] | 3, **missed** |  |  | 8 jobs |  | 8 against 2 ms | slow |",
		"| 2.00 [2.00–2.00] | 3 |  |  | 4 jobs |  | 4 against 2 ms | fine |",
	}
	if !slices.Equal(rows, want) {
		t.Errorf("rows: %q", rows)
	}
}
