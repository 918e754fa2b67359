package park

import "github.com/google/uuid"

// Parked calls each for every queue that has waiting polls, with their number. each must not call the registry.
func (reg *Registry) Parked(each func(tenant uuid.UUID, queue string, polls int)) {
	reg.each(func(b *queueState) {
		polls := 0
		for _, r := range b.readySets.All() {
			polls += r.waiters.len + r.holders.len
			for _, l := range r.pinned {
				polls += l.len
			}
			for _, ts := range r.pinnedByName {
				polls += len(ts)
			}
		}
		if polls > 0 {
			each(b.key.tenant, b.key.queue, polls)
		}
	})
}

// WakeResting ends every Rest with Ready. Call it when the reason for pausing has ended.
func (reg *Registry) WakeResting() {
	reg.each(func(b *queueState) {
		for _, r := range b.readySets.All() {
			for n := r.holders.front; n != nil; {
				w := n.value
				n = n.next // waking removes it from the list
				if w.width == 0 {
					w.wakeLocked(Ready)
				}
			}
		}
	})
}
