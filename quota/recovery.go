package quota

import (
	"sync"
	"time"
)

// recoveryTime is how long deliveries are free after their cell loses a broker. The lost broker's leases expire and their
// messages are delivered again; charging for that would throttle clusters for the outage.
const recoveryTime = time.Minute

// recoveries lists the cells that have recently lost a broker. It is safe for concurrent use.
type recoveries struct{ until sync.Map } // cell slug → end of the recovery, on the limiter's clock

// begin records the loss of a broker at t.
func (r *recoveries) begin(cell string, t int64) { r.until.Store(cell, t+recoveryTime.Nanoseconds()) }

// cover reports whether a cell is recovering at t.
func (r *recoveries) cover(cell string, t int64) bool {
	until, ok := r.until.Load(cell)
	return ok && t < until.(int64)
}

// BrokerLost reports that a cell has lost a broker without a drain. For a minute, deliveries in that cell are free.
func (g *Limiter) BrokerLost(cell string, now time.Time) { g.recoveries.begin(cell, g.at(now)) }
