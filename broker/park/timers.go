package park

import (
	"container/heap"
	"sync"
	"time"
)

// alarm is a deadline in a timerHeap. Its owner is called at that time, unless the alarm is cleared first.
//
// at is written under both the owner's mutex and the heap's, so either suffices to read it. The heap's mutex guards
// index.
type alarm struct {
	at    time.Time
	index int // in the heap, -1 when not set
	owner interface{ due(now time.Time) }
}

// timerHeap keeps all alarms of a registry behind one timer, so that each parked poll or lease costs a heap slot instead of a
// timer.
type timerHeap struct {
	mu      sync.Mutex // guards the fields below
	alarms  alarms
	timer   *time.Timer // runs fire; nil before the first alarm
	armed   time.Time   // when timer fires; zero if it is not running
	stopped bool
}

// set schedules or reschedules an alarm.
func (w *timerHeap) set(a *alarm, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a.at = at
	if a.index >= 0 {
		heap.Fix(&w.alarms, a.index)
	} else {
		heap.Push(&w.alarms, a)
	}
	w.armLocked()
}

// clear cancels an alarm. Its owner may still be called if the alarm is already firing.
func (w *timerHeap) clear(a *alarm) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.index >= 0 {
		heap.Remove(&w.alarms, a.index)
	}
}

// isSet reports whether an alarm is scheduled.
func (w *timerHeap) isSet(a *alarm) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return a.index >= 0
}

// armLocked sets the timer to the earliest alarm. A timer that is set too early is left alone: one needless firing is
// cheaper than resetting it whenever a poll ends early.
func (w *timerHeap) armLocked() {
	if len(w.alarms) == 0 || w.stopped {
		return
	}
	first := w.alarms[0].at
	if !w.armed.IsZero() && !first.Before(w.armed) {
		return
	}
	w.armed = first
	if d := time.Until(first); w.timer == nil {
		w.timer = time.AfterFunc(d, w.fire)
	} else {
		w.timer.Reset(d)
	}
}

func (w *timerHeap) fire() {
	now := time.Now()
	var due []*alarm
	w.mu.Lock()
	w.armed = time.Time{}
	for len(w.alarms) > 0 && !w.alarms[0].at.After(now) {
		due = append(due, heap.Pop(&w.alarms).(*alarm))
	}
	w.armLocked()
	w.mu.Unlock()
	for _, a := range due {
		a.owner.due(now)
	}
}

// stop prevents any further alarm from firing.
func (w *timerHeap) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	if w.timer != nil {
		w.timer.Stop()
	}
}

// alarms implements heap.Interface, the earliest first.
type alarms []*alarm

func (h alarms) Len() int           { return len(h) }
func (h alarms) Less(i, j int) bool { return h[i].at.Before(h[j].at) }
func (h alarms) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *alarms) Push(x any) {
	a := x.(*alarm)
	a.index = len(*h)
	*h = append(*h, a)
}

func (h *alarms) Pop() any {
	old := *h
	n := len(old) - 1
	a := old[n]
	old[n] = nil
	a.index = -1
	*h = old[:n]
	return a
}
