package plans

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"
)

// apply replaces the rows that ch names with those in found, and deletes the ones missing there.
func (c *catalogue) apply(ch *changes, found *catalogue) {
	if ch.all {
		*c = *found
		return
	}
	replace(c.tenants, found.tenants, ch.tenants)
	replace(c.cells, found.cells, ch.cells)
	replace(c.plans, found.plans, ch.plans)
	replace(c.clusters, found.clusters, ch.clusters)
	replace(c.operators, found.operators, ch.users)
	replace(c.roles, found.roles, ch.roles)
	replace(c.keys, found.keys, ch.keys)
	replace(c.restrictedKeys, found.restrictedKeys, ch.keys)
	replace(c.revoked, found.revoked, ch.sessions)
	replace(c.issuers, found.issuers, ch.issuers)
	replace(c.cutoffs, found.cutoffs, ch.cutoffs)
	replace(c.domains, found.domains, ch.domains)
}

func replace[K comparable, V any](all, found map[K]V, ids []K) {
	for _, id := range ids {
		if v, ok := found[id]; ok {
			all[id] = v
		} else {
			delete(all, id)
		}
	}
}

// revokedGrace is how long a revoked token is remembered after it expires. It exceeds every verifier's leeway.
const revokedGrace = time.Hour

// snapshot builds the successor of prev, sharing the maps, clusters and keys that ch does not affect. composed holds the ids
// of the clusters that were rebuilt.
func (c *catalogue) snapshot(prev *Snapshot, ch *changes, seq int64, now time.Time) (_ *Snapshot, composed map[uuid.UUID]bool) {
	var next Snapshot
	if !ch.all {
		next = *prev
	}
	next.seq = seq
	if ch.all || len(ch.cells) > 0 {
		next.cells = maps.Clone(c.cells)
	}
	if ch.all || len(ch.plans) > 0 {
		next.plans = maps.Clone(c.plans)
	}
	if ch.all || len(ch.roles) > 0 {
		next.roles = maps.Clone(c.roles)
	}
	if ch.all || len(ch.users) > 0 {
		next.operators = maps.Clone(c.operators)
	}
	if ch.all || len(ch.sessions) > 0 {
		maps.DeleteFunc(c.revoked, func(_ string, expires time.Time) bool { return now.Sub(expires) > revokedGrace })
		next.revoked = maps.Clone(c.revoked)
	}
	if ch.all || len(ch.issuers) > 0 {
		next.issuers = c.composeIssuers(prev)
	}
	if ch.all || len(ch.cutoffs) > 0 {
		next.cutoffs = indexCutoffs(slices.Collect(maps.Values(c.cutoffs)))
	}
	if ch.all || len(ch.domains) > 0 {
		next.domains = maps.Clone(c.domains)
	}
	clusters := c.changedClusters(ch)
	if ch.all || len(clusters) > 0 {
		c.composeClusters(&next, clusters)
	}
	keys := c.changedKeys(ch, clusters)
	if ch.all || len(keys) > 0 {
		c.composeKeys(&next, keys)
	}
	return &next, clusters
}

// changedClusters returns the clusters that must be composed again: their own row, their tenant or their plan changed.
func (c *catalogue) changedClusters(ch *changes) map[uuid.UUID]bool {
	set := setOf(ch.clusters)
	if ch.all || len(ch.tenants) > 0 || len(ch.plans) > 0 {
		tenants, plans := setOf(ch.tenants), setOf(ch.plans)
		for id, row := range c.clusters {
			if ch.all || tenants[row.tenant] || plans[row.plan] {
				set[id] = true
			}
		}
	}
	return set
}

// changedKeys returns the keys that must be composed again: their own row or their cluster changed.
func (c *catalogue) changedKeys(ch *changes, clusters map[uuid.UUID]bool) map[uuid.UUID]bool {
	set := setOf(ch.keys)
	if len(clusters) > 0 {
		for id, row := range c.keys {
			if clusters[row.cluster] {
				set[id] = true
			}
		}
	}
	return set
}

func setOf[T comparable](ids []T) map[T]bool {
	set := make(map[T]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

func (c *catalogue) composeClusters(next *Snapshot, changed map[uuid.UUID]bool) {
	setID, setSlug := next.byID.edit(), next.bySlug.edit()
	removed := map[*Cluster]bool{}
	for id := range changed {
		if cluster := next.byID.get(id); cluster != nil {
			removed[cluster] = true
			setID(id, nil)
			setSlug(cluster.Slug, nil)
		}
	}
	// Only after all old names are gone: two clusters may have swapped theirs.
	var added []*Cluster
	for id := range changed {
		if cluster := c.cluster(id); cluster != nil {
			added = append(added, cluster)
			setID(id, cluster)
			setSlug(cluster.Slug, cluster)
		}
	}
	next.ordered = slices.DeleteFunc(mergeClusters(next.ordered, added), func(cluster *Cluster) bool { return removed[cluster] })
}

// mergeClusters returns a new slice of both lists in slug order. sorted must be in that order already.
func mergeClusters(sorted, added []*Cluster) []*Cluster {
	slices.SortFunc(added, compareSlugs)
	all := make([]*Cluster, 0, len(sorted)+len(added))
	for _, cluster := range added {
		i, _ := slices.BinarySearchFunc(sorted, cluster, compareSlugs)
		all, sorted = append(append(all, sorted[:i]...), cluster), sorted[i:]
	}
	return append(all, sorted...)
}

// cluster builds one cluster, or returns nil if it does not exist. References cannot dangle within a database snapshot; if
// one does anyway, the cluster is left out, which fails closed.
func (c *catalogue) cluster(id uuid.UUID) *Cluster {
	row, ok := c.clusters[id]
	if !ok {
		return nil
	}
	tenant, ok := c.tenants[row.tenant]
	plan := c.plans[row.plan]
	if !ok || plan == nil {
		return nil
	}
	limits := Merge(plan.Limits, row.overrides, row.modes)
	row.policies.applyTo(&limits, tenant.zone)
	return &Cluster{
		ID: id, Slug: row.slug, TenantID: row.tenant, Tenant: tenant.slug, BrokerTenant: row.brokerTenant,
		Cell: row.cell, Spread: row.spread, PlanCode: row.plan, Status: max(row.status, tenant.status),
		Limits: limits, Features: plan.Features, CORSOrigins: row.corsOrigins, StorageBlockLimit: row.storageBlock,
	}
}

func (c *catalogue) composeKeys(next *Snapshot, changed map[uuid.UUID]bool) {
	setID, setHash := next.keys.edit(), next.byHash.edit()
	for id := range changed {
		if key := next.keys.get(id); key != nil {
			setID(id, nil)
			setHash(key.Hash, nil)
		}
	}
	for id := range changed {
		row, ok := c.keys[id]
		if cluster := next.byID.get(row.cluster); ok && cluster != nil {
			if row.key.Cluster != nil { // an earlier snapshot has it
				row.key = new(*row.key)
				c.keys[id] = row
			}
			key := row.key
			key.Cluster = cluster
			if grant, restricted := c.restrictedKeys[id]; restricted {
				key.Scopes, key.Only = grant.scopes, grant.only
			}
			setID(id, key)
			setHash(key.Hash, key)
		}
	}
}

// composeIssuers groups the issuers by tenant. An unchanged issuer keeps its pointer even across a full reload, because the
// caches of its tokens and keys depend on it.
func (c *catalogue) composeIssuers(prev *Snapshot) map[uuid.UUID][]*Issuer {
	known := map[uuid.UUID]*Issuer{}
	for _, is := range prev.issuers {
		for _, i := range is {
			known[i.ID] = i
		}
	}
	next := map[uuid.UUID][]*Issuer{}
	for id, i := range c.issuers {
		if old := known[id]; old != nil && reflect.DeepEqual(old, i) {
			i = old
		}
		next[i.Tenant] = append(next[i.Tenant], i)
	}
	for _, is := range next {
		slices.SortFunc(is, func(a, b *Issuer) int { return cmp.Compare(a.Name, b.Name) })
	}
	return next
}
