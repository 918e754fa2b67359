package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/meter"
)

// Hold keeps part of a monthly quota reserved for messages that are stored after their request has ended, as those of a
// redrive are. It is not safe for concurrent use.
type Hold struct {
	gate *Gate
	held Admission // only its month and counted messages; open while it has any
}

// Hold takes the messages out of an admission, which then counts none when it is settled. The caller must shrink the
// hold to zero.
func (g *Gate) Hold(a *Admission) *Hold {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	h := &Hold{g, Admission{ledger: l, cluster: a.cluster, month: a.month, counted: a.counted, place: -1}}
	if a.counted > 0 {
		l.acc.open++
	}
	a.counted, a.messages = 0, 0
	return h
}

// Shrink releases all but n of the held messages. It does nothing on a nil hold.
func (h *Hold) Shrink(n int64, now time.Time) {
	if h == nil || n >= h.held.counted {
		return
	}
	part, l := h.held, h.held.ledger
	part.counted, h.held.counted = part.counted-n, n
	l.mu.Lock()
	defer l.mu.Unlock()
	if n > 0 {
		l.acc.open++ // the rest stays open
	}
	h.gate.end(&part, now)
	h.gate.backend.settle(l, &part, 0, Outcome{}, now)
}

// CountStored adds messages that were stored outside a request to the cluster's month. Call EnsureSeeded before they are
// written to the control database, or a later load of the month would include them a second time.
func (g *Gate) CountStored(c *plans.Cluster, month meter.Month, messages int64, now time.Time) {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	l.acc.month.Roll(now, l.acc.limits.Zone)
	l.acc.touched = max(l.acc.touched, g.at(now))
	a := &Admission{ledger: l, cluster: c, month: month, place: -1}
	g.count(l, a, messages)
	g.backend.settle(l, a, 0, Outcome{Stored: true}, now)
}
