//go:build system

package conformance

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Scenarios of consumers.

func handlerOutlastsLease(s *session) {
	const lease = 30 * time.Second // the default
	s.seed("Default", "a")
	// The second worker would get the message if the lease expired.
	c := s.consume(fields{"concurrency": 2})
	d := c.expect("a", 1)
	began := time.Now()
	s.await("two renewals and the end of the first lease", func() bool {
		return len(s.requests("/lease")) >= 2 && time.Since(began) > lease+3*time.Second
	})
	d.complete()
	c.stop()
	equal(s, "deliveries", len(c.Events("message")), 1)
	c.wantNoLog()
	s.wantDrained()
}

// endLease gives the messages of the consumer's first pop back, as an expiry or a seek would.
func (s *session) endLease() {
	s.Helper()
	pops := s.requests("/pop")
	ack := decode[struct{ Messages []fields }](s, pops[slices.IndexFunc(pops, hasStatus(200))].response).Messages[0]
	ack["status"] = "retry"
	s.api("POST", "/ack", ack, nil)
}

func leaseLost(s *session) {
	s.seed("Default", "a", "b")
	c := s.consume(fields{"leaseMs": 9000})
	d := c.expect("a", 1)
	s.endLease()
	d.awaitEvent("cancelled")
	c.awaitLog("lease")
	c.expect("a", 2).complete()
	c.expect("b", 2).complete()
	c.stop()
	s.wantDrained()
}

func leaseLostBeforeCommit(s *session) {
	// Only the commit may reveal the loss.
	s.inject("/lease", always, func(x *exchange, _ func()) {
		x.respond(200, fmt.Sprintf(`{"success":true,"renewed":1,"expiresAt":%q}`, time.Now().Add(time.Minute).Format(time.RFC3339)))
	})
	s.seed("Default", "a", "b")
	c := s.consume(nil)
	d := c.expect("a", 1)
	s.endLease()
	if err := d.commit(pushStep(s.queue+"-out", "first")).Error; err == nil || err.Code != "invalid_lease" {
		s.Fatalf("the commit ended with %v, want invalid_lease", err)
	}
	equal(s, "the error of the commit", c.expect("a", 2).commit(pushStep(s.queue+"-out", "second")).Error, nil)
	c.expect("b", 2).complete()
	c.stop()
	s.wantStored(s.queue+"-out", "second")
}

func failureInsideBatch(s *session) {
	s.seed("Default", "a", "b", "c", "d")
	do[any](s, "configure", fields{"options": fields{"retryLimit": 1}})
	c := s.consume(fields{"backoffMs": 10})
	c.expect("a", 1).complete()
	c.expect("b", 1).complete()
	c.expect("c", 1).throw("out of stock")
	c.expect("c", 2).throw("still out of stock")
	c.expect("d", 3).complete()
	c.stop()
	c.awaitLog("out of stock")
	s.wantDeadLetter("c", "still out of stock")
	s.wantDrained()
}

func noAckAhead(s *session) {
	s.seed("Default", "first", "second", "third")
	c := s.consume(fields{"concurrency": 16})
	first := c.expect("first", 1)

	// Another partition is handled meanwhile, but nothing more of this one.
	s.seed("other", "aside")
	c.expect("aside", 1).complete()
	s.awaitDepth(3)
	equal(s, "acks", len(s.requests("/ack")), 1)

	first.complete()
	c.expect("second", 1).reply("reject", fields{"text": "unwanted"})
	c.expect("third", 2).complete()
	c.stop()
	s.wantDeadLetter("second", "unwanted")
	s.wantDrained()
}

func ackNamesGroup(s *session) {
	s.seed("Default", "a", "b")
	equal(s, "messages", len(do[[]any](s, "pop", group(fields{"waitMs": 30_000, "ack": true}))), 2)
	equal(s, "messages without a group", len(do[[]any](s, "pop", fields{"waitMs": 30_000, "ack": true})), 2)
	for _, x := range s.requests("/ack") {
		if !strings.Contains(x.body, `"leaseId"`) {
			s.Fatalf("an ack names no lease: %s", x.body)
		}
	}
	s.wantDrained()
}

func groupStart(s *session) {
	s.seed("Default", "old")
	for _, op := range []string{"consume", "pop"} {
		s.fail(op, fields{"group": "g"}, "invalid_argument", "none")
	}
	equal(s, "messages", len(do[[]any](s, "pop", group(fields{"from": "new"}))), 0)
	s.seed("Default", "new")
	c := s.consume(fields{"from": "new"})
	c.expect("new", 1).complete()
	c.stop()
	if uri := s.requests("/pop")[1].uri; !strings.Contains(uri, "leaseSeconds=30") {
		s.Fatalf("the consumer does not ask for a lease of 30 seconds: %s", uri)
	}
}

func workerKeepsCrashing(s *session) {
	do[any](s, "configure", fields{"options": fields{"maxDeliveries": 2}})
	s.seed("Default", "poison", "healthy")
	shared := s.sdk
	for attempt := 1; attempt <= 2; attempt++ {
		s.sdk = startDriver(s.T, shared.Driver, s.server)
		s.consume(fields{"leaseMs": 9000}).expect("poison", attempt)
		s.sdk.process.Kill()
	}
	s.sdk = shared
	c := s.consume(nil)
	c.expect("healthy", 2).complete()
	c.stop()
	s.wantDeadLetter("poison", "")
}

func shutdown(s *session) {
	s.seed("Default", "a", "b", "c")
	c := s.consume(fields{"concurrency": 16})
	d := c.expect("a", 1)
	open := func(x exchange) bool { return x.ended.IsZero() }
	s.await("the poll of the other workers", func() bool { return slices.ContainsFunc(s.requests("/pop"), open) })
	c.send(fields{"op": "stop"})
	s.await("the poll to be aborted", func() bool {
		return slices.ContainsFunc(s.requests("/pop"), func(x exchange) bool { return x.aborted })
	})
	d.complete()
	c.stop()
	equal(s, "deliveries and cancellations", []int{len(c.Events("message")), len(c.Events("cancelled"))}, []int{1, 0})
	c.wantNoLog()
	equal(s, "acks that release messages at once", slices.Compact(s.delays("retry")), []int{0})
	equal(s, "the released messages", s.popIDs(), []string{"b", "c"})
}

func shutdownDeadline(s *session) {
	s.seed("Default", "a", "b")
	c := s.consume(fields{"stopTimeoutMs": 100, "stubborn": true})
	c.expect("a", 1).complete()
	d := c.expect("b", 1)
	c.stop()
	d.awaitEvent("cancelled")
	d.complete()

	// The finished message stays completed, and the unfinished one comes back, at the latest when its lease expires.
	again := s.consume(nil)
	again.expect("b", 2).complete()
	again.stop()
}

func shutdownUsesNoRetry(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "retryLimit": 0, "maxDeliveries": 1}})
	s.seed("Default", "long")
	for i, stubborn := range []bool{false, true} {
		c := s.consume(fields{"stopTimeoutMs": 50, "leaseMs": hour, "stubborn": stubborn})
		d := c.expect("long", i+1)
		c.stop()
		d.throw("interrupted")
		equal(s, "failed acks", s.delays("failed"), nil)
	}
	equal(s, "the released messages", s.popIDs(), []string{"long"})
}

// stopDuringResponse stops a consumer 200 ms before the response to its pop arrives.
func stopDuringResponse(s *session) {
	s.seed("Default", "a", "b")
	claimed, stopped := new(atomic.Bool), make(chan struct{})
	s.inject("/pop", 1, func(_ *exchange, forward func()) {
		forward()
		claimed.Store(true)
		<-stopped
		time.Sleep(200 * time.Millisecond) // the network's delay
	})
	c := s.consume(fields{"leaseMs": hour})
	s.await("the pop", claimed.Load)
	began := time.Now()
	c.send(fields{"op": "stop"})
	close(stopped)
	ended := make(chan error, 1)
	go func() { ended <- c.Wait(s.Context(), nil) }()
	s.await("the consumer to end", func() bool {
		if late, ok := c.poll(); ok { // the response has overtaken the command
			late.reply("later", fields{"delayMs": 100})
		}
		return len(ended) > 0
	})
	took := time.Since(began)
	equal(s, "the error of consume", <-ended, nil)
	if len(s.delays("retry")) == 0 {
		if took < time.Second {
			s.Fatalf("the consumer ended after %v without releasing its batch", took)
		}
		s.Skip("the machine stalled for longer than a stopping consumer waits")
	}
	equal(s, "the released messages", s.popIDs(), []string{"a", "b"})
}

func proxyErrorPage(s *session) {
	notFound := func(x *exchange, _ func()) { x.respond(404, "404 page not found") }
	// Before any request has succeeded, it means a wrong URL.
	s.inject("/pop", 1, notFound)
	equal(s, "the status", s.fail("consume", group(nil), "", "none").Status, 404)

	s.seed("Default", "a")
	c := s.consume(fields{"backoffMs": 10, "leaseMs": 9000})
	d := c.expect("a", 1)
	s.inject("/lease", 1, notFound)
	s.inject("/ack", 1, notFound)
	s.inject("/pop", 4, func(x *exchange, _ func()) { x.respond(404, `{"status":404,"error":"Not Found"}`) })
	s.await("a repeated renewal", func() bool { return slices.ContainsFunc(s.requests("/lease"), hasStatus(200)) })
	d.throw("once")
	c.expect("a", 2).complete()
	c.stop()
	c.awaitLog("404")
	s.wantDrained()
}

// delays lists the delayMs of the acks with this status.
func (s *session) delays(status string) (delays []int) {
	type ack struct {
		Status  string
		DelayMs int
	}
	for _, x := range s.requests("/ack") {
		batch := decode[struct{ Acknowledgments []ack }](s, x.body).Acknowledgments
		for _, a := range append(batch, decode[ack](s, x.body)) {
			if a.Status == status {
				delays = append(delays, a.DelayMs)
			}
		}
	}
	return delays
}

func defaultBackoff(s *session) {
	s.seed("Default", "a", "b")
	c := s.consume(nil)
	c.expect("a", 1).throw("down")
	c.expect("a", 2).throw("down")
	c.expect("a", 3).complete()
	// This is the third delivery of b, but its first failure.
	c.expect("b", 3).throw("down")
	c.expect("b", 4).complete()
	c.stop()
	delays := s.delays("failed")
	equal(s, "failed acks", len(delays), 3)
	for i, least := range []int{2000, 6000, 2000} {
		if delays[i] < least || delays[i] > least*5/4+1 {
			s.Fatalf("got the delays %v, want 2, 6 and 2 seconds, plus up to a quarter", delays)
		}
	}
}

func queueBackoff(s *session) {
	s.api("POST", "/configure", fields{"queue": s.queue, "options": fields{"retryBackoffMs": hour}}, nil)
	s.seed("Default", "a", "b")
	explicit := s.consume(fields{"group": "explicit", "backoffMs": 10})
	explicit.expect("a", 1).throw("down")
	explicit.expect("a", 2).complete()
	explicit.expect("b", 2).complete()
	explicit.stop()

	c := s.consume(fields{"batch": 1}) // b comes with the ack of a
	c.expect("a", 1).complete()
	c.expect("b", 1).throw("down")
	c.stop()
	equal(s, "delays", s.delays("failed"), []int{10, 0})
	s.wantNothingDue()
}

func postponed(s *session) {
	do[any](s, "configure", fields{"options": fields{"retryLimit": 0}})
	s.seed("Default", "a")
	c := s.consume(nil)
	c.expect("a", 1).reply("later", fields{"delayMs": 300})
	c.expect("a", 2).complete()
	c.stop()
	equal(s, "delays", s.delays("retry"), []int{300})
	equal(s, "dead letters", len(s.deadLetters()), 0)
}

func firstFailureAfterPostponements(s *session) {
	s.seed("Default", "a")
	for range 8 {
		s.settleNext("retry", 0)
	}
	c := s.consume(nil)
	c.expect("a", 9).throw("down")
	s.await("the ack", func() bool { return len(s.delays("failed")) > 0 })
	if delay := s.delays("failed")[0]; delay < 2000 || delay > 2500 {
		s.Fatalf("the first failure has a delay of %d ms", delay)
	}
}

func undecodable(s *session) {
	do[any](s, "push", fields{"items": []fields{{"data": 1, "transactionId": "a"}, {"data": "two", "transactionId": "b"}, {"data": 3, "transactionId": "c"}}})
	c := s.consume(fields{"numbers": true})
	c.expect("a", 1).complete()
	d := c.expect("c", 2)
	equal(s, "the payload", decode[float64](s, string(d.Data)), 3)
	d.complete()
	c.stop()
	c.awaitLog("")
	s.wantDeadLetter("b", "")
}

func handlerTimeout(s *session) {
	do[any](s, "configure", fields{"options": fields{"retryLimit": 1}})
	s.seed("Default", "stuck")
	c := s.consume(fields{"timeoutMs": 1000, "backoffMs": 10, "stubborn": true})
	deliveries := []delivery{c.expect("stuck", 1), c.expect("stuck", 2)}
	s.wantDeadLetter("stuck", "")
	for _, d := range deliveries {
		d.awaitEvent("cancelled")
		d.complete()
	}
	c.stop()
}

// driverFrame matches a line of a stack in a driver's own source.
var driverFrame = regexp.MustCompile(`(driver\.[jt]s:|driver\.py", line |godriver/consume\.go:)\d+`)

func stackInError(s *session) {
	// Each failure gets a queue of its own, because the aborted poll of a stopped consumer could take the next message.
	fail := func(action string, options fields) (stack string) {
		s.queue += "x"
		do[any](s, "configure", fields{"options": fields{"retryLimit": 0}})
		s.seed("Default", action)
		c := s.consume(options)
		c.expect(action, 1).reply(action, fields{"text": "no total"})
		s.wantDeadLetter(action, "no total")
		c.stop()
		_, stack, _ = strings.Cut(s.deadLetters()[0].ErrorMessage, "no total")
		return stack
	}
	equal(s, "what follows a failure's text by default", fail("crash", nil), "")
	equal(s, "what follows a rejection's text by default", fail("reject", nil), "")
	if stack := fail("reject", fields{"includeStack": true}); !driverFrame.MatchString(stack) {
		s.Errorf("the rejection does not name the handler's line: %s", stack)
	}
	stack := fail("crash", fields{"includeStack": true})
	if before := driverFrame.Split(stack, 2)[0]; before == stack || strings.Count(before, "\n") > 2 { // a Go frame has two lines
		s.Errorf("the stack does not start where the handler failed: %s", stack)
	}
}

func commitInHandler(s *session) {
	out := s.queue + "-out"
	s.seed("Default", "plain", "a", "a-again", "b")
	c := s.consume(nil)
	c.expect("plain", 1).complete()
	for _, step := range []struct {
		id, marker  string
		alreadyDone bool
	}{{"a", "a", false}, {"a-again", "a", true}, {"b", "b", false}} {
		got := c.expect(step.id, 1).commit(s.onceStep(step.marker), pushStep(out, step.id), s.timerStep(step.id),
			fields{"op": "kvPut", "ns": s.queue, "key": "last", "value": step.id, "ttlMs": hour})
		equal(s, "the error of the commit", got.Error, nil)
		equal(s, step.id+" was already done", got.AlreadyDone, step.alreadyDone)
	}
	c.stop()
	c.wantNoLog()
	for _, x := range s.requests("/ack") {
		if strings.Contains(x.body, `"a"`) || strings.Contains(x.body, `"b"`) {
			s.Fatalf("a committed message was acknowledged again: %s", x.body)
		}
	}
	s.wantStored(out, "a", "b")
	equal(s, "timers", do[[]string](s, "timers", fields{"prefix": ""}), []string{"a", "b"})
	equal(s, "the value", do[kvEntry](s, "kvGet", fields{"key": "last"}).Value, any("b"))
	s.wantDrained()
}

func commitResponseLost(s *session) {
	out := s.queue + "-out"
	s.seed("Default", "a", "b")
	c := s.consume(nil)
	// The first commit keeps the lease, and the second ends it.
	for _, id := range []string{"a", "b"} {
		s.inject("/transaction", 1, loseResponse)
		equal(s, "the error of the commit", c.expect(id, 1).commit(s.onceStep(id), pushStep(out, id)).Error, nil)
	}
	c.stop()
	s.wantStored(out, "a", "b")
	s.wantDrained()
}
