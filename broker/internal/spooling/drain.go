package spooling

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// drainRecords and drainBytes bound what is offered to the database at a time.
	drainRecords = 1000
	drainBytes   = 8 << 20
	// drainFirst and drainLast are the pauses between attempts while the database is away.
	drainFirst = 100 * time.Millisecond
	drainLast  = time.Second
	// drainWarnEvery spaces the log lines about an error that blocks the spool.
	drainWarnEvery = time.Minute

	// sidecarAge is how long the database remembers every transaction id at least (keep_txn in retention.sql).
	sidecarAge = 15 * time.Minute
	// clockDoubt is how far the clocks of broker and database are thought to be apart.
	clockDoubt = time.Minute
)

// Run gives the spool back to the database, oldest first, until ctx ends. It rests while the operator has stopped
// pushes.
func (s *Spool) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	replays := time.NewTicker(quarantinePoll)
	defer replays.Stop()
	pause := drainFirst
	var warned time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-replays.C:
			s.replayQuarantine()
			continue
		case <-s.wakeC:
		case <-timer.C:
		}
		// What is offered and has no answer may be stored, and is in doubt from then on.
		for ctx.Err() == nil && !s.deps.Disk.Empty() && s.deps.Available() {
			open, err := s.drainReady()
			if open {
				err = s.drainOnce()
			}
			s.outage.Store(Spoolable(err))
			if err != nil && time.Since(warned) >= drainWarnEvery {
				warned = time.Now()
				s.deps.Log.Warn("cannot store buffered messages; they stay in the spool", "messages", s.Messages(), "err", err)
			}
			if !open || err != nil {
				break
			}
			pause = drainFirst
		}
		switch {
		case s.deps.Disk.Empty():
			s.outage.Store(false)
		default:
			timer.Reset(pause)
			pause = min(2*pause, drainLast)
		}
	}
}

// drainReady is DrainAllowed, after a read if the database has just failed: a write on a dead pooled connection would leave
// the outcome of a whole batch unknown.
func (s *Spool) drainReady() (bool, error) {
	if s.outage.Load() {
		if err := s.deps.Probe(); err != nil {
			return false, err
		}
	}
	return s.deps.DrainAllowed()
}

// drainOnce offers the oldest messages. Those that are stored, dropped or quarantined leave the spool; the error says why
// others stay.
func (s *Spool) drainOnce() error {
	batch, err := s.deps.Disk.Next(drainRecords, drainBytes)
	if err != nil || batch == nil {
		return err
	}
	d := &drained{s: s, at: time.Now()}
	for i := range batch.Records {
		d.add(&batch.Records[i])
	}
	failure := d.offer()
	var settled []int
	for i, r := range d.all {
		if messageFault(r.err) {
			d.quarantine(r)
		}
		if r.state == recordPending {
			failure = cmp.Or(failure, r.err)
		} else {
			settled = append(settled, i)
		}
	}
	if len(settled) == len(d.all) {
		s.outage.Store(false)
		failure = batch.Settle()
	} else {
		batch.SettleSome(settled, slices.ContainsFunc(d.all, func(r *drainedRecord) bool { return OutcomeUnknown(r.err) }))
	}
	d.count()
	return failure
}
