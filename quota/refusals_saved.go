package quota

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// UnsavedRefusals counts a cluster's new refusals by one limit. Its JSON form is a row of the table refusal_counts.
type UnsavedRefusals struct {
	Cluster  uuid.UUID `json:"cluster_id"`
	Limit    string    `json:"limit_name"`
	Shadowed bool      `json:"shadowed"`
	Requests int64     `json:"requests"`
	Last     time.Time `json:"last_at"`
}

// TakeUnsavedRefusals returns the refusals that this gateway has counted since the last call.
func (lim *Limiter) TakeUnsavedRefusals() (all []UnsavedRefusals) {
	for i := range lim.shards {
		log := &lim.shards[i].refusals
		log.mu.Lock()
		for id, counts := range log.clusters {
			all = counts.appendUnsaved(all, id)
		}
		log.mu.Unlock()
	}
	return all
}

// appendUnsaved also marks the counts as saved.
func (counts *refusalCounts) appendUnsaved(all []UnsavedRefusals, cluster uuid.UUID) []UnsavedRefusals {
	for l, name := range countedNames {
		for _, mode := range []plans.Mode{plans.Enforce, plans.Shadow} {
			c := &counts.by[l][mode]
			if c.count > c.saved {
				all = append(all, UnsavedRefusals{cluster, name, mode == plans.Shadow, c.count - c.saved, time.UnixMilli(c.last)})
				c.saved = c.count
			}
		}
	}
	return all
}

// Raise takes the higher count and the later time from another tally of the same refusals.
func (r *Refusals) Raise(other Refusals) {
	r.Count = max(r.Count, other.Count)
	if other.Last.After(r.Last) {
		r.Last = other.Last
	}
}
