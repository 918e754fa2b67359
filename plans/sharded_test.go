package plans

import (
	"crypto/sha256"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
)

// copiedEntries counts the entries of next in shards that it does not share with prev.
func copiedEntries[K comparable, V any](prev, next *shardedMap[K, V]) (n int) {
	for i := range next {
		if reflect.ValueOf(prev[i]).Pointer() != reflect.ValueOf(next[i]).Pointer() {
			n += len(next[i])
		}
	}
	return n
}

func TestAChangeCopiesFewOfTheOtherClustersEntries(t *testing.T) {
	t.Parallel()
	const clusters = 10_000
	c, _ := newQueries(&changes{})
	c.tenants[uuid.Nil], c.plans[""] = tenantRow{}, &Plan{}
	add := func() uuid.UUID { // a cluster and its key, with the same id
		id := uuid.New()
		c.clusters[id], c.keys[id] = clusterRow{slug: id.String()}, keyRow{&Key{ID: id, Hash: sha256.Sum256(id[:])}, id}
		return id
	}
	var deleted uuid.UUID
	for range clusters {
		deleted = add()
	}
	prev, _ := c.snapshot(&Snapshot{}, &changes{all: true}, 1, time.Now())
	added := add()
	delete(c.clusters, deleted)
	next, _ := c.snapshot(prev, &changes{clusters: []uuid.UUID{added, deleted}}, 2, time.Now())

	copied := copiedEntries(&prev.byID, &next.byID) + copiedEntries(&prev.bySlug, &next.bySlug) +
		copiedEntries(&prev.keys, &next.keys) + copiedEntries(&prev.byHash, &next.byHash)
	if copied > 4*clusters/50 {
		t.Errorf("%d of %d entries were copied", copied, 4*clusters)
	}
	for s, present := range map[*Snapshot]uuid.UUID{prev: deleted, next: added} {
		for _, id := range []uuid.UUID{added, deleted} {
			found := []bool{
				s.ClusterByID(id) != nil, s.ClusterBySlug(id.String()) != nil, s.KeyByID(id) != nil, s.KeyByHash(sha256.Sum256(id[:])) != nil,
				slices.ContainsFunc(s.Clusters(), func(c *Cluster) bool { return c.ID == id }),
			}
			if slices.Contains(found, id != present) {
				t.Errorf("snapshot %d: found %v, want %t", s.Seq(), found, id == present)
			}
		}
		if len(s.Clusters()) != clusters || !slices.IsSortedFunc(s.Clusters(), compareSlugs) {
			t.Errorf("snapshot %d does not list %d clusters in order", s.Seq(), clusters)
		}
	}
}
