package fair

import (
	"maps"
	"math"
	"time"
)

// An owner whose clients give up gets a shorter backlog than targetWait. Otherwise every request would outlast its client, and
// the retries would keep the backlog long. See docs/design/fairness.md.
const (
	// minPatience is the shortest wait after which a hang-up is blamed on the backlog.
	minPatience = 250 * time.Millisecond
	// The backlog is shortened once this many clients have given up within about slowPeriod, with this part of the owner's work.
	minHangUps       = 2.5
	minAbandonedPart = 0.1
	// It stays short for shortBacklogTime after the last hang-up or refusal, and at most maxShortBacklogTime after that hang-up.
	shortBacklogTime    = 5 * time.Second
	maxShortBacklogTime = 30 * time.Second
	// ratePeriod is how far back the rate reaches by which a short backlog is measured.
	ratePeriod = 2 * time.Second
	// tinyPerSmall is how many tiny commits make a small one.
	tinyPerSmall = 8
)

// hangUps describes the clients of one owner that have given up.
type hangUps struct {
	count, cost, seconds float64 // sums, which decay exponentially
	last                 time.Time

	patience   time.Duration // the clients' average wait
	shortUntil time.Time
}

// GaveUp records that the client of unfinished work has hung up. End or Cancel must still follow.
func (a *Admission[K]) GaveUp(k K, cost int64, began time.Time) {
	now := time.Now()
	waited := now.Sub(began)
	a.mu.Lock()
	defer a.mu.Unlock()
	stalled := !a.lastEnd.After(began) // nothing has finished meanwhile, so a shorter backlog would not have helped
	if waited < minPatience || stalled {
		return
	}
	h := a.impatient[k]
	if h == nil {
		h = new(hangUps)
		a.impatient[k] = h
		a.anyImpatient.Store(true)
	}
	keep := math.Exp(-now.Sub(h.last).Seconds() / slowPeriod.Seconds())
	h.count = h.count*keep + 1
	h.cost = h.cost*keep + float64(cost)
	h.seconds = h.seconds*keep + waited.Seconds()
	h.last = now
	if h.count >= minHangUps && h.cost >= minAbandonedPart*float64(a.owners[k].cost) {
		h.patience = time.Duration(h.seconds / h.count * float64(time.Second))
		h.shortUntil = now.Add(shortBacklogTime)
	}
}

// outlastsClients reports whether an owner's clients give up, and more work would wait too long for them.
func (a *Admission[K]) outlastsClients(k K, cost int64) bool {
	if !a.anyImpatient.Load() {
		return false
	}
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.forgetHangUpsLocked(now)
	h := a.impatient[k]
	own, waiting := a.owners[k]
	if h == nil || !waiting || now.After(h.shortUntil) {
		return false
	}
	latency := min(a.tinyCommits[0], a.tinyCommits[1])
	if 2*latency >= h.patience { // the commit in flight and a client's own outlast it, whatever the backlog
		return false
	}
	// While waits are shorter than the target, this is more than the backlog, so the rate can grow.
	rate := a.recent / ratePeriod.Seconds()
	target := max(h.patience/3, 3*latency)
	room := rate * target.Seconds()
	share := room * float64(own.weight) / float64(a.total.weight)
	if float64(a.total.cost+cost) <= room || float64(own.cost+cost) <= share {
		return false
	}
	if now.Sub(h.last) < maxShortBacklogTime-shortBacklogTime {
		h.shortUntil = now.Add(shortBacklogTime)
	}
	return true
}

func (a *Admission[K]) forgetHangUpsLocked(now time.Time) {
	if now.Sub(a.forgotten) < shortBacklogTime {
		return
	}
	a.forgotten = now
	maps.DeleteFunc(a.impatient, func(_ K, h *hangUps) bool { return now.After(h.shortUntil) && now.Sub(h.last) > shortBacklogTime })
	a.anyImpatient.Store(len(a.impatient) > 0)
}

// observeTinyCommitLocked keeps the times of the last two commits that carried so little that no refusal could have shortened them.
// One alone may be that of a stall. As in Committed, a larger commit can only lower the estimate.
func (a *Admission[K]) observeTinyCommitLocked(cost, small int64, took time.Duration) {
	if cost <= small/tinyPerSmall {
		a.tinyCommits = [2]time.Duration{a.tinyCommits[1], took}
	}
	a.tinyCommits[1] = min(a.tinyCommits[1], took)
}
