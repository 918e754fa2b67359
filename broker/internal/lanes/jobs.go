package lanes

import "time"

const (
	// slowStatement is the duration from which a statement for several job queues may be worth dividing.
	slowStatement = 15 * time.Millisecond
	// jobGain is the factor by which job lanes must raise the rate. It is high because they need several times the commits.
	jobGain = 1.5
	// A window lasts at least windowStatements times its longest statement, because concurrent statements often end together.
	windowStatements = 4
	// settleTime is how long after a switch a statement of the earlier choice starts the window again.
	settleTime = 5 * time.Second
	// retryAfter follows a trial in which lanes did not help, and at most maxTrialPause one in which they did.
	retryAfter, maxTrialPause = 30 * time.Second, time.Minute
)

// JobStatement describes a finished statement with claims or acks of job queues.
type JobStatement struct {
	Took          time.Duration
	Calls         int
	SeveralQueues bool
	InLane        bool
}

// JobGovernor is the Governor of job queues. A statement serves all workers of a queue for little more than the cost of one, so
// these lanes start disabled, and are tried only while statements are slow. The zero value is ready. It is not safe for
// concurrent use.
type JobGovernor struct {
	enabled   bool
	trial     bool // enabled is reversed for this window
	switched  time.Time
	nextTrial time.Time

	current, previous jobWindow
}

type jobWindow struct {
	began            time.Time
	took, longest    time.Duration
	calls, slowCalls int
}

func (w *jobWindow) rate() float64 { return float64(w.calls) / w.took.Seconds() }

func (w *jobWindow) slow() bool { return 2*w.slowCalls > w.calls }

// Enabled reports whether job queues should use lanes.
func (g *JobGovernor) Enabled() bool { return g.enabled }

// Done records a statement.
func (g *JobGovernor) Done(now time.Time, s JobStatement) {
	w := &g.current
	if w.began.IsZero() || s.InLane != g.enabled && now.Sub(g.switched) < settleTime {
		*w = jobWindow{began: now}
		return
	}
	w.longest, w.calls, w.took = max(w.longest, s.Took), w.calls+s.Calls, now.Sub(w.began)
	if s.Took >= slowStatement && s.SeveralQueues {
		w.slowCalls += s.Calls
	}
	if w.took < max(window, windowStatements*w.longest) {
		return
	}
	switch {
	case g.trial:
		g.endTrial(now)
	case !now.Before(g.nextTrial) && (g.enabled || w.slow() && (w.took >= 2*window || g.previous.slow())):
		g.trial, g.enabled, g.switched = true, !g.enabled, now
	}
	g.previous, g.current = *w, jobWindow{began: now}
}

// endTrial keeps the faster choice. A new choice is checked again at once, because a change of load may have caused it, unless lanes
// have won by twice the margin.
func (g *JobGovernor) endTrial(now time.Time) {
	with, without := &g.current, &g.previous
	if !g.enabled {
		with, without = without, with
	}
	gain := with.rate() / without.rate()
	helps, pause := without.slow() && gain >= jobGain, retryAfter
	if helps {
		pause = min(maxTrialPause, 2*trialAfter*without.took) // with its two switches, a trial lasts about two windows
	}
	g.trial = false
	if helps != g.enabled || helps && gain >= 2*jobGain {
		g.nextTrial = now.Add(pause)
	}
	if helps != g.enabled {
		g.enabled, g.switched = helps, now
	}
}
