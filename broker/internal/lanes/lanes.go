// Package lanes decides when shared statements of one kind run side by side. PostgreSQL runs a statement on one core, so a
// broker needs several in flight, for different partitions, to use a larger database. See docs/design/storage.md.
package lanes

import "time"

// MinPartitions is how many partitions must be waiting before another lane opens. With fewer, the fixed cost of a
// statement and its commit would outweigh the gain.
const MinPartitions = 48

const (
	// With eight connections per lane, pushes, claims and acks stay within the half of the pool that is kept for them.
	connectionsPerLane = 8
	maxLanes           = 16
)

// ForPool returns the number of lanes for a connection pool of the given size.
func ForPool(size int) int { return min(max(size/connectionsPerLane, 1), maxLanes) }

const (
	// window is the least time over which a rate is measured.
	window = 250 * time.Millisecond
	// A trial follows this many busy windows: few after a new choice, which a change of load may have caused, and many once
	// a trial has confirmed it.
	recheckAfter = 2
	trialAfter   = 32
	// Lanes are enabled if they raise the rate by gainToEnable, and stay so while they raise it by gainToKeep. The gap keeps
	// noise from switching them.
	gainToEnable = 1.2
	gainToKeep   = 1.05
)

// Governor decides whether another lane may open. Lanes only pay if cores are idle; otherwise their smaller statements
// lower the rate. A broker cannot see the database's cores, so under load the governor sometimes reverses its choice for
// one window, and keeps the better of the two. It is not safe for concurrent use.
type Governor struct {
	lanes      int
	disabled   bool
	trial      bool    // disabled is reversed for this window
	untilTrial int     // busy windows
	lastRate   float64 // of the latest busy window outside a trial

	// The current window.
	began time.Time
	calls int
	busy  bool // enough partitions have waited for a lane
}

// NewGovernor returns a governor for up to the given number of statements at once. Lanes start enabled.
func NewGovernor(lanes int) Governor {
	return Governor{lanes: lanes, untilTrial: recheckAfter, began: time.Now()}
}

// MayOpen reports whether a statement for the waiting partitions should start beside those in flight.
func (g *Governor) MayOpen(inFlight, waiting int) bool {
	if g.lanes < 2 || inFlight == 0 || waiting < MinPartitions {
		return false
	}
	g.busy = true
	return !g.disabled && inFlight < g.lanes
}

// Done records that a statement has served some calls.
func (g *Governor) Done(now time.Time, calls int) {
	g.calls += calls
	took := now.Sub(g.began)
	if took < window {
		return
	}
	rate := float64(g.calls) / took.Seconds()
	switch {
	case g.trial:
		g.endTrial(rate)
	case g.busy:
		g.lastRate = rate
		if g.untilTrial--; g.untilTrial == 0 {
			g.trial, g.disabled = true, !g.disabled
		}
	}
	g.began, g.calls, g.busy = now, 0, false
}

func (g *Governor) endTrial(rate float64) {
	won := rate >= g.lastRate*gainToEnable
	if g.disabled {
		won = rate*gainToKeep > g.lastRate
	}
	g.trial, g.untilTrial = false, recheckAfter
	switch {
	case !g.busy: // the load has ended, so the rates cannot be compared
		g.disabled = !g.disabled
	case !won:
		g.disabled, g.untilTrial = !g.disabled, trialAfter
	}
}
