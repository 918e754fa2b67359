package main

// The group paths compares each feature with a yardstick: the same work on a path that is known to be fast. A row of its
// table is a pathRow. Rows stand in one file for each area, and are listed in allPaths. paths_measure.go has the helpers.

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// usualPathTarget is the highest acceptable ratio of a path that has no target of its own.
const usualPathTarget = 3

// pathRow is one use of a feature through one interface. It runs with a small and a large input, as NAME-small and NAME-large.
type pathRow struct {
	name         string
	feature      string
	via          string // the interface
	input        string // a format with one %d for the size
	yardstick    string
	small, large sizeRange
	target       float64 // the highest acceptable ratio; 0: usualPathTarget

	// run measures the path and its yardstick, on queues or keys of its own.
	run func(ctx context.Context, size int) (pathCosts, error)
}

// sizeRange holds the lowest and the highest size of an input.
type sizeRange [2]int

// pathCosts are the costs of a path and of its yardstick, in one unit.
type pathCosts struct {
	measured, yardstick float64
	unit                string
}

// allPaths lists the rows by area.
func (w *world) allPaths() []pathRow {
	return slices.Concat(
		w.historyPaths(),
		w.backgroundPaths(),
		w.credentialPaths(),
		w.leasePaths(),
		w.segmentPaths(),
		w.kvPaths(),
		w.toolPaths(),
		w.sdkPaths(),
	)
}

// pathInput is a path with the size that the seed gave it.
type pathInput struct {
	pathRow
	caseName string
	size     int
}

func (w *world) paths() group {
	g := group{name: "paths", prepare: w.buildQueenctl}
	var inputs []pathInput
	for _, p := range w.allPaths() {
		inputs = append(inputs, p.draw(w.seed, "small", p.small), p.draw(w.seed, "large", p.large))
	}
	for _, in := range inputs {
		g.cases = append(g.cases, kase{in.caseName, in.feature, in.measure})
	}
	g.about = func() string { return fmt.Sprintf("The sizes were drawn with `-seed %d`.", w.seed) }
	g.ownTable = func(results map[string][]sample) string { return pathTable(inputs, results) }
	return g
}

// draw picks a size from the seed and the case's name, so that adding or selecting cases changes no other size.
func (p pathRow) draw(seed uint64, kind string, sizes sizeRange) pathInput {
	name := p.name + "-" + kind
	hash := fnv.New64a()
	hash.Write([]byte(name))
	random := rand.New(rand.NewPCG(seed, hash.Sum64()))
	return pathInput{p, name, sizes[0] + random.IntN(sizes[1]-sizes[0]+1)}
}

// The figures of a path's sample.
const (
	pathRatio = iota
	pathMeasured
	pathYardstick
)

func (in pathInput) measure(ctx context.Context, _ time.Duration) (sample, error) {
	costs, err := in.run(ctx, in.size)
	if err != nil {
		return sample{}, err
	}
	if costs.yardstick <= 0 {
		return sample{}, fmt.Errorf("the yardstick is too small to measure with size %d", in.size)
	}
	figures := []figure{
		pathRatio:     {name: "ratio", value: costs.measured / costs.yardstick},
		pathMeasured:  {name: fmt.Sprintf(in.input, in.size), unit: costs.unit, value: costs.measured},
		pathYardstick: {name: in.yardstick, unit: costs.unit, value: costs.yardstick},
	}
	return sample{figures: figures}, nil
}

// pathTable shows the inputs that ran, with the highest ratio first.
func pathTable(inputs []pathInput, results map[string][]sample) string {
	valueOf := func(figure int) func(sample) float64 {
		return func(s sample) float64 { return s.figures[figure].value }
	}
	medianOf := func(in pathInput, figure int) float64 { return median(results[in.caseName], valueOf(figure)) }
	ran := slices.DeleteFunc(slices.Clone(inputs), func(in pathInput) bool { return len(results[in.caseName]) == 0 })
	slices.SortStableFunc(ran, func(a, b pathInput) int { return cmp.Compare(medianOf(b, pathRatio), medianOf(a, pathRatio)) })

	var table strings.Builder
	table.WriteString("\n| ratio | target | feature | interface | input | yardstick | costs | case |\n|---|---|---|---|---|---|---|---|\n")
	for _, in := range ran {
		samples := results[in.caseName]
		low, high := spread(samples, valueOf(pathRatio))
		ratio := fmt.Sprintf("%.2f [%.2f–%.2f]", medianOf(in, pathRatio), low, high)
		target := cmp.Or(in.target, usualPathTarget)
		verdict := fmt.Sprint(target)
		if medianOf(in, pathRatio) > target {
			verdict += ", **missed**"
		}
		unit := samples[0].figures[pathMeasured].unit
		costs := fmt.Sprintf("%.4g against %.4g %s", medianOf(in, pathMeasured), medianOf(in, pathYardstick), unit)
		cells := []string{ratio, verdict, in.feature, in.via, fmt.Sprintf(in.input, in.size), in.yardstick, costs, in.caseName}
		fmt.Fprintf(&table, "| %s |\n", strings.Join(cells, " | "))
	}
	return table.String()
}
