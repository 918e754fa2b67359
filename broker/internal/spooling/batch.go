package spooling

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/spool"
	"github.com/queengate/queengate/wire"
)

// errInDoubt marks a message for which storing and dropping are both unsafe, however long it waits.
var errInDoubt = errors.New("the message may be stored already")

// messageFault reports an error that the record itself causes, so that no retry and no repair of database or broker can
// help. Any error not listed here keeps the message in the spool.
func messageFault(err error) bool {
	if err == nil || Spoolable(err) {
		return false
	}
	switch wire.AsError(err).Code {
	case wire.InvalidRequest, wire.PayloadTooLarge, wire.MessageCorrupt:
		return true
	}
	return errors.Is(err, errSpoolRecord) || errors.Is(err, errInDoubt) || store.BadText(err)
}

// drained is a batch of the spool on its way to the database.
type drained struct {
	s          *Spool
	at         time.Time
	all        []*drainedRecord
	tenants    []*tenantBatch
	partitions map[Key]*partition

	forwarded bool // the records come from another broker's spool
}

// tenantBatch is the partitions of one tenant in a batch.
type tenantBatch struct {
	caller     authn.Identity
	partitions []*partition
}

// partition is the destination of some records of a batch.
type partition struct {
	pair     store.Pair
	resolved store.Partition
}

type drainedRecord struct {
	rec   Record
	data  []byte
	since time.Time  // from when on it may be stored already; zero: it is not
	group *partition // nil: the record is unreadable
	state recordState
	err   error
}

type recordState uint8

const (
	recordPending recordState = iota
	recordStored
	recordDropped // its tenant was removed
	recordQuarantined
	recordStranded // its tenant has left the cell; a gateway will forward it
)

// add decodes and decrypts a record.
func (d *drained) add(raw *spool.Record) {
	r := &drainedRecord{data: raw.Data}
	d.all = append(d.all, r)
	if r.rec, r.err = DecodeRecord(raw.Data); r.err != nil {
		return
	}
	switch {
	case r.rec.Unsure:
		r.since = r.rec.Accepted
	case raw.Unsure:
		r.since = raw.Since
	}
	r.err = d.s.decrypt(&r.rec)
	r.group = d.partitionOf(&r.rec)
}

// partitionOf returns the partition of a record, and adds it to the batch if it is new.
//
// The drain applies no plan limits, because the gateway has already admitted these pushes. A plan that refuses queues without
// retention could not be enforced during the outage, so such queues get the retention ceiling of the tenant's latest record.
func (d *drained) partitionOf(rec *Record) *partition {
	i := slices.IndexFunc(d.tenants, func(t *tenantBatch) bool { return t.caller.Tenant == rec.Tenant })
	if i < 0 {
		i, d.tenants = len(d.tenants), append(d.tenants, &tenantBatch{caller: authn.Identity{Tenant: rec.Tenant}})
	}
	t, key := d.tenants[i], Key{rec.Tenant, rec.Pair}
	t.caller.Caps.Unbounded.Ceiling = rec.Ceiling
	p := d.partitions[key]
	if p == nil {
		if d.partitions == nil {
			d.partitions = map[Key]*partition{}
		}
		p = &partition{pair: rec.Pair}
		d.partitions[key], t.partitions = p, append(t.partitions, p)
	}
	return p
}

func (d *drained) quarantine(r *drainedRecord) {
	if err := d.s.deps.Disk.Quarantine(r.data, r.err.Error()); err != nil {
		r.err = err
		return
	}
	r.state = recordQuarantined
	d.s.deps.Log.Error("a buffered message is in quarantine", "queue", r.rec.Pair.Queue, "partition", r.rec.Pair.Partition, "err", r.err)
}

// offer asks the database to store all. It stops at the first round with an error that is not a message's fault, so that
// no message overtakes an earlier one of its partition.
func (d *drained) offer() error {
	for _, t := range d.tenants {
		if err := d.resolveTenant(t); err != nil {
			return err
		}
	}
	if err := d.settled(); err != nil {
		return err
	}
	d.doubt()
	for _, round := range d.runs() {
		if err := d.push(round); err != nil {
			return err
		}
		if err := d.isolate(round); err != nil {
			return err
		}
	}
	return nil
}

// settled makes sure that what may be stored already is stored by now or never will be: as long as the statement that was
// asked to do it may go on, finding nothing proves nothing.
func (d *drained) settled() error {
	if !slices.ContainsFunc(d.all, func(r *drainedRecord) bool { return !r.since.IsZero() }) {
		return nil
	}
	n, err := d.s.deps.Lingering()
	if err == nil && n > 0 {
		err = fmt.Errorf("waiting for %d broken sessions whose pushes may still commit", n)
	}
	return err
}

// resolveTenant finds or makes the partitions of a tenant, one by one when together they are refused. What is buffered of a tenant
// that was removed must not make it anew, nor lie in quarantine for ever: it goes nowhere.
func (d *drained) resolveTenant(t *tenantBatch) error {
	err := d.resolve(t, t.partitions...)
	if store.Closed(err) {
		for _, r := range d.all {
			if r.group != nil && r.rec.Tenant == t.caller.Tenant {
				r.state, r.err = recordDropped, nil
			}
		}
		return nil
	}
	if err != nil && wire.AsError(err).Code == wire.ClusterMoving && !d.forwarded {
		return d.strand(t.caller.Tenant)
	}
	if !messageFault(err) {
		return err
	}
	for _, p := range t.partitions {
		if err := d.resolve(t, p); messageFault(err) {
			for _, r := range d.all {
				if r.group == p {
					r.err = err
				}
			}
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (d *drained) resolve(t *tenantBatch, partitions ...*partition) error {
	pairs := make([]store.Pair, len(partitions))
	for i, p := range partitions {
		pairs[i] = p.pair
	}
	found, err := d.s.deps.Resolve(&t.caller, pairs)
	for i := range found {
		partitions[i].resolved = found[i]
	}
	return err
}

// doubt refuses what may be stored already and is too old for the database to know.
func (d *drained) doubt() {
	for _, r := range d.all {
		if r.since.IsZero() || r.err != nil || r.state != recordPending {
			continue
		}
		if age := d.at.Sub(r.since); age+2*clockDoubt > max(sidecarAge, r.group.resolved.DedupWindow) {
			r.err = fmt.Errorf("%w, and %v later the database does not know", errInDoubt, age.Round(time.Second))
		}
	}
}

// runs cuts each partition's records into stretches of sure and of unsure ones, and returns the stretches that can be
// offered at the same time: first all that come first in their partition, and so on.
func (d *drained) runs() (rounds [][][]*drainedRecord) {
	lanes := map[*partition][]*drainedRecord{}
	var order []*partition
	blocked := map[*partition]bool{} // by a record that stays in the spool
	for _, r := range d.all {
		if r.err != nil && !messageFault(r.err) {
			blocked[r.group] = true
		}
		if r.err != nil || r.state != recordPending || blocked[r.group] {
			continue
		}
		if lanes[r.group] == nil {
			order = append(order, r.group)
		}
		lanes[r.group] = append(lanes[r.group], r)
	}
	for _, g := range order {
		rest := lanes[g]
		for n := 0; len(rest) > 0; n++ {
			end := slices.IndexFunc(rest, func(r *drainedRecord) bool { return r.since.IsZero() != rest[0].since.IsZero() })
			if end < 0 {
				end = len(rest)
			}
			if n == len(rounds) {
				rounds = append(rounds, nil)
			}
			rounds[n] = append(rounds[n], rest[:end])
			rest = rest[end:]
		}
	}
	return rounds
}

// push offers stretches of different partitions and waits for the verdicts.
func (d *drained) push(round [][]*drainedRecord) error {
	runs := make([]Run, len(round))
	for i, run := range round {
		frames := make([]segment.Frame, len(run))
		for k, r := range run {
			frames[k] = segment.Frame{TransactionID: r.rec.TransactionID, Payload: r.rec.Payload, ProducerSub: r.rec.ProducerSub}
		}
		runs[i] = Run{Partition: run[0].group.resolved, Lookback: d.window(run), Frames: frames, Results: make([]fuse.Result, len(run))}
	}
	d.s.deps.Store(runs)
	var wait error
	for i, run := range round {
		for k, r := range run {
			v := &runs[i].Results[k]
			switch {
			case v.Missing:
				// Deleted or newly encrypted a moment ago: the next attempt looks it up anew.
				wait = errors.New("a partition has changed")
			case v.Err == nil:
				r.state = recordStored
			case !messageFault(v.Err):
				r.err, wait = v.Err, v.Err
			case len(run) == 1: // otherwise isolate finds the one at fault
				r.err = v.Err
			}
		}
	}
	return wait
}

// isolate offers the records of refused stretches one by one: one of them is at fault.
func (d *drained) isolate(round [][]*drainedRecord) error {
	for _, run := range round {
		for _, r := range run {
			if r.state != recordPending || r.err != nil {
				continue
			}
			if err := d.push([][]*drainedRecord{{r}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// window is how far back unsure messages are looked for; 0 for sure ones.
func (d *drained) window(run []*drainedRecord) time.Duration {
	if run[0].since.IsZero() {
		return 0
	}
	oldest := run[0].since
	for _, r := range run {
		if r.since.Before(oldest) {
			oldest = r.since
		}
	}
	return d.at.Sub(oldest) + clockDoubt
}

// count accounts for the records that have left the spool. Requests were counted when they were answered.
func (d *drained) count() {
	dropped := map[uuid.UUID]int64{}
	for _, r := range d.all {
		switch {
		case r.group == nil || r.state == recordPending:
			continue
		case r.state == recordStored:
			d.s.deps.OnStored(r.rec.Tenant, r.rec.Pair.Queue)
		case r.state == recordDropped:
			dropped[r.rec.Tenant]++
			d.s.dropped.Add(1)
		}
		d.s.Adjust(Key{r.rec.Tenant, r.rec.Pair}, -1)
	}
	for tenant, n := range dropped {
		d.s.deps.Log.Info("buffered messages of a removed tenant are dropped", "tenant", tenant, "messages", n)
	}
}
