package park

import "time"

// A partition is held while a crash suspect in it waits for its turn: docs/design/unordered.md. Its alarm makes it ready after
// a second or more. To save that wait, the end of a suspect's lease wakes a few held partitions, and so does each of those
// that gets its turn. Waking them all would cost a claim for each of them after every ack.

// heldPerWake is how many held partitions one event wakes.
const heldPerWake = 2

// WakeHeld reports that a lease has ended for which the group's held partitions may be waiting. See Outcome.Held.
func (reg *Registry) WakeHeld(k Key) {
	reg.withReadySets(k, func(r *ReadySet) {
		r.turnEnded = time.Now()
		r.wakeHeldLocked()
	})
}

// wakeHeldLocked wakes held partitions of the lowest level.
func (r *ReadySet) wakeHeldLocked() {
	for range heldPerWake {
		var first *entry
		for e, level := range r.held {
			if e.state != ready && e.state != reserved && (first == nil || level < r.held[first]) {
				first = e
			}
		}
		if first == nil {
			return
		}
		r.offerLocked(first, false)
	}
}

// reportHeldLocked applies Outcome.Held, after the rest of the outcome.
func (r *ReadySet) reportHeldLocked(e *entry, level int) {
	was := r.held[e]
	switch {
	case level == 0 || e.dead:
		delete(r.held, e)
	case r.held == nil:
		r.held = map[*entry]int{e: level}
	default:
		r.held[e] = level
	}
	if was != 0 && was != level {
		r.wakeHeldLocked()
	}
}
