package quota

import (
	"sync"
	"time"
)

// recoveryTime is how long deliveries are free after their cell loses a broker. The lost broker's leases expire and their
// messages are delivered again; charging for that would throttle clusters for the outage.
const recoveryTime = time.Minute

// recoveryPeriod starts with a loss. Only its first half can be free, or a broker that keeps failing would suspend the rates for good.
const recoveryPeriod = 10 * time.Minute

// recoveries lists the cells that have recently lost a broker. It is safe for concurrent use.
type recoveries struct{ cells sync.Map } // cell slug → recovery

// recovery has times on the limiter's clock.
type recovery struct{ periodStart, until int64 }

// begin records the loss of a broker at t.
func (r *recoveries) begin(cell string, t int64) {
	periodStart := t
	if last, ok := r.cells.Load(cell); ok && t < last.(recovery).periodStart+int64(recoveryPeriod) {
		periodStart = last.(recovery).periodStart
	}
	until := min(t+int64(recoveryTime), periodStart+int64(recoveryPeriod/2))
	r.cells.Store(cell, recovery{periodStart, until})
}

// cover reports whether a cell is recovering at t.
func (r *recoveries) cover(cell string, t int64) bool {
	last, ok := r.cells.Load(cell)
	return ok && t < last.(recovery).until
}

// BrokerLost reports that a cell has lost a broker without a drain. For up to a minute, deliveries in that cell are free.
func (lim *Limiter) BrokerLost(cell string, now time.Time) { lim.recoveries.begin(cell, lim.at(now)) }
