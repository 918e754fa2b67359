package ephemeral

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// Limits that no plan or option raises.
const (
	maxQueues     = 10_000 // per tenant
	maxPartitions = 10_000 // per queue
	maxGroups     = 256    // per queue
)

// queue is one ephemeral queue. Its tenant's mutex guards it and all it holds.
type queue struct {
	tenant   *tenant
	name     string
	options  wire.EphemeralOptions
	declared bool

	partitions []*partition // sorted by name; none is empty
	groups     []*group
	length     int
	bytes      int64
	charged    usage
	drops      wire.EphemeralDrops
	lastUsed   time.Time

	timer *time.Timer // calls expire
	due   time.Time   // when it fires; zero if it is not set
}

// partition holds messages in push order. messages[i] has position head+i.
type partition struct {
	name     string
	head     uint64
	messages []message
	peak     int // greatest length of messages since it was last shrunk
	bytes    int64
	cursors  []cursor // indexed like queue.groups
}

type message struct {
	payload  []byte // immutable, so responses can use it outside the lock
	pushed   time.Time
	finished int // groups that are done with it
}

func (p *partition) end() uint64                 { return p.head + uint64(len(p.messages)) }
func (p *partition) at(position uint64) *message { return &p.messages[position-p.head] }

// partition returns the named partition, or nil and the index at which it belongs.
func (q *queue) partition(name string) (*partition, int) {
	i, found := slices.BinarySearchFunc(q.partitions, name, func(p *partition, name string) int { return strings.Compare(p.name, name) })
	if !found {
		return nil, i
	}
	return q.partitions[i], i
}

// push stores all payloads or changes nothing.
func (q *queue) push(name string, payloads [][]byte, limit *int64, now time.Time) error {
	var added int64
	for _, payload := range payloads {
		added += int64(len(payload))
	}
	if o := &q.options; len(payloads) > o.MaxLength || added > min(int64(o.MaxBytes), q.tenant.service.cfg.MaxBytes) {
		return wire.Errorf(wire.PayloadTooLarge, "the push would not fit even into the empty queue, which holds %d messages and %d bytes",
			o.MaxLength, min(int64(o.MaxBytes), q.tenant.service.cfg.MaxBytes))
	}
	after := q.size()
	after.messages, after.bytes = after.messages+len(payloads), after.bytes+added
	service := q.tenant.service
	p, index := q.partition(name)
	isNew := p == nil
	if isNew {
		if after.partitions++; after.partitions > maxPartitions {
			return wire.Errorf(wire.QueueFull, "the queue has messages in %d partitions, which is the maximum", maxPartitions)
		}
		// Starting at the broker's push count keeps ids unique when a partition or queue is created again.
		head := service.pushed.Load()
		p = &partition{name: name, head: head, cursors: slices.Repeat([]cursor{{next: head}}, len(q.groups))}
	}
	evictions := 0
	for o := &q.options; after.messages > o.MaxLength || after.bytes > int64(o.MaxBytes); evictions++ {
		if o.Policy != wire.EphemeralDropOldest || evictions == len(p.messages) {
			return wire.Errorf(wire.QueueFull, "the push would exceed the queue's maxLength of %d or maxBytes of %d", o.MaxLength, o.MaxBytes)
		}
		after.messages, after.bytes = after.messages-1, after.bytes-int64(len(p.messages[evictions].payload))
	}
	if err := q.reserve(after, limit); err != nil {
		return err
	}

	if isNew {
		q.partitions = slices.Insert(q.partitions, index, p)
	}
	for range evictions {
		q.evict(p, &q.drops.Bounds, "bounds")
	}
	for _, payload := range payloads {
		p.messages = append(p.messages, message{payload: bytes.Clone(payload), pushed: now})
	}
	p.peak = max(p.peak, len(p.messages))
	service.pushed.Add(uint64(len(payloads)))
	p.bytes, q.bytes, q.length = p.bytes+added, q.bytes+added, q.length+len(payloads)
	q.trim(p)
	if ttl := q.options.TTLSeconds; ttl > 0 {
		q.expireAt(now.Add(seconds(ttl)))
	}
	for _, g := range q.groups {
		g.notify(name)
	}
	return nil
}

// evict drops the oldest message of p and ends its deliveries.
func (q *queue) evict(p *partition, count *int64, cause string) {
	for i, g := range q.groups {
		switch c := &p.cursors[i]; {
		case c.next == p.head:
			c.next++
			g.skipped++
		case len(c.retries) > 0 && c.retries[0].position == p.head:
			c.retries = c.retries[1:]
		default:
			c.endLease(p.head)
		}
	}
	if finished := p.messages[0].finished; finished == 0 || finished < len(q.groups) {
		q.countDrop(count, cause)
	}
	q.removeHead(p)
}

func (q *queue) countDrop(count *int64, cause string) {
	*count++
	q.tenant.service.dropped.WithLabelValues(cause).Inc()
}

func (q *queue) removeHead(p *partition) {
	n := int64(len(p.messages[0].payload))
	p.messages[0] = message{}
	p.messages, p.head = p.messages[1:], p.head+1
	p.bytes, q.bytes, q.length = p.bytes-n, q.bytes-n, q.length-1
	if n := len(p.messages); n > 0 && p.peak >= 4*n {
		p.messages, p.peak = slices.Clone(p.messages), n // do not keep the array of a past backlog
	}
}

// trim frees the leading messages that every group has finished, and the partition once it is empty.
func (q *queue) trim(p *partition) {
	for len(q.groups) > 0 && len(p.messages) > 0 && p.messages[0].finished == len(q.groups) {
		q.removeHead(p)
	}
	if len(p.messages) == 0 {
		_, i := q.partition(p.name)
		q.partitions = slices.Delete(q.partitions, i, i+1)
	}
	q.charge(q.size().usage())
}

// reset drops all messages and leases. Groups stay subscribed.
func (q *queue) reset() {
	q.partitions, q.length, q.bytes = nil, 0, 0
	q.charge(q.size().usage())
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// expiryStep is the shortest time between two scans of a queue, and so how late a lease or TTL may end.
const expiryStep = 50 * time.Millisecond

// expireAt makes sure that expire runs by the given time.
func (q *queue) expireAt(at time.Time) {
	if !q.due.IsZero() && !at.Before(q.due) {
		return
	}
	q.due = at
	if delay := max(time.Until(at), expiryStep); q.timer == nil {
		q.timer = time.AfterFunc(delay, q.expire)
	} else {
		q.timer.Reset(delay)
	}
}

// expire drops messages past their TTL and fails deliveries past their lease.
func (q *queue) expire() {
	q.tenant.mu.Lock()
	defer q.tenant.mu.Unlock()
	q.due = time.Time{}
	now, ttl := time.Now(), seconds(q.options.TTLSeconds)
	for i := len(q.partitions) - 1; i >= 0; i-- { // backwards, because trim removes partitions
		p := q.partitions[i]
		for ttl > 0 && len(p.messages) > 0 {
			if end := p.messages[0].pushed.Add(ttl); end.After(now) {
				q.expireAt(end)
				break
			}
			q.evict(p, &q.drops.TTL, "ttl")
		}
		for _, g := range q.groups {
			q.expireLeases(p, g, now)
		}
		q.trim(p)
	}
}
