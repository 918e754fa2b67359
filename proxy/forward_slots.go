package proxy

import (
	"time"

	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/wire"
)

// enterSlot waits for one of the cell's in-flight slots, for at most d or until quit is closed. A request that waits for
// messages leaves its slot as soon as it has been sent.
func (ex *exchange) enterSlot(d time.Duration, quit <-chan struct{}) bool {
	ex.slotted = ex.load.EnterSlot(ex.priority(), d, quit)
	return ex.slotted
}

// priority returns the request's rank among those that wait for an in-flight slot.
func (ex *exchange) priority() capacity.Priority {
	switch {
	case ex.route.Cost == wire.CostSettle, ex.route.Cost == wire.CostMixed && ex.acks:
		return capacity.PriorityAck
	case ex.route.Cost == wire.CostDelivery, fetches(ex.route):
		return capacity.PriorityPop
	}
	return capacity.PriorityPush
}

// leaveSlot returns the exchange's slot, if it has one.
func (ex *exchange) leaveSlot() {
	if ex.slotted {
		ex.slotted = false
		ex.load.LeaveSlot()
	}
}

// errFull refuses a request that got no in-flight slot in time.
func errFull() *wire.Error {
	return &wire.Error{
		Code: wire.GatewayOverloaded, Detail: "too many requests are waiting for a broker; retry later",
		RetryAfter: time.Second, Outcome: wire.OutcomeNone,
	}
}
