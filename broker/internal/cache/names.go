// Package cache holds the broker's size-limited caches of names, segments and leases. The database stays authoritative:
// a missing entry only costs a query.
package cache

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/small"
	"github.com/queengate/queengate/broker/store"
)

// Names caches queues with their options and partitions with their ids. Ids are never reused and statements report
// deleted ones, so only options can be stale, for at most refreshAge after the change feed reports a change of
// their tenant.
type Names struct {
	// version counts expiries, and is written under mu. Unlike the database's version, it does not go back after a restore.
	version atomic.Int64

	mu         sync.RWMutex // guards all below
	queues     map[queueKey]*queueEntry
	partitions int
	expiredAll int64               // the version at which all entries last expired
	expired    map[uuid.UUID]int64 // the same for the tenants whose entries have expired since
	sealing    map[uuid.UUID]sealingEntry
}

type queueKey struct {
	tenant uuid.UUID
	name   string
}

type queueEntry struct {
	queue      *store.Queue // nil: does not exist, or not looked up yet (loaded is zero)
	loaded     time.Time
	version    int64 // Names.Version when queue was read
	partitions small.Map[string, partitionEntry]
	latest     queueOptions // from the latest partition lookup
}

// partitionEntry is what a store.Partition does not share with the others of its queue.
type partitionEntry struct {
	id          int64
	uid         uuid.UUID
	incarnation store.Incarnation
	loaded      time.Time
	version     int64 // Names.Version when the partition was read
}

// queueOptions are the queue settings that a partition lookup returns.
type queueOptions struct {
	id          int64
	dedupWindow time.Duration
	encrypted   bool
	unordered   bool
	loaded      time.Time
	version     int64
}

const (
	// refreshAge is how long an entry stays usable when its tenant's configuration has changed. It limits lookups
	// while queues are being created continuously.
	refreshAge = 2 * time.Second
	// maxKnownPartitions limits the entries, of about 150 bytes each and the name.
	maxKnownPartitions = 250_000
	// minEviction is how many entries a full cache drops at least.
	minEviction = maxKnownPartitions / 8
	// maxExpiredTenants limits Names.expired, which also has tenants that were deleted.
	maxExpiredTenants = 250_000
)

// NewNames returns an empty cache.
func NewNames() *Names {
	return &Names{queues: map[queueKey]*queueEntry{}, expired: map[uuid.UUID]int64{}, sealing: map[uuid.UUID]sealingEntry{}}
}

// Version returns the version for Put and ChangedSince. Call it before reading the database, so that a change during the
// read expires the result.
func (n *Names) Version() int64 { return n.version.Load() }

// Expire marks the entries of tenants as stale, including those that are being loaded.
func (n *Names) Expire(tenants ...uuid.UUID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	version := n.version.Add(1)
	for _, tenant := range tenants {
		n.expired[tenant] = version
	}
	if len(n.expired) > maxExpiredTenants {
		n.expireAllLocked()
	}
}

// ExpireAll is Expire for every tenant.
func (n *Names) ExpireAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.expireAllLocked()
}

func (n *Names) expireAllLocked() {
	n.expiredAll = n.version.Add(1)
	clear(n.expired)
}

// ChangedSince reports whether the tenant's entries have expired since Version returned version.
func (n *Names) ChangedSince(tenant uuid.UUID, version int64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.changedLocked(tenant, version)
}

func (n *Names) changedLocked(tenant uuid.UUID, version int64) bool {
	return version != n.version.Load() && version < max(n.expiredAll, n.expired[tenant])
}

func (n *Names) freshLocked(tenant uuid.UUID, loaded time.Time, version int64) bool {
	return !n.changedLocked(tenant, version) || time.Since(loaded) < refreshAge
}

// Queue returns a queue, or nil if it does not exist. It calls load unless a fresh entry is cached.
func (n *Names) Queue(tenant uuid.UUID, name string, load func() (*store.Queue, error)) (*store.Queue, error) {
	k := queueKey{tenant, name}
	n.mu.RLock()
	known := n.queues[k]
	hit := known != nil && !known.loaded.IsZero() && n.freshLocked(tenant, known.loaded, known.version)
	var q *store.Queue
	if hit {
		q = known.queue
	}
	n.mu.RUnlock()
	if hit {
		return q, nil
	}
	version, loaded := n.Version(), time.Now()
	q, err := load()
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	known = n.entryLocked(k)
	known.queue, known.loaded, known.version = q, loaded, version
	return q, nil
}

func (n *Names) entryLocked(k queueKey) *queueEntry {
	if n.partitions >= maxKnownPartitions {
		n.evictLocked()
	}
	known := n.queues[k]
	if known == nil {
		known = &queueEntry{}
		n.queues[k] = known
		n.partitions++ // count the queue too, so that entries for missing queues are limited
	}
	return known
}

// evictLocked drops the partitions of the largest tenant's largest queue. If that frees too little, it drops the largest tenants.
func (n *Names) evictLocked() {
	entries := map[uuid.UUID]int{}
	for k, known := range n.queues {
		entries[k.tenant] += known.partitions.Len() + 1
	}
	tenants := slices.SortedFunc(maps.Keys(entries), func(a, b uuid.UUID) int { return cmp.Compare(entries[b], entries[a]) })
	largest := &queueEntry{}
	for k, known := range n.queues {
		if k.tenant == tenants[0] && known.partitions.Len() > largest.partitions.Len() {
			largest = known
		}
	}
	if largest.partitions.Len() >= minEviction {
		n.dropPartitionsLocked(largest)
		return
	}
	evicted := map[uuid.UUID]bool{}
	for _, tenant := range tenants {
		evicted[tenant] = true
		if n.partitions -= entries[tenant]; n.partitions <= maxKnownPartitions-minEviction {
			break
		}
	}
	maps.DeleteFunc(n.queues, func(k queueKey, _ *queueEntry) bool { return evicted[k.tenant] })
}

func (n *Names) dropPartitionsLocked(known *queueEntry) {
	n.partitions -= known.partitions.Len()
	known.partitions = small.Map[string, partitionEntry]{}
}

// Exists reports whether the queue is known to exist.
func (n *Names) Exists(tenant uuid.UUID, queue string) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	known := n.queues[queueKey{tenant, queue}]
	return known != nil && (known.queue != nil || known.latest.id != 0)
}

// Unordered reports whether the queue is known to be unordered. A stale entry does not count, since the queue may have been
// deleted and created again.
func (n *Names) Unordered(tenant uuid.UUID, queue string) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	known := n.queues[queueKey{tenant, queue}]
	switch {
	case known == nil:
		return false
	case known.latest.id != 0 && n.freshLocked(tenant, known.latest.loaded, known.latest.version):
		return known.latest.unordered
	}
	return known.queue != nil && !known.loaded.IsZero() && known.queue.Options.Unordered && n.freshLocked(tenant, known.loaded, known.version)
}

// Partition returns a partition from memory.
func (n *Names) Partition(tenant uuid.UUID, queue, name string) (store.Partition, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	known := n.queues[queueKey{tenant, queue}]
	if known == nil {
		return store.Partition{}, false
	}
	p, ok := known.partitions.Get(name)
	return known.partition(tenant, queue, name, &p), ok && n.freshLocked(tenant, p.loaded, p.version)
}

// Target returns a cached partition to push to. The push itself detects a deleted partition, so only the queue's
// options must be fresh. Any partition lookup refreshes them, so a configuration change costs one lookup per queue.
func (n *Names) Target(tenant uuid.UUID, queue, name string) (store.Partition, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	known := n.queues[queueKey{tenant, queue}]
	if known == nil {
		return store.Partition{}, false
	}
	p, ok := known.partitions.Get(name)
	return known.partition(tenant, queue, name, &p), ok && n.freshLocked(tenant, known.latest.loaded, known.latest.version)
}

func (q *queueEntry) partition(tenant uuid.UUID, queue, name string, p *partitionEntry) store.Partition {
	return store.Partition{
		ID: p.id, UID: p.uid, Incarnation: p.incarnation, Tenant: tenant, Queue: queue, Name: name,
		QueueID: q.latest.id, DedupWindow: q.latest.dedupWindow, Encrypted: q.latest.encrypted, Unordered: q.latest.unordered,
	}
}

// Put remembers resolved partitions, all read after Version returned version.
func (n *Names) Put(version int64, ps []store.Partition) {
	now := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range ps {
		if p.ID == 0 {
			continue
		}
		known := n.entryLocked(queueKey{p.Tenant, p.Queue})
		if known.queue == nil || known.queue.ID != p.QueueID {
			known.loaded = time.Time{} // it was created or recreated since it was read
		}
		if known.latest.id != p.QueueID {
			n.dropPartitionsLocked(known) // the queue was recreated
		}
		known.latest = queueOptions{p.QueueID, p.DedupWindow, p.Encrypted, p.Unordered, now, version}
		if known.partitions.Put(p.Name, partitionEntry{p.ID, p.UID, p.Incarnation, now, version}) {
			n.partitions++
		}
	}
}

// Forget drops what is known of a queue.
func (n *Names) Forget(tenant uuid.UUID, queue string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.sealing, tenant) // the queue may have become the tenant's first encrypted one
	k := queueKey{tenant, queue}
	if known := n.queues[k]; known != nil {
		n.partitions -= known.partitions.Len() + 1
		delete(n.queues, k)
	}
}

// ForgetTenant drops what is known of a tenant's queues.
func (n *Names) ForgetTenant(tenant uuid.UUID) {
	n.Expire(tenant)
	n.mu.Lock()
	defer n.mu.Unlock()
	for k, known := range n.queues {
		if k.tenant == tenant {
			n.partitions -= known.partitions.Len() + 1
			delete(n.queues, k)
		}
	}
}

// Clear forgets everything.
func (n *Names) Clear() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.queues)
	n.partitions = 0
	n.expireAllLocked()
}

// Empty reports that nothing is remembered.
func (n *Names) Empty() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.queues) == 0
}
