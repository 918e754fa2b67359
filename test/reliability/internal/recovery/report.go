package recovery

import (
	"cmp"
	"fmt"
	"time"
)

// Result is what a fault cost.
type Result struct {
	Accepted    int // jobs whose push succeeded
	Lost        int // accepted, never finished, and no longer on the server
	Repeated    int // started more than once
	DeadLetters int
	Waiting     int // still in a queue or spool at the end

	Recovered   bool
	Time        time.Duration // from the end of the fault to the last symptom
	LastSymptom string

	LateBuffering bool // a push was buffered over bufferingLimit after the fault
}

// TableHeader starts the Markdown table that [Fault.Row] continues.
const TableHeader = `| Fault | Jobs | Lost | Repeated | Healthy dead letters | Time to normal, s | Last symptom |
|---|---:|---:|---:|---:|---:|---|`

// Row formats a result of the fault.
func (f Fault) Row(r Result) string {
	seconds := fmt.Sprintf("%.0f", r.Time.Seconds())
	if !r.Recovered {
		seconds = fmt.Sprintf("over %.0f", (patience - stableTime).Seconds())
	}
	return fmt.Sprintf("| %s | %d | %d | %d | %d | %s | %s |", f.title, r.Accepted, r.Lost, r.Repeated, r.DeadLetters, seconds, cmp.Or(r.LastSymptom, "none"))
}

// Check returns an error if a result misses the fault's expectations.
func (f Fault) Check(r Result) error {
	if r.Lost+r.Repeated+r.DeadLetters+r.Waiting > 0 {
		return fmt.Errorf("%d jobs lost, %d repeated, %d dead-lettered and %d still waiting; want none", r.Lost, r.Repeated, r.DeadLetters, r.Waiting)
	}
	if r.LateBuffering {
		return fmt.Errorf("pushes were still buffered %s after the fault", bufferingLimit)
	}
	if !r.Recovered || r.Time > f.limit {
		return fmt.Errorf("no normal service within %s: %s", f.limit, r.LastSymptom)
	}
	return nil
}
