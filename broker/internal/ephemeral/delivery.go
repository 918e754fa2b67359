package ephemeral

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// group is a consumer group of one queue.
type group struct {
	name    string
	index   int // in queue.groups and partition.cursors
	skipped int64
	usedAt  time.Time          // of its last poll or ack
	waiters map[string][]*poll // in arrival order, by the partition they read; "" for all
}

// cursor is the progress of one group in one partition.
type cursor struct {
	next    uint64 // the first position never delivered
	leases  map[uint64]lease
	retries []attempt // sorted by position
}

type lease struct {
	attempts int
	until    time.Time
}

// attempt is an upcoming delivery of the message at a position.
type attempt struct {
	position uint64
	number   int // from 1
}

type delivery struct {
	attempt
	partition *partition
}

func (c *cursor) endLease(position uint64) {
	if delete(c.leases, position); len(c.leases) == 0 {
		c.leases = nil // maps do not shrink
	}
}

// pending counts what g can pop. A nil group is a new one, which starts at the oldest message.
func (p *partition) pending(g *group) int {
	if g == nil {
		return len(p.messages)
	}
	c := &p.cursors[g.index]
	return int(p.end()-c.next) + len(c.retries)
}

// peek lists the group's next deliveries from one partition, or from all for "", and estimates the size of their
// response. full reports that batch or maxBytes was reached. The first message is listed whatever its size.
func (q *queue) peek(g *group, name string, batch, maxBytes int) (next []delivery, size int, full bool) {
	const envelopeBytes = 96
	partitions := q.partitions
	if name != "" {
		p, i := q.partition(name)
		if p == nil {
			return nil, 0, false
		}
		partitions = partitions[i : i+1]
	}
	for _, p := range partitions {
		c := &p.cursors[g.index]
		for i := range p.pending(g) {
			var a attempt
			if i < len(c.retries) {
				a = c.retries[i]
			} else {
				a = attempt{c.next + uint64(i-len(c.retries)), 1}
			}
			n := len(p.at(a.position).payload) + 2*len(p.name) + envelopeBytes
			if len(next) > 0 && size+n > maxBytes {
				return next, size, true
			}
			if next, size = append(next, delivery{a, p}), size+n; len(next) == batch {
				return next, size, true
			}
		}
	}
	return next, size, false
}

// deliver carries out the deliveries that peek has just listed.
func (q *queue) deliver(g *group, next []delivery, autoAck bool, now time.Time) []wire.EphemeralMessage {
	messages := make([]wire.EphemeralMessage, len(next))
	until := now.Add(seconds(q.options.LeaseSeconds))
	for i, d := range next {
		p := d.partition
		c, m := &p.cursors[g.index], p.at(d.position)
		id := messageID{q.tenant.service.epoch, p.name, d.position}
		messages[i] = wire.EphemeralMessage{ID: id.String(), Partition: p.name, Attempts: d.number, Payload: m.payload}
		if d.number == 1 {
			c.next++
		} else if c.retries = c.retries[1:]; len(c.retries) == 0 {
			c.retries = nil
		}
		if autoAck {
			m.finished++
			q.trim(p)
			continue
		}
		if c.leases == nil {
			c.leases = map[uint64]lease{}
		}
		c.leases[d.position] = lease{d.number, until}
		q.expireAt(until)
	}
	return messages
}

// settle ends the lease on a message and returns the outcome. The caller trims the partition.
func (q *queue) settle(p *partition, g *group, position uint64, failed bool) string {
	c := &p.cursors[g.index]
	l, leased := c.leases[position]
	if !leased {
		return wire.EphemeralUnknown
	}
	c.endLease(position)
	if failed && l.attempts < q.options.RetryLimit {
		i, _ := slices.BinarySearchFunc(c.retries, position, func(a attempt, position uint64) int { return cmp.Compare(a.position, position) })
		c.retries = slices.Insert(c.retries, i, attempt{position, l.attempts + 1})
		g.notify(p.name)
		return wire.EphemeralRedelivered
	}
	if failed {
		q.countDrop(&q.drops.Retry, "retry")
	}
	p.at(position).finished++
	return wire.EphemeralAcked
}

func (q *queue) expireLeases(p *partition, g *group, now time.Time) {
	var expired []uint64
	for position, l := range p.cursors[g.index].leases {
		if l.until.After(now) {
			q.expireAt(l.until)
		} else {
			expired = append(expired, position)
		}
	}
	slices.Sort(expired) // so that settle appends
	for _, position := range expired {
		q.settle(p, g, position, true)
	}
}

// messageID is written e:<epoch>:<partition>:<position>. The partition may contain colons.
type messageID struct {
	epoch, partition string
	position         uint64
}

func (id messageID) String() string {
	return "e:" + id.epoch + ":" + id.partition + ":" + strconv.FormatUint(id.position, 10)
}

func parseID(text string) (id messageID, ok bool) {
	text, ok = strings.CutPrefix(text, "e:")
	first, last := strings.IndexByte(text, ':'), strings.LastIndexByte(text, ':')
	if !ok || first == last {
		return id, false
	}
	position, err := strconv.ParseUint(text[last+1:], 10, 64)
	return messageID{text[:first], text[first+1 : last], position}, err == nil
}
