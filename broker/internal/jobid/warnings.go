package jobid

import (
	"net/url"

	"github.com/queengate/queengate/wire"
)

// Warnings for requests whose id probably does not do what the application expects.
const (
	WarnCancelled = "a push is a duplicate of a cancelled job, so neither will run; to reuse the id, set dedupUntil, or replace on a delayed push"
	WarnJobLeft   = "the cancel leaves another unfinished job with this transactionId; find it with a search, and cancel it by its offset or timerKey"
)

// WarnLagging returns the warning about a group that the routine queen.lagging_group has found, or nothing if group is nil.
func WarnLagging(group *string) []string {
	if group == nil {
		return nil
	}
	return []string{"a push with dedupUntil is a duplicate because " + describeGroup(*group) +
		" still holds its id, although another group has freed it; let the slower group catch up, or delete it if it is unused"}
}

// maxQuotedBytes is how much of a name any warning quotes.
const maxQuotedBytes = 40

func describeGroup(name string) string {
	switch {
	case name == wire.QueueModeGroup:
		return "the default consumer group (" + name + ")"
	case len(name) > maxQuotedBytes:
		name = name[:maxQuotedBytes] + "..."
	}
	return "consumer group '" + url.PathEscape(name) + "'"
}
