package client

import (
	"slices"
	"time"
)

// A handler may settle its messages itself, usually in a transaction. The client therefore keeps a list of the partitions
// that its consumers hold, and records there what Settle and Commit do to them.

type leaseKey struct{ leaseID, partitionID string }

// leasedPartition is one partition of a delivery.
type leasedPartition struct {
	d       *delivery
	last    int64 // offset of its last message
	blocked bool  // the consumer has decided to give the remaining messages back

	// delivery.mu guards the rest.
	completed int64 // the highest offset that the server has completed
	ended     bool  // the lease is released or lost
	unsure    int   // handlers' settlements that end the lease and are in flight or have an unknown outcome

	deferred    []Settlement // see deferred.go
	deferredAt  time.Time    // of the first
	unconfirmed bool         // a handler's settlement had an unknown outcome, so a deferred report might be refused
}

// effect is what became of a settlement.
type effect int

const (
	notApplied effect = iota
	applied
	maybeApplied
	leaseGone
)

// register lists the partitions of d with its client until unregister.
func (d *delivery) register() {
	d.partitions = map[string]*leasedPartition{}
	for i := range d.messages {
		m := &d.messages[i]
		if d.partitions[m.PartitionID] == nil {
			d.partitions[m.PartitionID] = &leasedPartition{d: d, completed: m.Offset - 1}
		}
		d.partitions[m.PartitionID].last = m.Offset
	}
	leaseID := d.messages[0].LeaseID
	for id, p := range d.partitions {
		d.c.leased.Store(leaseKey{leaseID, id}, p)
	}
	batches.add(d.messages, d.o.Lease)
}

func (d *delivery) unregister() {
	for id := range d.partitions {
		key := leaseKey{d.messages[0].LeaseID, id}
		batches.forget(key)
		d.c.leased.Delete(key)
		deferring.Delete(key)
	}
}

// trackSettlements announces settlements that are about to be sent through leased. finish must be called with the effect of each,
// and for leaseGone with its cause.
func (c *Client) trackSettlements(list []Settlement) (leased *Client, finish func(effectOf func(i int) (effect, error))) {
	leased = c
	partitions := make([]*leasedPartition, len(list))
	for i := range list {
		key := leaseKey{list[i].Message.LeaseID, list[i].Message.PartitionID}
		p, ok := c.leased.Load(key)
		if !ok {
			p, ok = deferring.Load(key)
		}
		if ok {
			partitions[i] = p.(*leasedPartition)
			partitions[i].addUnsure(&list[i], 1)
			if leased == c {
				leased = c.underLease(partitions[i].d.term())
			}
		}
	}
	return leased, func(effectOf func(int) (effect, error)) {
		for i, p := range partitions {
			if p == nil {
				continue
			}
			switch e, cause := effectOf(i); e {
			case applied: // first, so that a renewal never sees the lease as held
				p.record(&list[i], e, nil)
				p.addUnsure(&list[i], -1)
			case maybeApplied:
				p.record(&list[i], e, nil)
			case notApplied, leaseGone:
				p.addUnsure(&list[i], -1)
				p.record(&list[i], e, cause)
			}
		}
	}
}

func (p *leasedPartition) endsLease(s *Settlement) bool {
	return s.Status != Completed && s.Status != "" || s.Message.Offset == p.last
}

func (p *leasedPartition) addUnsure(s *Settlement, n int) {
	if p.endsLease(s) {
		p.d.mu.Lock()
		defer p.d.mu.Unlock()
		p.unsure += n
	}
}

// record notes the effect of a settlement. When the last held partition turns out to be lost, it cancels the handler with cause.
func (p *leasedPartition) record(s *Settlement, e effect, cause error) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	switch {
	case e == applied && p.endsLease(s):
		p.ended = true
	case e == applied:
		p.completed = max(p.completed, s.Message.Offset)
	case e == maybeApplied:
		p.unconfirmed = true
	case e == leaseGone && !p.ended:
		if p.ended = true; p.unsure > 0 {
			return // an earlier settlement of the handler may have released it
		}
		for _, other := range p.d.partitions {
			if !other.ended {
				return
			}
		}
		p.d.cancel(cause)
	}
}

// open reports whether the message at offset can still be settled under this lease.
func (p *leasedPartition) open(offset int64) bool {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return !p.ended && offset > p.completed
}

// unsettledFrom returns the delivery's messages from m on, or nil if m may be settled already.
func (p *leasedPartition) unsettledFrom(m *Message) []Message {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	at := slices.IndexFunc(p.d.messages, func(other Message) bool { return other.position() == m.position() })
	if at < 0 || p.ended || p.unconfirmed || m.Offset <= p.completed {
		return nil
	}
	return p.d.messages[at:]
}

// maybeReleased reports whether a refusal of the lease is expected, and so no error.
func (p *leasedPartition) maybeReleased() bool {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return p.ended || p.unsure > 0
}

func (d *delivery) maybeAllReleased() bool {
	for _, p := range d.partitions {
		if !p.maybeReleased() {
			return false
		}
	}
	return true
}

// endPartitions stops the consumer from settling any more messages of the lease.
func (d *delivery) endPartitions() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.partitions {
		p.ended = true
	}
}
