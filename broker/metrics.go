package broker

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/history"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

// metrics are the counters of the broker's own work. The queen_* metrics have Queen's names, so that its dashboards
// keep working.
type metrics struct {
	requestsVec *prometheus.CounterVec
	secondsVec  *prometheus.HistogramVec

	registry *prometheus.Registry
	panics   prometheus.Counter
	hangups  prometheus.Counter
	badHints prometheus.Counter
	inFlight atomic.Int64 // requests
	work     history.Totals

	requests map[string]*[6]prometheus.Counter // by route, then by the first digit of the status
	seconds  map[string]prometheus.Observer    // by route
	calls    map[string]callCounters           // push, pop, ack
	batches  map[string]batchMetrics           // pop, ack, kv
	pops     map[bool]prometheus.Counter       // by whether the pop names its partition
	fills    prometheus.Counter
	fillTime prometheus.Counter                   // microseconds
	refused  map[bearer.Reason]prometheus.Counter // nil without JWT
	choices  prometheus.Counter                   // of the autopilot
	chosen   prometheus.Counter                   // partitions
}

type callCounters struct{ requests, messages prometheus.Counter }

type batchMetrics struct {
	fired, items prometheus.Counter
	seconds      prometheus.Observer
	rtt          prometheus.Observer
}

func newMetrics(reg *prometheus.Registry, b *Broker) *metrics {
	m := &metrics{
		registry: reg, requests: map[string]*[6]prometheus.Counter{}, seconds: map[string]prometheus.Observer{},
		calls: map[string]callCounters{}, batches: map[string]batchMetrics{},
	}
	m.panics = metric.Counter(reg, "queengate_broker_panics_total", "Requests that ended in a panic.")
	m.hangups = metric.Counter(reg, "queengate_broker_hangups_total", "Requests that were withdrawn because their client hung up.")
	m.badHints = metric.Counter(reg, "queengate_broker_unreadable_hints_total", "Malformed frames from peers.")

	requests := metric.CounterVec(reg, "queengate_broker_requests_total",
		"Requests by route and class of status; route is empty when none matched.", "route", "status")
	seconds := metric.HistogramVec(reg, "queengate_broker_request_seconds",
		"Request duration, including waiting.", []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .25, .5, 1, 5, 30}, "route")
	m.requestsVec, m.secondsVec = requests, seconds
	patterns := []string{""}
	for _, r := range wire.Routes {
		patterns = append(patterns, r.Pattern)
	}
	for _, p := range patterns {
		if m.requests[p] != nil {
			continue
		}
		var byClass [6]prometheus.Counter
		for class := 1; class < len(byClass); class++ {
			byClass[class] = requests.WithLabelValues(p, fmt.Sprintf("%dxx", class))
		}
		m.requests[p] = &byClass
		m.seconds[p] = seconds.WithLabelValues(p)
	}

	for _, op := range []string{"push", "pop", "ack"} {
		m.calls[op] = callCounters{
			requests: metric.Counter(reg, "queen_process_"+op+"_requests_total", "Answered "+op+" requests since start."),
			messages: metric.Counter(reg, "queen_process_"+op+"_messages_total", "Messages of answered "+op+" requests since start."),
		}
	}
	fired := metric.CounterVec(reg, batchesFired, batchesHelp, "op")
	items := metric.CounterVec(reg, batchItems, itemsHelp, "op")
	batchSeconds := metric.HistogramVec(reg, "queengate_broker_bundle_seconds",
		"Duration of a statement shared by concurrent requests.", []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .5, 5}, "op")
	rtt := prometheus.NewSummaryVec(prometheus.SummaryOpts{
		Name: "queen_batch_rtt_milliseconds", Help: "Duration of a statement shared by concurrent requests, in the last ten minutes.",
		Objectives: map[float64]float64{.5: .05, .95: .01, .99: .001},
	}, []string{"op"})
	reg.MustRegister(rtt)
	for _, op := range []string{"pop", "ack", "kv", "transaction", "extend"} {
		m.batches[op] = batchMetrics{fired.WithLabelValues(op), items.WithLabelValues(op), batchSeconds.WithLabelValues(op), rtt.WithLabelValues(op)}
	}

	m.pops = map[bool]prometheus.Counter{
		false: metric.Counter(reg, "queen_pop_wildcard_total", "Pops that take any partition."),
		true:  metric.Counter(reg, "queen_pop_targeted_total", "Pops of one partition by its name."),
	}
	m.choices = metric.Counter(reg, "queengate_broker_autopilot_choices_total", "Pops whose size the autopilot chose, or in shadow mode would have chosen.")
	m.chosen = metric.Counter(reg, "queengate_broker_autopilot_partitions_total", "Partitions that the pop autopilot chose.")
	m.fills = metric.Counter(reg, "queen_pop_fill_wait_total", "Pops that waited to fill their batch (minPopWaitTime).")
	m.fillTime = metric.Counter(reg, "queen_pop_fill_wait_microseconds_total", "Time that pops waited to fill their batch (minPopWaitTime).")
	if b.cfg.JWT != nil {
		refused := metric.CounterVec(reg, "queengate_broker_jwt_refused_total", "Rejected client tokens.", "reason")
		m.refused = map[bearer.Reason]prometheus.Counter{}
		for _, r := range bearer.Reasons {
			m.refused[r] = refused.WithLabelValues(r.String())
		}
	}
	return m
}

// refusal counts a rejected token, if e reports one.
func (m *metrics) refusal(e *wire.Error) {
	var r *bearer.Refusal
	if errors.As(e, &r) && m.refused != nil {
		m.refused[r.Reason].Inc()
	}
}

func (m *metrics) request(route string, status int, d time.Duration) {
	byClass := m.requests[route]
	if byClass == nil { // a Kafka route, which gets series only when it is used
		m.requestsVec.WithLabelValues(route, fmt.Sprintf("%dxx", status/100)).Inc()
		m.secondsVec.WithLabelValues(route).Observe(d.Seconds())
		return
	}
	if class := status / 100; class >= 1 && class < len(byClass) {
		byClass[class].Inc()
	}
	m.seconds[route].Observe(d.Seconds())
}

func (m *metrics) count(op string, messages int) {
	t := m.calls[op]
	t.requests.Inc()
	t.messages.Add(float64(messages))
	m.work.Messages.Add(int64(messages))
}

func (m *metrics) pushed(messages int) { m.count("push", messages) }
func (m *metrics) popped(messages int) { m.count("pop", messages) }
func (m *metrics) acked(messages int)  { m.count("ack", messages) }

// fillWaited counts a pop that waited to fill its batch.
func (m *metrics) fillWaited(d time.Duration) {
	m.fills.Inc()
	m.fillTime.Add(float64(d.Microseconds()))
}

// bundle returns the observer of a combiner.
func (m *metrics) bundle(op string) func(items int, d time.Duration) {
	f := m.batches[op]
	return func(items int, d time.Duration) {
		f.fired.Inc()
		f.items.Add(float64(items))
		f.seconds.Observe(d.Seconds())
		f.rtt.Observe(float64(d.Microseconds()) / 1000)
	}
}

// serveMetrics responds with all registered metrics in the Prometheus text format.
func (b *Broker) serveMetrics(x *httpapi.Exchange) error {
	families, err := b.metrics.registry.Gather()
	if err != nil {
		return fmt.Errorf("gather metrics: %w", err)
	}
	var out bytes.Buffer
	format := expfmt.NewFormat(expfmt.TypeTextPlain)
	enc := expfmt.NewEncoder(&out, format)
	for _, f := range families {
		if err := enc.Encode(f); err != nil {
			return fmt.Errorf("encode metrics: %w", err)
		}
	}
	x.Ctx.Response.SetStatusCode(fasthttp.StatusOK)
	x.Ctx.Response.Header.SetContentType(string(format))
	x.Ctx.Response.SetBodyRaw(out.Bytes())
	return nil
}
