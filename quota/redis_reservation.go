package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/redispipe"
)

// Redis counts poll slots, storage and the monthly quota in two parts: usage, and each gateway's reservation. A reservation covers
// the requests in flight and the lease. The sum may not exceed the plan. Gateways report both with their calls.

const (
	// slotsPeriod is how often the slots of parked polls are renewed. Redis drops them after decide.MaxLeaseTTL.
	slotsPeriod = 12 * time.Second

	// reportAfter is how long usage outside a lease may stay unreported. It counts as reserved meanwhile, so the delay affects only
	// its timestamp.
	reportAfter = 200 * time.Millisecond
)

// reservation is this gateway's reservation of one of those limits. Its ledger's mutex guards it.
type reservation struct {
	lease    lease
	change   int64 // of the reserved amount, not yet reported
	reportAt int64 // when Redis needs a report, on the limiter's clock
	lost     bool  // Redis has lost the usage, which must be reloaded
}

// reportSoon is called when a request has changed the usage. If a lease paid for the request, the lease's renewal or recall reports
// that.
func (r *reservation) reportSoon(leased bool, t int64) {
	if !leased || !r.lease.held {
		r.reportAt = earlier(r.reportAt, t+reportAfter.Nanoseconds())
	}
}

// adjustReserved changes the reservations for a request admitted without Redis (sign 1) or ended (sign -1).
func (s *syncState) adjustReserved(a *Admission, sign int64) {
	s.slots.change += sign * a.slots
	s.storage.change += sign * a.storageBytes
	if a.month == s.monthOf {
		s.month.change += sign * a.monthMessages
	}
}

// nextSlotRenewal rounds down to a second, so that clusters share their round trips.
func nextSlotRenewal(t int64) int64 { return t - t%limit.Second + slotsPeriod.Nanoseconds() }

// renewSlots renews the slots of a locked ledger's parked polls if they are due, and returns when they are due next. If Redis has
// another number, the reservation is reported again.
func (f *fleet) renewSlots(l *ledger, t int64) (dueAt int64) {
	s := l.sync
	if len(l.acc.parked) == 0 || !l.acc.active[limitParked] {
		return never
	}
	if s.renewSlotsAt != never && t < s.renewSlotsAt {
		return s.renewSlotsAt
	}
	s.renewSlotsAt = nextSlotRenewal(t)
	f.pipe.Flush(s.keys.lane, &redispipe.Call{
		Script: redispipe.Slots, Keys: []string{s.keys.SlotHolders, s.keys.OwnSlots, s.keys.Slots},
		Args: []any{f.scriptTime(f.limiter.epoch.Add(time.Duration(t))), f.name, decide.MaxLeaseTTL.Microseconds()},
		Then: func(x *redispipe.Call) {
			l.mu.Lock()
			defer l.mu.Unlock()
			if x.Err == nil && x.Numbers[0] != int64(len(l.acc.parked))+s.slots.lease.left {
				s.slots.reportAt = immediately
				f.sync(l, t)
			}
		},
	})
	return s.renewSlotsAt
}

// addQuotas adds the reservations that the call needs, and takes their unreported changes.
func (f *fleet) addQuotas(call *scriptCall, l *ledger) {
	acc, s := &l.acc, l.sync
	if s.monthOf != acc.month.Month {
		s.monthOf, s.month, s.monthSaved = acc.month.Month, reservation{lease: lease{demand: s.month.lease.demand}}, 0
	}
	call.monthOf = s.monthOf
	needs := func(i limitID, r *reservation, always bool) bool {
		if !acc.active[i] {
			*r = reservation{}
		}
		due := r.reportAt != never && r.reportAt <= call.t || r.lease.held && call.background
		return acc.active[i] && (always || due || call.checks.shared[i])
	}

	if needs(limitParked, &s.slots, call.Predecessor != 0) {
		call.Slots = f.newQuota(call, l, limitParked, &s.slots, s.keys.Slots, int64(len(acc.parked)))
		call.Slots.UntilFree = (24 * time.Hour).Microseconds()
		if deadline, ok := acc.parked.earliest(); ok {
			call.Slots.UntilFree = time.Duration(max(0, deadline-call.t)).Microseconds()
		}
	}
	// A gateway that stored nothing during an outage has only Redis's earlier figure, which may be long out of date.
	storage := &acc.storage
	storedInOutage := storage.Least > 0 && storage.Unreported > 0
	if needs(limitStorage, &s.storage, s.storage.change != 0 || storedInOutage) {
		call.Storage = f.newQuota(call, l, limitStorage, &s.storage, s.keys.Storage, storage.Reserved)
		call.storedBytes, call.Storage.Stored = storage.Unreported, storage.Stored.Take(call.t)
		call.Storage.MinUsage, call.Storage.Block = storage.Least, storage.PendingBlock
		storage.Unreported = 0
	}
	if month := &acc.month; needs(limitMonth, &s.month, s.month.change != 0) {
		call.Month = f.newQuota(call, l, limitMonth, &s.month, s.keys.Month+s.monthOf.String(), month.Reserved)
		if month.Known {
			call.Month.OwnUsage, call.Month.MinUsage = month.Own, s.monthSaved
		}
	}
}

// newQuota returns the fields that all three have, and takes the unreported change of r.
func (f *fleet) newQuota(call *scriptCall, l *ledger, i limitID, r *reservation, redisKey string, inFlight int64) decide.Quota {
	_, plan := f.leaseOf(l, i, nil)
	q := decide.Quota{Limit: min(plan.limit, decide.MaxAmount), Epoch: l.sync.epoch, LeaseDivisor: usageDivisor * call.Gateways}
	most := q.Limit
	if i == limitParked {
		most, q.LeaseDivisor = mostSlots(plan, call.Gateways), slotsDivisor*call.Gateways
	}
	if call.checks.shared[i] {
		q.Amount = min(call.checks.amounts[i], decide.MaxAmount)
	}
	q.Lease = r.lease.renew(call, redisKey, plan, most, q.Amount)
	q.ReservedChange = r.change - (q.Lease.Left - q.Lease.Keep)
	q.Reserved = inFlight + r.lease.left
	r.change, r.reportAt = 0, never
	return q
}

// mirrorQuotas copies the quotas in the reply into the account.
func (f *fleet) mirrorQuotas(l *ledger, call *scriptCall) {
	acc, s := &l.acc, l.sync
	if r := &call.reply.Slots; call.Slots.Limited() {
		acc.otherPolls = otherPolls{count: r.Taken, deadline: call.t + r.UntilFree*int64(time.Microsecond)}
		f.stats.drift.Set(float64(r.Drift))
		if r.Drift != 0 {
			f.stats.repairs.Inc()
		}
	}
	if r := &call.reply.Storage; call.Storage.Limited() {
		storage, wasBlocked := &acc.storage, acc.storage.Blocked
		if call.Storage.MinUsage == storage.Least && call.Storage.Block == storage.PendingBlock {
			storage.Least, storage.PendingBlock = 0, false // reported
		}
		if s.storage.lost = !r.Known; r.Known {
			storage.Others, storage.Blocked = r.Taken, r.Blocked
			f.limiter.logStorageBlock(storage, wasBlocked, l.cluster)
		} else if r.Over { // the refusal says how much fits
			storage.Others = max(storage.Others, r.Taken)
		}
	}
	if r := &call.reply.Month; call.Month.Limited() && call.monthOf == acc.month.Month {
		if s.month.lost = !r.Known; r.Known {
			acc.month.SetTotals(r.Taken, r.OwnUsage)
		}
	}
}
