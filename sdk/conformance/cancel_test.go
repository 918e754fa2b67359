//go:build system

package conformance

import (
	"net/url"
	"strings"
)

// Scenarios of a job that is cancelled while a consumer holds it.

func (s *session) cancelRunning(id string) {
	s.Helper()
	var result struct{ PreviousState string }
	s.api("POST", "/queues/"+url.PathEscape(s.queue)+"/jobs/cancel", fields{"consumerGroup": "g", "transactionId": id}, &result)
	equal(s, "the state of the cancelled job", result.PreviousState, "running")
}

func (c *consumer) wantNoPromiseOfRedelivery() {
	c.s.Helper()
	for _, e := range c.Events("log") {
		if strings.Contains(e.Text, "delivered again") {
			c.s.Errorf("the job was cancelled, but the SDK logged: %s", e.Text)
		}
	}
}

func cancelFoundByRenewal(s *session) {
	s.seedUnordered(2)
	c := s.consume(fields{"leaseMs": 9000})
	d := c.expect("m0", 1)
	s.cancelRunning("m0")
	equal(s, "what was cancelled", d.awaitEvent("cancelled").Text, "job")
	c.awaitLog("offset 0")
	c.expect("m1", 1).complete()
	c.stopAfter(0)
	c.wantNoPromiseOfRedelivery()
}

func cancelFoundBySettling(s *session) {
	s.seedUnordered(4)
	c := s.consume(fields{"leaseMs": hour})
	d := c.expect("m0", 1)
	s.cancelRunning("m0")
	refused := d.commit(pushStep(s.queue+"-out", "m0"))
	if refused.Error == nil || refused.Error.Code != "invalid_lease" || refused.Text != "job" {
		s.Fatalf("the commit ended with %v and the cancel %q, want invalid_lease and the cancel of its job", refused.Error, refused.Text)
	}

	d = c.expect("m1", 1)
	s.cancelRunning("m1")
	d.complete()
	c.awaitLog("offset 1")

	d = c.expect("m2", 1)
	s.cancelRunning("m2")
	d.throw("down")
	c.awaitLog("offset 2")

	c.expect("m3", 1).complete()
	c.stopAfter(0)
	c.wantEachOnce(4)
	c.wantNoPromiseOfRedelivery()
}

func cancelOfAnotherJob(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxBatch": 2}})
	s.seed("Default", "kept", "cancelled")
	c := s.consume(fields{"leaseMs": 9000})
	d := c.expect("kept", 1)
	s.cancelRunning("cancelled")
	equal(s, "what was cancelled besides the handler", d.awaitEvent("cancelled").Text, "")
	c.awaitLog("offset 1")
	c.expect("kept", 2).complete()
	c.stopAfter(0)
	equal(s, "the calls of the handler", len(c.Events("message")), 2)
}
