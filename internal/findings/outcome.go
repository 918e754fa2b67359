package findings

import (
	"slices"
	"time"
)

// Outcome is the way in which a finding has ended. Only Recovered is good news.
type Outcome struct {
	Name   string // the field outcome of finding.resolved
	reason string // follows the finding's sentence Ended, or precedes it if work was lost
}

// The outcomes that do not come from the audit log.
var (
	Recovered    = Outcome{Name: "recovered"}
	Superseded   = Outcome{Name: "superseded"} // by another finding
	Lapsed       = Outcome{Name: "expired"}    // the finding's own sentence says what has expired
	WorkExpired  = Outcome{"expired", "Messages expired before they were processed. "}
	DeadLettered = Outcome{"dead_lettered", "Messages became dead letters. "}
	maybeDropped = Outcome{"unknown", ", but the queue keeps no dead letters, so they may have been dropped"}
	queueDeleted = Outcome{"deleted", ", because the queue was deleted"}
	groupDeleted = Outcome{"deleted", ", because the group was deleted"}
)

var (
	backlogRemovals = map[string]Outcome{
		"queue_deleted":         queueDeleted,
		"group_deleted":         groupDeleted,
		"queue_cleared":         {"cleared", ", but the queue was cleared"},
		"queue_records_deleted": {"cleared", ", but records were deleted"},
		"group_moved":           {"cleared", ", but a seek may have skipped messages"},
		"job_cancelled":         {"cleared", ", but jobs were cancelled"},
		"dead_letters_purged":   {"cleared", ", but dead letters were deleted"},
	}
	deadLetterRemovals = map[string]Outcome{
		"queue_deleted":       queueDeleted,
		"queue_cleared":       {"cleared", ", but the queue was cleared"},
		"dead_letters_purged": {"cleared", ", but some were deleted instead of replayed"},
		"dead_letter_deleted": {"cleared", ", but some may have been deleted instead of replayed"}, // the entry names no queue
	}
	scheduleRemovals = map[string]Outcome{
		"schedule_deleted": {"deleted", ", because it was deleted"},
		"schedule_paused":  {"paused", ", but it was paused"},
	}
)

// Sentence describes the end of a finding.
func (o Outcome) Sentence(f *Finding) string {
	if o == Lapsed && f.Expired != "" {
		return f.Expired
	}
	if o == WorkExpired || o == DeadLettered {
		return o.reason + f.Ended
	}
	return f.Ended + o.reason
}

// OutcomeOf returns what the queues and groups show about a finding that is no longer among theirs. deadLetters is the count of its
// queue when it began, or nil if that is unknown.
func (r *Queues) OutcomeOf(f *Finding, deadLetters *int64) Outcome {
	q, g := r.Queue(f.Queue), r.group(f.Queue, f.Group)
	switch {
	case q == nil:
		return queueDeleted
	case g == nil && f.Group != "":
		return groupDeleted
	case Kinds[f.Kind].Backlog && deadLetters != nil && q.Messages.DeadLetter > *deadLetters:
		return DeadLettered
	case f.Kind == Stopped && g.PausedAt != nil, f.Kind == Lagging && g.LagSeconds > maxLagSeconds && r.hasFinding(g):
		return Superseded
	}
	return Recovered
}

// ReadBacklogOutcome asks the broker whether a backlog that has disappeared in a period was lost. That takes up to two requests.
func ReadBacklogOutcome(read Reader, f *Finding, from, to time.Time) (Outcome, error) {
	expiries, err := ReadExpiries(read, from, to)
	switch {
	case err != nil:
		return Outcome{}, err
	case slices.ContainsFunc(expiries, func(e Expiry) bool { return e.Queue == f.Queue }):
		return WorkExpired, nil
	case f.Kind != FailingJobs:
		return Recovered, nil
	}
	options, err := readOptions(read, f.Queue)
	if !options.DeadLetterQueue && !options.DLQAfterMaxRetries {
		return maybeDropped, err
	}
	return Recovered, err
}
