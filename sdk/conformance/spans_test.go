//go:build system

package conformance

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of TestTracing.

type headers = map[string]string

// span is a finished span, as a driver reports it.
type span struct {
	Name, Kind, Trace, ID, Parent, Error string

	Links, Events []string
	Attributes    fields
}

// caller is the span in which commands run, and foreign one that an application names in its own headers.
var (
	caller  = span{Trace: strings.Repeat("a", 32), ID: strings.Repeat("1", 16)}
	foreign = span{Trace: strings.Repeat("b", 32), ID: strings.Repeat("2", 16)}
)

func (sp span) traceparent() string { return "00-" + sp.Trace + "-" + sp.ID + "-01" }

func (sp span) namedBy(traceparent string) bool {
	return strings.Contains(traceparent, sp.Trace+"-"+sp.ID)
}

// within makes a command run in this span.
func (sp span) within(args fields) fields {
	args["trace"] = headers{"traceparent": sp.traceparent(), "tracestate": "vendor=1", "baggage": "user=ann"}
	return args
}

// spans waits for exactly n spans of an operation on the session's queue, and returns them in the order of their ends.
func (s *session) spans(operation string, n int) (list []span) {
	s.Helper()
	s.await(fmt.Sprint(n, " spans of ", operation), func() bool {
		list = slices.DeleteFunc(do[[]span](s, "spans", nil), func(sp span) bool { return sp.Name != operation+" "+s.queue })
		return len(list) >= n
	})
	equal(s, "the number of spans of "+operation, len(list), n)
	for _, sp := range list {
		s.wantAttributes(sp, fields{"system": "queengate", "operation.name": operation, "operation.type": operation, "destination.name": s.queue})
		equal(s, "the server", fmt.Sprint("http://", sp.Attributes["server.address"], ":", sp.Attributes["server.port"]), s.proxy.url)
	}
	return list
}

func (s *session) wantAttributes(sp span, messaging fields) {
	s.Helper()
	for name, want := range messaging {
		equal(s, name+" of "+sp.Name, fmt.Sprint(sp.Attributes["messaging."+name]), fmt.Sprint(want))
	}
}

func (s *session) wantChild(sp span, kind string, parent span) {
	s.Helper()
	equal(s, "the kind, trace and parent of "+sp.Name, []string{sp.Kind, sp.Trace, sp.Parent}, []string{kind, parent.Trace, parent.ID})
}

// wantError requires a failure with this text, or no failure if it is "".
func (s *session) wantError(sp span, text string) {
	s.Helper()
	marks := []bool{sp.Error != "", sp.Attributes["error.type"] != nil, slices.Contains(sp.Events, "exception")}
	if slices.Contains(marks, text == "") || !strings.Contains(sp.Error, text) {
		s.Fatalf("got the span %+v, want the error %q", sp, text)
	}
}

func (s *session) spanNamedBy(traceparent string, among []span) span {
	s.Helper()
	i := slices.IndexFunc(among, func(sp span) bool { return sp.namedBy(traceparent) })
	if i < 0 {
		s.Fatalf("traceparent %q names none of %+v", traceparent, among)
	}
	return among[i]
}

// popHeaders waits for n messages, and returns their headers by transaction id.
func (s *session) popHeaders(n int) map[string]headers {
	s.Helper()
	s.await("all messages", func() bool { return len(s.stored(s.queue)) == n })
	all := map[string]headers{}
	for _, m := range do[[]sdkdriver.Message](s, "pop", caller.within(group(fields{"batch": n, "waitMs": 30_000}))) {
		all[m.TransactionID] = m.Headers
	}
	equal(s, "the popped messages", len(all), n)
	return all
}

// pushInEveryWay stores seven messages.
func (s *session) pushInEveryWay(item func(id string) fields) {
	do[any](s, "pushEach", caller.within(fields{"items": []fields{item("single")}, "concurrency": 1}))
	do[any](s, "push", caller.within(fields{"items": []fields{item("first"), item("second")}}))
	do[any](s, "batch", caller.within(fields{"items": []fields{item("buffered")}}))
	do[any](s, "schedule", caller.within(fields{"key": "a", "item": item("delayed"), "delayMs": 0}))
	do[any](s, "transaction", caller.within(steps(
		fields{"op": "push", "queue": s.queue, "item": item("committed")},
		fields{"op": "schedule", "queue": s.queue, "key": "b", "item": item("committed timer"), "delayMs": 0},
	)))
}

func everyPushCarriesTrace(s *session) {
	item := func(id string) fields { return fields{"data": id, "transactionId": id, "headers": headers{"type": id}} }
	s.pushInEveryWay(item)
	sent, created := s.spans("send", 5), s.spans("create", 2)
	var origins []string
	for id, got := range s.popHeaders(7) {
		origin := s.spanNamedBy(got["traceparent"], slices.Concat(sent, created))
		s.wantChild(origin, "producer", caller)
		s.wantError(origin, "")
		equal(s, "the headers", got, headers{"type": id, "traceparent": origin.traceparent(), "tracestate": "vendor=1", "baggage": "user=ann"})
		origins = append(origins, origin.ID)
	}
	s.wantAttributes(sent[1], fields{"batch.message_count": 2})
	s.wantChild(sent[4], "client", caller)
	equal(s, "the links of the commit", sent[4].Links, []string{created[0].ID, created[1].ID})
	received := s.spans("receive", 1)[0]
	s.wantChild(received, "client", caller)
	equal(s, "the links of the pop", sorted(received.Links), slices.Compact(sorted(origins)))
}

func delayedPushesCarryTrace(s *session) {
	do[any](s, "pushEach", caller.within(fields{"items": []fields{delayed("single", 1)}, "concurrency": 1}))
	do[any](s, "push", caller.within(fields{"items": []fields{delayed("first", 1), delayed("second", 1)}}))
	do[any](s, "batch", caller.within(fields{"items": []fields{delayed("buffered", 1)}}))
	do[any](s, "transaction", caller.within(steps(s.delayedStep("committed", 1))))
	origins := slices.Concat(s.spans("send", 4), s.spans("create", 1))
	for _, got := range s.popHeaders(5) {
		s.wantChild(s.spanNamedBy(got["traceparent"], origins), "producer", caller)
	}
}

// tracedPushesShare pushes outside any span, so that each call starts a trace.
func tracedPushesShare(s *session) {
	const n = 128
	results := s.pushEach(namedItems(numbered(n)...)).results()
	sent, stored, traces := s.spans("send", n), s.popHeaders(n), map[string]bool{}
	for _, r := range results {
		origin := s.spanNamedBy(stored[r.TransactionID]["traceparent"], sent)
		s.wantAttributes(origin, fields{"message.id": *r.MessageID})
		traces[origin.Trace] = true
	}
	equal(s, "the number of traces", len(traces), n)
	requests := s.requests("/push")
	if len(requests) > n/2 {
		s.Fatalf("%d pushes took %d requests, want at most half", n, len(requests))
	}
	for _, x := range requests {
		if parts := strings.Split(x.requestHeader.Get("Traceparent"), "-"); len(parts) > 1 && traces[parts[1]] {
			if strings.Count(x.body, `"payload"`) > 1 || !strings.Contains(x.body, parts[1]) {
				s.Fatalf("a request in trace %s carries the messages of other traces: %s", parts[1], x.body)
			}
		}
	}
}

func failedPushSpans(s *session) {
	s.inject("", always, func(x *exchange, _ func()) { x.respond(403, `{"error":"not allowed","code":"forbidden"}`) })
	s.fail("push", fields{"items": items("a", "b")}, "forbidden", "none")
	s.fail("schedule", s.timerStep("a"), "forbidden", "none")
	s.fail("transaction", steps(pushStep(s.queue, "a")), "forbidden", "none")
	s.fail("pop", nil, "forbidden", "none")
	s.pushEach(items("a")).results()
	do[any](s, "batch", fields{"items": items("a")})
	for _, sp := range append(s.spans("send", 5), s.spans("receive", 1)...) {
		s.wantError(sp, "not allowed")
		equal(s, "error.type", sp.Attributes["error.type"], "forbidden")
	}
}

func traceHeaderLimits(s *session) {
	many := func(n int) headers {
		h := headers{}
		for _, name := range numbered(n) {
			h[name] = "x"
		}
		return h
	}
	// leaving returns headers that are so many bytes below the limit. Each é and each escaped quote takes two.
	leaving := func(room int) headers {
		return headers{"a": strings.Repeat(`é"`, 4000) + strings.Repeat("x", 16<<10-16_000-len(`{"a":""}`)-room)}
	}
	needed := len(`,"traceparent":""` + caller.traceparent())
	cases := map[string]struct {
		own   headers
		added string
	}{
		"own context":         {headers{"traceparent": foreign.traceparent()}, "baggage"},
		"invalid own context": {headers{"traceparent": "none", "baggage": "mine=1"}, ""},
		"63 headers":          {many(63), "traceparent"},
		"64 headers":          {many(64), ""},
		"just enough bytes":   {leaving(needed), "traceparent"},
		"one byte too few":    {leaving(needed - 1), ""},
	}
	var list []fields
	for name, c := range cases {
		list = append(list, fields{"data": name, "transactionId": name, "headers": c.own})
	}
	do[any](s, "push", caller.within(fields{"items": list}))
	sent := s.spans("send", 1)[0]
	equal(s, "the links", sent.Links, []string{foreign.ID})
	for name, got := range s.popHeaders(len(cases)) {
		want := maps.Clone(cases[name].own)
		if added := cases[name].added; added != "" {
			want[added] = headers{"traceparent": sent.traceparent(), "baggage": "user=ann"}[added]
		}
		equal(s, name, got, want)
	}
}

func tracingOff(s *session) {
	s.client["tracing"] = false
	do[any](s, "push", caller.within(fields{"items": namedItems("a")}))
	equal(s, "the number of headers", len(s.popHeaders(1)["a"]), 0)
	s.spans("send", 0)
	s.spans("receive", 0)
}

// oneTracePerJob follows a job from another SDK through a failure, a postponement, a dead letter and its replay.
func oneTracePerJob(s *session, from *sdk) {
	producer := *s
	producer.sdk = from
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	pushed := do[[]sdkdriver.Result](&producer, "push", caller.within(fields{"items": namedItems("job")}))
	sent := producer.spans("send", 1)[0]

	c := s.consume(fields{"backoffMs": 1})
	c.next().throw("timeout of the bank")
	c.next().reply("later", fields{"delayMs": 1})
	c.next().reply("reject", fields{"text": "unknown account"})
	s.wantDeadLetter("job", "unknown account")
	do[any](s, "replay", fields{"deadLetter": do[[]struct{ ID string }](s, "deadLetters", nil)[0].ID})
	c.next().commit(pushStep(s.queue, "follow-up"))
	equal(s, "the baggage of the follow-up job", c.next().Headers["baggage"], "user=ann")

	attempts := s.spans("process", 4)
	for i, text := range []string{"timeout of the bank", "", "unknown account", ""} {
		s.wantChild(attempts[i], "consumer", sent)
		s.wantError(attempts[i], text)
		s.wantAttributes(attempts[i], fields{"consumer.group.name": "g", "queengate.delivery_attempt": []int{1, 2, 3, 1}[i]})
		equal(s, "the links of an attempt", attempts[i].Links, []string{sent.ID})
	}
	s.wantAttributes(attempts[0], fields{"message.id": *pushed[0].MessageID})
	s.wantChild(s.spans("create", 1)[0], "producer", attempts[3]) // so the attempt was current in the handler
}

// spanPerMessage consumes inside a span. A message without a valid context joins neither that nor the message before it.
func spanPerMessage(s *session) {
	var list []fields
	for _, h := range []headers{{"traceparent": foreign.traceparent()}, nil, {"traceparent": "none"}} {
		list = append(list, fields{"queue": s.queue, "payload": "x", "headers": h})
	}
	s.api("POST", "/push", fields{"items": list}, nil)
	c := s.consume(caller.within(fields{}))
	c.next().complete()
	c.next().complete()
	c.next().commit(s.timerStep("later"))
	handled := s.spans("process", 3)
	s.wantChild(handled[0], "consumer", foreign)
	equal(s, "the links of a traced message", handled[0].Links, []string{foreign.ID, caller.ID})
	for _, sp := range handled[1:] {
		equal(s, "the parent of an untraced message", sp.Parent, "")
		equal(s, "its links", sp.Links, []string{caller.ID})
	}
	s.wantChild(s.spans("create", 1)[0], "producer", handled[2])
}

func timeoutEndsSpan(s *session) {
	s.seed("Default", "stuck")
	stuck := s.consume(fields{"timeoutMs": 50, "backoffMs": hour, "stubborn": true}).next()
	s.wantError(s.spans("process", 1)[0], "timed out")
	stuck.complete()
}

func traceYieldsToPayloadLimit(s *session) {
	s.limit(fields{"max_payload_bytes": 1000})
	s.pushInEveryWay(func(id string) fields {
		item := fields{"data": strings.Repeat("x", 950), "transactionId": id, "headers": headers{"type": id}}
		if id == "first" {
			item["data"] = "small"
		}
		return item
	})
	for id, got := range s.popHeaders(7) {
		equal(s, "the own header", got["type"], id)
		equal(s, id+" has trace headers", len(got) > 1, id == "first")
	}
	s.fail("push", fields{"items": items(strings.Repeat("x", 1000))}, "payload_too_large", "none")
}

func tracingFaultsAreSurvived(s *session) {
	c := s.consume(fields{})
	for _, step := range []string{"extract", "inject", "start", "end"} {
		do[any](s, "push", fields{"items": []fields{{"data": step, "partition": step, "headers": headers{step: "fail"}}}})
		m := c.next()
		equal(s, "the header of the handled message", m.Headers[step], "fail")
		m.complete()
	}
	s.awaitDepth(0)
	equal(s, "the dead letters", len(s.deadLetters()), 0)
}
