package monitor

import (
	"time"

	"github.com/queengate/queengate/internal/findings"
)

// The states of a finding. docs/reference/findings.md describes its life.
const (
	absent  = ""
	pending = "pending" // present, but not yet for long enough to be reported
	open    = "open"    // reported and present
	ending  = "ending"  // reported, and not yet absent for long enough to be resolved
)

// Durations in check intervals.
const (
	// confirmation is how long a finding must last before it is reported.
	confirmation = 3
	// A finding that has returned while it was held open is reported again when it has lasted for its patience. That is at least
	// shortPatience, or longPatience for an erratic kind.
	shortPatience = 7
	longPatience  = 24
)

// holds is how long a finding must be absent before it is resolved, by the number of times that it has been reopened. At the default
// interval that is 45 seconds, 20 minutes, 4 hours and a day.
var holds = []int{confirmation, 80, 960, 5760}

// mailHolds is the same for the email about a recovered backlog: 30 minutes, and then a day. Healthy workers cause such findings
// again and again, for example at each deployment.
var mailHolds = []int{120, 5760}

const (
	// day is the quiet time after which a history is forgotten. It also bounds every wait.
	day = 24 * time.Hour
	// auditDelay lets gateways save the audit entries that decide an outcome. It matters only with very short intervals.
	auditDelay = 2 * time.Second
	// growthFactor is the growth since the last report at which a finding is reported again.
	growthFactor = 10
)

// The reasons for reporting an open finding again.
const (
	becameCritical = "critical"
	grown          = "grown"
	lasting        = "lasting"
)

// clock is a time that can measure in check intervals.
type clock struct {
	time.Time
	interval time.Duration
}

func (m *Monitor) clock() clock { return clock{m.now(), m.opts.Interval} }

// span allows for the varying delay of a check.
func (c clock) span(checks int) time.Duration {
	return min(time.Duration(checks)*c.interval, day) - c.interval/4
}

func (c clock) passed(checks int, since time.Time) bool { return c.Sub(since) >= c.span(checks) }

// tracked is a finding's rows in the tables findings and finding_history. Either may be missing.
type tracked struct {
	source, state string
	since         time.Time // of the state
	finding       findings.Finding
	version       int64
	history
}

// history is what the monitor remembers of a finding. An occurrence is a time in which it is present at every reading.
type history struct {
	Kind string `json:"kind"`

	Began       time.Time `json:"began,omitzero"`        // of the latest occurrence
	DeadLetters *int64    `json:"dead_letters,omitzero"` // of its queue at that time
	Unreported  bool      `json:"unreported,omitzero"`   // it began while the finding was held open

	Size     int64  `json:"size,omitzero"` // at the last report
	Severity string `json:"severity,omitzero"`
	Quota    int64  `json:"quota,omitzero"` // at the last reading

	Ended    time.Time `json:"ended,omitzero"` // of the occurrence that was last resolved
	Reopened int       `json:"reopened,omitzero"`
	// AllClear is a recovered finding whose email is held back.
	AllClear *findings.Finding `json:"all_clear,omitzero"`

	// Patience is learned from its occurrences, and forgotten a day after LongAt, when one last used half of it.
	Patience int       `json:"patience,omitzero"`
	LongAt   time.Time `json:"long_at,omitzero"`
}

// news is the report that a change causes. Its zero value reports nothing.
type news struct {
	webhooks, mail bool
	repeat         string
	outcome        findings.Outcome // of a resolved finding
}

func (t *tracked) kind() findings.Kind { return findings.Kinds[t.Kind] }

func (t *tracked) hold(steps []int) int { return steps[min(t.Reopened, len(steps)-1)] }

// seen applies a reading that has the finding. deadLetters is the count of its queue, if it has one.
func (t *tracked) seen(f findings.Finding, deadLetters *int64, now clock) news {
	t.finding = f
	if t.Severity == "" && (t.state == open || t.state == ending) { // reported by a gateway of 0.6.0
		t.markReported()
	}
	switch t.state {
	case absent:
		t.state, t.Began, t.DeadLetters = pending, now.Time, deadLetters
		if t.kind().Past {
			return t.open(now)
		}
		return news{}
	case ending:
		t.state, t.Began, t.DeadLetters, t.Unreported = open, now.Time, deadLetters, !t.kind().Account
		return news{}
	}
	if !f.LastSeen.IsZero() {
		now.Time = f.LastSeen
	}
	switch {
	case t.state == pending && now.passed(confirmation, t.since):
		return t.open(now)
	case t.state == open && now.passed(confirmation, t.Began):
		return t.repeat(now)
	}
	return news{}
}

func (t *tracked) open(now clock) news {
	if t.state = open; now.Sub(t.Ended) < day {
		t.Reopened++
	} else {
		t.Reopened = 0
	}
	if t.AllClear != nil { // by email, it has never ended
		t.AllClear, t.Unreported = nil, true
		return news{webhooks: true}
	}
	t.markReported()
	return news{webhooks: true, mail: true}
}

// repeat reports an open finding again if it has become worse.
func (t *tracked) repeat(now clock) news {
	n := news{webhooks: true, mail: true}
	switch f := &t.finding; {
	case f.Severity == findings.Critical && t.Severity != findings.Critical:
		n.repeat = becameCritical
	case t.Size > 0 && f.Size/growthFactor >= t.Size:
		n.repeat = grown
	case t.overruns(now):
		n.repeat = lasting
	default:
		if t.kind().Tally {
			t.Size = min(t.Size, f.Size)
		}
		return news{}
	}
	t.markReported()
	return n
}

func (t *tracked) overruns(now clock) bool {
	return t.Unreported && now.passed(t.patience(now), t.Began)
}

func (t *tracked) patience(now clock) int {
	least := shortPatience
	if t.kind().Erratic {
		least = longPatience
	}
	if now.Sub(t.LongAt) > day {
		return least
	}
	return max(least, t.Patience)
}

// learnPatience allows a quarter more than the occurrence that has just ended. Beyond longPatience it at most doubles, so that one
// long outage does not hide the next.
func (t *tracked) learnPatience(now clock) {
	if lasted, old := int(now.Sub(t.Began)/now.interval), t.patience(now); lasted >= old/2 {
		t.Patience, t.LongAt = max(old, min(lasted*5/4, max(longPatience, 2*old))), now.Time
	}
}

func (t *tracked) markReported() {
	t.Size, t.Severity, t.Unreported = t.finding.Size, t.finding.Severity, false
}

// resolves reports whether a reading without the finding resolves it. If its kind is crowded, it is not held open.
func (t *tracked) resolves(now clock, crowded bool) bool {
	if t.state == ending && (t.kind().EndedBy == nil || now.Sub(t.since) >= auditDelay) {
		return now.passed(t.hold(holds), t.since) || crowded && now.passed(confirmation, t.since)
	}
	return t.state == open && t.kind().Past
}

func (t *tracked) resolve(outcome findings.Outcome) news {
	kind := t.kind()
	if t.state = absent; !kind.Account && !kind.Past {
		t.Ended = t.since
	}
	if kind.Backlog && outcome == findings.Recovered {
		t.AllClear = new(t.finding)
	}
	return news{webhooks: true, mail: t.AllClear == nil && !kind.Past, outcome: outcome}
}

// missed applies a reading without the finding that does not resolve it.
func (t *tracked) missed(now clock, crowded bool) news {
	switch {
	case t.state == pending:
		t.state = absent
	case t.state == open:
		t.state = ending
		t.learnPatience(now)
	case t.state == ending:
	case t.allClearIsDue(now) || t.AllClear != nil && crowded:
		t.finding, t.AllClear = *t.AllClear, nil
		return news{mail: true, outcome: findings.Recovered}
	case crowded || now.Sub(t.Ended) >= day:
		t.history = history{}
	}
	return news{}
}

func (t *tracked) allClearIsDue(now clock) bool {
	return t.AllClear != nil && now.passed(t.hold(mailHolds), t.Ended)
}

// unsettled reports whether the next reading may cause a report even if the cluster does not change.
func (t *tracked) unsettled(now clock) bool {
	switch t.state {
	case open:
		return !now.passed(confirmation+1, t.Began) || t.overruns(now)
	case ending:
		return !now.passed(confirmation, t.since) || t.resolves(now, false)
	}
	return t.state == pending || t.allClearIsDue(now)
}
