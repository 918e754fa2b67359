//go:build system

package conformance

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// Scenarios of consumers with enough workers to share polls and acks.

// completeRounds completes jobs in rounds, in each of which all workers run at once.
func (c *consumer) completeRounds(rounds, workers int) {
	c.s.Helper()
	for range rounds {
		running := c.take(workers)
		equal(c.s, "started handlers", len(c.Events("message")), c.seen)
		completeAll(running)
	}
}

func completeAll(running []delivery) {
	for _, d := range running {
		d.complete()
	}
}

// awaitIdle waits until one or two requests have been open for a second, and no other.
func (s *session) awaitIdle() {
	s.Helper()
	s.await("the consumer to hold only one or two polls", func() bool {
		open := slices.DeleteFunc(s.requests(""), func(x exchange) bool { return !x.ended.IsZero() })
		return len(open) >= 1 && len(open) <= 2 && time.Since(open[len(open)-1].began) > time.Second
	})
}

func jobsShareRequests(s *session) {
	const workers, jobs = 64, 320
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	c := s.consume(fields{"concurrency": workers})
	s.awaitIdle()
	if n := len(s.requests("/pop")); n > 8 {
		s.Fatalf("an idle consumer has sent %d polls", n)
	}
	s.seed("Default", numbered(jobs)...)
	c.completeRounds(jobs/workers, workers)
	s.awaitDepth(0)
	if charged := len(s.requests("/pop")) + len(s.requests("/ack")) + s.withNext("/ack"); charged > jobs*4/10 {
		s.Fatalf("%d jobs were charged %d requests, want at most 0.4 each", jobs, charged)
	}
	s.awaitIdle()
	c.stop()
	c.wantEachOnce(jobs)
	c.wantNoLog()
}

// noJobWaitsForAWorker requires that a consumer leases no more jobs than it can start.
func noJobWaitsForAWorker(s *session) {
	const workers = 16
	s.seedUnordered(3 * workers)
	c := s.consume(fields{"concurrency": workers, "leaseMs": hour})
	c.completeRounds(1, workers)
	held := c.take(workers)
	other := s.consume(fields{"concurrency": workers})
	other.completeRounds(1, workers)
	completeAll(held)
	s.awaitDepth(0)
	for _, each := range []*consumer{c, other} {
		each.stop()
		each.wantNoLog()
	}
}

func sharedAcksKeepOrder(s *session) {
	const workers = 12
	offsets := numbered(4)
	for _, partition := range numbered(workers) {
		s.seed(partition, offsets...)
	}
	c := s.consume(fields{"concurrency": workers, "batch": 2})
	for _, id := range offsets {
		running := c.take(workers)
		for _, d := range running {
			equal(s, "the message of partition "+d.Partition, d.TransactionID, id)
		}
		completeAll(running)
	}
	s.awaitDepth(0)
	c.stop()
	c.wantNoLog()
}

// refusedAckAmongOthers takes one job's lease away. The refusal of its ack also cancels the pop in that request.
func refusedAckAmongOthers(s *session) {
	const workers = 16
	s.seedUnordered(2*workers - 1)
	c := s.consume(fields{"concurrency": workers, "leaseMs": hour})
	running := c.take(workers)
	s.endLease()
	running[0], running[workers/2] = running[workers/2], running[0] // the first ack may go alone
	completeAll(running)
	c.completeRounds(1, workers)
	s.awaitDepth(0)
	c.stop()
	c.awaitLog("lease")
	equal(s, "deliveries and log lines", []int{len(c.Events("message")), len(c.Events("log"))}, []int{2 * workers, 1})
}

// sharingWithinLimits has a burst below the size of a shared push, and a body limit below that of a shared ack.
func sharingWithinLimits(s *session) {
	const workers = 32
	s.limit(fields{"max_msgs_per_sec": 40, "msgs_burst": 20, "max_body_bytes": 2048})
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	for _, path := range []string{"/push", "/pop", "/ack"} { // a slow machine may stay below the rate
		s.inject(path, 2, refuse(429, "rate_limited", 100*time.Millisecond))
	}
	ids := numbered(2 * workers)
	for half := range slices.Chunk(ids, workers) {
		s.pushEach(namedItems(half...)).wantPushed(half)
	}
	c := s.consume(fields{"concurrency": workers, "leaseMs": hour})
	c.completeRounds(2, workers)
	s.awaitDepth(0)
	c.stop()
	c.wantEachOnce(len(ids))
}

// leasesIgnored has the server ignore the parameter, as it does for some kinds of pop, and then apply it.
func leasesIgnored(s *session) {
	const workers = 16
	leases := regexp.MustCompile(`\bleases=\d+`)
	s.seedUnordered(2 * workers)
	s.inject("", always, func(x *exchange, forward func()) {
		x.uri = leases.ReplaceAllString(x.uri, "")
		forward()
	})
	c := s.consume(fields{"concurrency": workers})
	c.completeRounds(2, workers)
	s.awaitDepth(0)
	s.awaitIdle()

	s.inject("", 0, nil)
	s.await("a response with several leases", func() bool {
		s.seed("Default", numbered(c.seen + workers)[c.seen:]...)
		c.completeRounds(1, workers)
		return slices.ContainsFunc(s.requests(""), func(x exchange) bool { return strings.Count(x.response, `"deliveryAttempt"`) > 1 })
	})
	s.awaitDepth(0)
	c.stop()
	c.wantEachOnce(c.seen)
	c.wantNoLog()
}
