package quota

import (
	"hash/maphash"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// account is everything one cluster has used and may still use. Its owner holds the mutex of its ledger.
type account struct {
	limits *plans.Limits // as applied last; its address tells a new plan
	parts  int64         // among how many the plan is shared out: 1, or the fleet while its Redis is away
	modes  [limitCount]plans.Mode
	live   [limitCount]bool // set and not off

	buckets [limitRates]bucket        // of clusterRates
	keys    map[uuid.UUID]*keyAccount // those with limits of their own, by id
	parked  slots
	names   registry
	storage storage
	month   month

	waitlist *waitlist // nil unless a rate has refused lately

	open    int // admissions not yet ended
	bodies  bodyBudget
	touched int64
}

func newAccount(seed maphash.Seed) account { return account{parts: 1, names: registry{seed: seed}} }

// apply makes l count from now on. Balances are kept.
func (acc *account) apply(l *plans.Limits, now int64) {
	old := acc.limits
	if old == nil || acc.touched < now {
		acc.touched = now
	}
	if old == l {
		return
	}
	acc.limits = l
	for i := range acc.modes {
		acc.modes[i] = l.Mode(limitNames[i])
		acc.live[i] = acc.modes[i] != plans.Off && definitions[i].IsSet(l)
	}
	acc.modes[limitLife], acc.live[limitLife] = plans.Enforce, true
	acc.modes[limitRefusals], acc.live[limitRefusals] = plans.Enforce, true

	acc.judgeKeys()

	acc.configure(now)
	if !acc.live[limitQueues] && !acc.live[limitPartitions] {
		acc.names.forget() // what is not counted is not known when a cap comes back
	} else if !acc.live[limitPartitions] {
		acc.names.partitionsKnown = false
	}
	if old != nil && old.Zone != l.Zone {
		acc.month.move()
	}
	if old == nil || !same(old.MaxRetainedBytes, l.MaxRetainedBytes) {
		acc.storage.judge(l.MaxRetainedBytes, true)
	}
}

// configure gives the buckets the plan's rates, or this gateway's part of them.
func (acc *account) configure(now int64) {
	for _, i := range clusterRates {
		if acc.live[i] {
			perSecond, burst := definitions[i].Rate(acc.limits)
			acc.configureBucket(i, &acc.buckets[i], perSecond, burst, now)
		}
	}
}

func (acc *account) configureBucket(i limit, b *bucket, perSecond, burst *float64, now int64) {
	rate, whole := rateAndBurst(perSecond, burst)
	b.configure(acc.part(rate), acc.part(whole), now)
	b.largest = max(b.burst, whole)
	b.forgive(lowestLevel(i, b)) // debt from a larger plan must not outlast it
}

// lowestLevel bounds the debt of a rate's bucket.
func lowestLevel(i limit, b *bucket) int64 {
	if i.ofRequests() {
		return -b.burst
	}
	return b.debtFloor()
}

// bucket returns the bucket of a rate, or nil for a per-key rate that k does not have. k may be nil.
func (acc *account) bucket(i limit, k *keyAccount) *bucket {
	if i.ofKey() {
		return k.bucket(i)
	}
	return &acc.buckets[i]
}

// refund returns an admission's tokens to their buckets.
func (acc *account) refund(a *Admission, now int64) {
	for i := range limitRates {
		if b := acc.bucket(i, a.key); b != nil {
			b.refill(now)
			b.give(a.taken[i])
		}
	}
}

// part is this gateway's part of a rate or burst; some never becomes nothing, since nothing is a block.
func (acc *account) part(whole int64) int64 {
	if whole == 0 {
		return 0
	}
	return max(1, whole/acc.parts)
}

// split shares the plan out among so many gateways, and this one's part of what is left; 1 takes it back, on the guess
// that the others have as much.
func (acc *account) split(parts, now int64) {
	if parts == acc.parts {
		return
	}
	was := acc.parts
	acc.parts = parts
	share := func(b *bucket) {
		b.refill(now)
		b.level = floorDiv(b.level*was, parts)
	}
	for _, i := range clusterRates {
		share(&acc.buckets[i])
	}
	if acc.limits != nil {
		acc.configure(now)
	}
	for _, k := range acc.keys {
		share(&k.requests)
		share(&k.messages)
		acc.configureKey(k, now)
	}
}

// debit charges n delivered to the rate of deliveries, or to that of messages when the plan has none, down to the floor
// of its debt. It returns which of the two, and how much it was charged: nothing when that is not limited.
func (acc *account) debit(n, now int64) (limit, int64) {
	i := limitDelivery
	if acc.limits.DeliveryPerSecond == nil {
		i = limitMessages
	}
	if n == 0 || !acc.live[i] {
		return i, 0
	}
	b := &acc.buckets[i]
	b.refill(now)
	b.debit(n, b.debtFloor())
	if i == limitMessages {
		acc.waitlist.use(messageUsage{Delivered: float64(n)}, now)
	}
	return i, n
}

// floorDiv rounds down, also below zero.
func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// rateAndBurst is a rate of the plan in millionths; an absent burst is twice the rate.
func rateAndBurst(perSecond, burst *float64) (rate, whole int64) {
	if burst == nil {
		return micro(*perSecond), micro(2 * *perSecond)
	}
	return micro(*perSecond), micro(*burst)
}

func same(a, b *int64) bool { return a == b || a != nil && b != nil && *a == *b }

// countsNames reports whether the plan has a cap on queues or partitions.
func (acc *account) countsNames() bool { return acc.live[limitQueues] || acc.live[limitPartitions] }

// refill brings the cluster's buckets up to now.
func (acc *account) refill(now int64) {
	for _, i := range clusterRates {
		acc.buckets[i].refill(now)
	}
}

// idle reports that nothing but the names is worth keeping: buckets full, promises kept, nothing open or counted.
func (acc *account) idle(now time.Time, t int64) bool {
	acc.refill(t)
	for _, k := range acc.keys {
		if !k.idle(t) {
			return false
		}
	}
	for _, i := range clusterRates {
		if !acc.buckets[i].full() {
			return false
		}
	}
	return acc.open == 0 && acc.bodies.full(now)
}

// blank reports that an idle account would be the same if it were made anew; kept says that somebody keeps months.
func (acc *account) blank(now time.Time, kept bool) bool {
	counted := acc.month.own > 0 && now.Unix() < acc.month.end || acc.month.past.own > acc.month.past.saved
	if kept && acc.live[limitMonth] { // the control database has what was counted
		counted = acc.month.unsaved()
	}
	return !counted && (acc.storage.mirrored && acc.storage.untold == 0 || acc.storage.total(1) == 0)
}
