package main

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// alternate follows each case of a group with the same case, named NAME-against, on a system of the program w.against.
func (w *world) alternate(ctx context.Context, g *group) (stop func() error, err error) {
	other, err := w.startSystem(ctx, w.against, upWithDefaults)
	if err != nil {
		return nil, err
	}
	other.sdkSource = w.againstSource
	other.seed, other.soakRate, other.redisBudget = w.seed, w.soakRate, w.redisBudget
	theirs := other.groups()[slices.Index(groupNames, g.name)]
	stop = func() (err error) {
		if theirs.finish != nil {
			err = theirs.finish()
		}
		return errors.Join(err, other.stop())
	}
	if theirs.prepare != nil {
		if err := theirs.prepare(ctx); err != nil {
			return nil, errors.Join(err, stop())
		}
	}
	ours := g.cases
	g.cases = nil
	for i, c := range ours {
		if strings.HasSuffix(c.name, "-token") { // these are compared with their own program's API key
			g.cases = append(g.cases, c)
			continue
		}
		name := c.name + "-against"
		g.cases = append(g.cases, c, kase{name, "the same with the other program", theirs.cases[i].run})
		if slices.Contains(g.once, c.name) {
			g.once = append(g.once, name)
		} else {
			g.ratios = append(g.ratios, ratio{c.name + " / the other program", c.name, name, 0, 0})
		}
		if g.requests {
			g.comparisons = append(g.comparisons, times("CPU of "+c.name+" / the other program", c.name, name, totalCPU, 0, 0))
		}
	}
	return stop, nil
}
