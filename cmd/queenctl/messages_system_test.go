//go:build system

package main

import (
	"strings"
	"testing"
)

func TestTailReadsManyPartitionsWithoutConsuming(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_partitions_per_queue=unlimited", "--limit", "max_msgs_per_sec=unlimited")
	c.with(numbered(1100)).ok("push", "orders", "--partition-field", "n")
	c.ok("push", "orders", `{"to":{"id":7}}`, "--partition-field", "to.id", "--id", "last")
	if got := strings.Count(c.payloads("orders", "--all"), "\n"); got != 1101 {
		t.Errorf("--all printed %d messages, want 1101", got)
	}
	c.prints(`7@1 {"to":{"id":7}}`, "tail", "orders", "-n", "1")
	c.prints("orders 1100 1101 1101 0 0", "queues", "list")
	c.prints("[]", "groups", "list", "--json")

	c.with(c.ok("tail", "orders", "-p", "7", "--json")).prints("2 queued", "push", "copy", "--envelope")
	c.prints(`"partition":"7","offset":1,"transactionId":"last"`, "tail", "copy", "--json")
	c.fails(`queue "ordres" not found`, "tail", "ordres")
	c.fails(`no partition "x"`, "tail", "orders", "-p", "x")
}
