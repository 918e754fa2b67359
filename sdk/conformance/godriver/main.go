// Command godriver lets the conformance suite drive the Go client. The suite's README describes the protocol.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/propagation"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

type object = map[string]any

// millis is a duration in the protocol's unit.
type millis float64

func (m millis) duration() time.Duration { return time.Duration(m * millis(time.Millisecond)) }

// command has the fields of all operations, replies and transaction steps.
type command struct {
	ID     int
	Op     string
	Client struct {
		URL, Key, Name string
		Keys           []string
		Cluster        string
		RetryMs        *millis
		TimeoutMs      millis
		Spool          *bool
		Tracing        *bool
	}
	Queue, Group, From, NS, Key, Prefix, Name, DeadLetter, Action, Text        string
	Quick                                                                      string
	Raw, Ack, Numbers, Stubborn, Ordered, IncludeStack                         bool
	Batch, Concurrency, Partitions, PayloadBytes, Buffer, Delivery, Count, Use int

	WaitMs, DelayMs, TTLMs, LeaseMs, BackoffMs, TimeoutMs, StopTimeoutMs, DurationMs millis

	Cron, Timezone, State, TimerKey, Partition string

	Trace   propagation.MapCarrier
	Items   []item
	Item    item
	Steps   []command
	Options queueChanges
	Value   json.RawMessage
	Expect  *int64
	Delta   int64
}

// session is one running command.
type session struct {
	command
	*clientState
	stop    context.CancelFunc
	replies sync.Map // delivery number to chan command
}

var stdout sync.Mutex

func (s *session) emit(line object) {
	line["id"] = s.ID
	stdout.Lock()
	defer stdout.Unlock()
	enc := json.NewEncoder(os.Stdout)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(line); err != nil {
		log.Fatal(err)
	}
}

// Write turns a record of the client's logger into an event.
func (s *session) Write(record []byte) (int, error) {
	s.emit(object{"event": "log", "text": string(record)})
	return len(record), nil
}

func main() {
	sessions := map[int]*session{}
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		switch c.Op {
		case "stop":
			sessions[c.ID].stop()
		case "reply":
			if reply, ok := sessions[c.ID].replies.LoadAndDelete(c.Delivery); ok {
				reply.(chan command) <- c
			}
		default:
			s := &session{command: c}
			var ctx context.Context
			ctx, s.stop = context.WithCancel(propagator.Extract(context.Background(), c.Trace))
			sessions[c.ID] = s
			if c.Ordered {
				s.serveInOrder(ctx)
			} else {
				go s.serve(ctx)
			}
		}
	}
}

// watchedContext reports when a call begins to wait, for its turn or for a response. By then it has its place in the order of writes.
type watchedContext struct {
	context.Context
	onWait func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.onWait()
	return c.Context.Done()
}

// serveInOrder starts the command, and returns once a later one cannot overtake it.
func (s *session) serveInOrder(ctx context.Context) {
	started := make(chan struct{})
	report := sync.OnceFunc(func() { close(started) })
	go func() {
		defer report()
		s.serve(watchedContext{ctx, report})
	}()
	<-started
}

func (s *session) serve(ctx context.Context) {
	var result any
	err := s.connect()
	if err == nil {
		if s.Client.Name == "" {
			defer s.c.Close()
		}
		result, err = s.run(ctx)
	}
	if err != nil {
		s.emit(object{"error": describe(err)})
		return
	}
	s.emit(object{"result": result})
}

func (s *session) connect() (err error) {
	o := client.Options{
		URLs: []string{s.Client.URL}, Key: s.Client.Key, Cluster: s.Client.Cluster, Timeout: s.Client.TimeoutMs.duration(),
		Logger: slog.New(slog.NewTextHandler(s, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	if ms := s.Client.RetryMs; ms != nil {
		if o.Retry.Duration = ms.duration(); *ms == 0 {
			o.Retry.Attempts = 1
		}
	}
	if slices.Contains(os.Args, "--trace") && (s.Client.Tracing == nil || *s.Client.Tracing) {
		recordSpans(&o)
	}
	if keys := s.Client.Keys; keys != nil {
		var calls atomic.Int32
		o.Token = func(context.Context) (string, error) {
			if key := keys[min(int(calls.Add(1)), len(keys))-1]; key != "" {
				return key, nil
			}
			return "", errors.New("the provider is down")
		}
	}
	s.clientState = new(clientState)
	if s.c, err = client.New(o); err == nil && s.Client.Spool != nil {
		if s.c = s.c.WithoutSpool(); *s.Client.Spool {
			s.c = s.c.WithSpool()
		}
	}
	if err == nil && s.Client.Name != "" {
		state, _ := namedClients.LoadOrStore(s.Client.Name, s.clientState)
		s.clientState = state.(*clientState)
	}
	return err
}

// pushFailure is the error of a push with the results that came with it.
type pushFailure struct {
	error
	results []client.PushResult
}

func (f pushFailure) Unwrap() error { return f.error }

// describe maps the client's errors to the protocol's.
func describe(err error) object {
	if err == nil {
		return nil
	}
	out := object{"message": err.Error(), "code": "invalid_argument", "status": 0, "outcome": wire.OutcomeNone}
	unknown := false
	if e, ok := errors.AsType[*client.Error](err); ok {
		out["code"], out["status"], out["requestId"] = cmp.Or(e.Code, "connection_failed"), e.Status, e.RequestID
		out["docsUrl"] = e.DocsURL
		if unknown = e.Outcome == wire.OutcomeUnknown; e.Limit != nil {
			out["limit"] = e.Limit.Name
		}
	}
	if e, ok := errors.AsType[*client.TransactionError](err); ok {
		out["code"], out["status"], unknown = cmp.Or(string(e.Code), e.Reason), 200, e.Unsure
	}
	if e, ok := errors.AsType[*client.AckError](err); ok {
		out["status"], unknown = 200, e.Unsure
		for _, r := range e.Results {
			if !r.Success {
				out["code"], unknown = r.Code, unknown || r.Outcome == wire.OutcomeUnknown
			}
		}
	}
	if e, ok := errors.AsType[*client.PushError](err); ok {
		out["code"], out["results"] = "push_failed", each(e.Results, pushResult)
		for _, r := range e.Results {
			unknown = unknown || r.Outcome == wire.OutcomeUnknown
		}
	}
	if f, ok := errors.AsType[pushFailure](err); ok {
		out["transactionIds"] = each(f.results, func(r client.PushResult) string { return r.TransactionID })
	}
	if errors.Is(err, client.ErrLeaseLost) && out["code"] == "invalid_argument" {
		out["code"] = wire.InvalidLease
	}
	if errors.Is(err, client.ErrDegraded) {
		out["code"] = "degraded"
	}
	if unknown {
		out["outcome"] = wire.OutcomeUnknown
	}
	return out
}

func each[T, U any](list []T, f func(T) U) []U {
	out := make([]U, len(list))
	for i, v := range list {
		out[i] = f(v)
	}
	return out
}
