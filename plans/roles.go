package plans

import (
	"bytes"
	"slices"

	"github.com/google/uuid"
)

// userGrants holds each user's grants in the order of their clusters' ids. Most users have one, for which a map would take 400 bytes.
type userGrants map[uuid.UUID][]Grant

func compareCluster(g Grant, cluster uuid.UUID) int { return bytes.Compare(g.Cluster[:], cluster[:]) }

// sort establishes that order after grants were appended, and merges those of one cluster.
func (u userGrants) sort() {
	for user, all := range u {
		slices.SortStableFunc(all, func(a, b Grant) int { return compareCluster(a, b.Cluster) })
		merged := all[:1]
		for _, g := range all[1:] {
			if last := &merged[len(merged)-1]; last.Cluster == g.Cluster {
				last.Roles = append(last.Roles, g.Roles...)
			} else {
				merged = append(merged, g)
			}
		}
		u[user] = merged
	}
}

func (u userGrants) roles(user, cluster uuid.UUID) []Role {
	all := u[user]
	if i, found := slices.BinarySearchFunc(all, cluster, compareCluster); found {
		return all[i].Roles
	}
	return nil
}
