//go:build system

package conformance

import (
	"strings"
	"time"
)

// Scenarios of independent jobs: on an ordered queue, where the consumer must name the remedy, and on an unordered one.

func (s *session) seedUnordered(jobs int) {
	s.Helper()
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	s.seed("Default", numbered(jobs)...)
}

// take returns the next n deliveries, whose handlers thus all run at once.
func (c *consumer) take(n int) (running []delivery) {
	c.s.Helper()
	for range n {
		running = append(running, c.next())
	}
	return running
}

// wantEachOnce requires that the handler has been called once for each of the numbered jobs.
func (c *consumer) wantEachOnce(jobs int) {
	c.s.Helper()
	var ids []string
	for _, e := range c.Events("message") {
		ids = append(ids, e.Message.TransactionID)
	}
	equal(c.s, "the handled jobs", sorted(ids), sorted(numbered(jobs)))
}

func slowJobs(s *session) {
	s.seedUnordered(400)
	c := s.consume(fields{"concurrency": 16})
	var held []delivery
	for n := range 400 {
		if d := c.next(); n%50 == 0 {
			held = append(held, d)
		} else {
			d.complete()
		}
	}
	s.awaitDepth(8)
	completeAll(held)
	s.awaitDepth(0)
	c.stop()
	c.wantEachOnce(400)
	c.wantNoLog()
}

func failedJob(s *session) {
	s.seedUnordered(4)
	c := s.consume(fields{"backoffMs": hour})
	c.expect("m0", 1).throw("down")
	c.expect("m1", 1).reply("later", fields{"delayMs": hour})
	equal(s, "the error of the commit", c.expect("m2", 1).commit(pushStep(s.queue+"-out", "m2")).Error, nil)
	c.expect("m3", 1).complete()
	s.awaitDepth(2)
	c.stop()
	s.wantStored(s.queue+"-out", "m2")
}

func unorderedLimits(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxBatch": 2, "maxLeases": 2}})
	s.seed("Default", numbered(6)...)
	var sizes []int
	for _, wait := range []int{30_000, 30_000, 0} {
		sizes = append(sizes, len(do[[]any](s, "pop", group(fields{"waitMs": wait}))))
	}
	equal(s, "the sizes of three pops", sizes, []int{2, 2, 0})

	// An older server ignores the option, which must not pass unnoticed.
	s.inject("/configure", 1, func(x *exchange, _ func()) { x.respond(200, `{"configured":true,"options":{}}`) })
	s.fail("configure", fields{"options": fields{"unordered": true}}, "invalid_argument", "none")
}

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
