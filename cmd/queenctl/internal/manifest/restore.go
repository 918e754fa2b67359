package manifest

import (
	"context"
	"maps"

	"github.com/queengate/queengate/wire"
)

// A cluster can hold more than its plan allows, for example after a downgrade. An export marks it with exceeds_plan, and
// apply then creates it with some limits switched off, and switches them on once its queues and schedules exist.
const exceedsPlan = "exceeds_plan"

var restoreModes = wire.Modes{"req": "off", "queues": "off", "retention": "off", "schedules": "off"}

// beginRestore adds restoreModes to a marked cluster that is new (nil), or still has them from an interrupted apply. It
// returns the modes of the file in that case, and otherwise nil.
func (c *clusterSpec) beginRestore(current *wire.Cluster) wire.Modes {
	marked := c.values[exceedsPlan] == true
	delete(c.values, exceedsPlan)
	final, _ := c.values["modes"].(wire.Modes)
	during := merged(final, restoreModes)
	if !marked || maps.Equal(during, final) || current != nil && !maps.Equal(during, current.Modes) {
		return nil
	}
	c.values["modes"] = during
	return merged(final, nil)
}

// restoreTerms is futureTerms with the result of beginRestore.
func restoreTerms(plan planSpec, c wire.Cluster, finalModes wire.Modes) terms {
	if finalModes != nil {
		c.Modes = finalModes
	}
	t := futureTerms(plan, c)
	t.restoring, t.finalModes = finalModes != nil, finalModes
	return t
}

// enforcePlan ends a restore. It comes before the keys, so no tenant can use the cluster without its limits.
func (d *differ) enforcePlan(c *clusterSpec, t terms) {
	modes := FieldChange{Field: "modes", From: format(c.values["modes"]), To: format(t.finalModes)}
	d.changes = append(d.changes, &Change{
		Kind: clusterKind.name, Name: c.name, Fields: []FieldChange{modes}, at: c.source,
		write: func(ctx context.Context) error {
			_, err := d.Control.UpdateCluster(ctx, c.name, wire.ClusterPatch{Modes: t.finalModes}, "")
			return err
		},
	})
}

// exceededBy reports whether the terms would refuse or adjust these queues and this number of schedules in a new cluster.
func (t terms) exceededBy(queues map[string]wire.QueueOptions, schedules int) bool {
	for list, n := range map[string]int{"queues": len(queues), "schedules": schedules} {
		if most := t.enforced("max_"+list, list); most != nil && float64(n) > *most || n > 0 && t.allowsNoRequests() {
			return true
		}
	}
	for _, o := range queues {
		request, _ := scanOptions(queueValues(o)) // the server has accepted them
		if after, _, err := t.limitRetention(&request, o, true); err != nil || after != o {
			return true
		}
	}
	return false
}
