package limit

import (
	"cmp"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/queengate/queengate/wire"
)

// MaxNames bounds what one cluster may cost in memory (about 20 bytes a name). Beyond it the gateway stops counting
// and the broker alone decides.
const MaxNames = 1 << 20

// maxJournal bounds the changes remembered during one listing; beyond it the listing is worthless and dropped.
const maxJournal = 1 << 16

// ErrTooManyNames means that a cluster has more than MaxNames queues and partitions.
var ErrTooManyNames = errors.New("too many queues and partitions to count at the gateway")

var errTooManyChanges = errors.New("too many changes during the listing")

// pair is the underlying type of quota.Pair.
type pair = struct{ Queue, Partition string }

func hasNamedPartition(p pair) bool { return p.Partition != "" && p.Partition != wire.DefaultPartition }

// Registry tracks a cluster's queues and partitions by 64-bit hashes, keyed at start so that clients cannot craft
// collisions. A collision can only admit a name, which the broker then counts exactly.
//
// A name is confirmed (0) or reserved by that many open admissions. The Default partition is free and not tracked.
type Registry struct {
	Seed   maphash.Seed
	Queues map[uint64]*QueueNames
	Names  int // queues plus partitions, against maxNames

	QueuesKnown     bool // queues is complete
	PartitionsKnown bool // and so are the partitions

	listing bool // a listing is under way: changes are kept in journal
	journal []change
}

type QueueNames struct {
	known      bool
	Reserved   int32
	Partitions map[uint64]int32
}

// NameReservation is an open admission's claim on a queue or a named partition.
type NameReservation struct {
	queue, partition uint64
	named            bool // a partition; otherwise the queue itself
	fresh            bool // neither confirmed nor reserved before, so it counts against the cap
}

func (h NameReservation) compare(o NameReservation) int {
	if c := cmp.Compare(h.queue, o.queue); c != 0 || h.named == o.named {
		return cmp.Or(c, cmp.Compare(h.partition, o.partition))
	}
	if h.named {
		return 1
	}
	return -1
}

// change is what happened to a name during a listing.
type change struct {
	NameReservation
	deleted bool // the queue with all its partitions; otherwise the name was confirmed
}

// CountChange is what a request would do to the counts.
type CountChange struct {
	Reservations []NameReservation // names that are not yet confirmed
	Queues       int               // existing
	NewQueues    int
	Partitions   int // of the fullest queue it touches, with the new ones
	GrowsTo      int // the same among the queues that get a new named partition; 0 if none does
}

func (r *Registry) Hash(name string) uint64 { return maphash.String(r.Seed, name) }

// Preview returns the effect of pairs on the counts, without changing r. It reuses scratch. Partitions are ignored
// unless the plan limits them.
func Preview[P ~pair](r *Registry, pairs []P, partitions bool, scratch []NameReservation) CountChange {
	s := CountChange{Reservations: scratch[:0], Queues: len(r.Queues)}
	for i := range pairs {
		p := pair(pairs[i])
		q := r.Hash(p.Queue)
		names := r.Queues[q]
		if names == nil || !names.known {
			s.Reservations = append(s.Reservations, NameReservation{queue: q, fresh: names == nil})
		}
		if !partitions || !hasNamedPartition(p) {
			continue
		}
		part := r.Hash(p.Partition)
		if names == nil {
			s.Reservations = append(s.Reservations, NameReservation{queue: q, partition: part, named: true, fresh: true})
			continue
		}
		s.Partitions = max(s.Partitions, len(names.Partitions))
		if reserved, ok := names.Partitions[part]; !ok || reserved > 0 {
			s.Reservations = append(s.Reservations, NameReservation{queue: q, partition: part, named: true, fresh: !ok})
		}
	}
	if len(s.Reservations) == 0 {
		return s
	}
	slices.SortFunc(s.Reservations, NameReservation.compare)
	s.Reservations = slices.Compact(s.Reservations)
	s.count(r)
	return s
}

// count adds up the new names, which are sorted by queue.
func (s *CountChange) count(r *Registry) {
	for i := 0; i < len(s.Reservations); {
		queue, fresh := s.Reservations[i].queue, 0
		for ; i < len(s.Reservations) && s.Reservations[i].queue == queue; i++ {
			switch h := s.Reservations[i]; {
			case h.fresh && h.named:
				fresh++
			case h.fresh:
				s.NewQueues++
			}
		}
		if fresh == 0 {
			continue
		}
		if names := r.Queues[queue]; names != nil {
			fresh += len(names.Partitions)
		}
		s.GrowsTo = max(s.GrowsTo, fresh)
		s.Partitions = max(s.Partitions, fresh)
	}
}

// Unknown returns the pairs with a name that is not confirmed.
func Unknown[P ~pair](r *Registry, pairs []P, partitions bool) (unknown []P) {
	for i := range pairs {
		p := pair(pairs[i])
		names := r.Queues[r.Hash(p.Queue)]
		named := partitions && hasNamedPartition(p)
		if names != nil && names.known {
			if !named {
				continue
			}
			if reserved, ok := names.Partitions[r.Hash(p.Partition)]; ok && reserved == 0 {
				continue
			}
		}
		if !named {
			p.Partition = ""
		}
		unknown = append(unknown, P(p))
	}
	return unknown
}

// Reserve reserves the names of an admission.
func (r *Registry) Reserve(holds []NameReservation) {
	for _, h := range holds {
		names := r.entry(h.queue)
		if !h.named {
			names.Reserved++
			continue
		}
		if _, ok := names.Partitions[h.partition]; !ok {
			r.Names++
		}
		names.Partitions[h.partition]++
	}
	if r.Names > MaxNames {
		r.Forget()
	}
}

// entry returns the queue's names, making room for them.
func (r *Registry) entry(queue uint64) *QueueNames {
	names := r.Queues[queue]
	if names == nil {
		if r.Queues == nil {
			r.Queues = make(map[uint64]*QueueNames)
		}
		names = &QueueNames{Partitions: make(map[uint64]int32)}
		r.Queues[queue] = names
		r.Names++
	}
	return names
}

// Confirm marks reserved names as existing. It does so even if the queue was deleted meanwhile, since the push may have
// come later; the next listing corrects any excess.
func (r *Registry) Confirm(holds []NameReservation) {
	for _, h := range holds {
		r.markExisting(h)
		r.note(change{NameReservation: h})
	}
	if r.Names > MaxNames {
		r.Forget()
	}
}

// markExisting confirms a name, and the queue of a partition.
func (r *Registry) markExisting(h NameReservation) {
	names := r.entry(h.queue)
	names.known, names.Reserved = true, 0
	if !h.named {
		return
	}
	if _, ok := names.Partitions[h.partition]; !ok {
		r.Names++
	}
	names.Partitions[h.partition] = 0
}

// Release frees reserved names that were not created. Names confirmed by another admission stay.
func (r *Registry) Release(holds []NameReservation) {
	for _, h := range holds {
		names := r.Queues[h.queue]
		if names == nil {
			continue
		}
		if !h.named {
			names.Reserved = max(0, names.Reserved-1)
		} else if n := names.Partitions[h.partition]; n > 1 {
			names.Partitions[h.partition] = n - 1
		} else if n == 1 {
			delete(names.Partitions, h.partition)
			r.Names--
		}
		r.drop(h.queue, names)
	}
}

// drop removes a queue that is neither confirmed nor reserved.
func (r *Registry) drop(queue uint64, names *QueueNames) {
	if !names.known && names.Reserved == 0 && len(names.Partitions) == 0 {
		delete(r.Queues, queue)
		r.Names--
	}
}

// DeleteQueue frees a queue and its confirmed partitions. Requests in flight keep their reservations.
func (r *Registry) DeleteQueue(name string) {
	queue := r.Hash(name)
	r.note(change{NameReservation: NameReservation{queue: queue}, deleted: true})
	names := r.Queues[queue]
	if names == nil {
		return
	}
	names.known = false
	for part, reserved := range names.Partitions {
		if reserved == 0 {
			delete(names.Partitions, part)
			r.Names--
		}
	}
	r.drop(queue, names)
}

// note keeps a change for the listing under way.
func (r *Registry) note(c change) {
	if r.listing && len(r.journal) <= maxJournal {
		r.journal = append(r.journal, c)
	}
}

// Forget drops all names and reservations. The counts are unknown until the next listing.
func (r *Registry) Forget() {
	r.Queues, r.Names = nil, 0
	r.QueuesKnown, r.PartitionsKnown = false, false
}

// Begin starts a listing and returns where it is to be collected.
func (r *Registry) Begin() *Registry {
	r.listing, r.journal = true, nil
	return &Registry{Seed: r.Seed}
}

// Add collects one pair of a listing; false means that the cluster has more names than a gateway counts.
func (r *Registry) Add(p pair, partitions bool) bool {
	r.markExisting(NameReservation{queue: r.Hash(p.Queue), partition: r.Hash(p.Partition), named: partitions && hasNamedPartition(p)})
	return r.Names <= MaxNames
}

// Abandon ends a listing without a result.
func (r *Registry) Abandon() { r.listing, r.journal = false, nil }

// Adopt replaces the names with a finished listing, plus the changes since it began and the open reservations. If the
// journal overflowed, the old names stay.
func (r *Registry) Adopt(listed *Registry, partitions bool) error {
	journal := r.journal
	r.Abandon()
	if len(journal) > maxJournal {
		return errTooManyChanges
	}
	for _, c := range journal {
		if c.deleted {
			delete(listed.Queues, c.queue)
		} else {
			listed.markExisting(c.NameReservation)
		}
	}
	for queue, old := range r.Queues {
		for part, reserved := range old.Partitions {
			if reserved == 0 {
				continue
			}
			names := listed.entry(queue)
			if _, ok := names.Partitions[part]; !ok {
				names.Partitions[part] = reserved
			}
		}
		if old.Reserved > 0 {
			if names := listed.entry(queue); !names.known {
				names.Reserved = old.Reserved
			}
		}
	}
	r.Queues, r.Names = listed.Queues, 0
	for _, names := range r.Queues {
		r.Names += 1 + len(names.Partitions)
	}
	r.QueuesKnown, r.PartitionsKnown = true, partitions
	if r.Names > MaxNames {
		r.Forget()
		return ErrTooManyNames
	}
	return nil
}
