package main

import (
	"testing"

	"github.com/queengate/queengate/client"
)

func TestDiagnosisCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "q", `{"order":1}`, "--id", "first")
	c.ok("push", "q", `{"order":2}`, "--id", "second")
	c.prints("second", "messages", "search", `"order":2`)
	c.prints(`"order":1`, "messages", "search", "first", "q", "--in", "transactionId")
	c.fails("not a message id", "messages", "search", "first", "--in", "messageId")
	c.prints("first", "messages", "get", "q", "Default", "0")
	c.fails("not found in queue", "messages", "get", "q", "absent", "0")
	c.fails("only that one", "messages", "dead-letter", "q", "Default", "1")
	c.prints("Moved first", "messages", "dead-letter", "q", "Default", "0", "--reason", "timeout after 30s")
	c.prints("second", "messages", "list", "q")
	c.prints("timeout after 30s", "messages", "list", "q", "--state", "dead")
	c.eventually("Listing waiting jobs", "messages", "list", "q")
	c.fails("use one of waiting", "messages", "list", "q", "--state", "failed")
	c.prints("timeout after <n>s", "dlq", "errors", "q")
	c.prints("Would move 1 dead letter", "dlq", "redrive", "q", "--signature", "timeout after <n>s", "--dry-run")
	c.prints("Would move 0", "dlq", "redrive", "q", "--signature", "timeout", "--dry-run")
	c.ok("timers", "schedule", "later", "k", "1h", "1")
	c.prints("later", "timers", "queues")
}

func TestAJobThatTheDefaultGroupHasNotReceivedShowsAsWaiting(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for _, id := range []string{"first", "second", "third"} {
		c.ok("push", "q", "1", "--id", id)
	}
	c.consume("q", "", 1, client.Completed, "")
	c.consume("q", "audit", 3, client.Completed, "")
	c.prints("Status finished State waiting", "messages", "get", "q", "Default", "2")
	c.eventually(`"third" is still waiting in the default group`, "messages", "search", "third")
}

func TestAJobWhoseDeadLetterWasDeletedIsNotShownAsCompleted(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "q", "1", "--id", "failed")
	c.ok("messages", "dead-letter", "q", "Default", "0")
	c.ok("dlq", "purge", "q", "--yes")
	c.eventually("Status finished State finished", "messages", "get", "q", "Default", "0")
	c.eventually("0 failed finished", "messages", "search", "failed")
	c.eventually("need not have succeeded", "messages", "search", "failed")
}
