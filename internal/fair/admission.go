package fair

import (
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A queue is overloaded once its average wait has been slowWait or more for slowPeriod. A single stall is no overload.
	slowWait   = 500 * time.Millisecond
	slowPeriod = time.Second
	// targetWait is how much work an overloaded queue holds, at its drain rate.
	targetWait = 1500 * time.Millisecond
	// maxCommitLatency bounds the latency that is not counted as queueing.
	maxCommitLatency = 4 * time.Second
	// maxRetryAfter leaves the SDKs several attempts within their 30 seconds.
	maxRetryAfter = 10 * time.Second
)

// Admission refuses work that would wait too long in a fair queue. It learns the queue's drain rate from Begin and End, so it
// needs no configured capacity. Use NewAdmission. Safe for concurrent use. See docs/design/fairness.md.
type Admission[K comparable] struct {
	weigh      func(K) Weight
	overloaded atomic.Bool
	refused    atomic.Uint64

	anyImpatient atomic.Bool // impatient is not empty

	mu      sync.Mutex // guards all below
	owners  map[K]load // those with unfinished work
	total   load
	lastEnd time.Time

	// Set by Committed, and zero for a queue without group commits.
	latency     time.Duration // of a commit, whatever it carries
	smallCommit int64

	// Sums over finished work, which decay exponentially.
	waited, finished float64 // cost × seconds of wait, and cost
	drained, seconds float64 // cost and busy time, since slowSince

	slowSince  time.Time // zero while waits are short
	retriesEnd time.Time // when the refused work would have drained

	// See impatience.go.
	impatient   map[K]*hangUps
	forgotten   time.Time // when old entries were last removed from it
	tinyCommits [2]time.Duration
	recent      float64 // cost of finished work, which decays over ratePeriod
}

// load is unfinished work, and the weight of its owners.
type load struct {
	cost   int64
	weight Weight
}

// NewAdmission returns an Admission that divides the queue among owners by their weights.
func NewAdmission[K comparable](weigh func(K) Weight) *Admission[K] {
	return &Admission[K]{weigh: weigh, owners: map[K]load{}, impatient: map[K]*hangUps{}}
}

// Overloaded reports whether work has recently kept waiting.
func (a *Admission[K]) Overloaded() bool { return a.overloaded.Load() }

// MayRefuse is false if Admit would admit anything.
func (a *Admission[K]) MayRefuse() bool { return a.Overloaded() || a.anyImpatient.Load() }

// Refused counts the refusals of Admit.
func (a *Admission[K]) Refused() uint64 { return a.refused.Load() }

// Admit reports whether the owner may add work. If not, it returns when to retry.
func (a *Admission[K]) Admit(k K, cost int64) (retryAfter time.Duration, ok bool) {
	if a.outlastsClients(k, cost) {
		a.refused.Add(1)
		return time.Second, false
	}
	if !a.Overloaded() {
		return 0, true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	// Even without overload, work waits for the commit in flight and for its own. Refusals would shorten neither.
	if !a.Overloaded() || a.total.cost+cost <= 2*a.smallCommit {
		return 0, true
	}
	target := targetWait + 2*a.latency
	rate := a.drained / a.seconds
	timeFor := func(cost int64) time.Duration {
		return time.Duration(min(float64(cost)/rate, time.Hour.Seconds()) * float64(time.Second))
	}
	backlog := timeFor(a.total.cost)
	own, waiting := a.owners[k]
	if !waiting {
		own.weight = a.weigh(k)
	}
	share := target * time.Duration(own.weight) / time.Duration(max(a.total.weight, own.weight))
	// An owner's first request may exceed its share, or large requests would never get in beside small ones.
	if backlog <= target || timeFor(own.cost+cost) <= share || !waiting && backlog <= target*3/2 {
		return 0, true
	}
	a.refused.Add(1)
	retries := min(max(time.Until(a.retriesEnd), 0)+timeFor(cost), maxRetryAfter)
	a.retriesEnd = time.Now().Add(retries)
	latest := min(backlog+retries, maxRetryAfter)
	return latest - rand.N(latest/2), false
}

// Committed records a group commit. One that costs at most small would not get faster by carrying less, so its time is
// latency. A larger one can only lower that estimate: if its size made it slow, admitting more would make the next slower.
func (a *Admission[K]) Committed(cost, small int64, took time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.smallCommit = small
	a.observeTinyCommitLocked(cost, small, took)
	if cost <= small || took < a.latency {
		a.latency = min(took, maxCommitLatency)
	}
}

// Latency returns the time that a commit takes whatever it carries.
func (a *Admission[K]) Latency() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.latency
}

// Begin records that work of a positive cost starts to wait. Pass its result to End.
func (a *Admission[K]) Begin(k K, cost int64) time.Time {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.total.cost == 0 && now.Sub(a.lastEnd) > slowPeriod { // the queue has been idle
		a.waited, a.slowSince = 0, time.Time{}
		a.overloaded.Store(false)
	}
	own, waiting := a.owners[k]
	if !waiting {
		own.weight = a.weigh(k)
		a.total.weight += own.weight
	}
	own.cost += cost
	a.total.cost += cost
	a.owners[k] = own
	return now
}

// End records that work has left the queue.
func (a *Admission[K]) End(k K, cost int64, began time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.removeLocked(k, cost)
	a.observeLocked(float64(cost), began, time.Now())
}

// Cancel is End for work that has failed, which says nothing about the drain rate.
func (a *Admission[K]) Cancel(k K, cost int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.removeLocked(k, cost)
}

func (a *Admission[K]) removeLocked(k K, cost int64) {
	own := a.owners[k]
	own.cost -= cost
	a.total.cost -= cost
	if a.owners[k] = own; own.cost == 0 {
		a.total.weight -= own.weight
		delete(a.owners, k)
	}
}

// observeLocked updates the average wait and, while that is long, the drain rate. At other times work leaves at the rate at
// which it arrives, which says nothing about capacity.
func (a *Admission[K]) observeLocked(cost float64, began, now time.Time) {
	elapsed, wait := now.Sub(a.lastEnd).Seconds(), now.Sub(began).Seconds()
	a.lastEnd = now
	a.recent = a.recent*math.Exp(-elapsed/ratePeriod.Seconds()) + cost
	keep := math.Exp(-elapsed / slowPeriod.Seconds())
	a.waited, a.finished = a.waited*keep+cost*wait, a.finished*keep+cost
	switch {
	case a.waited < a.finished*slowWait.Seconds():
		a.slowSince = time.Time{}
	case a.slowSince.IsZero():
		a.slowSince, a.drained, a.seconds = now, cost, 0
	default:
		keep = math.Exp(-elapsed / (2 * targetWait).Seconds())
		a.drained, a.seconds = a.drained*keep+cost, a.seconds*keep+min(elapsed, wait)
	}
	a.overloaded.Store(!a.slowSince.IsZero() && now.Sub(a.slowSince) >= slowPeriod)
}
