package tracing

import (
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
)

// maxLinks bounds the links of one span.
const maxLinks = 32

// SharedCall is one round trip to the database that several requests share. Each sampled request gets a span for it, so that
// every trace is complete, and those spans link to the other requests. The zero value is ready for use, and can be used again
// after End. Not safe for concurrent use.
type SharedCall struct {
	requests []Span
	seen     map[Span]struct{} // requests, once they are many
}

// compareAll is the number of requests up to which a linear search is cheaper than a map.
const compareAll = 8

// AddRequest ignores a request that is not sampled, or that it already has.
func (call *SharedCall) AddRequest(s Span) {
	if !s.Sampled() {
		return
	}
	if len(call.requests) <= compareAll {
		if !slices.Contains(call.requests, s) {
			call.requests = append(call.requests, s)
		}
		return
	}
	if len(call.seen) == 0 {
		call.seen = make(map[Span]struct{}, 4*compareAll)
		for _, r := range call.requests {
			call.seen[r] = struct{}{}
		}
	}
	if _, there := call.seen[s]; !there {
		call.seen[s] = struct{}{}
		call.requests = append(call.requests, s)
	}
}

// Empty reports that no request is sampled. End then does nothing, so its CallSize need not be counted.
func (call *SharedCall) Empty() bool { return len(call.requests) == 0 }

// Drop forgets the requests without recording spans.
func (call *SharedCall) Drop() {
	clear(call.requests)
	clear(call.seen)
	call.requests = call.requests[:0]
}

// CallSize counts the contents of a round trip.
type CallSize struct {
	Requests   int // calls of requests, sampled or not
	Items      int // messages, acks, or the candidates of a claim
	Partitions int // of a push; 0 is not reported
}

// End records the call's spans, and forgets its requests. failed is "" after a success, and otherwise a reason that reveals
// no secret.
func (call *SharedCall) End(name string, began time.Time, c CallSize, failed string) {
	if len(call.requests) == 0 {
		return
	}
	for i, r := range call.requests {
		r.ChildAt(name, Client, began, call.links(i)).EndCall(c, failed)
	}
	call.Drop()
}

// EndCall ends a request's span of a round trip to the database, which may be shared.
func (s Span) EndCall(c CallSize, failed string) {
	if !s.Sampled() {
		return
	}
	s.Set(attribute.String("db.system.name", "postgresql"),
		attribute.Int("queengate.fused.requests", c.Requests), attribute.Int("queengate.fused.items", c.Items))
	if c.Partitions > 0 {
		s.Set(attribute.Int("queengate.fused.partitions", c.Partitions))
	}
	if failed != "" {
		s.Fail(failed)
	}
	s.End()
}

// links returns links to the requests that follow request i, so that every request has a link to it.
func (call *SharedCall) links(i int) []trace.Link {
	n := min(len(call.requests)-1, maxLinks)
	links := make([]trace.Link, 0, n)
	for k := 1; k <= n; k++ {
		links = append(links, trace.Link{SpanContext: call.requests[(i+k)%len(call.requests)].s.SpanContext()})
	}
	return links
}
