package park

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/small"
	"github.com/queengate/queengate/internal/fair"
)

// Key identifies a ready set: one consumer group of one queue.
type Key struct {
	Tenant uuid.UUID
	Queue  string
	Group  string
}

type queueKey struct {
	tenant uuid.UUID
	queue  string
}

// queueState holds the ready sets and watches of one queue or scope.
type queueState struct {
	registry *Registry
	key      queueKey

	mu               sync.Mutex // guards the fields below, and the ready sets with their entries and waiters
	readySets        small.Map[string, *ReadySet]
	watched          map[int64]map[*Watch]struct{} // by partition; 0 means any partition
	bursts           []burst                       // oldest first
	partitionVersion uint64                        // incremented whenever a partition appears
	unknownPartition bool                          // an unknown partition got messages while a poll waited for a missing one
	probed           bool                          // in registry.probes
	dead             bool                          // removed from the registry; look it up again
}

// Registry holds the ready sets and waiters of all queues on a broker.
type Registry struct {
	timers   timerHeap
	probes   probeSet
	draining atomic.Bool
	waits    waitLimit
	wakes    atomic.Int64
	seq      atomic.Uint64

	mu       sync.RWMutex // guards the fields below; locked before a queueState's mutex
	queues   map[queueKey]*queueState
	scopesOf map[queueKey][]queueKey // the scopes of each queue; the slices are replaced, never modified
}

// New returns an empty registry that parks at most maxWaiting polls at once. Beyond that, a wait of the tenant with the
// most ends with Full.
func New(maxWaiting int) *Registry {
	return &Registry{
		waits:  waitLimit{max: int64(maxWaiting), displaceable: fair.NewMap[uuid.UUID, waiting, struct{}](fair.NoLimit, 0)},
		queues: map[queueKey]*queueState{}, scopesOf: map[queueKey][]queueKey{},
		probes: probeSet{queues: map[*queueState]struct{}{}},
	}
}

// Join registers a waiter in a ready set, and creates the set if necessary. pin restricts the waiter to one partition.
func (reg *Registry) Join(k Key, pin Pin) *Waiter {
	for {
		b := reg.findOrCreate(queueKey{k.Tenant, k.Queue})
		b.mu.Lock()
		if b.dead {
			b.mu.Unlock()
			continue
		}
		r := b.readySets.At(k.Group)
		if r == nil {
			r = newReadySet(b, k.Group)
			b.readySets.Put(k.Group, r)
		}
		r.joined++
		r.used = time.Now()
		b.mu.Unlock()
		w := &Waiter{readySet: r, pin: pin}
		w.alarm = alarm{index: -1, owner: w}
		w.link.value = w
		return w
	}
}

func (reg *Registry) findOrCreate(k queueKey) *queueState {
	if b := reg.find(k); b != nil {
		return b
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	b := reg.queues[k]
	if b == nil {
		b = &queueState{registry: reg, key: k}
		reg.queues[k] = b
	}
	return b
}

func (reg *Registry) find(k queueKey) *queueState {
	reg.mu.RLock()
	defer reg.mu.RUnlock()
	return reg.queues[k]
}

// Notify tells every ready set of the queue that the partition has messages up to offset last. count is the number of
// new messages, or 0 if unknown.
func (reg *Registry) Notify(tenant uuid.UUID, queue string, partition, last, count int64) {
	reg.NotifyAll([]Push{{tenant, queue, partition, last, count}})
}

// Push has the arguments of Notify.
type Push struct {
	Tenant                 uuid.UUID
	Queue                  string
	Partition, Last, Count int64
}

// NotifyAll is Notify for the pushes of one commit, which it reorders. A queue's partitions become ready together, so that they
// are divided among all waiting polls.
func (reg *Registry) NotifyAll(pushes []Push) {
	byQueue := func(a, b Push) int {
		return cmp.Or(bytes.Compare(a.Tenant[:], b.Tenant[:]), cmp.Compare(a.Queue, b.Queue))
	}
	slices.SortStableFunc(pushes, byQueue)
	for len(pushes) > 0 {
		n := 1
		for n < len(pushes) && byQueue(pushes[0], pushes[n]) == 0 {
			n++
		}
		reg.withQueueAndScopes(queueKey{pushes[0].Tenant, pushes[0].Queue}, func(b *queueState) {
			for _, p := range pushes[:n] {
				for _, r := range b.readySets.All() {
					r.notifyLocked(p.Queue, p.Partition, p.Last, p.Count)
				}
				b.wakeWatchesLocked(p.Partition)
			}
		})
		pushes = pushes[n:]
	}
}

// Release reports that an ack or a nack has ended the group's lease on a partition. committed is the group's cursor, and
// last the partition's last offset.
func (reg *Registry) Release(k Key, partition, committed, last int64) {
	reg.ReleaseAfter(k, partition, committed, last, 0)
}

// ReleaseAfter is Release for a partition that the group must not read again before wait has passed. The delay applies
// only if the ready set has the partition as leased. Otherwise its state may be newer, and the next claim decides.
func (reg *Registry) ReleaseAfter(k Key, partition, committed, last int64, wait time.Duration) {
	reg.withReadySets(k, func(r *ReadySet) {
		if r.overflow.raise(partition, last) {
			return
		}
		e, _ := r.entryLocked(k.Queue, partition)
		if e.shareSize() > 0 {
			r.freeSharedLocked(e, last)
			return
		}
		e.base = committed
		if wait > 0 && e.state == leased {
			e.last = max(e.last, last)
			r.enterUntilLocked(e, delayed, time.Now().Add(wait))
			return
		}
		if e.state == reserved || e.state == ready {
			e.last, e.notified = max(e.last, last), true
			return
		}
		e.last = max(e.last, last)
		r.idleOrOfferLocked(e, committed)
	})
}

// Extend reports that this broker's lease on a partition now ends at until, on the local clock.
func (reg *Registry) Extend(k Key, partition int64, until time.Time) {
	reg.withReadySets(k, func(r *ReadySet) {
		if e := r.entries.At(partition); e != nil && e.state == leased && until.After(e.alarm.at) {
			r.enterUntilLocked(e, leased, until)
		}
	})
}

// withReadySets calls f for the group's ready set in the queue and in each of the queue's scopes.
func (reg *Registry) withReadySets(k Key, f func(*ReadySet)) {
	reg.withQueueAndScopes(queueKey{k.Tenant, k.Queue}, func(b *queueState) {
		if r := b.readySets.At(k.Group); r != nil {
			f(r)
		}
	})
}

func (reg *Registry) withReadySet(k Key, f func(*ReadySet)) {
	b := reg.find(queueKey{k.Tenant, k.Queue})
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.readySets.At(k.Group); r != nil {
		f(r)
	}
}

// Named announces a new partition, and wakes the polls that wait for it by name.
func (reg *Registry) Named(tenant uuid.UUID, queue, partition string, id int64) {
	b := reg.find(queueKey{tenant, queue})
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.partitionVersion++
	for _, r := range b.readySets.All() {
		for _, w := range append([]*Waiter(nil), r.pinnedByName[partition]...) {
			// The poll looks up the partition again, and then waits for it by id.
			w.wakeLocked(Ready)
		}
	}
}

// Unnamed lists the partitions of a queue that polls wait for by name, because they did not exist.
type Unnamed struct {
	Tenant     uuid.UUID
	Queue      string
	Partitions []string
}

// Strangers returns the missing partitions that polls wait for, in queues where an unknown partition has appeared since
// the last call. The caller looks them up and reports those that exist with Named.
func (reg *Registry) Strangers() []Unnamed {
	var found []Unnamed
	reg.probes.each(func(b *queueState) {
		if !b.unknownPartition {
			return
		}
		b.unknownPartition = false
		u := Unnamed{Tenant: b.key.tenant, Queue: b.key.queue}
		for _, r := range b.readySets.All() {
			for name := range r.pinnedByName {
				u.Partitions = append(u.Partitions, name)
			}
		}
		if len(u.Partitions) > 0 {
			found = append(found, u)
		}
	})
	return found
}

// Suspect is a leased partition whose lease may have ended without this broker being notified.
type Suspect struct {
	Key       Key
	Partition int64
	Delay     time.Duration // delayedProcessing of the queue

	resets int64     // of the ready set; a probe from before a reload is outdated
	listed time.Time // before the probe
}

// ownLeaseGrace is how long this broker's own leases go unprobed. Most acks return to the broker that delivered the
// messages, which then needs no probe.
const ownLeaseGrace = 2 * time.Second

// activeFor is how long a ready set counts as active after its last poll.
const activeFor = 5 * time.Second

// Suspects returns up to limit leased partitions of active ready sets for the caller to probe: other brokers' leases, and
// this broker's older ones. Each partition appears at most once, however many groups read it. Each tenant gets an equal
// part of the limit, and then what the others leave. Report the results with Probed.
func (reg *Registry) Suspects(limit int) []Suspect {
	var found []Suspect
	seen := map[int64]bool{}
	now := time.Now()
	taken, share, cut := map[uuid.UUID]int{}, max(1, limit/max(1, reg.probes.tenants())), false
	collect := func(b *queueState) {
		for _, r := range b.readySets.All() {
			if r.joined == 0 && now.Sub(r.used) > activeFor {
				continue
			}
			for range r.leased.len {
				if len(found) == limit || taken[b.key.tenant] == share {
					cut = true
					return
				}
				e := r.leased.front.value
				r.leased.rotate()
				if !e.foreign && now.Sub(e.touched) < ownLeaseGrace || seen[e.partition] {
					continue
				}
				seen[e.partition] = true
				taken[b.key.tenant]++
				found = append(found, Suspect{
					Key: Key{b.key.tenant, b.key.queue, r.group}, Partition: e.partition, Delay: time.Duration(r.delay.Load()),
					resets: r.resets.Load(), listed: now,
				})
			}
		}
	}
	if reg.probes.each(collect); cut && len(found) < limit {
		share = limit
		reg.probes.each(collect)
	}
	return found
}

// Probed reports the database's state of a Suspect. p is nil if nothing is pending.
func (reg *Registry) Probed(s Suspect, p *Pending) {
	reg.withReadySet(s.Key, func(r *ReadySet) {
		e := r.entries.At(s.Partition)
		if e == nil || e.state != leased || s.resets != r.resets.Load() {
			return
		}
		if p == nil && e.shareSize() > 0 {
			if !r.dropAlarmLocked(e, s.listed) {
				r.waitSharedLocked(e, delayed, e.alarm.at)
			}
			return
		}
		if p == nil {
			r.idleOrOfferLocked(e, e.last)
			return
		}
		now := time.Now()
		if p.LeasedUntil.After(now) {
			if !p.LeasedUntil.Equal(e.alarm.at) {
				reg.timers.set(&e.alarm, later(p.LeasedUntil, now.Add(earliestRevisit)))
			}
			return
		}
		r.applyPendingLocked(e, *p, now)
	})
}

// Forget is ResetGroup for every group of a queue that was deleted or cleared. Its polls register again and keep waiting.
func (reg *Registry) Forget(tenant uuid.UUID, queue string) {
	reg.withQueueAndScopes(queueKey{tenant, queue}, func(b *queueState) {
		for _, r := range b.readySets.All() {
			r.invalidateLocked()
		}
		b.wakeWatchesLocked(0)
	})
}

// ResetGroup marks a ready set as stale, after an operator has moved its cursors. Its waiters wake and reload it from the
// database.
func (reg *Registry) ResetGroup(k Key) { reg.withReadySets(k, (*ReadySet).invalidateLocked) }

// Reset is ResetGroup for every ready set. Call it when changes may have been missed.
func (reg *Registry) Reset() {
	reg.each(func(b *queueState) {
		for _, r := range b.readySets.All() {
			r.invalidateLocked()
		}
		b.wakeWatchesLocked(0)
	})
}

// Sweep drops the ready sets that have been unused since before, and the partitions that have been idle as long.
func (reg *Registry) Sweep(before time.Time) {
	reg.each(func(b *queueState) {
		for group, r := range b.readySets.All() {
			if r.joined == 0 && r.used.Before(before) {
				r.resetLocked()
				b.readySets.Delete(group)
				continue
			}
			for _, e := range r.entries.All() {
				if e.state == idle && e.touched.Before(before) {
					r.dropLocked(e)
				}
			}
		}
	})
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for k, b := range reg.queues {
		b.mu.Lock()
		if b.readySets.Len() == 0 && len(b.watched) == 0 {
			b.dead = true
			b.setProbedLocked(false)
			delete(reg.queues, k)
		}
		b.mu.Unlock()
	}
}

// Drain ends all current and future waits with Drained.
func (reg *Registry) Drain() {
	reg.draining.Store(true)
	reg.each(func(b *queueState) {
		for _, r := range b.readySets.All() {
			for _, w := range r.parkedLocked() {
				w.wakeLocked(Drained)
			}
		}
		b.wakeWatchesLocked(0)
	})
	// No waiter is missed: one that saw draining unset held its queue's mutex until it was in a wait list.
}

// EndWaits ends the current waits of a tenant as Drain does, and wakes its watches.
func (reg *Registry) EndWaits(tenant uuid.UUID) {
	reg.eachReadySetOf(tenant, func(r *ReadySet) {
		for _, w := range r.parkedLocked() {
			w.wakeLocked(Drained)
		}
	})
}

// ResetTenant is Reset for one tenant.
func (reg *Registry) ResetTenant(tenant uuid.UUID) {
	reg.eachReadySetOf(tenant, (*ReadySet).invalidateLocked)
}

// eachReadySetOf calls f for each of the tenant's ready sets with its queue's mutex held, and wakes the tenant's watches.
func (reg *Registry) eachReadySetOf(tenant uuid.UUID, f func(*ReadySet)) {
	reg.each(func(b *queueState) {
		if b.key.tenant != tenant {
			return
		}
		for _, r := range b.readySets.All() {
			f(r)
		}
		b.wakeWatchesLocked(0)
	})
}

// Close stops the registry's timer. Call Drain first.
func (reg *Registry) Close() { reg.timers.stop() }

func (r *ReadySet) parkedLocked() (all []*Waiter) {
	collect := func(l *list[*Waiter]) {
		for n := l.front; n != nil; n = n.next {
			all = append(all, n.value)
		}
	}
	collect(&r.waiters)
	collect(&r.holders)
	for _, l := range r.pinned {
		collect(l)
	}
	for _, ts := range r.pinnedByName {
		all = append(all, ts...)
	}
	return all
}

// each calls f for every queue with its mutex held.
func (reg *Registry) each(f func(*queueState)) {
	reg.mu.RLock()
	all := make([]*queueState, 0, len(reg.queues))
	for _, b := range reg.queues {
		all = append(all, b)
	}
	reg.mu.RUnlock()
	for _, b := range all {
		b.mu.Lock()
		f(b)
		b.mu.Unlock()
	}
}

// Waiting returns the number of parked polls.
func (reg *Registry) Waiting() int { return int(reg.waits.count.Load()) }

// Wakes returns how many waits have ended with Ready.
func (reg *Registry) Wakes() int64 { return reg.wakes.Load() }

// Boards returns the number of queues with current or recent readers.
func (reg *Registry) Boards() int {
	reg.mu.RLock()
	defer reg.mu.RUnlock()
	return len(reg.queues)
}
