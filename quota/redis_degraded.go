package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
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
	for _, i := range clusterRates {
		s.rates[i].degrade()
	}
	for _, k := range acc.keys {
		k.requestsUpdate.degrade()
		k.messagesUpdate.degrade()
	}
	acc.storage.Detach(f.limiter.epoch.Add(time.Duration(t)))
	acc.month.Anchor = acc.month.Own + acc.month.Reserved
	acc.otherPolls = otherPolls{}
}

// degrade drops the changes that are not debts.
func (u *bucketUpdate) degrade() {
	*u = bucketUpdate{Update: decide.Update{Debit: u.Debit, Excess: u.Excess}, lease: u.lease}
}

// resume makes the account mirror Redis again, and reports what it has spent in the meantime.
func (f *fleet) resume(l *ledger, t int64) {
	acc, s := &l.acc, l.sync
	gateways, brief, now := acc.gateways, t-s.degradedAt <= briefOutage, f.limiter.epoch.Add(time.Duration(t))
	acc.split(1, t)
	// Mirror reports only the bytes stored since this measurement, so Redis needs it to count those stored before.
	if bytes, age, ok := acc.storage.RecentMeasurement(now); ok && acc.active[limitStorage] {
		f.sendMeasurement(s, f.scriptTime(now), age, bytes, *acc.limits.MaxRetainedBytes)
	}
	acc.storage.Mirror(t)
	s.epoch = f.sequence.Add(1)
	s.storage.lost, s.month.lost = false, false

	report := func(u *bucketUpdate, b *limit.Bucket) {
		if b.Refill(t); !brief || b.Level < 0 { // the ceiling passes on a debt
			u.Debit = 0
		}
		// Tokens that the gateway's own bucket has regained are not owed: a cluster below its rate must not end up in debt.
		u.Debit = max(0, min(u.Debit, (b.Capacity-b.Level)/gateways))
		u.Excess = min(u.Excess, b.Excess)
		// The level already reflects the debit, which the script applies after the ceiling.
		u.Ceiling, u.HasCeiling = b.Level+u.Debit, b.Level < b.Capacity
	}
	for _, i := range clusterRates {
		report(&s.rates[i], &acc.buckets[i])
	}
	for _, k := range acc.keys {
		report(&k.requestsUpdate, &k.requests)
		report(&k.messagesUpdate, &k.messages)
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
