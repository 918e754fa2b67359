//go:build system

package main

import (
	"testing"
)

func TestKeyFileAndKeyReplaceEachOther(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	valid, err := c.app(nil, nil, nil).target()
	must(err)
	file := c.file(valid.Key + "\n")
	c.fails("not both", "queues", "list", "--key", valid.Key, "--key-file", file)
	c.fails("one API key or token", "queues", "list", "--key-file", c.file(`{"access_token": "x"}`))
	c.env["QUEENCTL_KEY"] = "wrong"
	c.prints("NAME", "queues", "list", "--key-file", file)
	delete(c.env, "QUEENCTL_KEY")
	c.ok("context", "set", "local", "--key-file", file)
	c.prints("NAME", "queues", "list")
	c.fails("401", "queues", "list", "--key", "wrong")
}
