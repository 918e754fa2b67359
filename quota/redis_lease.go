package quota

import (
	"strings"
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
)

// A lease is a part of a limit that Redis has set aside for this gateway: tokens of a rate, poll slots, bytes of storage or
// messages of the month. A request whose limits are all covered by leases is decided from memory.
//
//  1. Every call to Redis renews the leases of the limits that it carries (lease.renew). It reports what was spent, and asks
//     for a multiple of the recent demand. Redis grants that only far from the limit.
//  2. Requests spend the lease (lease.spend). When it runs low or gets old, a background call renews it.
//  3. If a limit becomes scarce, or a request does not fit beside its leases, Redis recalls them (ledger.recall). The request
//     waits until they are back, and is decided again.
//  4. A lease that is neither renewed nor returned expires, first for the gateway and then for Redis.
//
// internal/decide/leases.lua is the other side, and redis_recall.go receives the recalls.

// leaseTerms are the times and sizes of leases.
type leaseTerms struct {
	period time.Duration // between renewals; demand is measured over it too
	life   time.Duration // for which the gateway may spend a lease after asking for it
	ttl    time.Duration // for which Redis keeps it; longer than life, so that nothing is spent twice
	size   float64       // of a lease, in periods of demand
	slots  int64         // the most poll slots in a lease
}

var (
	longLeases = &leaseTerms{period: 9 * time.Second, life: 12 * time.Second, ttl: decide.MaxLeaseTTL, size: 4, slots: 64}

	// shortLeases apply while recalls do not work. They are too small to be missed for long.
	shortLeases = &leaseTerms{period: 200 * time.Millisecond, life: time.Second, ttl: 2 * time.Second, size: 0.25}

	noLeases = &leaseTerms{period: longLeases.period}
)

const (
	// leaseFrom is the number of a cluster's decisions per period above which leases save more calls than they cost.
	leaseFrom = 4

	// All gateways together lease half of a bucket or of the poll slots, and 1/64 of the remaining storage or month. Those two
	// stay reserved for a minute after a gateway dies. A small bucket is leased whole, or it would need a renewal every few requests.
	rateDivisor, slotsDivisor, usageDivisor = 2, 2, 64
	smallBucket                             = 32 * limit.Token
)

// lease is this gateway's lease of one limit. Its ledger's mutex guards it. Times are on the limiter's clock.
type lease struct {
	held     bool      // Redis has it on record
	left     int64     // unspent
	size     int64     // left after the last renewal
	plan     leasePlan // under which it was granted
	expires  int64
	renewAt  int64
	recalled bool
	renewal  int64  // the sequence number of the call that is renewing it; 0 if there is none
	redisKey string // names the limit in a recall

	spends limit.Timeline // of a rate, since the last renewal
	demand recentSum
}

// leasePlan is what a lease depends on. If any of it changes, the lease is void and must be returned.
type leasePlan struct {
	terms  *leaseTerms
	limit  int64 // the burst or the quota
	detail int64 // the rate or the month
}

// covers reports whether the lease can pay n at time t.
func (l *lease) covers(n int64, plan leasePlan, t int64) bool {
	return l.held && !l.recalled && l.plan == plan && t < l.expires && l.left >= n
}

// spend takes n, which the lease must cover. The lease becomes due when an eighth is left, or too little for a similar request.
func (l *lease) spend(i limitID, n, t int64) {
	l.left -= n
	if l.left < max(l.size/8, n) {
		l.renewAt = immediately
	}
	if i < limitRates {
		l.spends.Add(n, t)
	}
}

// dueAt returns when the lease needs a call to Redis.
func (l *lease) dueAt() int64 {
	switch {
	case !l.held || l.renewal != 0:
		return never
	case l.recalled:
		return immediately
	}
	return l.renewAt
}

// renew returns a lease's part of a call, which is empty if the gateway neither has nor wants the lease, or is already renewing it.
// most bounds its size. The call's request needs amount of the limit, so that much is handed back for Redis to take.
func (l *lease) renew(call *scriptCall, redisKey string, plan leasePlan, most, amount int64) decide.Lease {
	var wanted int64
	if call.wantsLeases {
		wanted = int64(min(plan.terms.size*l.demand.at(call.t, plan.terms.period), float64(most)))
	}
	if l.renewal != 0 || !l.held && wanted == 0 {
		return decide.Lease{}
	}
	part := decide.Lease{Sequence: call.sequence, Left: l.left, Wanted: wanted, Spends: l.spends.Take(call.t)}
	if l.covers(amount, plan, call.t) {
		part.Keep = min(l.left-amount, wanted)
	}
	l.held, l.left, l.recalled = part.Keep > 0, part.Keep, false
	l.plan, l.renewal, l.redisKey = plan, call.sequence, redisKey
	return part
}

// renewed applies the reply to a call, if that call renewed the lease.
func (l *lease) renewed(call *scriptCall, reply decide.LeaseReply) {
	if l.renewal != call.sequence {
		return
	}
	l.left += reply.Granted
	l.size, l.renewal = l.left, 0
	l.held = l.held || reply.Granted > 0
	l.recalled = l.recalled || reply.Recalled
	l.expires, l.renewAt = call.t+l.plan.terms.life.Nanoseconds(), call.t+l.plan.terms.period.Nanoseconds()
}

// failed handles a renewal with an unknown outcome. Redis may have granted something, so another call must follow.
func (l *lease) failed(call *scriptCall) {
	if l.renewal == call.sequence {
		l.renewal, l.held, l.recalled = 0, true, true
	}
}

// mostTokens returns the largest lease of a bucket.
func mostTokens(burst, gateways int64) int64 {
	most := max(burst/rateDivisor, min(burst, smallBucket)) / gateways
	return most - most%limit.Token
}

// mostSlots returns the largest lease of poll slots.
func mostSlots(plan leasePlan, gateways int64) int64 {
	return min(plan.terms.slots, plan.limit/(slotsDivisor*gateways))
}

// leaseOf returns the lease of one of sharedLimits, and what it must have been granted under. The limit must be in force.
func (f *fleet) leaseOf(l *ledger, i limitID, k *keyAccount) (*lease, leasePlan) {
	acc, s, terms := &l.acc, l.sync, f.terms.Load()
	switch i {
	case limitParked:
		return &s.slots.lease, leasePlan{terms, *acc.limits.MaxParkedPops, 0}
	case limitStorage:
		return &s.storage.lease, leasePlan{terms, *acc.limits.MaxRetainedBytes, 0}
	case limitMonth:
		return &s.month.lease, leasePlan{terms, *acc.limits.MonthlyMessages, int64(acc.month.Month)}
	}
	b := acc.bucket(i, k)
	return &s.update(i, k).lease, leasePlan{terms, b.Burst, b.Rate}
}

// leasesCover reports whether leases can pay for all of a locked ledger's current request.
func (f *fleet) leasesCover(l *ledger, checks *redisChecks) bool {
	d := &l.decision
	if len(checks.pairs) > 0 || d.req.repays != 0 || d.req.Overdue { // names and the excess need the fleet's current state
		return false
	}
	if d.reserved != [limitRates]int64{} { // so do tokens that are reserved for retries
		return false
	}
	for _, i := range sharedLimits {
		if !checks.shared[i] {
			continue
		}
		if lease, plan := f.leaseOf(l, i, d.key); !lease.covers(checks.amounts[i], plan, d.t) {
			return false
		}
	}
	return true
}

// spendLeases charges an admission to the leases that cover it.
func (f *fleet) spendLeases(l *ledger, checks *redisChecks, a *Admission, t int64) {
	a.inRedis, a.leased = true, true
	due := a.slots > 0 // a parked poll must schedule the renewal of its slot; leases are scheduled already
	for _, i := range sharedLimits {
		if !checks.shared[i] || i == limitDelivery { // deliveries are paid when their number is known
			continue
		}
		lease, _ := f.leaseOf(l, i, a.key)
		lease.spend(i, checks.amounts[i], t)
		due = due || lease.renewAt == immediately
	}
	l.sync.noteKey(a.key)
	if due {
		f.sync(l, t)
	}
}

// spendAfterwards charges deliveries to the lease of a cluster's limit, and reports whether it covered them.
func (f *fleet) spendAfterwards(l *ledger, i limitID, n, t int64) bool {
	lease, plan := f.leaseOf(l, i, nil)
	lease.demand.add(n, t, plan.terms.period)
	covered := lease.covers(n, plan, t)
	if covered {
		lease.spend(i, n, t)
	}
	return covered
}

// keepSlot puts the slot of a poll that has ended into the lease, and reports whether the lease had room for it.
func (f *fleet) keepSlot(l *ledger, t int64) bool {
	lease, plan := f.leaseOf(l, limitParked, nil)
	kept := lease.covers(0, plan, t) && lease.left < mostSlots(plan, f.gateways())
	if kept {
		lease.left++
	}
	return kept
}

// recordDemand counts a locked ledger's current request towards the size of later leases.
func (f *fleet) recordDemand(l *ledger, checks *redisChecks) {
	d, period := &l.decision, f.terms.Load().period
	l.sync.decisions.add(1, d.t, period)
	for _, i := range sharedLimits {
		if checks.shared[i] {
			lease, _ := f.leaseOf(l, i, d.key)
			lease.demand.add(max(1, checks.amounts[i]), d.t, period)
		}
	}
}

// recall marks a locked ledger's leases for return: those whose Redis key has a prefix. If a call is renewing one, whatever that
// call brings is returned too.
func (l *ledger) recall(prefix string) {
	s := l.sync
	mark := func(lease *lease) {
		if (lease.held || lease.renewal != 0) && strings.HasPrefix(lease.redisKey, prefix) {
			lease.recalled = true
		}
	}
	for _, r := range [...]*reservation{&s.slots, &s.storage, &s.month} {
		mark(&r.lease)
	}
	for i, k := range l.acc.rates {
		mark(&s.update(i, k).lease)
		s.noteKey(k)
	}
}

// recentSum approximates the sum of the amounts that were added during the last period. It is zero after a period without any.
type recentSum struct {
	sum   float64
	added int64
}

func (r *recentSum) at(t int64, period time.Duration) float64 {
	return r.sum * min(1, max(0, 1-float64(t-r.added)/float64(period)))
}

func (r *recentSum) add(n, t int64, period time.Duration) {
	r.sum, r.added = r.at(t, period)+float64(n), t
}
