package park

import (
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"
)

// probeSet holds the queues that may have a leased or an unknown partition. Suspects and Strangers run every second, and visit
// only these.
type probeSet struct {
	mu     sync.Mutex // guards queues; locked after a queueState's mutex
	queues map[*queueState]struct{}
}

// setProbedLocked adds the queue to its registry's probeSet, or removes it.
func (b *queueState) setProbedLocked(probed bool) {
	if b.probed == probed {
		return
	}
	b.probed = probed
	set := &b.registry.probes
	set.mu.Lock()
	defer set.mu.Unlock()
	if probed {
		set.queues[b] = struct{}{}
	} else {
		delete(set.queues, b)
	}
}

// each calls f for every queue of the set with its mutex held, and removes those that have nothing more to probe.
func (set *probeSet) each(f func(*queueState)) {
	set.mu.Lock()
	all := slices.Collect(maps.Keys(set.queues))
	set.mu.Unlock()
	for _, b := range all {
		b.mu.Lock()
		f(b)
		keep := b.unknownPartition
		for _, r := range b.readySets.All() {
			keep = keep || r.leased.len > 0
		}
		b.setProbedLocked(keep)
		b.mu.Unlock()
	}
}

// tenants counts the tenants of the set's queues.
func (set *probeSet) tenants() int {
	set.mu.Lock()
	defer set.mu.Unlock()
	all := map[uuid.UUID]struct{}{}
	for b := range set.queues {
		all[b.key.tenant] = struct{}{}
	}
	return len(all)
}
