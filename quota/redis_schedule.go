package quota

import "time"

// schedule has tend visit a locked ledger at time t. Until then its leases and waiting polls cost nothing.
func (f *fleet) schedule(l *ledger, t int64) {
	s := l.sync
	if earlier(s.scheduledAt, t) == s.scheduledAt {
		return
	}
	s.scheduledAt = t
	f.mu.Lock()
	defer f.mu.Unlock()
	round := t / tendEvery.Nanoseconds()
	f.rounds[round] = append(f.rounds[round], l)
}

// A round of tend sends a limited number of calls, since a long queue of them would exceed redis.budget.
const (
	tendEvery      = 50 * time.Millisecond
	callsPerRound  = 32
	roundsPerQueue = 50 // a long queue may send this part of itself instead
)

// tend visits the ledgers that are due.
func (f *fleet) tend(now time.Time) {
	t := f.limiter.at(now)
	f.mu.Lock()
	for round, ledgers := range f.rounds {
		if round <= t/tendEvery.Nanoseconds() {
			f.due = append(f.due, ledgers...)
			delete(f.rounds, round)
		}
	}
	f.mu.Unlock()
	if decides := f.decides(); decides != f.decided {
		f.decided = decides
		f.restateAll()
	}
	for calls := max(callsPerRound, len(f.due)/roundsPerQueue); calls > 0 && len(f.due) > 0; f.due = f.due[1:] {
		if f.visit(f.due[0], t) {
			calls--
		}
	}
}

// visit sends what is due for a ledger, and reports whether that took a call.
func (f *fleet) visit(l *ledger, t int64) (sent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.sync
	if s == nil || s.mirrors && !f.decides() { // a ledger without requests need not enter degraded mode
		return false
	}
	s.scheduledAt = never
	syncing, renewSlotsAt := s.syncing, s.renewSlotsAt
	if restates := f.restates.Load(); s.restated != restates {
		if s.restated < f.voided.Load() {
			l.recall("")
			s.renewSlotsAt = immediately
		}
		s.restated = restates
		l.restate()
	}
	f.syncMode(l, t)
	f.sync(l, t)
	return s.syncing != syncing || len(l.acc.parked) > 0 && s.renewSlotsAt != renewSlotsAt
}

// restateAll has tend visit every cluster, when an outage begins or ends.
func (f *fleet) restateAll() {
	f.restates.Add(1)
	f.due = nil
	for i := range f.limiter.shards {
		for _, l := range f.limiter.shards[i].all() {
			f.due = append(f.due, l)
		}
	}
}

// voidAll is restateAll after a loss of data or a change of the terms of leases. The visits also return leases and renew poll slots.
func (f *fleet) voidAll() {
	f.voided.Store(f.restates.Load() + 1)
	f.restateAll()
}

// returnAll returns all leases and reports all usage, before the gateway stops.
func (f *fleet) returnAll(now time.Time) {
	f.terms.Store(noLeases)
	f.voidAll()
	for len(f.due) > 0 && f.decides() {
		f.tend(now)
		f.pipe.Wait()
	}
}

// restate makes a locked ledger's usage due.
func (l *ledger) restate() {
	acc, s := &l.acc, l.sync
	if s.storage.reportAt != never {
		s.storage.reportAt = immediately
	}
	if acc.active[limitMonth] && acc.month.Own > 0 {
		s.month.reportAt = immediately
	}
}
