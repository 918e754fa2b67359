//go:build system

package conformance

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"
)

// Scenarios in which a response that carries leases is late.

const lateAckLease = 9 * time.Second

// holdResponse lets the next request to path take effect, and delays its response until release is called. send causes
// that request.
func (s *session) holdResponse(path string, send func()) (release func()) {
	applied, released := new(atomic.Bool), make(chan struct{})
	s.inject(path, 1, func(x *exchange, forward func()) {
		forward()
		applied.Store(true)
		holdUntil(released)(x, func() {})
	})
	send()
	s.await("a request to "+path, applied.Load)
	return func() { close(released) }
}

// startFirstOfTwoJobs runs one worker on a queue where a lost lease makes a dead letter.
func (s *session) startFirstOfTwoJobs() (*consumer, delivery) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": 1}})
	s.seed("Default", numbered(2)...)
	c := s.consume(fields{"leaseMs": lateAckLease.Milliseconds()})
	return c, c.expect("m0", 1)
}

// skipAfterStall ends a scenario whose consumer has stalled for a tenth of its lease, and so has not asked for the next job.
func (s *session) skipAfterStall() {
	if s.withNext("/ack") == 0 && s.requests("/ack")[0].began.Sub(s.requests("/pop")[0].began) >= lateAckLease/10 {
		s.Skip("the consumer has stalled")
	}
}

// slowAckResponse delays a response until the ack has been repeated. The repeat is refused, or hangs.
func slowAckResponse(repeatHangs bool) func(*session) {
	return func(s *session) {
		c, d := s.startFirstOfTwoJobs()
		release := s.holdResponse("/ack", d.complete)
		s.skipAfterStall()
		if repeatHangs {
			s.inject("/ack", always, hang)
		}
		s.awaitRequests("/ack", 2)
		s.await("the refusal", func() bool { return repeatHangs || s.requests("/ack")[1].status != 0 })
		equal(s, "the first ack was aborted", s.requests("/ack")[0].aborted, false)
		release()
		d = c.expect("m1", 1)
		s.inject("/ack", 0, nil)
		d.complete()
		c.wantUndisturbed(2)
		equal(s, "dead letters", len(s.deadLetters()), 0)
		equal(s, "log lines other than retries", c.logsWith("")-c.logsWith("will retry"), 0)
	}
}

// slowAckResponses delays the response to every worker's ack. Unless they are shared, each takes a lease slot.
func slowAckResponses(workers int, shared bool) func(*session) {
	return func(s *session) {
		do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": 1}})
		s.seed("Default", numbered(2*workers)...)
		s.inject("/pop", always, func(x *exchange, forward func()) {
			forward()
			x.response = strings.Replace(x.response, `"leases":true`, fmt.Sprintf(`"leases":%t`, shared), 1)
		})
		var asking, repeats atomic.Int32
		release := make(chan struct{})
		s.inject("/ack", always, func(x *exchange, forward func()) {
			x.uri = strings.Replace(x.uri, "leaseSeconds=21", "leaseSeconds=3600", 1) // outlasts the repeats on a busy machine
			if forward(); strings.Contains(x.uri, "next=true") {
				asking.Add(1)
				holdUntil(release)(x, func() {})
			} else if strings.Contains(x.response, "invalid_lease") {
				repeats.Add(1)
			}
		})
		s.client["timeoutMs"] = hour
		c := s.consume(fields{"concurrency": workers, "leaseMs": 21_000})
		completeAll(c.take(workers))
		s.await("the repeats", func() bool { // a consumer that has stalled does not ask, and polls instead
			return repeats.Load() >= max(asking.Load(), 1) || len(c.Events("message")) == 2*workers
		})
		close(release)
		completeAll(c.take(workers))
		c.wantUndisturbed(2 * workers)
	}
}

// overtakenAck lets the repeat succeed, as on a silent connection. The worker goes on, so a late lease must be released.
func overtakenAck(s *session) {
	s.client["timeoutMs"] = hour
	c, d := s.startFirstOfTwoJobs()
	release := make(chan struct{})
	s.inject("/ack", 1, func(x *exchange, forward func()) {
		if !strings.Contains(x.uri, "leases=") {
			x.uri += "&leases=1" // as with several workers, the pop runs although the ack is refused
		}
		holdUntil(release)(x, forward)
	})
	d.complete()
	d = c.expect("m1", 1)
	s.skipAfterStall()
	equal(s, "the first ack was aborted", s.requests("/ack")[0].aborted, false)
	s.seed("Default", "m2")
	close(release)
	s.await("the release", func() bool { return len(s.delays("retry")) > 0 })
	d.complete()
	c.next().complete()
	s.awaitDepth(0)
	c.stop()
	equal(s, "dead letters", len(s.deadLetters()), 0)
}

// leaseExpiresInTransit delivers a poll's response after another worker has taken its batch over.
func leaseExpiresInTransit(s *session) {
	s.seed("Default", "a", "b")
	var c *consumer
	release := s.holdResponse("/pop", func() { c = s.consume(fields{"leaseMs": 2000}) })
	equal(s, "the messages for another worker", s.popIDs(), []string{"a", "b"})
	release()
	c.awaitLog("lease")
	c.stop()
	equal(s, "started handlers", len(c.Events("message")), 0)
}

// slowRenewalResponses delays the response to every renewal until that renewal has been repeated.
func slowRenewalResponses(s *session) {
	s.seedUnordered(1)
	var previous atomic.Pointer[chan struct{}]
	s.inject("/lease", always, func(x *exchange, forward func()) {
		repeated := make(chan struct{})
		if p := previous.Swap(&repeated); p != nil {
			close(*p)
		}
		forward()
		holdUntil(repeated)(x, func() {})
	})
	c := s.consume(fields{"leaseMs": lateAckLease.Milliseconds()})
	d := c.next()
	s.awaitRequestAfter("/lease", lateAckLease)
	d.complete()
	c.wantUndisturbed(1)
}
