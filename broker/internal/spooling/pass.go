package spooling

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/spool"
)

const (
	// After patience, a pass checks every readAheadPoll whether it waits for a read of hashes.
	patience      = 250 * time.Millisecond
	readAheadPoll = 50 * time.Millisecond
	// A pass stops reading ahead once it holds this much. After a crash, all of it counts as possibly stored.
	maxPassRecords = 32_000
	maxPassBytes   = 64 << 20
)

// pass stores the spool's oldest batch. Each tenant's part is stored by itself. While one waits for a load or a search
// of its ids, the pass reads later batches and stores the other tenants' parts of them, in order.
type pass struct {
	s       *Spool
	batches []openBatch
	size    Size                        // of their records
	waiting map[uuid.UUID][]*drainBatch // by tenant: its parts that have not started, oldest first
	running map[uuid.UUID]bool          // the tenant has a part in progress
	stalled map[uuid.UUID]bool          // that part was seen waiting for a read of hashes
	failed  map[uuid.UUID]bool          // some of the tenant's records stay in the spool, so later ones must too
	doneC   chan partResult
	stopped bool  // it starts no more parts
	err     error // the first one
}

type openBatch struct {
	disk *spool.Batch
	*drainBatch
}

type partResult struct {
	part *drainBatch
	err  error
}

func (s *Spool) newPass(first *spool.Batch) *pass {
	p := &pass{
		s: s, waiting: map[uuid.UUID][]*drainBatch{}, doneC: make(chan partResult),
		running: map[uuid.UUID]bool{}, stalled: map[uuid.UUID]bool{}, failed: map[uuid.UUID]bool{},
	}
	p.add(first)
	return p
}

func (p *pass) add(batch *spool.Batch) {
	d := &drainBatch{s: p.s}
	for i := range batch.Records {
		d.add(&batch.Records[i])
		p.size = p.size.plus(sizeOf(batch.Records[i].Data))
	}
	p.batches = append(p.batches, openBatch{batch, d})
	parts := map[uuid.UUID]*drainBatch{}
	for _, t := range d.tenants {
		part := &drainBatch{s: p.s, tenants: []*tenantBatch{t}}
		parts[t.caller.Tenant], p.waiting[t.caller.Tenant] = part, append(p.waiting[t.caller.Tenant], part)
	}
	for _, r := range d.records {
		if r.partition != nil {
			parts[r.rec.Tenant].records = append(parts[r.rec.Tenant].records, r)
		}
	}
}

// store returns when no part is running. Parts that have not started by then stay in the spool.
func (p *pass) store() error {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	var finished []*drainBatch
	reopened := false
	for p.startParts(); len(p.running) > 0; {
		select {
		case result := <-p.doneC:
			p.finish(result)
			finished = append(finished, result.part)
		case <-timer.C:
			for tenant := range p.running {
				if p.s.isReading(tenant) {
					p.stalled[tenant] = true
				}
			}
			timer.Reset(readAheadPoll)
		}
		if len(p.stalled) == 0 {
			p.s.setStalled(nil)
			continue
		}
		// The other tenants' pushes can go to the database again. If it still refuses writes, the next one notes that.
		if !reopened && p.err == nil {
			reopened = true
			p.s.outage.Store(false)
		}
		for _, part := range finished {
			part.updateCounts()
		}
		finished = nil
		p.startParts()
		p.s.setStalled(p.readAhead())
	}
	return p.err
}

// startParts starts the next part of each tenant that has none running.
func (p *pass) startParts() {
	all := &drainBatch{s: p.s, started: time.Now()}
	var parts []*drainBatch
	for tenant, waiting := range p.waiting {
		if p.running[tenant] || p.failed[tenant] || p.stopped {
			continue
		}
		part := waiting[0]
		if p.waiting[tenant] = waiting[1:]; len(waiting) == 1 {
			delete(p.waiting, tenant)
		}
		part.started, parts = all.started, append(parts, part)
		all.records, all.tenants = append(all.records, part.records...), append(all.tenants, part.tenants...)
	}
	if err := all.prepare(); err != nil {
		p.stopped, p.err = true, cmp.Or(p.err, err)
		return
	}
	for _, part := range parts {
		p.running[part.tenants[0].caller.Tenant] = true
		go func() { p.doneC <- partResult{part, part.storeRounds()} }()
	}
}

func (p *pass) finish(result partResult) {
	tenant := result.part.tenants[0].caller.Tenant
	delete(p.running, tenant)
	delete(p.stalled, tenant)
	p.err = cmp.Or(p.err, result.err)
	p.failed[tenant] = result.err != nil || slices.ContainsFunc(result.part.records, func(r *batchRecord) bool {
		return r.state == recordPending && !messageFault(r.err)
	})
}

// readAhead reads and starts batches while a tenant with spooled messages has nothing to do. It returns the tenants that the drain
// is stuck on, or nil if it cannot go on for the others.
func (p *pass) readAhead() (stalled map[uuid.UUID]bool) {
	idle := func(tenant uuid.UUID) bool { return !p.running[tenant] && !p.failed[tenant] }
	for !p.stopped && p.s.anyTenant(idle) {
		if p.size.Messages >= maxPassRecords || p.size.Bytes >= maxPassBytes || !p.s.deps.Available() {
			return nil
		}
		if allowed, err := p.s.deps.DrainAllowed(); !allowed || err != nil {
			return nil
		}
		next, err := p.batches[len(p.batches)-1].disk.Following(catchUpRecords, drainBytes)
		if err != nil {
			p.stopped, p.err = true, cmp.Or(p.err, err)
		}
		if err != nil || next == nil {
			return nil
		}
		p.add(next)
		p.startParts()
	}
	if p.stopped {
		return nil
	}
	stalled = maps.Clone(p.failed)
	maps.Copy(stalled, p.stalled)
	return stalled
}

// settle takes the records that are stored, dropped or quarantined off the disk. The error says why others stay, unless they have only
// waited for their turn.
func (p *pass) settle(failure error) (drained Size, _ error) {
	unsure := false
	for n, b := range slices.Backward(p.batches) {
		var settled []int
		for i, r := range b.records {
			if n == 0 && messageFault(r.err) { // a later one fails again once it is in the oldest batch
				b.noteQuarantine(r, b.disk.Quarantine(i, r.err.Error()))
			}
			if unsure = unsure || OutcomeUnknown(r.err); r.state != recordPending {
				settled = append(settled, i)
			} else if !messageFault(r.err) {
				failure = cmp.Or(failure, r.err)
			}
		}
		if len(p.batches) == 1 && len(settled) == len(b.records) {
			p.s.outage.Store(false)
			failure = b.disk.Settle()
		} else {
			b.disk.SettleSome(settled, unsure)
		}
		drained = drained.plus(b.updateCounts())
	}
	return drained, failure
}
