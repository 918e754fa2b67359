package spooling

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// messageFault reports an error caused by the record itself, which no retry or repair can fix. Such a record is
// quarantined. Any other error keeps it in the spool.
func messageFault(err error) bool {
	if err == nil || Spoolable(err) {
		return false
	}
	switch wire.AsError(err).Code {
	case wire.InvalidRequest, wire.PayloadTooLarge, wire.MessageCorrupt:
		return true
	}
	return errors.Is(err, errBadRecord) || store.BadText(err)
}

// drainBatch is one batch of spooled records that is being stored.
type drainBatch struct {
	s          *Spool
	started    time.Time
	records    []*batchRecord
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

type batchRecord struct {
	rec              Record
	data             []byte
	maybeStoredSince time.Time  // if it may be stored already: the earliest time of that write; otherwise zero
	partition        *partition // nil if the record is unreadable
	state            recordState
	counted          bool // by updateCounts
	err              error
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
func (d *drainBatch) add(raw *spool.Record) {
	r := &batchRecord{data: raw.Data}
	d.records = append(d.records, r)
	if r.rec, r.err = DecodeRecord(raw.Data); r.err != nil {
		return
	}
	switch {
	case r.rec.Unsure:
		r.maybeStoredSince = r.rec.Accepted
	case raw.Unsure:
		r.maybeStoredSince = raw.Since
	}
	r.err = d.s.decrypt(&r.rec)
	r.partition = d.partitionOf(&r.rec)
}

// partitionOf returns the partition of a record, and adds it to the batch if it is new.
//
// The drain applies no plan limits, because the gateway has already admitted these pushes. A plan that refuses queues without
// retention could not be enforced during the outage, so such queues get the retention ceiling of the tenant's latest record.
func (d *drainBatch) partitionOf(rec *Record) *partition {
	i := slices.IndexFunc(d.tenants, func(t *tenantBatch) bool { return t.caller.Tenant == rec.Tenant })
	if i < 0 {
		i, d.tenants = len(d.tenants), append(d.tenants, &tenantBatch{caller: authn.Identity{Tenant: rec.Tenant}})
	}
	t, key := d.tenants[i], Key{rec.Tenant, rec.Pair}
	t.caller.Caps.Unbounded.Ceiling, t.caller.Caps.CompletedRetention = rec.Ceiling, rec.KeepCompleted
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

// noteQuarantine records the result of writing a record to the quarantine.
func (d *drainBatch) noteQuarantine(r *batchRecord, err error) {
	if err != nil {
		r.err = err
		return
	}
	r.state = recordQuarantined
	d.s.deps.Log.Error("a buffered message is in quarantine", "queue", r.rec.Pair.Queue, "partition", r.rec.Pair.Partition, "err", r.err)
}

// prepare finds the records' partitions, and fails if it is too early to search for those that may be stored already.
func (d *drainBatch) prepare() error {
	for _, t := range d.tenants {
		if err := d.resolveTenant(t); err != nil {
			return err
		}
	}
	return d.checkNoWritesInFlight()
}

// storeRounds tries to store all prepared records. It stops at the first round with an error that is not a message's fault, so that no
// message overtakes an earlier one of its partition.
func (d *drainBatch) storeRounds() error {
	for _, round := range d.rounds() {
		if err := d.storeRound(round); err != nil {
			return err
		}
		if err := d.isolate(round); err != nil {
			return err
		}
	}
	return nil
}

// checkNoWritesInFlight fails while an earlier write of these records may still commit. Until then, a search that finds nothing proves
// nothing.
func (d *drainBatch) checkNoWritesInFlight() error {
	if !slices.ContainsFunc(d.records, func(r *batchRecord) bool { return !r.maybeStoredSince.IsZero() }) {
		return nil
	}
	n, err := d.s.deps.Lingering()
	if err == nil && n > 0 {
		err = fmt.Errorf("waiting for %d broken sessions whose pushes may still commit", n)
	}
	return err
}

// resolveTenant finds or creates the partitions of a tenant. If the database rejects a name, it tries them one by one to
// find which. The records of a removed tenant are dropped: they must not recreate the tenant or stay in quarantine
// forever.
func (d *drainBatch) resolveTenant(t *tenantBatch) error {
	err := d.resolve(t, t.partitions...)
	if store.Closed(err) {
		for _, r := range d.records {
			if r.partition != nil && r.rec.Tenant == t.caller.Tenant {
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
			for _, r := range d.records {
				if r.partition == p {
					r.err = err
				}
			}
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (d *drainBatch) resolve(t *tenantBatch, partitions ...*partition) error {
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

// rounds splits each partition's records into runs that either all may be stored already or all are not. It returns the
// runs in rounds: the first run of every partition, then the second, and so on. The runs of a round can be stored
// concurrently.
func (d *drainBatch) rounds() (rounds [][][]*batchRecord) {
	byPartition := map[*partition][]*batchRecord{}
	var order []*partition
	blocked := map[*partition]bool{} // by a record that stays in the spool
	for _, r := range d.records {
		if r.err != nil && !messageFault(r.err) {
			blocked[r.partition] = true
		}
		if r.err != nil || r.state != recordPending || blocked[r.partition] {
			continue
		}
		if byPartition[r.partition] == nil {
			order = append(order, r.partition)
		}
		byPartition[r.partition] = append(byPartition[r.partition], r)
	}
	for _, p := range order {
		rest := byPartition[p]
		for n := 0; len(rest) > 0; n++ {
			end := slices.IndexFunc(rest, func(r *batchRecord) bool { return r.maybeStoredSince.IsZero() != rest[0].maybeStoredSince.IsZero() })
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

// storeRound stores the runs of one round and records the results. It returns an error if a record must wait for the next
// attempt.
func (d *drainBatch) storeRound(round [][]*batchRecord) error {
	runs := make([]Run, len(round))
	for i, run := range round {
		frames := make([]segment.Frame, len(run))
		for k, r := range run {
			frames[k] = segment.Frame{TransactionID: r.rec.TransactionID, Payload: r.rec.Payload, ProducerSub: r.rec.ProducerSub}
		}
		runs[i] = Run{
			Partition: run[0].partition.resolved, Lookback: d.lookback(run), Frames: frames,
			Results: make([]groupcommit.Result, len(run)),
		}
	}
	d.s.deps.Store(runs)
	var retryErr error
	for i, run := range round {
		for k, r := range run {
			v := &runs[i].Results[k]
			switch {
			case v.Missing:
				// The partition was just deleted or encrypted. The next attempt looks it up again.
				retryErr = errors.New("a partition has changed")
			case v.Err == nil:
				r.state = recordStored
			case !messageFault(v.Err):
				r.err, retryErr = v.Err, v.Err
			case len(run) == 1: // otherwise isolate finds the one at fault
				r.err = v.Err
			}
		}
	}
	return retryErr
}

// isolate stores the records of rejected runs one by one, to find the one at fault.
func (d *drainBatch) isolate(round [][]*batchRecord) error {
	for _, run := range round {
		for _, r := range run {
			if r.state != recordPending || r.err != nil {
				continue
			}
			if err := d.storeRound([][]*batchRecord{{r}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// lookback is how far back to search for a run's messages; 0 if they cannot be stored already. The database may have purged
// ids that old. The messages are then stored, because a second copy is better than none.
func (d *drainBatch) lookback(run []*batchRecord) time.Duration {
	if run[0].maybeStoredSince.IsZero() {
		return 0
	}
	oldest := run[0].maybeStoredSince
	for _, r := range run {
		if r.maybeStoredSince.Before(oldest) {
			oldest = r.maybeStoredSince
		}
	}
	return d.started.Sub(oldest) + maxClockSkew
}

// updateCounts updates the counters for the records that have left the spool. Their requests were counted when they were
// accepted. A second call counts nothing twice, but returns the same size.
func (d *drainBatch) updateCounts() (drained Size) {
	dropped := map[uuid.UUID]int64{}
	for _, r := range d.records {
		if r.partition == nil || r.state == recordPending {
			continue
		}
		drained = drained.plus(sizeOf(r.data))
		switch {
		case r.counted:
			continue
		case r.state == recordStored:
			d.s.deps.OnStored(r.rec.Tenant, r.rec.Pair.Queue)
		case r.state == recordDropped:
			dropped[r.rec.Tenant]++
			d.s.dropped.Add(1)
		}
		r.counted = true
		d.s.mu.Lock()
		d.s.contents.add(Key{r.rec.Tenant, r.rec.Pair}, sizeOf(r.data).negated())
		d.s.mu.Unlock()
	}
	for tenant, n := range dropped {
		d.s.deps.Log.Info("buffered messages of a removed tenant are dropped", "tenant", tenant, "messages", n)
	}
	return drained
}
