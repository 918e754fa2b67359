package manifest

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
)

// unlisted returns the existing names that no entry has, in order.
func unlisted(existing []string, entries []*entry) []string {
	listed := map[string]bool{}
	for _, e := range entries {
		listed[e.name] = true
	}
	return slices.DeleteFunc(sortedSet(existing), func(name string) bool { return listed[name] })
}

// overLimit returns an error for each new object that exceeds the plan's limit, if there is one.
func overLimit(c *clusterSpec, k *kind, existing []string, t terms) map[*entry]error {
	limit, total, refused := t.enforced("max_"+k.plural(), k.plural()), len(existing), map[*entry]error{}
	existing = sortedSet(existing)
	for _, e := range c.contents[k] {
		if _, exists := slices.BinarySearch(existing, e.name); !exists {
			if total++; limit != nil && float64(total) > *limit {
				refused[e] = t.refusal(e.errorf("", "the plan of cluster %s allows only %.0f %s", c.name, *limit, k.plural()))
			}
		}
	}
	return refused
}

// reportUnlisted adds the queues, schedules or members that the file lacks.
func (d *differ) reportUnlisted(c *clusterSpec, k *kind, names []string) {
	if c.complete.has(k.plural()) {
		for _, name := range names {
			d.changes = append(d.changes, &Change{Kind: k.name, Cluster: c.name, Name: name, Unlisted: true})
		}
	}
}

// findUnlisted adds the plans, tenants and clusters that an operator's exact file lacks.
func (d *differ) findUnlisted(ctx context.Context, f *File) error {
	for _, k := range []string{"plan", "tenant", "cluster"} {
		if !f.complete.has(k + "s") {
			continue
		}
		names, err := d.existing(ctx, k)
		if err != nil {
			return fmt.Errorf("cannot list the %ss: %w; 'ignore_unlisted: [%[1]ss]' at the top of the file skips this", k, err)
		}
		for _, name := range slices.Sorted(names) {
			if _, defined := f.defined[[4]string{k, "", name}]; !defined && (k != "cluster" || f.bySlug[name] == nil) {
				d.changes = append(d.changes, &Change{Kind: k, Name: name, Unlisted: true})
			}
		}
	}
	return nil
}

func (d *differ) existing(ctx context.Context, kind string) (iter.Seq[string], error) {
	switch kind {
	case "plan":
		plans, err := d.plans()
		return maps.Keys(plans), err
	case "tenant":
		tenants, err := d.liveTenants(ctx)
		return maps.Keys(tenants), err
	}
	clusters, err := d.liveClusters(ctx)
	return maps.Keys(clusters), err
}

func abbreviate(names []string) string {
	const shown = 20
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
