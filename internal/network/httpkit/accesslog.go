package httpkit

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/wire"
)

// RequestLine is the message of every access line.
const RequestLine = "request"

// Access is the one log line of a request. It has no room for payloads, tokens or the values of a query.
type Access struct {
	RequestID string
	Tenant    string
	Cluster   string
	Method    string
	Route     string // the pattern, "" when no route matched
	Status    int
	Code      string    // of the error catalogue; of a 2xx: it stands for that error
	Limit     string    // name of the limit that refused
	Shadow    string    // name of the limit that would have, were it enforced
	At        time.Time // when it was answered
	Duration  time.Duration
	Held      time.Duration // the part of Duration for which a refusal was delayed
	BytesIn   int           // of the body
	BytesOut  int           // of the body
	Principal string        // public id of the key, or the user
	Client    string        // IP address
	Err       error         // the cause behind a 5xx or a degraded answer, never shown to the caller
	TraceID   string        // of a trace that is sampled, with the span of this process in it
	SpanID    string
	Echo      bool // another process logs the same request under the same id: a success is only worth a Debug line
	Probe     bool // a question about the state of the process, asked all the time: the state's changes are logged, its answers are not
}

// Log writes the line at Info, a 5xx and what stands for one at Warn, and a probe at Debug. Empty facts are left out.
func (a *Access) Log(log *slog.Logger) {
	level := slog.LevelInfo
	switch {
	case a.Probe, a.Echo && a.Code == string(wire.ClusterMoving): // the gateway retries it
		level = slog.LevelDebug
	case a.Status >= 500, a.Status < 400 && a.Code != "":
		level = slog.LevelWarn
	case a.Echo && a.Status < 400:
		level = slog.LevelDebug
	}
	ctx := context.Background()
	if !log.Enabled(ctx, level) {
		return
	}
	cause := ""
	if a.Err != nil {
		cause = a.Err.Error()
	}
	fields := [...]slog.Attr{
		slog.String("request_id", a.RequestID), slog.String("tenant", a.Tenant), slog.String("cluster", a.Cluster),
		slog.String("method", a.Method), slog.String("route", a.Route), slog.Int("status", a.Status),
		slog.String("code", a.Code), slog.String("limit", a.Limit), slog.String("shadow", a.Shadow),
		slog.Float64("dur_ms", float64(a.Duration.Microseconds())/1000), slog.Int("bytes_in", a.BytesIn), slog.Int("bytes_out", a.BytesOut),
		slog.String("principal", a.Principal), slog.String("client", a.Client),
		slog.String("trace_id", a.TraceID), slog.String("span_id", a.SpanID), slog.String("err", cause),
		slog.Int64("held_ms", a.Held.Milliseconds()),
	}
	n := len(fields)
	if a.Held == 0 {
		n--
	}
	attrs := slices.DeleteFunc(fields[:n], func(f slog.Attr) bool { return f.Value.Kind() == slog.KindString && f.Value.String() == "" })
	if line := obs.Begin(log, a.At, level, RequestLine); line != nil {
		for _, f := range attrs {
			switch f.Value.Kind() {
			case slog.KindInt64:
				line.Int64(f.Key, f.Value.Int64())
			case slog.KindFloat64:
				line.Float64(f.Key, f.Value.Float64())
			default:
				line.Str(f.Key, f.Value.String())
			}
		}
		line.Send()
		return
	}
	r := slog.NewRecord(a.At, level, RequestLine, 0) // the logger would look up its caller for every request
	r.AddAttrs(attrs...)
	_ = log.Handler().Handle(ctx, r) // there is nowhere to report a failure of the log
}
