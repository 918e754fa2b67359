package main

import (
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func TestJobActionCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("queues", "configure", "mail", "--unordered")
	c.ok("schedules", "set", "digest", "mail", "0 0 29 2 *", "1", "-p", "p")
	c.prints("Pushed schedule:digest:", "schedules", "run", "digest")
	c.prints("no retry delay", "messages", "retry", "mail", "p", "0")
	c.prints("0 jobs", "messages", "retry-all", "mail")
	c.fails("either OFFSET or --id", "messages", "cancel", "mail", "p")
	c.fails("no such job", "messages", "cancel", "mail", "p", "--id", "unknown")
	c.fails("never polled", "messages", "cancel", "mail", "p", "0", "-g", "other")
	c.fails("no consumer group has polled", "messages", "cancel", "mail", "p", "0")
	c.prints("Cancelled the waiting job", "messages", "cancel", "mail", "p", "0", "-g", "__QUEUE_MODE__")
	c.prints("already cancelled", "messages", "cancel", "mail", "p", "0")
}

func TestJobRowsSayWhyAJobWaits(t *testing.T) {
	t.Parallel()
	for suspect, want := range map[bool]any{false: "due", true: "suspect"} {
		rows := jobRows(&client.JobPage{Jobs: []client.ListedJob{{JobState: wire.JobState{State: wire.JobStateRetrying, Suspect: suspect}}}})
		if got := rows[1][5]; got != want {
			t.Errorf("%v is %v, want %v", rows[0][5], got, want)
		}
	}
}
