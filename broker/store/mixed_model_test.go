package store

import (
	"slices"

	"github.com/queengate/queengate/wire"
)

// The model of TestMixedUseLosesNoWork has a record for each message and group. It knows neither cursors nor spans.

type mixedPartition struct {
	lane
	number   int32
	start    int64 // the first retained offset
	messages []mixedMessage
	delayed  []string // the ids of its pending timers, earliest first
	rate     int      // deliveries to each group in two periods; 0: no limit

	// When retention empties the partition, its expired ids go too. Below this offset, no push is a duplicate and no id names a message.
	idsFrom int64
}

type mixedMessage struct {
	id         string
	hours      int // its age
	segmentEnd int64
	replayFor  *mixedGroup // the only group that gets it; nil: all
}

type mixedGroup struct {
	name          string
	reads, paused bool
	progress      []*mixedProgress // by partition
}

// mixedProgress is what one group has done in one partition.
type mixedProgress struct {
	*mixedPartition
	group  *mixedGroup
	jobs   []mixedJob    // by offset
	leases []*mixedLease // an expired lease stays until the next pop
	dead   []int64
	recent [2]int // deliveries under a rate limit, in this period and the previous one
}

type mixedJob struct {
	done, waits, cancelled       bool
	attempts, failures, expiries int
}

type mixedLease struct {
	id               string
	offsets          []int64 // unfinished
	ordered, expired bool
}

// skips reports whether a message is another group's replay.
func (p *mixedProgress) skips(at int64) bool {
	owner := p.messages[at].replayFor
	return owner != nil && owner != p.group
}

// unfinished returns the retained offsets that the group has yet to finish.
func (p *mixedProgress) unfinished() (offsets []int64) {
	for at := p.start; at < int64(len(p.jobs)); at++ {
		if !p.jobs[at].done {
			offsets = append(offsets, at)
		}
	}
	return offsets
}

func (p *mixedProgress) leased(at int64) bool {
	return slices.ContainsFunc(p.leases, func(l *mixedLease) bool { return !l.expired && slices.Contains(l.offsets, at) })
}

// state returns a job's state, or "" if it is completed or dead.
func (p *mixedProgress) state(at int64) string {
	switch j := p.jobs[at]; {
	case j.cancelled:
		return wire.JobStateCancelled
	case j.done:
		return ""
	case p.leased(at):
		return wire.JobStateRunning
	case j.attempts > 0:
		return wire.JobStateRetrying
	}
	return wire.JobStateWaiting
}

// free returns the offsets that no pause, rate limit, lease or retry delay holds back.
func (p *mixedProgress) free(unordered bool) []int64 {
	offsets := p.unfinished()
	held := func(at int64) bool { return p.jobs[at].waits || p.leased(at) }
	if p.group.paused || p.rate > 0 && p.recent[0]+p.recent[1] >= p.rate || !unordered && slices.ContainsFunc(offsets, held) ||
		slices.ContainsFunc(p.leases, func(l *mixedLease) bool { return l.ordered && !l.expired }) {
		return nil
	}
	return slices.DeleteFunc(offsets, held)
}

// due returns the offsets of which a pop must deliver at least one.
func (p *mixedProgress) due(unordered, delayed bool) []int64 {
	offsets := p.free(unordered)
	if !unordered {
		offsets = offsets[:min(1, len(offsets))]
	}
	return slices.DeleteFunc(offsets, func(at int64) bool {
		isRetry := unordered && p.jobs[at].attempts > 0
		return delayed && p.messages[at].hours == 0 && !isRetry || p.jobs[at].expiries >= 2 && p.group.suspects() > 1
	})
}

// suspects counts the messages whose leases keep expiring. They may have to wait for each other.
func (g *mixedGroup) suspects() (n int) {
	for _, p := range g.progress {
		for _, j := range p.jobs {
			if !j.done && j.expiries >= 2 {
				n++
			}
		}
	}
	return n
}

// cancelOutcome returns what a cancel must report, and whether it takes effect.
func (p *mixedProgress) cancelOutcome(at int64, unordered bool) (outcome string, cancels bool) {
	switch j := p.jobs[at]; {
	case !unordered:
		return "ordered", false
	case at < p.start:
		return "no job", false
	case j.cancelled:
		return "cancelled", false
	case j.done:
		return "finished", false
	case slices.ContainsFunc(p.leases, func(l *mixedLease) bool { return l.ordered && !l.expired }):
		return "switching", false
	}
	return p.state(at), true
}

// moveTo is a seek or a Kafka commit.
func (p *mixedProgress) moveTo(next int64) {
	p.leases = nil
	for at := range p.jobs {
		p.jobs[at] = mixedJob{done: int64(at) < next || p.skips(int64(at))}
	}
}

// mixedRetries holds a queue's retry options.
type mixedRetries struct {
	limit   int
	backoff bool
}

func (r mixedRetries) delays(it AckItem) bool {
	return it.Delay > 0 || !it.DelayGiven && r.backoff && it.Status == wire.AckFailed
}

func isSignal(it AckItem) bool { return it.Status != wire.AckCompleted }

// ack applies an accepted call, whose items are in the order of their offsets.
func (p *mixedProgress) ack(l *mixedLease, items []AckItem, r mixedRetries) {
	if l.ordered {
		p.ackOrdered(items, r)
	} else {
		p.ackUnordered(l, items, r)
	}
	l.offsets = slices.DeleteFunc(l.offsets, func(at int64) bool { return p.jobs[at].done })
	if len(l.offsets) == 0 || slices.ContainsFunc(items, isSignal) {
		p.leases = slices.DeleteFunc(p.leases, func(other *mixedLease) bool { return other == l })
	}
}

// ackUnordered gives each reported job its own result. A completion also covers the unreported jobs before it.
func (p *mixedProgress) ackUnordered(l *mixedLease, items []AckItem, r mixedRetries) {
	for _, at := range l.offsets {
		p.jobs[at].done = slices.ContainsFunc(items, func(it AckItem) bool { return !isSignal(it) && it.Offset >= at })
	}
	for _, it := range items {
		if isSignal(it) {
			p.signal(it.Offset, it, r)
		}
	}
}

func (p *mixedProgress) signal(at int64, it AckItem, r mixedRetries) {
	j := &p.jobs[at]
	if it.Status == wire.AckFailed {
		j.failures++
	}
	j.waits = r.delays(it)
	if j.done = it.Status == wire.AckDLQ || j.failures > r.limit; j.done {
		p.dead = append(p.dead, at)
	}
}

// ackOrdered applies the items up to the first signal, which counts against the earliest message that has failed.
func (p *mixedProgress) ackOrdered(items []AckItem, r mixedRetries) {
	for len(items) > 0 && !isSignal(items[0]) {
		p.finishThrough(items[0].Offset)
		items = items[1:]
	}
	if len(items) == 0 {
		return
	}
	it := items[0]
	for _, later := range items {
		it.Delay, it.DelayGiven = max(it.Delay, later.Delay), it.DelayGiven || later.DelayGiven
	}
	if it.Offset < p.start {
		it.Delay, it.DelayGiven = 0, true
	}
	at := it.Offset
	switch failed := int64(slices.IndexFunc(p.jobs, func(j mixedJob) bool { return j.failures > 0 })); {
	case failed < 0 || failed == at || it.Status == wire.AckDLQ:
	case failed >= p.start && (failed < at || it.Status == wire.AckRetry):
		at = failed
	default:
		p.jobs[failed].failures = 0
	}
	if p.signal(at, it, r); p.jobs[at].done {
		p.finishThrough(at)
	}
}

// finishThrough is progress on an ordered queue, which restarts the failure count.
func (p *mixedProgress) finishThrough(last int64) {
	for at := range p.jobs {
		p.jobs[at].done, p.jobs[at].failures = int64(at) <= last || p.skips(int64(at)), 0
	}
}
