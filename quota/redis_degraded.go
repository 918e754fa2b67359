package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
)

// This file takes a locked ledger into and out of degraded mode.

// briefOutage is the longest outage whose spending is debited in Redis afterwards. It must end before the other gateways miss a
// heartbeat and withhold tokens, or the cluster would pay twice.
const briefOutage = int64(beatEvery)

// degrade leaves the account with its 1/N share of the last known levels. Its leases are returned after the outage.
func (f *fleet) degrade(l *ledger, t int64) {
	acc, s := &l.acc, l.sync
	s.degradedAt = t
	acc.split(f.gateways(), t)
	l.recall("")
	for i, k := range acc.rates {
		u := s.update(i, k) // it keeps only its debts
		*u = bucketUpdate{Update: decide.Update{Debit: u.Debit, Excess: u.Excess}, lease: u.lease}
	}
	acc.storage.Detach(f.limiter.epoch.Add(time.Duration(t)))
	acc.month.Anchor = acc.month.Own + acc.month.Reserved
	acc.otherPolls = otherPolls{}
}

// resume makes the account mirror Redis again, and reports what it has spent in the meantime.
func (f *fleet) resume(l *ledger, t int64) {
	acc, s := &l.acc, l.sync
	gateways, brief, now := acc.gateways, t-s.degradedAt <= briefOutage, f.limiter.epoch.Add(time.Duration(t))
	acc.split(1, t)
	// Mirror reports only the bytes stored since this measurement, so Redis needs it to count those stored before.
	if bytes, age, ok := acc.storage.RecentMeasurement(now); ok && acc.active[limitStorage] {
		f.sendMeasurement(s, f.scriptTime(now), age, measurement{bytes, *acc.limits.MaxRetainedBytes, acc.storage.Blocked})
	}
	acc.storage.Mirror(t)
	s.epoch = f.sequence.Add(1)
	s.storage.lost, s.month.lost = false, false

	for i, k := range acc.rates {
		u, b := s.update(i, k), acc.bucket(i, k)
		if b == nil {
			continue
		}
		if b.Refill(t); !brief || b.Level < 0 { // the ceiling passes on a debt
			u.Debit = 0
		}
		// Tokens that the gateway's own bucket has regained are not owed: a cluster below its rate must not end up in debt.
		u.Debit = max(0, min(u.Debit, (b.Capacity-b.Level)/gateways))
		u.Excess = min(u.Excess, b.Excess)
		// The level already reflects the debit, which the script applies after the ceiling.
		u.Ceiling, u.HasCeiling = b.Level+u.Debit, b.Level < b.Capacity
		s.noteKey(k)
	}
	l.restate()
	if s.slots.change != 0 {
		s.slots.reportAt = immediately
	}
	f.sync(l, t)
}

// adjustDebits records the tokens of a request that Redis has not charged, when it is admitted (sign 1) or refunded (sign -1).
func (s *syncState) adjustDebits(a *Admission, sign int64) {
	for i := range limitRates {
		if u := s.update(i, a.key); u != nil {
			u.Debit += sign * a.taken[i]
			u.Excess += sign * a.excess[i]
		}
	}
	s.noteKey(a.key)
}
