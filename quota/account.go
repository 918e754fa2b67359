package quota

import (
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/wire"
)

// account holds one cluster's balances: what it has used and may still use. Its ledger's mutex guards it.
type account struct {
	limits   *plans.Limits // the plan in force; a new plan has a new address
	gateways int64         // that split the plan; 1 while Redis decides
	modes    [limitCount]plans.Mode
	active   [limitCount]bool // set and not off

	buckets    [limitRates]limit.Bucket  // of clusterRates
	keys       map[uuid.UUID]*keyAccount // API keys with limits of their own
	parked     slots
	otherPolls otherPolls
	names      limit.Registry
	uncounted  idlePartitions
	storage    limit.Storage
	month      limit.Month

	waitlist *waitlist.List // nil unless a rate has refused lately
	raisedAt int64          // when a rate last rose, on the limiter's clock

	open     int // admissions not yet ended
	refusals fair.RefusalBudget
	touched  int64 // time of the last request, on the limiter's clock
}

// apply puts a plan in force. Balances are kept.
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
		acc.modes[i] = l.Mode(specs[i].name)
		acc.active[i] = acc.modes[i] != plans.Off && specs[i].plan.IsSet(l)
	}
	acc.modes[limitLifecycle], acc.active[limitLifecycle] = plans.Enforce, true
	acc.modes[limitRefusals], acc.active[limitRefusals] = plans.Enforce, true

	acc.updateKeyRates()

	for i, k := range acc.rates {
		acc.configure(i, k, now)
	}
	if !acc.active[limitQueues] && !acc.active[limitPartitions] {
		acc.names.Forget() // they would be outdated if a limit were set again
	} else if !acc.active[limitPartitions] {
		acc.names.PartitionsKnown = false
	}
	if old != nil && old.Zone != l.Zone {
		acc.month.ZoneChanged()
	}
	if old != nil && !same(old.MonthlyMessages, l.MonthlyMessages) {
		acc.month.Warned = 0
	}
	acc.storage.UpdateBlock(l.MaxRetainedBytes, false)
}

// rates yields every rate of the cluster, with a nil key, and then every rate of each key.
func (acc *account) rates(yield func(limitID, *keyAccount) bool) {
	for _, i := range clusterRates {
		if !yield(i, nil) {
			return
		}
	}
	for _, k := range acc.keys {
		for _, i := range keyRates {
			if !yield(i, k) {
				return
			}
		}
	}
}

// configure gives a bucket its rate, or this gateway's share of it. Its balance is kept.
func (acc *account) configure(i limitID, k *keyAccount, now int64) {
	b := acc.bucket(i, k)
	if b == nil || k == nil && !acc.active[i] {
		return
	}
	perSecond, burst := acc.rate(i, k)
	rate, whole := limit.Micro(perSecond), limit.Micro(burst)
	if b.Configured && acc.perGateway(rate) > b.Rate {
		acc.raisedAt = now
		acc.waitlist.DropRetries() // their times were computed at the lower rate
	}
	oldRate, oldBurst := b.Rate, b.Burst
	b.Configure(acc.perGateway(rate), acc.perGateway(whole), now)
	b.Largest = max(b.Burst, whole)
	if b.Rate != oldRate || b.Burst != oldBurst {
		b.Level = max(b.Level, lowestLevel(i, b)) // debt from a larger plan must not outlast it
	}
	b.SetShareKind(acc.shareKind(i))
}

// lowestLevel bounds the debt of a rate's bucket.
func lowestLevel(i limitID, b *limit.Bucket) int64 {
	if i.countsRequests() {
		return -b.Burst
	}
	return b.DebtFloor()
}

// bucket returns the bucket of a rate, or nil for a per-key rate that k does not have. k may be nil.
func (acc *account) bucket(i limitID, k *keyAccount) *limit.Bucket {
	if !i.perKey() {
		return &acc.buckets[i]
	}
	if k == nil {
		return nil
	}
	if perSecond, _ := i.definition().Rate(k.limits); perSecond == nil {
		return nil
	}
	return &k.buckets[i/2]
}

// rate returns the whole rate and burst of a rate that is set, not this gateway's 1/N share.
func (acc *account) rate(i limitID, k *keyAccount) (perSecond, burst float64) {
	limits := acc.limits
	if i.perKey() {
		limits = k.limits
	}
	r, b := i.definition().Rate(limits)
	return *r, i.definition().EffectiveBurst(*r, b, acc.limits)
}

// refund returns an admission's tokens to their buckets.
func (acc *account) refund(a *Admission, now int64) {
	for i := range limitRates {
		if b := acc.bucket(i, a.key); b != nil {
			b.Refill(now)
			b.Refund(a.taken[i])
			b.Excess = max(0, b.Excess-a.excess[i])
		}
	}
}

// perGateway returns this gateway's 1/N share of a rate or burst. It never rounds to zero, which would block.
func (acc *account) perGateway(whole int64) int64 {
	if whole == 0 {
		return 0
	}
	return max(1, whole/acc.gateways)
}

// shareText is the end of the message of a refusal by that share.
func (acc *account) shareText() string {
	return "; it enforces 1/" + strconv.FormatInt(acc.gateways, 10) + wire.GatewayShare
}

// split reduces rates and levels to a 1/n share. Going back to 1 assumes that the other gateways have the same
// levels.
func (acc *account) split(n, now int64) {
	if n == acc.gateways {
		return
	}
	was := acc.gateways
	acc.gateways = n
	for i, k := range acc.rates {
		if b := acc.bucket(i, k); b != nil {
			b.Refill(now)
			b.Level, b.Share.Level = floorDiv(b.Level*was, n), floorDiv(b.Share.Level*was, n)
		}
		acc.configure(i, k, now)
	}
}

// debit charges n deliveries to the delivery rate, or to the message rate if the plan has none. It returns the rate and
// the amount charged, which is zero for an unlimited rate.
func (acc *account) debit(n, now int64) (limitID, int64) {
	i := limitDelivery
	if acc.limits.DeliveryPerSecond == nil {
		i = limitMessages
	}
	if n == 0 || !acc.active[i] {
		return i, 0
	}
	b := &acc.buckets[i]
	b.Refill(now)
	b.Debit(n, b.DebtFloor())
	if i == limitMessages {
		acc.waitlist.Use(waitlist.Usage{Delivered: float64(n)}, now)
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

func same[T comparable](a, b *T) bool { return a == b || a != nil && b != nil && *a == *b }

// idle reports whether all buckets are full, no backlog remains and no admission is open.
func (acc *account) idle(now time.Time, t int64) bool {
	for i, k := range acc.rates {
		if b := acc.bucket(i, k); b != nil {
			b.Refill(t)
			if !b.Full() {
				return false
			}
		}
	}
	return acc.open == 0 && !acc.refusals.InDebt(now)
}

// blank reports whether an idle account equals a new one. kept says that monthly usage is saved in the database.
func (acc *account) blank(now time.Time, kept bool) bool {
	counted := acc.month.Own > 0 && now.Unix() < acc.month.End || acc.month.Past.Own > acc.month.Past.Saved
	if kept && acc.active[limitMonth] { // the control database has what was counted
		counted = acc.month.Unsaved()
	}
	return !counted && (acc.storage.Mirrored && acc.storage.Unreported == 0 || acc.storage.Total(1) == 0)
}
