package main

import (
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestEphemeral(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.prints(`"ttlSeconds": 600`, "ephemeral", "configure", "a/b", "--ttl", "10m", "--max-length", "2", "--policy", "dropOldest", "--json")
	c.prints(`"ttlSeconds": 600`, "ephemeral", "configure", "a/b", "--lease", "1m", "--json")
	c.prints(`"ttlSeconds": 0`, "ephemeral", "configure", "a/b", "--ttl", "0", "--json")
	c.fails("message 2 is not JSON", "ephemeral", "push", "a/b", "1", "{")
	c.prints("Pushed 2 messages", "ephemeral", "push", "a/b", "1", "12345678901234567890")
	c.ok("ephemeral", "push", "a/b", "3")
	c.prints("Default 1 12345678901234567890", "ephemeral", "pop", "a/b", "--group", "g")
	c.prints("a/b declared 1", "ephemeral", "list")
	c.prints("g 1 0", "ephemeral", "depth", "a/b")
	c.prints("Dropped 1 message", "ephemeral", "reset", "a/b", "--yes")
	c.ok("ephemeral", "delete", "a/b", "--yes")
	c.fails("not found", "ephemeral", "delete", "a/b", "--yes")
}

func TestEphemeralConfigureKeepsTheOtherOptions(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	want := decode[wire.EphemeralOptions](c, "ephemeral", "configure", "q", "--ttl", "10m", "--policy", "dropOldest", "--window-ms", "5")
	want.MaxLength = 7
	if got := decode[wire.EphemeralOptions](c, "ephemeral", "configure", "q", "--max-length", "7"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want.Window.Count = 3
	if got := decode[wire.EphemeralOptions](c, "ephemeral", "configure", "q", "--window-count", "3"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want.TTLSeconds, want.Window.Millis = 0, 0
	if got := decode[wire.EphemeralOptions](c, "ephemeral", "configure", "q", "--ttl", "0", "--window-ms", "0"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
