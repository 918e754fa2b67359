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
	"github.com/queengate/queengate/internal/bearer"
	"github.com/queengate/queengate/wire"
)

// metrics are the counters of the broker's own work. The queen_* metrics have Queen's names, so that its dashboards
// keep working.
type metrics struct {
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
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	m.panics = counter("queengate_broker_panics_total", "Requests that ended in a panic.")
	m.hangups = counter("queengate_broker_hangups_total", "Waiting pops whose client hung up.")
	m.badHints = counter("queengate_broker_unreadable_hints_total", "Malformed frames from peers.")

	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "queengate_broker_requests_total", Help: "Requests by route and class of status; route is empty when none matched.",
	}, []string{"route", "status"})
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "queengate_broker_request_seconds", Help: "Request duration, including waiting.",
		Buckets: []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .25, .5, 1, 5, 30},
	}, []string{"route"})
	reg.MustRegister(requests, seconds)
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
			requests: counter("queen_process_"+op+"_requests_total", "Answered "+op+" requests since start."),
			messages: counter("queen_process_"+op+"_messages_total", "Messages of answered "+op+" requests since start."),
		}
	}
	fired := prometheus.NewCounterVec(prometheus.CounterOpts{Name: batchesFired, Help: batchesHelp}, []string{"op"})
	items := prometheus.NewCounterVec(prometheus.CounterOpts{Name: batchItems, Help: itemsHelp}, []string{"op"})
	batchSeconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "queengate_broker_bundle_seconds", Help: "Duration of a statement shared by concurrent requests.",
		Buckets: []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .5, 5},
	}, []string{"op"})
	rtt := prometheus.NewSummaryVec(prometheus.SummaryOpts{
		Name: "queen_batch_rtt_milliseconds", Help: "Duration of a statement shared by concurrent requests, in the last ten minutes.",
		Objectives: map[float64]float64{.5: .05, .95: .01, .99: .001},
	}, []string{"op"})
	reg.MustRegister(fired, items, batchSeconds, rtt)
	for _, op := range []string{"pop", "ack", "kv", "transaction"} {
		m.batches[op] = batchMetrics{fired.WithLabelValues(op), items.WithLabelValues(op), batchSeconds.WithLabelValues(op), rtt.WithLabelValues(op)}
	}

	gauge := func(name, help string, f func() float64) { registerGauge(reg, name, help, f) }
	since := time.Now()
	m.pops = map[bool]prometheus.Counter{
		false: counter("queen_pop_wildcard_total", "Pops that take any partition."),
		true:  counter("queen_pop_targeted_total", "Pops of one partition by its name."),
	}
	m.choices = counter("queengate_broker_autopilot_choices_total", "Pops whose size the autopilot chose, or in shadow mode would have chosen.")
	m.chosen = counter("queengate_broker_autopilot_partitions_total", "Partitions that the pop autopilot chose.")
	m.fills = counter("queen_pop_fill_wait_total", "Pops that waited to fill their batch (minPopWaitTime).")
	m.fillTime = counter("queen_pop_fill_wait_microseconds_total", "Time that pops waited to fill their batch (minPopWaitTime).")
	reg.MustRegister(newStateCollector(b), newBacklogCollector(b))
	gauge("queen_uptime_seconds", "Broker uptime in seconds.", func() float64 { return time.Since(since).Seconds() })
	gauge("queengate_broker_requests_in_flight", "Requests that are being served, waiting ones included.", func() float64 { return float64(m.inFlight.Load()) })
	gauge("queengate_broker_parked_polls", "Long polls waiting for messages.", func() float64 { return float64(b.park.Waiting()) })
	gauge("queen_parked_long_polls", "Long polls waiting for messages.", func() float64 { return float64(b.park.Waiting()) })
	gauge("queengate_broker_read_queues", "Queues with recent consumers.", func() float64 { return float64(b.park.Boards()) })
	gauge("queengate_broker_database_away", "1 while the change feed cannot query the database.", func() float64 { return boolValue(b.feed.Failing()) })
	registerCounter(reg, "queengate_broker_wakes_total", "Waiting pops that were handed a partition.", func() float64 { return float64(b.park.Wakes()) })
	if b.spooled.disk != nil {
		registerSpool(reg, b.spooled)
	}
	if b.deps.Mesh != nil {
		registerMesh(reg, b.deps.Mesh)
	}
	stats := func(name, help string, f func() uint64) {
		registerCounter(reg, name, help, func() float64 { return float64(f()) })
	}
	stats("queengate_broker_fuse_flushes_total", "Push batches sent to the database.", func() uint64 { return b.fuser.Stats().Flushes })
	stats("queengate_broker_fuse_segments_total", "Segments sent to the database in push batches.", func() uint64 { return b.fuser.Stats().Segments })
	stats("queengate_broker_fuse_stored_total", "Pushed messages committed.", func() uint64 { return b.fuser.Stats().Stored })
	stats("queengate_broker_fuse_duplicates_total", "Pushed messages that were duplicates.", func() uint64 { return b.fuser.Stats().Duplicates })
	gauge("queengate_broker_database_timeline", "Last observed PostgreSQL timeline; 0 before the first.", func() float64 { return float64(b.feed.Incarnation().Timeline) })
	gauge("queengate_broker_database_lives", "Database incarnations seen; rises with each failover or restart.", func() float64 { return float64(b.feed.Incarnation().Life) })
	gauge("queengate_broker_fuse_pending_bytes", "Payload bytes that wait for a commit.", func() float64 { return float64(b.fuser.Stats().PendingBytes) })
	gauge("queengate_broker_dedup_cache_bytes", "Bytes of the deduplication cache.", func() float64 { return float64(b.fuser.Stats().CacheBytes) })
	registerJanitor(reg, b)
	m.registerJWT(b.cfg.JWT)
	return m
}

// registerJWT registers the metrics of client tokens, if the broker accepts them.
func (m *metrics) registerJWT(j *JWT) {
	if j == nil {
		return
	}
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "queengate_broker_jwt_refused_total", Help: "Rejected client tokens.",
	}, []string{"reason"})
	m.registry.MustRegister(refused)
	m.refused = map[bearer.Reason]prometheus.Counter{}
	for _, r := range bearer.Reasons {
		m.refused[r] = refused.WithLabelValues(r.String())
	}
	if j.Keys == nil {
		return
	}
	registerGauge(m.registry, "queengate_broker_jwks_keys", "JWKS keys in use.", func() float64 { return float64(j.Keys.Stats().Keys) })
	registerCounter(m.registry, "queengate_broker_jwks_fetches_total", "JWKS fetches.", func() float64 { return float64(j.Keys.Stats().Fetches) })
	registerCounter(m.registry, "queengate_broker_jwks_failures_total", "Failed JWKS fetches.", func() float64 { return float64(j.Keys.Stats().Failures) })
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
