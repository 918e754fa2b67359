package conformance

import (
	"strings"
	"time"
)

// Scenarios of independent jobs: on an ordered queue, where the consumer must name the remedy, and on an unordered one.

const backlogWarningText = "has a backlog while workers are idle"

// backlogWarnings returns the consumer's warnings of a backlog. Each must name the remedy.
func (c *consumer) backlogWarnings() (n int) {
	for _, e := range c.Events("log") {
		if strings.Contains(e.Text, backlogWarningText) {
			if n++; !strings.Contains(strings.ToLower(e.Text), "unordered") || !strings.Contains(e.Text, "Default") {
				c.s.Errorf("the warning does not name the partition and the remedy: %s", e.Text)
			}
		}
	}
	return n
}

// backlogWarning uses a key that may not read the queue's depth, as most workers have.
func backlogWarning(s *session) {
	s.key = s.server.newKey(s.T, fields{}, "produce", "consume")
	s.seed("Default", numbered(200)...)
	c := s.consume(fields{"concurrency": 20})
	// A consumer with one worker has none idle.
	single := s.consume(fields{"group": "single"})
	d, other := c.expect("m0", 1), single.expect("m0", 1)
	c.awaitLog(backlogWarningText)
	warned := time.Now()
	s.await("the time in which it could warn again", func() bool { return time.Since(warned) > 15*time.Second })
	equal(s, "warnings", []int{c.backlogWarnings(), single.backlogWarnings()}, []int{1, 0})
	equal(s, "refused reads", len(s.requests("/resources")), 1)
	for _, running := range []delivery{d, other} {
		running.reply("later", fields{"delayMs": hour})
		running.c.stop()
	}
}

func backlogBehindFailure(s *session) {
	s.seed("Default", "a", "b")
	c := s.consume(fields{"concurrency": 2, "backoffMs": hour})
	c.expect("a", 1).throw("down")
	c.awaitLog(backlogWarningText)
	c.stop()
	equal(s, "warnings", c.backlogWarnings(), 1)
}

func backlogBehindSlowMessage(s *session) {
	s.seed("Default", "slow")
	c := s.consume(fields{"concurrency": 2})
	d := c.expect("slow", 1)
	s.seed("Default", "behind")
	c.awaitLog(backlogWarningText)
	d.reply("later", fields{"delayMs": hour})
	c.stop()
	equal(s, "warnings", c.backlogWarnings(), 1)
}
