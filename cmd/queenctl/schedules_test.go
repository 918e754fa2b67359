package main

import "testing"

func TestScheduleCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.prints("Europe/Berlin", "schedules", "set", "leap/day", "reports", "30 2 29 2 *", `{"n":12345678901234567890}`, "--timezone", "Europe/Berlin")
	c.prints(`{"n":12345678901234567890}`, "schedules", "get", "leap/day")
	c.ok("schedules", "pause", "leap/day")
	c.prints("paused", "schedules", "list")
	c.prints(`"paused": false`, "schedules", "resume", "leap/day", "--json")
	c.fails("invalid hour", "schedules", "set", "late", "reports", "0 24 * * *", "1")
	c.ok("schedules", "delete", "leap/day")
	c.fails("no schedule", "schedules", "delete", "leap/day")
}

func TestScheduleSetKeepsThePartitionAndTimeZone(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.prints("Time zone UTC", "schedules", "set", "s", "q", "@yearly", "1")
	c.ok("schedules", "set", "s", "q", "@yearly", "1", "--partition", "p", "--timezone", "Asia/Tokyo")
	c.prints("Partition p Cron 0 0 1 * * Time zone Asia/Tokyo", "schedules", "set", "s", "q", "@monthly", "2")
	c.prints("Time zone UTC", "schedules", "set", "s", "q", "@monthly", "2", "--timezone", "UTC")
}
