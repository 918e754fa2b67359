package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
)

// Redis counts storage and monthly quotas in two parts: usage, and each gateway's reservation. A reservation covers the requests
// in flight, and an advance for requests to come. The sum may not exceed the plan. Gateways report both with their calls.

const (
	// advanceDivisor sizes an advance: the remaining quota divided by this and by the number of gateways. Advances are small so
	// that other gateways are refused only a request or two early.
	advanceDivisor = 64

	// reportEvery is how long usage may stay unreported. It counts as reserved meanwhile, so the delay affects only its
	// timestamp.
	reportEvery = 200 * time.Millisecond
)

// reservation is this gateway's reservation of one storage or monthly quota. Its ledger's mutex guards it.
type reservation struct {
	advance     int64 // unspent
	fullAdvance int64 // advance after its last top-up
	expires     int64 // of the advance, on the limiter's clock
	change      int64 // of the reserved amount, not yet reported
	reported    int64 // this gateway's monthly usage as last reported
	lost        bool  // Redis has lost the usage, which must be reloaded
}

// holds reports whether the advance covers n at time t.
func (r *reservation) holds(n, t int64) bool { return r.advance >= n && t < r.expires }

// expire releases the advance once it has expired.
func (r *reservation) expire(t int64) {
	if r.advance > 0 && t >= r.expires {
		r.change -= r.advance
		r.advance = 0
	}
}

// addAdvance adds what Redis has granted to a call made at time t.
func (r *reservation) addAdvance(granted, t int64) {
	if granted > 0 {
		r.advance += granted
		r.fullAdvance, r.expires = r.advance, t+limit.LeaseLife.Nanoseconds()
	}
}

// returnAdvance makes a call release the advance.
func (r *reservation) returnAdvance(q *decide.Quota) {
	q.ReservedChange -= r.advance
	q.Reserved -= r.advance
	q.AdvanceLeft, q.AdvanceDivisor, r.advance = 0, 0, 0
}

// hasUnreported reports whether Redis lacks some storage or monthly usage.
func (s *syncState) hasUnreported(acc *account) bool {
	return acc.active[limitStorage] && (s.storage.change != 0 || acc.storage.Unreported > 0) ||
		acc.active[limitMonth] && (s.month.change != 0 || acc.month.Known && acc.month.Own > s.month.reported)
}

// adjustReserved changes the reservations for a request admitted without Redis (sign 1) or ended (sign -1).
func (s *syncState) adjustReserved(a *Admission, sign int64) {
	s.storage.change += sign * a.storageBytes
	if a.month == s.monthOf {
		s.month.change += sign * a.monthMessages
	}
}

// addQuotas adds the storage and monthly quotas, if the plan has them, and takes their unreported changes.
func (call *scriptCall) addQuotas(l *ledger) {
	acc, s := &l.acc, l.sync
	acc.month.Roll(call.now, acc.limits.Zone)
	if s.monthOf != acc.month.Month {
		s.monthOf, s.month = acc.month.Month, reservation{}
	}
	s.reportedAt, call.monthOf = call.t, s.monthOf

	if storage := &acc.storage; acc.active[limitStorage] {
		call.Storage = call.newQuota(s, &s.storage, *acc.limits.MaxRetainedBytes, storage.Reserved)
		call.Storage.StoredBytes, call.Storage.StoredAge = storage.Unreported, time.Duration(call.t-storage.UnreportedAt).Microseconds()
		call.Storage.MinUsage, call.Storage.Block = storage.Least, storage.PendingBlock
		storage.Unreported = 0
	} else {
		s.storage = reservation{}
	}
	if month := &acc.month; acc.active[limitMonth] {
		call.Month = call.newQuota(s, &s.month, *acc.limits.MonthlyMessages, month.Reserved)
		if month.Known {
			call.Month.OwnUsage, s.month.reported = month.Own, month.Own
		}
	} else {
		s.month = reservation{}
	}
}

// newQuota returns the fields that both quotas have, and takes the unreported change of r.
func (call *scriptCall) newQuota(s *syncState, r *reservation, planLimit, inFlight int64) decide.Quota {
	q := decide.Quota{
		Limit: min(planLimit, decide.MaxAmount),
		Epoch: s.epoch, ReservedChange: r.change, Reserved: inFlight + r.advance, AdvanceLeft: r.advance,
	}
	if call.leasing && s.wantsLeases() {
		q.AdvanceDivisor = advanceDivisor * call.Gateways
	}
	r.change = 0
	return q
}

// mirrorQuotas copies the quotas in the reply into the account.
func (f *fleet) mirrorQuotas(l *ledger, call *scriptCall) {
	acc, s := &l.acc, l.sync
	if r := &call.reply.Storage; call.Storage.Limited() {
		storage, wasBlocked := &acc.storage, acc.storage.Blocked
		if call.Storage.MinUsage == storage.Least && call.Storage.Block == storage.PendingBlock {
			storage.Least, storage.PendingBlock = 0, false // reported
		}
		if s.storage.lost = !r.Known; r.Known {
			storage.Others, storage.Blocked = r.Taken, r.Blocked
			f.limiter.logStorageBlock(storage, wasBlocked, l.cluster)
		}
	}
	if r := &call.reply.Month; call.Month.Limited() && call.monthOf == acc.month.Month {
		if s.month.lost = !r.Known; r.Known {
			acc.month.SetTotals(r.Taken, r.OwnUsage)
		}
	}
}

// lacksUsage reports, for each quota, whether the call was to enforce it although Redis does not know its usage.
func (call *scriptCall) lacksUsage() (month, storage bool) {
	return call.Month.Mode == decide.Enforce && !call.reply.Month.Known, call.Storage.Mode == decide.Enforce && !call.reply.Storage.Known
}
