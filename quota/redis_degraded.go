package quota

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/quota/internal/limit"
)

// This file takes a locked ledger into and out of degraded mode.

// briefOutage is the longest outage whose spending is debited in Redis afterwards. It must end before the other gateways miss a
// heartbeat and withhold tokens, or the cluster would pay twice.
const briefOutage = int64(beatEvery)

// degrade leaves the account with its 1/N share of the last known levels, plus its leases.
func (f *fleet) degrade(l *ledger, t int64) {
	acc, s := &l.acc, l.sync
	s.degradedAt = t
	acc.split(f.gateways(), t)
	for _, i := range clusterRates {
		s.rates[i].degrade(&acc.buckets[i])
	}
	for _, k := range acc.keys {
		k.requestsUpdate.degrade(&k.requests)
		k.messagesUpdate.degrade(&k.messages)
		k.fresh = false
	}
	acc.storage.Detach(f.limiter.epoch.Add(time.Duration(t)))
	acc.month.Anchor = acc.month.Own + acc.month.Reserved
	s.storage, s.month = reservation{}, reservation{}
	s.flushing, s.leasing, s.slotsOff = false, false, 0
}

// degrade moves the lease into b. Redis has already charged those tokens, so they offset the debit.
func (u *bucketUpdate) degrade(b *limit.Bucket) {
	b.Refund(u.Left)
	debit, excess := u.Debit-u.Left, u.Excess
	u.reset()
	u.Debit, u.Excess = debit, excess
}

// resume makes the account mirror Redis again, and reports what it has spent in the meantime.
func (f *fleet) resume(l *ledger, id uuid.UUID, t int64) {
	acc, s := &l.acc, l.sync
	gateways, brief, now := acc.gateways, t-s.degradedAt <= briefOutage, f.limiter.epoch.Add(time.Duration(t))
	acc.split(1, t)
	// Mirror reports only the bytes stored since this measurement, so Redis needs it to count those stored before.
	if bytes, age, ok := acc.storage.RecentMeasurement(now); ok && acc.active[limitStorage] {
		f.sendMeasurement(s, f.scriptTime(now), age, bytes, *acc.limits.MaxRetainedBytes)
	}
	acc.storage.Mirror(t)
	s.epoch = f.epochs.Add(1)

	report := func(u *bucketUpdate, b *limit.Bucket) {
		if b.Refill(t); !brief || b.Level < 0 { // the ceiling passes on a debt
			u.Debit = 0
		}
		// Tokens that the gateway's own bucket has regained are not owed: a cluster below its rate must not end up in debt.
		u.Debit = max(0, min(u.Debit, (b.Capacity-b.Level)/gateways))
		u.Excess = min(u.Excess, b.Excess)
		// The level already reflects the debit, which the script applies after the ceiling.
		u.Ceiling, u.HasCeiling = b.Level+u.Debit, b.Configured
	}
	for _, i := range clusterRates {
		report(&s.rates[i], &acc.buckets[i])
	}
	for _, k := range acc.keys {
		report(&k.requestsUpdate, &k.requests)
		report(&k.messagesUpdate, &k.messages)
		if k.requestsUpdate.due() || k.messagesUpdate.due() {
			f.flushKey(l, s, k, now)
		}
	}
	if s.due() {
		f.flush(l, s, id, now)
	}
}

// adjustDebits records the tokens of a request that Redis has not charged, when it is admitted (sign 1) or refunded (sign -1).
func (s *syncState) adjustDebits(a *Admission, sign int64) {
	for _, i := range clusterRates {
		s.rates[i].Debit += sign * a.taken[i]
		s.rates[i].Excess += sign * a.excess[i]
	}
	if k := a.key; k != nil {
		k.requestsUpdate.Debit += sign * a.taken[limitKeyRequests]
		k.requestsUpdate.Excess += sign * a.excess[limitKeyRequests]
		k.messagesUpdate.Debit += sign * a.taken[limitKeyMessages]
		k.messagesUpdate.Excess += sign * a.excess[limitKeyMessages]
	}
}
