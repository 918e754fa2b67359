package main

import "testing"

func TestTimerCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.prints("cart/1 scheduled", "timers", "schedule", "q", "cart/1", "1h", `{"n":1}`, "-H", "kind=a,b=c")
	c.ok("timers", "schedule", "q", "cart/2", "2d", "2", "--id", "second")
	c.prints(`kind="a,b=c"`, "timers", "get", "q", "cart/1")
	c.prints("second", "timers", "list", "q", "cart/")
	c.prints("2", "timers", "count", "q", "cart/")
	c.ok("timers", "cancel", "q", "cart/2")
	c.fails("no pending timer", "timers", "cancel", "q", "cart/2")
	c.prints("rescheduled", "timers", "schedule", "q", "cart/1", "2020-01-01", `"overdue"`)
	c.eventually(`"overdue"`, "tail", "q")
	c.fails("no pending timer", "timers", "get", "q", "cart/1")
}

func TestCopyKeepsHeaders(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "q", "1", "-H", "a=kept", "-H", "b=old")
	c.with(c.ok("tail", "q", "--json")).ok("push", "copy", "--envelope", "-H", "b=new")
	c.prints(`a="kept" b="new"`, "tail", "copy")
	c.fails("NAME=VALUE", "push", "q", "1", "-H", "a: b")
	c.fails("given twice", "push", "q", "1", "-H", "a=1", "-H", "a=2")
}
