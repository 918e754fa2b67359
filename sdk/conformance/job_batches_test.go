//go:build system

package conformance

import (
	"slices"
)

// Scenarios of an unordered queue that delivers several jobs per pop.

// consumeBatch starts a consumer whose first pop gets all jobs. A failed job waits for an hour.
func (s *session) consumeBatch(jobs int) *consumer {
	s.Helper()
	s.api("POST", "/configure", fields{"queue": s.queue, "options": fields{"unordered": true, "maxBatch": 100, "retryBackoffMs": hour}}, nil)
	s.seed("Default", numbered(jobs)...)
	return s.consume(fields{"leaseMs": hour, "stopTimeoutMs": 50})
}

// stopAfter stops the consumer once the server has responded to an ack and the group has this depth.
func (c *consumer) stopAfter(depth int) {
	c.s.Helper()
	c.s.await("an ack", func() bool { return slices.ContainsFunc(c.s.requests("/ack"), hasStatus(200)) })
	c.s.awaitDepth(depth)
	c.stop()
}

func (s *session) wantNothingDue() {
	s.Helper()
	equal(s, "messages that are due", len(do[[]any](s, "pop", group(nil))), 0)
}

func wholeBatchFails(s *session) {
	c := s.consumeBatch(100)
	for _, id := range numbered(100) {
		c.expect(id, 1).throw("the database is down")
	}
	c.stopAfter(100)
	c.wantEachOnce(100)
	equal(s, "requests and failures", []int{len(s.requests("/ack")), len(s.delays("failed"))}, []int{1, 100})
	s.wantNothingDue()
}

func mixedBatch(s *session) {
	c := s.consumeBatch(6)
	c.expect("m0", 1).complete()
	c.expect("m1", 1).throw("down")
	c.expect("m2", 1).complete()
	d := c.expect("m3", 1)
	if s.sdk.Name != "go" { // which sends completions only between two handlers
		s.awaitDepth(5) // the ack of m2 must wait, or it would complete m1
	}
	d.reply("reject", fields{"text": "unwanted"})
	c.expect("m4", 1).reply("later", fields{"delayMs": hour})
	c.expect("m5", 1).complete()
	c.stopAfter(2)
	c.wantEachOnce(6)
	s.wantDeadLetter("m3", "unwanted")
	s.wantNothingDue()
}

// commitAfterFailure requires that the ack in a handler's commit does not complete the jobs that failed before it.
func commitAfterFailure(s *session) {
	c := s.consumeBatch(6)
	commit := func(d delivery, alreadyDone bool) {
		got := d.commit(s.onceStep("k"), pushStep(s.queue+"-out", d.TransactionID))
		equal(s, "the error of the commit", got.Error, nil)
		equal(s, "already done", got.AlreadyDone, alreadyDone)
	}
	c.expect("m0", 1).throw("down")
	c.expect("m1", 1).reply("reject", fields{"text": "unwanted"})
	commit(c.expect("m2", 1), false)
	c.expect("m3", 2).throw("down")
	commit(c.expect("m4", 2), true)
	c.expect("m5", 3).complete()
	c.stopAfter(2)
	c.wantEachOnce(6)
	s.wantStored(s.queue+"-out", "m2")
	s.wantDeadLetter("m1", "unwanted")
	s.wantNothingDue()
}

func shutdownAfterFailure(s *session) {
	c := s.consumeBatch(3)
	c.expect("m0", 1).throw("down")
	c.expect("m1", 1).complete()
	c.expect("m2", 1)
	c.stop()
	s.awaitDepth(2)
	equal(s, "the released messages", s.popIDs(), []string{"m2"})
	s.wantNothingDue()
}

// heldPartition requires that a hold ends the batch, although the consumer has already leased its other jobs.
func heldPartition(s *session) {
	c := s.consumeBatch(4)
	c.expect("m0", 1).throw("down")
	c.expect("m1", 1).complete()
	c.expect("m2", 1).reply("hold", fields{"delayMs": hour})
	c.stopAfter(3)
	c.wantEachOnce(3)
	s.wantNothingDue()
	type wait struct{ Reason string }
	equal(s, "the reasons to wait", do[[]wait](s, "waitingFor", fields{"group": "g"}), []wait{{"hold"}})
}
