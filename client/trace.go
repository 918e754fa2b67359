package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/queengate/queengate/wire"
)

// Spans follow OpenTelemetry's messaging conventions; docs/guides/job-tracing.md lists them. Only OpenTelemetry's
// interfaces are imported, so a program that does not trace links neither its SDK nor its global providers.

// tracing is a client's part of OpenTelemetry. Both interfaces may be nil, but a tracer always has a propagator.
type tracing struct {
	propagator propagation.TextMapPropagator
	tracer     trace.Tracer
	server     []attribute.KeyValue
}

func newTracing(o *Options) tracing {
	t := tracing{propagator: o.Propagator}
	if o.TracerProvider == nil {
		return t
	}
	t.tracer = o.TracerProvider.Tracer("queengate")
	if t.propagator == nil {
		t.propagator = propagation.TraceContext{}
	}
	if u, err := url.Parse(o.URLs[0]); err == nil {
		t.server = append(t.server, attribute.String("server.address", u.Hostname()))
		if port, err := strconv.Atoi(u.Port()); err == nil {
			t.server = append(t.server, attribute.Int("server.port", port))
		}
	}
	return t
}

// outgoing is a pushed item or a timer, whose headers can still be replaced.
type outgoing struct {
	queue, partition string
	headers          *Headers
}

func (i *item) outgoing() outgoing { return outgoing{i.Queue, i.Partition, &i.Headers} }

// toTrace lists the messages of a call, or nothing if the client does not trace.
func (c *Client) toTrace(items []item, timers []timerOp) (list []outgoing) {
	if c.propagator == nil {
		return nil
	}
	for i := range items {
		list = append(list, items[i].outgoing())
	}
	for i := range timers {
		if op := &timers[i]; op.Op != "cancel" {
			list = append(list, outgoing{op.Queue, op.Partition, &op.Headers})
		}
	}
	return list
}

// startSend starts the span of a call that stores messages, and writes its context into their headers.
func (c *Client) startSend(ctx context.Context, messages ...outgoing) (context.Context, span) {
	return c.startProducing(ctx, "send", messages)
}

// startCommit is startSend for a transaction. Its messages may go to different queues, so each gets a span of its own.
func (t *Transaction) startCommit(ctx context.Context) (context.Context, span) {
	messages := t.c.toTrace(nil, t.timers)
	messages = append(messages, t.c.toTrace(t.pushed, nil)...)
	for i, m := range messages {
		if t.c.tracer != nil && !t.c.creationContext(*m.headers).IsValid() {
			_, created := t.c.startProducing(ctx, "create", messages[i:i+1])
			created.end(nil)
		}
	}
	return t.c.startSend(ctx, messages...)
}

func (c *Client) startProducing(ctx context.Context, operation string, messages []outgoing) (_ context.Context, s span) {
	if c.propagator == nil || len(messages) == 0 {
		return ctx, s
	}
	if c.tracer != nil {
		queue, kind := messages[0].queue, trace.SpanKindClient
		var links spanLinks
		for _, m := range messages {
			if m.queue != queue {
				queue = ""
			}
			own := c.creationContext(*m.headers)
			if links.add(own); !own.IsValid() {
				kind = trace.SpanKindProducer
			}
		}
		detail := attribute.Int("messaging.batch.message_count", len(messages))
		if len(messages) == 1 {
			detail = attribute.String("messaging.destination.partition.id", messages[0].partition)
		}
		ctx, s = c.startSpan(ctx, operation, queue, []attribute.KeyValue{detail}, trace.WithSpanKind(kind), trace.WithLinks(links...))
	}
	headers := c.traceHeaders(ctx)
	for _, m := range messages {
		*m.headers = m.headers.withTrace(headers)
	}
	return ctx, s
}

// startProcess starts the span of one call of a handler. It continues the trace of a single message. A span around the
// whole consumer is only linked, or all jobs would share its trace.
func (c *Client) startProcess(ctx context.Context, messages []Message) (context.Context, span) {
	var links spanLinks
	if c.tracer != nil {
		links = c.linksTo(messages)
		links.add(trace.SpanContextFromContext(ctx))
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	m := &messages[0]
	if c.propagator != nil && len(messages) == 1 {
		ctx = c.propagator.Extract(ctx, headerCarrier{m.Headers})
	}
	if c.tracer == nil {
		return ctx, span{}
	}
	queue, attributes := m.Queue, []attribute.KeyValue{groupAttribute(m.Group)}
	if slices.ContainsFunc(messages, func(other Message) bool { return other.Queue != m.Queue }) {
		queue = ""
	}
	if len(messages) > 1 {
		attributes = append(attributes, attribute.Int("messaging.batch.message_count", len(messages)))
	} else {
		attributes = append(attributes, attribute.String("messaging.message.id", m.ID),
			attribute.String("messaging.destination.partition.id", m.Partition),
			attribute.Int("messaging.queengate.delivery_attempt", m.DeliveryAttempt))
	}
	return c.startSpan(ctx, "process", queue, attributes, trace.WithSpanKind(trace.SpanKindConsumer), trace.WithLinks(links...))
}

// recordReceive records a pop once its links are known. An empty one has no span.
func (c *Client) recordReceive(ctx context.Context, queue, group string, began time.Time, messages []Message, err error) {
	if c.tracer == nil || len(messages) == 0 && err == nil {
		return
	}
	attributes := []attribute.KeyValue{groupAttribute(group), attribute.Int("messaging.batch.message_count", len(messages))}
	_, s := c.startSpan(ctx, "receive", queue, attributes,
		trace.WithSpanKind(trace.SpanKindClient), trace.WithLinks(c.linksTo(messages)...), trace.WithTimestamp(began))
	s.end(err)
}

func groupAttribute(group string) attribute.KeyValue {
	if group == wire.QueueModeGroup {
		group = ""
	}
	return attribute.String("messaging.consumer.group.name", group)
}

// startSpan adds the attributes that all spans have, and omits those whose value is the empty string.
func (c *Client) startSpan(ctx context.Context, operation, queue string, attributes []attribute.KeyValue, options ...trace.SpanStartOption) (context.Context, span) {
	attributes = slices.DeleteFunc(slices.Concat(attributes, c.server, []attribute.KeyValue{
		attribute.String("messaging.system", "queengate"),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.type", operation),
		attribute.String("messaging.destination.name", queue),
	}), func(a attribute.KeyValue) bool { return a.Value.Type() == attribute.STRING && a.Value.AsString() == "" })
	ctx, s := c.tracer.Start(ctx, strings.TrimSpace(operation+" "+queue), append(options, trace.WithAttributes(attributes...))...)
	return ctx, span{s}
}

// creationContext returns the span that a message's headers name. It is invalid if they name none.
func (c *Client) creationContext(h Headers) trace.SpanContext {
	return trace.SpanContextFromContext(c.propagator.Extract(context.Background(), headerCarrier{h}))
}

func (c *Client) linksTo(messages []Message) (links spanLinks) {
	for i := range messages {
		links.add(c.creationContext(messages[i].Headers))
	}
	return links
}

// spanLinks has one link for the consecutive messages of a push, since OpenTelemetry keeps only 128 by default.
type spanLinks []trace.Link

func (l *spanLinks) add(to trace.SpanContext) {
	if n := len(*l); to.IsValid() && (n == 0 || (*l)[n-1].SpanContext.SpanID() != to.SpanID()) {
		*l = append(*l, trace.Link{SpanContext: to})
	}
}

// span is a started span. The zero value does nothing.
type span struct{ otel trace.Span }

// endPush is end for a push. It records the id of a single message.
func (s span) endPush(err error, results ...PushResult) {
	if s.otel != nil && len(results) == 1 && results[0].MessageID != "" {
		s.otel.SetAttributes(attribute.String("messaging.message.id", results[0].MessageID))
	}
	s.end(err)
}

// endProcess is end for the result of a handler.
func (s span) endProcess(result *HandlerError) {
	switch {
	case s.otel == nil:
	case result.Panic != nil:
		s.end(result, attribute.String("exception.stacktrace", string(result.Stack)))
	case errors.Is(result.cause, errSnoozed):
		s.end(nil)
	default:
		s.end(result.cause)
	}
}

// endCommit is end for a transaction. Finding the marker of [Transaction.Once] is no failure.
func (s span) endCommit(err error) {
	if errors.Is(err, ErrAlreadyDone) {
		err = nil
	}
	s.end(err)
}

func (s span) end(err error, details ...attribute.KeyValue) {
	if s.otel == nil {
		return
	}
	if err != nil {
		// OTLP cannot encode invalid UTF-8, which RecordError would keep.
		kind, text := errorType(err), strings.ToValidUTF8(err.Error(), "\uFFFD")
		details = append(details, attribute.String("exception.type", kind), attribute.String("exception.message", text))
		s.otel.AddEvent("exception", trace.WithAttributes(details...))
		s.otel.SetAttributes(attribute.String("error.type", kind))
		s.otel.SetStatus(codes.Error, text)
	}
	s.otel.End()
}

// errorType returns the server's code for err, or else the type of its innermost cause.
func errorType(err error) string {
	if e, ok := errors.AsType[*Error](err); ok && e.Code != "" {
		return string(e.Code)
	}
	if e, ok := errors.AsType[*TransactionError](err); ok {
		return cmp.Or(string(e.Code), e.Reason)
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return fmt.Sprintf("%T", err)
}
