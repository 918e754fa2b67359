package check

import (
	"maps"
	"slices"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// On an unordered queue, an offset says nothing about earlier ones, so the rules follow each job instead of a cursor.
// Dead letters, retention, seeks and transactions are not modelled there.

// job is the history of one message in one group of an unordered queue.
type job struct {
	grants []*grant // in the order of their responses
	delays []delay  // that successful failures and retries asked for

	completedBy *grant // the lease of its first successful completion
	completion  step   // when that ack returned
	mayBeDone   bool   // an ack completed it, or had an unknown outcome
}

func (l *lane) unordered() bool { return l.queue != nil && l.queue.Unordered }

func (c *cursor) job(offset int64) *job {
	if c.jobs == nil {
		c.jobs = map[int64]*job{}
	}
	if c.jobs[offset] == nil {
		c.jobs[offset] = &job{}
	}
	return c.jobs[offset]
}

// replaces reports whether the later grant g proves that the lease of an earlier one has ended.
func (g *grant) replaces(earlier *grant) bool {
	return g.inv > earlier.ret && (!g.cursor.lane.unordered() || g.first <= earlier.last && g.last >= earlier.first)
}

// ackJobs records an ack that succeeded or has an unknown outcome. It completes its lease's jobs up to the highest completion,
// except those that it fails.
func (c *cursor) ackJobs(o *operation, e *hist.Event, b *bundle, unknown bool) {
	g := b.grant
	if g == nil {
		return
	}
	_, failed := b.lowest(unknown)
	through := b.highest(g.last+1, unknown)
	changed := unknown || slices.ContainsFunc(b.items, func(it bundled) bool { return it.success && !it.noop })
	for offset := g.first; offset <= through; offset++ {
		if slices.ContainsFunc(b.items, func(it bundled) bool { return it.offset == offset && it.signal != completed }) {
			continue
		}
		x := c.job(offset)
		x.mayBeDone = x.mayBeDone || changed
		if !unknown && x.completedBy == nil {
			x.completedBy, x.completion = g, step{int64(e.T), offset, e.Op}
		}
	}
	if failed || through == g.last {
		c.release(g, o.inv)
	}
	for _, it := range b.items {
		if !unknown && it.success && it.signal != completed && it.delay > 0 {
			x := c.job(it.offset)
			x.delays = append(x.delays, delay{after: g, until: o.inv + int64(it.delay), op: e.Op})
		}
	}
}

// checkJobs judges a group of an unordered queue, when the whole history has been read.
func (j *judge) checkJobs(c *cursor) {
	for _, offset := range slices.Sorted(maps.Keys(c.jobs)) {
		x := c.jobs[offset]
		j.checkJobLeases(c, offset, x.grants)
		j.checkJobAcks(c, offset, x)
	}
	if c.spec == nil || !c.spec.Drains {
		return
	}
	if !j.phases[hist.Final] || !c.lane.whole {
		j.unknown(J1, "%s was not drained and read to the end", c.name())
		return
	}
	for offset := range c.lane.records {
		r := &c.lane.records[offset]
		if !r.final || !r.promised {
			continue // a push with an unknown outcome may have committed after the drain
		}
		j.rules[J1].checked++
		if x := c.job(int64(offset)); !x.mayBeDone {
			ops := []int64{r.op}
			for _, g := range x.grants {
				ops = append(ops, g.op)
			}
			j.bad(J1, ops, "%s: offset %d was never completed, and did not return after %d deliveries", c.name(), offset, len(x.grants))
		}
	}
}

// checkJobLeases judges J2, and for A6 that attempts rise. They may skip numbers, because responses can be lost.
func (j *judge) checkJobLeases(c *cursor, offset int64, grants []*grant) {
	for i, g := range grants {
		for _, earlier := range grants[:i] {
			j.rules[J2].checked++
			if g.ret < min(earlier.until, g.until) && !j.faults.clockUnknown(earlier.inv, earlier.until) {
				j.bad(J2, []int64{earlier.op, g.op}, "%s: offset %d was leased to %s until %s at least, and to %s at %s", c.name(), offset,
					earlier.lease.id, clockTime(earlier.until), g.lease.id, clockTime(g.ret))
			}
			if g.replaces(earlier) && g.attempt <= earlier.attempt {
				j.bad(A6, []int64{earlier.op, g.op}, "%s: offset %d says attempt %d after attempt %d", c.name(), offset, g.attempt, earlier.attempt)
			}
		}
	}
}

// checkJobAcks judges J3, and for A4 that delays are kept. A poll may wait from before an ack, so a higher attempt also
// shows that a delivery came after it.
func (j *judge) checkJobAcks(c *cursor, offset int64, x *job) {
	if x.completedBy != nil {
		j.rules[J3].checked++
		for _, g := range x.grants {
			if g.inv > x.completion.at || g.attempt > x.completedBy.attempt {
				j.bad(J3, []int64{x.completion.op, g.op}, "%s: offset %d is delivered again after a successful ack", c.name(), offset)
			}
		}
	}
	for _, d := range x.delays {
		j.rules[A4].checked++
		for _, g := range x.grants {
			if g.attempt > d.after.attempt && j.faults.endsEarly(&d, g) {
				j.bad(A4, []int64{d.op, g.op}, "%s: offset %d is delivered %s before its delay ends", c.name(), offset, time.Duration(d.until-g.ret))
			}
		}
	}
}
