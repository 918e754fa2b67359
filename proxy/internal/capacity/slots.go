package capacity

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
)

// Priority orders the requests that wait for a slot. Requests that take work off a broker go before those that add work.
type Priority int

// Priorities, most urgent first.
const (
	PriorityAck  Priority = iota // acknowledgements and lease extensions
	PriorityPop                  // pops and fetches
	PriorityPush                 // pushes and everything else
	priorities
)

// newSlots returns the slots of one cell. Its waiting requests hold at most half of the gateway's connections.
func (t *Tracker) newSlots() *fair.Semaphore[uuid.UUID] {
	return fair.NewSemaphore(t.cfg.MaxInFlight, int(priorities), int64(t.cfg.MaxConns/2/int(priorities)), t.weight)
}

// Admit refuses a request with PriorityPush that would wait too long for a slot, and returns when to retry it.
func (c *Cluster) Admit(p Priority) (retryAfter time.Duration, ok bool) {
	if p != PriorityPush {
		return 0, true
	}
	return c.Cell.admission.Admit(c.ID, 1)
}

// EnterSlot takes one of the cell's in-flight slots, and reports whether it got one. It waits for at most d and
// Config.SlotWait, or until quit is closed. Within a priority, clusters take turns in proportion to their plans' request
// rates.
func (c *Cluster) EnterSlot(p Priority, d time.Duration, quit <-chan struct{}) bool {
	d = min(d, c.Cell.tracker.cfg.SlotWait)
	if p == PriorityPush {
		return c.enterAdmitted(d, quit)
	}
	return c.Cell.Slots.Enter(c.ID, int(p), d, quit)
}

// enterAdmitted is EnterSlot for a request that Admit has checked. Its quit is closed when its client hangs up.
func (c *Cluster) enterAdmitted(d time.Duration, quit <-chan struct{}) bool {
	admission := c.Cell.admission
	began := admission.Begin(c.ID, 1)
	entered := c.Cell.Slots.Enter(c.ID, int(PriorityPush), d, quit)
	select {
	case <-quit:
		admission.GaveUp(c.ID, 1, began)
		admission.Cancel(c.ID, 1)
	default:
		admission.End(c.ID, 1, began)
	}
	return entered
}

// LeaveSlot returns the slot that EnterSlot took.
func (c *Cluster) LeaveSlot() { c.Cell.Slots.Leave() }

// SlotStats sums the slots of all cells.
func (t *Tracker) SlotStats() (inFlight int, sum fair.SemaphoreStats) {
	for _, cell := range t.cells.Range {
		s := cell.(*Cell).Slots.Stats()
		inFlight += t.cfg.MaxInFlight - s.Free
		sum.Waiting, sum.Owners, sum.Turns = sum.Waiting+s.Waiting, sum.Owners+s.Owners, sum.Turns+s.Turns
	}
	return inFlight, sum
}

func (t *Tracker) weight(id uuid.UUID) fair.Weight {
	return weightOf(t.plans.Snapshot().ClusterByID(id))
}

// weightOf returns a cluster's scheduling weight: its plan's request rate, whatever that limit's mode. A cluster that is
// deleted or has no rate gets the default.
func weightOf(c *plans.Cluster) fair.Weight {
	if c == nil || c.Limits.RequestsPerSecond == nil {
		return fair.Usual
	}
	return fair.WeightOf(*c.Limits.RequestsPerSecond)
}
