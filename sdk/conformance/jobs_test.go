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

func lastAttempt(s *session) {
	do[any](s, "configure", fields{"options": fields{"retryLimit": 1}})
	s.seed("Default", "a")
	c := s.consume(fields{"backoffMs": 1})
	for i, action := range []string{"later", "throw", "throw"} {
		d := c.expect("a", i+1)
		equal(s, "failures and last attempt", []any{d.Failures, d.LastAttempt}, []any{i / 2, i == 2})
		d.reply(action, fields{"delayMs": 1, "text": "down"})
	}
	s.awaitDepth(0)
	c.stop()
	s.wantDeadLetter("a", "down")
}

func unorderedLimits(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxBatch": 2, "maxLeases": 2}})
	s.seed("Default", numbered(6)...)
	var sizes []int
	for _, wait := range []int{30_000, 30_000, 0} {
		sizes = append(sizes, len(do[[]any](s, "pop", group(fields{"waitMs": wait}))))
	}
	equal(s, "the sizes of three pops", sizes, []int{2, 2, 0})
}

func queueRateLimit(s *session) {
	configure := func(options fields) string {
		return do[struct{ RateLimit string }](s, "configure", fields{"options": options}).RateLimit
	}
	type wait struct {
		Reason, Limit string
		Partitions    int
		Until         time.Time
	}
	waits := func() []wait { return do[[]wait](s, "waitingFor", fields{"group": "g"}) }
	equal(s, "the limit", configure(fields{"unordered": true, "rateLimit": "1/h"}), "1/h")
	equal(s, "the limit after another change", configure(fields{"retryLimit": 5}), "1/h")
	s.seed("Default", "a", "b")
	equal(s, "the first job", s.popIDs(), []string{"a"})
	s.wantNothingDue()
	got := waits()
	if len(got) != 1 || got[0] != (wait{"rateLimit", "1/h", 1, got[0].Until}) || time.Until(got[0].Until) < 50*time.Minute {
		s.Fatalf("the jobs wait for %+v, want the rate limit for about an hour", got)
	}
	equal(s, "the removed limit", configure(fields{"rateLimit": ""}), "")
	equal(s, "the reasons to wait", len(waits()), 0)
	equal(s, "the second job", s.popIDs(), []string{"b"})

	s.fail("configure", fields{"options": fields{"rateLimit": "10 a second"}}, "invalid_request", "none")
}

// rateLimitIsNoBacklog has a consumer that may not read the queue's options. Every batch is full and arrives late.
func rateLimitIsNoBacklog(s *session) {
	const jobs = 18 // seconds, which is more than the warning takes
	s.inject("/resources", always, func(x *exchange, _ func()) { x.respond(403, `{"error":"not allowed","code":"forbidden"}`) })
	do[any](s, "configure", fields{"options": fields{"unordered": true, "rateLimit": "1/s"}})
	s.seed("Default", numbered(jobs)...)
	c := s.consume(fields{"concurrency": 4, "batch": 1})
	for range jobs {
		c.next().complete()
	}
	c.stop()
	c.wantNoLog()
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
