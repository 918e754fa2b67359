package main

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/client"
)

func TestKVCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.fails("ttl", "kv", "put", "app", "a/b", "1")
	c.fails("not JSON", "kv", "put", "app", "a/b", "text", "--forever")
	c.with(`{"id": 12345678901234567890}`).ok("kv", "put", "app", "a/b", "-", "--ttl", "1h")
	c.prints(`{"id":12345678901234567890}`, "kv", "get", "app", "a/b")
	c.fails("was not changed", "kv", "put", "app", "a/b", "2", "--forever", "--expect", "0")
	c.fails("does not hold a number", "kv", "incr", "app", "a/b", "--forever")
	c.prints("-0.5", "kv", "incr", "app", "n", "--forever", "--by", "-0.5")
	c.fails("stays at -0.5", "kv", "incr", "app", "n", "--forever", "--max", "0")
	c.prints("app 2", "kv", "list")
	if got := decode[[]client.KVEntry](c, "kv", "list", "app", "--limit", "1"); len(got) != 1 || got[0].Key != "a/b" {
		t.Errorf("listed %+v, want only a/b", got)
	}
	c.ok("kv", "delete", "app", "a/b", "--yes")
	c.fails("not found", "kv", "get", "app", "a/b")
}

func TestANegativeArgumentIsExplained(t *testing.T) {
	t.Parallel()
	offlineCLI(t).fails("-5 was read as a flag", "kv", "put", "n", "k", "-5", "--forever")
}

func TestLockCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	first := fmt.Sprint(decode[client.Permit](c, "locks", "acquire", "job", "--owner", "ann").Token)
	c.fails("is held", "locks", "acquire", "job")
	second := fmt.Sprint(decode[client.Permit](c, "locks", "renew", "job", "--token", first).Token)
	c.prints("0 ann "+second, "locks", "show", "job")
	c.fails("no longer held", "locks", "release", "job", "--token", first)
	c.prints("Released", "locks", "release", "job", "--token", second)
}
