package client

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// On the server, settling a message also completes the earlier messages of its partition in that pop. The client therefore
// remembers what each lease has delivered, and refuses a settlement that would pass an unsettled message.

// batches belongs to no Client, for the reasons given at deferring.
var batches = batchRegistry{leases: map[string]*leasedBatch{}}

// forgetAfter is how long an abandoned lease is remembered beyond its expiry. The server extends leases after an outage.
const forgetAfter = time.Hour

// manyLeases is the number of leases from which expired ones are dropped at once. It bounds the memory of a program that hands its
// messages to another process.
const manyLeases = 10_000

type batchRegistry struct {
	mu      sync.Mutex
	leases  map[string]*leasedBatch // by lease id
	sweepAt int                     // the number of leases at which abandoned ones are dropped
}

type leasedBatch struct {
	unsettled map[string][]int64 // by partition id, the ascending offsets of its unsettled messages
	expiry    time.Time
}

// add remembers the messages of a lease that lasts for about length. Single messages cannot be passed, and cost nothing.
func (r *batchRegistry) add(messages []Message, length time.Duration) {
	if len(messages) < 2 || messages[0].LeaseID == "" {
		return
	}
	b := &leasedBatch{unsettled: map[string][]int64{}, expiry: time.Now().Add(length)}
	offsets, first := make([]int64, len(messages)), 0
	for i := range messages {
		offsets[i] = messages[i].Offset
		if i+1 == len(messages) || messages[i+1].PartitionID != messages[i].PartitionID {
			b.unsettled[messages[i].PartitionID] = offsets[first : i+1]
			first = i + 1
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leases[messages[0].LeaseID] = b
	if len(r.leases) < r.sweepAt {
		return
	}
	grace := forgetAfter
	if len(r.leases) >= manyLeases {
		grace = 0
	}
	for id, other := range r.leases {
		if time.Since(other.expiry) > grace {
			delete(r.leases, id)
		}
	}
	r.sweepAt = 2*len(r.leases) + 64
}

// extend records that a lease lasts for at least length from now.
func (r *batchRegistry) extend(leaseID string, length time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if b := r.leases[leaseID]; b != nil && time.Until(b.expiry) < length {
		b.expiry = time.Now().Add(length)
	}
}

// check returns an error if list would pass an unsettled message. With whole, it must also leave none in its partitions.
func (r *batchRegistry) check(list []Settlement, whole bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, offsets := range r.offsetsOf(list) {
		left := r.leases[key.leaseID].unsettled[key.partitionID]
		passes := false
		for _, offset := range offsets {
			if len(left) > 0 && offset == left[0] {
				left = left[1:]
			}
			passes = len(left) > 0 && offset > left[0]
		}
		if passes || whole && len(left) > 0 {
			return fmt.Errorf("this call would also complete the unsettled message at offset %d: settle that first, or pass it too", left[0])
		}
	}
	return nil
}

// offsetsOf returns the ascending offsets that list names in each partition of a known lease. The caller holds r.mu.
func (r *batchRegistry) offsetsOf(list []Settlement) (offsets map[leaseKey][]int64) {
	for i := range list {
		m := list[i].Message
		if r.leases[m.LeaseID] == nil {
			continue
		}
		if offsets == nil {
			offsets = map[leaseKey][]int64{}
		}
		key := leaseKey{m.LeaseID, m.PartitionID}
		offsets[key] = append(offsets[key], m.Offset)
	}
	for _, each := range offsets {
		slices.Sort(each)
	}
	return offsets
}

// complete records the completions of list, as far as no unsettled message precedes them.
func (r *batchRegistry) complete(list []Settlement) {
	completions := slices.DeleteFunc(slices.Clone(list), func(s Settlement) bool { return s.Status != Completed && s.Status != "" })
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, offsets := range r.offsetsOf(completions) {
		left := r.unsettledLocked(key)
		for _, offset := range offsets {
			if len(left) > 0 && offset == left[0] {
				left = left[1:]
			}
		}
		r.setLocked(key, left)
	}
}

// finishBefore records that a consumer has decided the messages before m in its partition.
func (r *batchRegistry) finishBefore(m *Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := leaseKey{m.LeaseID, m.PartitionID}
	left := r.unsettledLocked(key)
	at, _ := slices.BinarySearch(left, m.Offset)
	r.setLocked(key, left[at:])
}

// forget drops a partition whose lease has ended. The server refuses any further settlement there.
func (r *batchRegistry) forget(key leaseKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setLocked(key, nil)
}

func (r *batchRegistry) unsettledLocked(key leaseKey) []int64 {
	if b := r.leases[key.leaseID]; b != nil {
		return b.unsettled[key.partitionID]
	}
	return nil
}

func (r *batchRegistry) setLocked(key leaseKey, unsettled []int64) {
	switch b := r.leases[key.leaseID]; {
	case b == nil:
	case len(unsettled) > 0:
		b.unsettled[key.partitionID] = unsettled
	default:
		delete(b.unsettled, key.partitionID)
		if len(b.unsettled) == 0 {
			delete(r.leases, key.leaseID)
		}
	}
}

// settled records settlements that the server has carried out.
func (r *batchRegistry) settled(list []Settlement) {
	r.complete(list)
	for _, s := range list {
		if s.Status != Completed && s.Status != "" {
			r.forget(leaseKey{s.Message.LeaseID, s.Message.PartitionID})
		}
	}
}
