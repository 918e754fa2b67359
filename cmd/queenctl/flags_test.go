package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestListsAreTrimmed(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	key := decode[wire.APIKey](c, "keys", "create", c.cluster, "mailer", "--scopes", "produce, read", "--only-produce", "mail, thumbs,")
	if !slices.Equal(key.Only.Produce, []string{"mail", "thumbs"}) {
		t.Errorf("the key may push to %q", key.Only.Produce)
	}
	c.fails("--only-produce is empty", "keys", "create", c.cluster, "unrestricted", "--only-produce", " , ")
	if got, err := parseThresholds("lag=1 , age=1m"); err != nil || *got["age"] != 60 {
		t.Errorf("thresholds: %+v, %v", got, err)
	}
}

func TestPushReadsEveryFile(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_payload_bytes=1KiB")
	first, last := c.file("1\n2"), c.file("5\n")
	middle := c.file("3\n\"" + strings.Repeat("x", 2000) + "\"\n4\n")
	c.fails("--file is empty", "push", "orders", "-f", first, "-f", "")
	c.fails("nothing was pushed", "push", "orders", "-f", first, "-f", c.file("oops"))
	c.fails("3 messages pushed, continue with --from-line 2 and the files from "+middle+" on", "push", "orders", "-f", first, "-f", middle, "-f", last)
	c.prints("Pushed 2 messages", "push", "orders", "-f", middle, "-f", last, "--from-line", "3")
	if got := c.payloads("orders"); got != "1\n2\n3\n4\n5\n" {
		t.Errorf("got %q", got)
	}
}
