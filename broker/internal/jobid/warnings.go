package jobid

import (
	"net/url"

	"github.com/queengate/queengate/wire"
)

// Warnings for requests whose id probably does not do what the application expects.
const (
	WarnCancelled = "a push is a duplicate of a cancelled job, so neither will run; to reuse the id, set dedupUntil, or replace on a delayed push"
	WarnAcked     = "a delayed push is skipped as a duplicate of a job that this transaction acknowledges; to let a job follow itself, set dedupUntil to finished"
	WarnNoWindow  = "dedupUntil sees only delayed jobs, because the queue's dedupWindowSeconds is 0"
	WarnJobLeft   = "the cancel leaves another unfinished job with this transactionId; find it with a search, and cancel it by its offset or timerKey"
)

// SlowGroups names consumer groups that keep dedupUntil from working as intended. The routine queen.id_warnings defines them.
type SlowGroups struct{ Lagging, Overdue *string }

// Warnings returns a warning for each group.
func (g SlowGroups) Warnings() (texts []string) {
	if g.Lagging != nil {
		texts = append(texts, "a push with dedupUntil is a duplicate because "+describeGroup(*g.Lagging)+
			" still holds its id, although another group has freed it; let the slower group catch up, or delete it if it is unused")
	}
	if g.Overdue != nil {
		texts = append(texts, describeGroup(*g.Overdue)+" has unfinished jobs that are older than dedupWindowSeconds, so dedupUntil "+
			"no longer sees their ids; raise that option above the longest time that a job can wait and run")
	}
	return texts
}

// maxQuotedBytes is how much of a name any warning quotes.
const maxQuotedBytes = 40

func describeGroup(name string) string {
	switch {
	case name == "":
		return "the queue"
	case name == wire.QueueModeGroup:
		return "the default consumer group (" + name + ")"
	case len(name) > maxQuotedBytes:
		name = name[:maxQuotedBytes] + "..."
	}
	return "consumer group '" + url.PathEscape(name) + "'"
}
