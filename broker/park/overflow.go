package park

const (
	// maxReady is how many ready partitions of a ready set have an entry. The rest wait in its overflow.
	maxReady = 10_000
	// maxEntries is the size above which a ready set drops a partition as soon as it is idle.
	maxEntries = 2 * maxReady
)

// overflow continues a ready set's FIFO in a compact form. A partition takes about 50 bytes here instead of an entry's
// 220, without pointers for the garbage collector to follow. A partition is never in the overflow while it has an entry.
type overflow struct {
	order []queued
	last  map[int64]int64 // for each partition in order: its highest known offset, or removed
	len   int             // without the removed ones

	queues []string
	index  map[string]int // into queues
}

type queued struct {
	partition int64
	queue     int
}

// removed marks a partition that was taken out early. It stays in order, so that order never lists it twice.
const removed = unknown

func (o *overflow) push(queue string, partition, last int64) {
	if o.last == nil {
		o.last, o.index = map[int64]int64{}, map[string]int{}
	}
	if _, listed := o.last[partition]; !listed {
		i, known := o.index[queue]
		if !known {
			i, o.queues = len(o.queues), append(o.queues, queue)
			o.index[queue] = i
		}
		o.order = append(o.order, queued{partition, i})
	}
	o.last[partition] = last
	o.len++
}

// raise updates a partition's highest offset, and reports whether the partition is in the overflow. o may be nil.
func (o *overflow) raise(partition, last int64) bool {
	if o == nil {
		return false
	}
	old, listed := o.last[partition]
	if !listed || old == removed {
		return false
	}
	o.last[partition] = max(old, last)
	return true
}

// spillLocked drops e and appends its partition to the overflow.
func (r *ReadySet) spillLocked(e *entry) {
	r.dropLocked(e)
	if r.overflow == nil {
		r.overflow = &overflow{}
	}
	r.overflow.push(e.queue, e.partition, e.last)
}

// refillLocked moves partitions from the overflow until the FIFO is full again.
func (r *ReadySet) refillLocked() {
	for r.overflow != nil && r.fifo.len < maxReady {
		o := r.overflow
		next := o.order[0]
		if o.last[next.partition] != removed {
			r.restoreLocked(o.queues[next.queue], next.partition)
		}
		o.order = o.order[1:]
		delete(o.last, next.partition)
	}
}

// restoreLocked takes a partition out of the overflow and puts it at the end of the FIFO.
func (r *ReadySet) restoreLocked(queue string, partition int64) *entry {
	o := r.overflow
	e, _ := r.entryLocked(queue, partition)
	e.last, o.last[partition] = o.last[partition], removed
	e.enterLocked(ready)
	r.fifo.pushBack(&e.link)
	if o.len--; o.len == 0 {
		r.overflow = nil
	}
	return e
}

// pinnedLocked returns the entry of a partition that a poll asks for by name, or nil.
func (r *ReadySet) pinnedLocked(partition int64) *entry {
	if r.overflow.raise(partition, -1) {
		return r.restoreLocked(r.queue.key.queue, partition)
	}
	return r.entries.At(partition)
}

// readyCountLocked returns the number of ready partitions.
func (r *ReadySet) readyCountLocked() int {
	if r.overflow == nil {
		return r.fifo.len
	}
	return r.fifo.len + r.overflow.len
}
