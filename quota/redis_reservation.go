package quota

import (
	"slices"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/redispipe"
)

// Redis counts storage and monthly quotas in two parts: usage, and each gateway's reservation for requests in flight and
// to come. Their sum may not exceed the plan. Gateways report both with their calls.

const (
	// reservationShare sizes an advance reservation: the remaining quota divided by this and by the number of gateways. It
	// is small so that other gateways are refused only a request or two early.
	reservationShare = 64

	// reportEvery is how long usage may stay unreported. It counts as reserved meanwhile, so the delay affects only its
	// timestamp.
	reportEvery = 200 * time.Millisecond
)

// reservation tracks one storage or monthly quota: changes not yet reported to Redis, and capacity reserved in advance.
// Its ledger's mutex guards it.
type reservation struct {
	left     int64 // reserved in advance and unused
	taken    int64 // left at the last renewal
	expires  int64 // on the gate's clock
	hold     int64 // unreported change of the reserved amount
	reported int64 // this gateway's monthly count as last reported
	lost     bool  // Redis has lost the usage, which must be reloaded
}

// holds reports whether the reservation covers n at time t.
func (p *reservation) holds(n, t int64) bool { return p.left >= n && t < p.expires }

// drop releases the unused capacity.
func (p *reservation) drop() {
	p.hold -= p.left
	p.left = 0
}

// expire releases the capacity once it has expired.
func (p *reservation) expire(t int64) {
	if p.left > 0 && t >= p.expires {
		p.drop()
	}
}

// reservationArgs holds the script arguments of a storage or monthly quota.
type reservationArgs struct {
	limited     bool
	key         string
	most        int64
	mode        int // as of a bucket: 0 not asked
	need        int64
	hold, held  int64 // change of the reservation, and its total in case Redis has lost it
	used        int64 // stored since the last call, or all that was counted of the month; below 0: not known
	age         int64 // of the last that was stored, in microseconds
	share, left int64 // divisor for the advance reservation (0: none), and its unused part
	least       int64 // lower bound of retained bytes, after an outage
	block       bool  // the cluster is blocked
}

// keyOr is the key of the limit, or any of its kind when it is not limited.
func (p *reservationArgs) keyOr(any string) string {
	if p.limited {
		return p.key
	}
	return any
}

// lacks reports that a call was to enforce the limit, and that Redis does not know its use.
func (p *reservationArgs) lacks(r *reservationReply) bool {
	return p.mode == modeArg(plans.Enforce) && !r.known
}

// pack appends the arguments of a call.
func (p *reservationArgs) pack(to redispipe.Packed) redispipe.Packed {
	if to.Add(flag(p.limited)); p.limited {
		to.Add(p.most, int64(p.mode), p.need, p.hold, p.held, p.used, p.age, p.share, p.left, p.least, flag(p.block))
	}
	return to
}

// hasLeases reports whether any leased or reserved capacity is left.
func (s *syncState) hasLeases() bool {
	return s.storage.left+s.month.left > 0 || slices.ContainsFunc(leasableRates, func(i limitID) bool { return s.rates[i].Left > 0 })
}

// hasUnreported reports whether Redis lacks some storage or monthly usage.
func (s *syncState) hasUnreported(acc *account) bool {
	return acc.active[limitStorage] && (s.storage.hold != 0 || acc.storage.Unreported > 0) ||
		acc.active[limitMonth] && (s.month.hold != 0 || acc.month.Known && acc.month.Own > s.month.reported)
}

// addReservations adds the storage and monthly quotas to a call, if the plan has them.
func (f *fleet) addReservations(e *scriptCall, l *ledger, s *syncState, now time.Time) {
	acc := &l.acc
	acc.month.Roll(now, acc.limits.Zone)
	s.reportedAt = e.t
	if s.monthOf != acc.month.Month {
		s.monthOf, s.month = acc.month.Month, reservation{}
	}
	share := int64(0)
	if e.leasing && s.decisions.PerSecond >= limit.LeaseFrom {
		share = reservationShare * f.gateways()
	}
	if acc.active[limitStorage] {
		st := &acc.storage
		e.storage = reservationArgs{
			limited: true, key: s.keys.storage, most: min(*acc.limits.MaxRetainedBytes, maxShared), share: share, left: s.storage.left,
			hold: s.storage.hold, held: st.Reserved + s.storage.left, used: st.Unreported, age: (e.t - st.UnreportedAt) / 1000,
			least: st.Least, block: st.PendingBlock,
		}
		s.storage.hold, st.Unreported = 0, 0
	} else {
		s.storage = reservation{}
	}
	if acc.active[limitMonth] {
		m := &acc.month
		e.month = reservationArgs{
			limited: true, key: s.keys.months + m.Month.String(), most: min(*acc.limits.MonthlyMessages, maxShared), share: share,
			left: s.month.left, hold: s.month.hold, held: m.Reserved + s.month.left, used: -1,
		}
		if m.Known {
			e.month.used = m.Own
			s.month.reported = m.Own
		}
		e.monthOf = m.Month
		s.month.hold = 0
	} else {
		s.month = reservation{}
	}
}

// reservationReply is the state of a quota before the call.
type reservationReply struct {
	known   bool
	others  int64 // total usage plus other gateways' reservations
	ours    int64 // of the month: what this gateway has counted, as Redis knows it
	blocked bool
	grant   int64
}

// loadReservations copies the quotas in the reply into the account.
func (e *scriptCall) loadReservations(f *fleet, l *ledger, s *syncState, r *reply) {
	acc := &l.acc
	if e.storage.limited {
		st, was := &acc.storage, acc.storage.Blocked
		if e.storage.least == st.Least && e.storage.block == st.PendingBlock {
			st.Least, st.PendingBlock = 0, false // reported
		}
		if s.storage.lost = !r.storage.known; r.storage.known {
			st.Others, st.Blocked = r.storage.others, r.storage.blocked
			f.gate.logStorageBlock(st, was, l.cluster)
		}
	}
	if e.month.limited && e.monthOf == acc.month.Month {
		if s.month.lost = !r.month.known; r.month.known {
			acc.month.SetTotals(r.month.others, r.month.ours)
		}
	}
}

// applyReservations adds the capacity that the call reserved in advance.
func (e *scriptCall) applyReservations(s *syncState, r *reply) {
	take := func(p *reservation, n int64) {
		p.left += n
		p.taken = p.left
		p.expires = e.t + limit.LeaseLife.Nanoseconds()
	}
	if e.storage.limited && r.storage.grant > 0 {
		take(&s.storage, r.storage.grant)
	}
	if e.month.limited && e.monthOf == s.monthOf && r.month.grant > 0 {
		take(&s.month, r.month.grant)
	}
}

// requeueUsage keeps the stored bytes of a failed call for the next one. Everything else is resent in full after the
// outage.
func (e *scriptCall) requeueUsage(l *ledger) {
	if e.storage.limited && e.storage.used > 0 {
		st := &l.acc.storage
		if st.Mirrored {
			st.Unreported += e.storage.used
		} else {
			st.Store(e.storage.used, e.at)
		}
	}
}

// adjustHeld changes the reservation for a request admitted without Redis (sign 1) or ended (sign -1).
func (s *syncState) adjustHeld(acc *account, a *Admission, sign int64) {
	s.storage.hold += sign * a.bytes
	if a.month == s.monthOf {
		s.month.hold += sign * a.counted
	}
}
