package fair

import (
	"container/list"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// SlowAfter is the expected duration from which a kind of work counts as slow.
	SlowAfter = 10 * time.Millisecond
	// contentionWindow is how long two owners count as competing after the later one was seen.
	contentionWindow = time.Minute
	// forgetAfter is how long the usage and estimates of an idle owner are kept.
	forgetAfter = 5 * time.Minute
	// newestFirstTime is how long the newest waiter of a kind goes first after a client has given up.
	newestFirstTime = 2 * time.Second
)

// Limits bound the turns that a Scheduler lets run at once.
type Limits struct {
	Total   int   // of all owners
	Alone   int   // of an owner without competition
	Quick   int   // quick turns of one competing owner
	Slow    int   // slow turns of one competing owner
	AllSlow int   // slow turns of all competing owners
	Waiting int64 // callers that may wait, shared by Budget's rule
}

// LimitsFor returns the limits for total turns on a machine with that many cores. One owner's slow work gets half of
// the cores, and slow work never takes more than half of the turns.
func LimitsFor(total, cores int) Limits {
	total = max(total, 4)
	alone := total - total/4
	allSlow := min(total/2, 2*cores)
	return Limits{
		Total: total, Alone: alone, Quick: min(max(4, cores), total/2),
		Slow: max(1, min(cores/2, allSlow/2)), AllSlow: allSlow, Waiting: 1 << 14,
	}
}

// Scheduler shares a resource whose cost is known only afterwards, such as database connections or CPU time. It is
// safe for concurrent use.
//
// Work runs in turns. A free turn goes to the waiting owner that has used the least time, divided by its weight
// (start-time fair queuing). Idle time earns no credit. The scheduler also learns how long each kind of an owner's work
// takes, and limits slow and quick kinds separately: an owner's slow work can neither fill the machine nor block its
// quick work. Turns of one owner and kind start in order of arrival, unless their clients give up: see BeginFor.
//
// A caller must not begin a turn while it holds one of the same scheduler.
type Scheduler[K comparable] struct {
	limits Limits
	weigh  func(K) Weight
	seed   maphash.Seed
	epoch  time.Time

	lastSeen       atomic.Uint64 // hash of the latest owner
	contendedUntil atomic.Int64  // since epoch

	mu      sync.Mutex // guards all below
	owners  map[K]*account[K]
	queued  []*account[K] // owners with waiters
	running [2]int        // quick and slow turns
	clock   time.Duration // highest usage at which a turn has started
	budget  *Budget[K]
	swept   time.Time
	expired uint64 // waits that ended without a turn
	waited  uint64 // waits that ended with one
}

const quick, slow = 0, 1

// account is the state of one owner.
type account[K comparable] struct {
	key     K
	usage   time.Duration // weighted; running turns count with their estimate
	running [2]int
	kinds   map[string]*kind
	queued  []*kind // kinds with waiters, least recently served first
	active  time.Time
}

// kind is one kind of an owner's work.
type kind struct {
	estimate time.Duration // moving average; 0 before the first turn has ended
	waiters  list.List     // of *Turn

	gaveUp       time.Time     // when a waiter's client last did
	patience     time.Duration // the longest wait of those that have given up since the newest began to go first
	servedOldest bool
}

func (k *kind) class() int {
	if k.estimate >= SlowAfter {
		return slow
	}
	return quick
}

// Turn is the permission to run one piece of work.
type Turn[K comparable] struct {
	scheduler *Scheduler[K]
	owner     *account[K]
	kind      *kind
	granted   chan struct{} // nil unless the turn had to wait
	class     int
	prepaid   time.Duration
	started   time.Time // zero while it waits

	// Of a turn that had to wait.
	queued  time.Time
	timeout time.Duration
}

// NewScheduler returns a scheduler. weigh is asked for an owner's weight at the start and end of each turn.
func NewScheduler[K comparable](limits Limits, weigh func(K) Weight) *Scheduler[K] {
	now := time.Now()
	return &Scheduler[K]{
		limits: limits, weigh: weigh, seed: maphash.MakeSeed(), epoch: now, swept: now,
		owners: map[K]*account[K]{}, budget: NewBudget[K](limits.Waiting),
	}
}

// Seen records that an owner is active, whether or not its work takes turns. The limits for competing owners apply for
// a minute after one owner follows another. Seen neither locks nor allocates.
func (s *Scheduler[K]) Seen(owner K, now time.Time) {
	h := maphash.Comparable(s.seed, owner)
	if s.lastSeen.Load() != h && s.lastSeen.Swap(h) != 0 {
		s.contendedUntil.Store(int64(now.Sub(s.epoch) + contentionWindow))
	}
}

// Contended reports whether owners are competing.
func (s *Scheduler[K]) Contended() bool { return s.contendedAt(time.Now()) }

func (s *Scheduler[K]) contendedAt(now time.Time) bool {
	return int64(now.Sub(s.epoch)) < s.contendedUntil.Load()
}

// Begin waits for a turn, for at most timeout or until quit is closed. It returns nil if there was none, at once if
// too many callers of the owner wait already. Kinds must come from a fixed set.
func (s *Scheduler[K]) Begin(owner K, kindName string, timeout time.Duration, quit <-chan struct{}) *Turn[K] {
	return s.begin(owner, kindName, timeout, quit, nil)
}

// BeginFor is Begin for a client, and returns nil when gone is closed because that client has given up. The oldest waiter of the
// kind is then about to give up too, so the newest goes first for a while. See docs/design/fairness.md.
func (s *Scheduler[K]) BeginFor(owner K, kindName string, timeout time.Duration, gone <-chan struct{}) *Turn[K] {
	return s.begin(owner, kindName, timeout, nil, gone)
}

func (s *Scheduler[K]) begin(owner K, kindName string, timeout time.Duration, quit, gone <-chan struct{}) *Turn[K] {
	now := time.Now()
	s.mu.Lock()
	t := s.newTurnLocked(owner, kindName, now)
	s.dispatchLocked(now) // competition may have ended, which must not let a newcomer pass the waiters
	if s.fitsLocked(t.owner, t.kind, now) {
		s.startLocked(t, now)
		s.mu.Unlock()
		return t
	}
	if !s.budget.Hold(owner, 1) {
		s.mu.Unlock()
		return nil
	}
	t.queued, t.timeout = now, timeout
	element := s.enqueueLocked(t)
	s.mu.Unlock()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	gaveUp := false
	select {
	case <-t.granted:
		return t
	case <-timer.C:
	case <-quit:
	case <-gone:
		gaveUp = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.started.IsZero() {
		return t // granted at the last moment
	}
	s.dequeueLocked(t, element)
	if gaveUp {
		t.kind.noteHangUp(t.queued)
	} else {
		s.expired++
	}
	return nil
}

// noteHangUp records that the client of a waiter has given up.
func (k *kind) noteHangUp(queued time.Time) {
	now := time.Now()
	if now.Sub(k.gaveUp) >= newestFirstTime {
		k.patience = 0
	}
	k.gaveUp, k.patience = now, max(k.patience, now.Sub(queued))
}

// nextWaiterLocked returns the oldest waiter of a kind or, while its clients give up, the newest. The oldest still goes first once
// it has outlasted those clients, and takes every second turn once half of its timeout has passed.
func (s *Scheduler[K]) nextWaiterLocked(k *kind, now time.Time) *list.Element {
	if now.Sub(k.gaveUp) >= newestFirstTime {
		return k.waiters.Front()
	}
	oldest := k.waiters.Front().Value.(*Turn[K])
	waited := now.Sub(oldest.queued)
	patient := waited > k.patience+k.patience/4
	k.servedOldest = patient || waited > oldest.timeout/2 && !k.servedOldest
	if k.servedOldest {
		return k.waiters.Front()
	}
	return k.waiters.Back()
}

// End charges the owner for the time that the turn took and passes the turn on. Call it once.
func (t *Turn[K]) End() {
	s, now := t.scheduler, time.Now()
	took := now.Sub(t.started)
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := t.kind; k.estimate == 0 {
		k.estimate = took
	} else {
		k.estimate += (took - k.estimate) / 4
	}
	t.owner.usage += s.weighted(t.owner, took) - t.prepaid
	t.owner.running[t.class]--
	t.owner.active = now
	s.running[t.class]--
	s.dispatchLocked(now)
}

// Stats returns the free turns and the waiters. Refused counts the callers that got no turn, Turns those that got one
// after waiting.
func (s *Scheduler[K]) Stats() SemaphoreStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SemaphoreStats{
		Free: s.limits.Total - s.running[quick] - s.running[slow], Waiting: int(s.budget.Used()), Owners: len(s.queued),
		Refused: s.budget.Refused() + s.expired, Turns: s.waited,
	}
}

func (s *Scheduler[K]) weighted(a *account[K], d time.Duration) time.Duration {
	return d * time.Duration(Usual) / time.Duration(s.weigh(a.key))
}

func (s *Scheduler[K]) newTurnLocked(owner K, kindName string, now time.Time) *Turn[K] {
	if now.Sub(s.swept) > forgetAfter {
		s.swept = now
		maps.DeleteFunc(s.owners, func(_ K, a *account[K]) bool {
			return a.running == [2]int{} && len(a.queued) == 0 && now.Sub(a.active) > forgetAfter
		})
	}
	a := s.owners[owner]
	if a == nil {
		a = &account[K]{key: owner, kinds: map[string]*kind{}}
		s.owners[owner] = a
	}
	k := a.kinds[kindName]
	if k == nil {
		k = new(kind)
		a.kinds[kindName] = k
	}
	if len(a.queued) == 0 {
		a.usage = max(a.usage, s.clock)
	}
	a.active = now
	return &Turn[K]{scheduler: s, owner: a, kind: k}
}

// fitsLocked reports whether the limits allow one more turn of a kind.
func (s *Scheduler[K]) fitsLocked(a *account[K], k *kind, now time.Time) bool {
	switch {
	case s.running[quick]+s.running[slow] >= s.limits.Total, a.running[quick]+a.running[slow] >= s.limits.Alone:
		return false
	case !s.contendedAt(now):
		return true
	case k.class() == slow:
		return a.running[slow] < s.limits.Slow && s.running[slow] < s.limits.AllSlow
	}
	return a.running[quick] < s.limits.Quick
}

func (s *Scheduler[K]) startLocked(t *Turn[K], now time.Time) {
	a := t.owner
	t.class, t.started, t.prepaid = t.kind.class(), now, s.weighted(a, t.kind.estimate)
	s.clock = max(s.clock, a.usage)
	a.usage += t.prepaid
	a.running[t.class]++
	s.running[t.class]++
}

func (s *Scheduler[K]) enqueueLocked(t *Turn[K]) *list.Element {
	a, k := t.owner, t.kind
	if len(a.queued) == 0 {
		s.queued = append(s.queued, a)
	}
	if k.waiters.Len() == 0 {
		a.queued = append(a.queued, k)
	}
	t.granted = make(chan struct{})
	return k.waiters.PushBack(t)
}

func (s *Scheduler[K]) dequeueLocked(t *Turn[K], element *list.Element) {
	a, k := t.owner, t.kind
	s.budget.Release(a.key, 1)
	if k.waiters.Remove(element); k.waiters.Len() == 0 {
		a.queued = without(a.queued, k)
	}
	if len(a.queued) == 0 {
		s.queued = without(s.queued, a)
	}
}

// dispatchLocked starts waiting turns while the limits allow, owners with the least usage first.
func (s *Scheduler[K]) dispatchLocked(now time.Time) {
	for s.running[quick]+s.running[slow] < s.limits.Total {
		var owner *account[K]
		var next *kind
		for _, a := range s.queued {
			if owner != nil && a.usage >= owner.usage {
				continue
			}
			if i := slices.IndexFunc(a.queued, func(k *kind) bool { return s.fitsLocked(a, k, now) }); i >= 0 {
				owner, next = a, a.queued[i]
			}
		}
		if owner == nil {
			return
		}
		owner.queued = append(without(owner.queued, next), next)
		element := s.nextWaiterLocked(next, now)
		t := element.Value.(*Turn[K])
		s.dequeueLocked(t, element)
		s.startLocked(t, now)
		s.waited++
		close(t.granted)
	}
}

func without[T comparable](all []T, v T) []T {
	i := slices.Index(all, v)
	return slices.Delete(all, i, i+1)
}
