package proxy

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// metrics are the series of the data path. Labels are bounded: patterns of the route table, statuses and codes of the
// catalogue, cells and their brokers.
type metrics struct {
	requests       *prometheus.CounterVec
	seconds        perRoute
	upstreamTime   perRoute
	parked         prometheus.Gauge
	hangUps        prometheus.Counter
	panics         prometheus.Counter
	connsRefused   prometheus.Counter
	retryAfter     prometheus.Histogram
	repeats        *prometheus.CounterVec
	upstreamErrors *prometheus.CounterVec

	// counters caches requests by its labels: a look-up by label values hashes three strings per request.
	counters sync.Map // requestLabels -> prometheus.Counter
}

type requestLabels struct {
	op     wire.Op
	status int
	code   wire.Code
}

// routeLabel names a route; what matched none has one name, whatever was asked for.
func routeLabel(r *wire.Route) string {
	if r == nil {
		return "unknown"
	}
	return r.Pattern
}

// Kinds of a failed attempt at a broker.
const (
	faultConnect  = "connect"  // before a byte was sent
	faultDeadline = "deadline" // no answer in time
	faultDead     = "dead"     // its broker was found dead
	faultLost     = "lost"     // after sending
	faultAnswer   = "answer"   // in the middle of the answer
)

// Why a request goes to another broker.
const (
	repeatUnsent  = "unsent"
	repeatRead    = "read"
	repeatDrained = "drained"
	repeatLost    = "lost"
)

// perRoute is a histogram of seconds with one observer per operation, looked up once.
type perRoute []prometheus.Observer

func newPerRoute(v *prometheus.HistogramVec) perRoute {
	p := perRoute{v.WithLabelValues(routeLabel(nil))}
	for i := range wire.Routes {
		r := &wire.Routes[i]
		for int(r.Op) >= len(p) {
			p = append(p, p[0])
		}
		if r.Class != wire.ClassBlocked {
			p[r.Op] = v.WithLabelValues(routeLabel(r))
		}
	}
	return p
}

func (p perRoute) observe(r *wire.Route, d time.Duration) {
	op := wire.OpNone
	if r != nil {
		op = r.Op
	}
	p[op].Observe(d.Seconds())
}

// latencies reach from the gateway's own work (a tenth of a millisecond) to the longest poll.
var latencies = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 90}

func newMetrics(reg prometheus.Registerer, g *Gateway) *metrics {
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "queengate_proxy_request_seconds", Help: "Request duration.", Buckets: latencies,
	}, []string{"route"})
	upstreamTime := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "queengate_proxy_upstream_seconds", Help: "Time to a broker's response headers, excluding long polls.", Buckets: latencies,
	}, []string{"route"})
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_proxy_requests_total", Help: "Requests by route, status and error code; 499 is a client that hung up.",
		}, []string{"route", "status", "code"}),
		parked: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "queengate_proxy_parked_polls", Help: "Waiting polls under way.",
		}),
		hangUps: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "queengate_proxy_hang_ups_total", Help: "Clients that hung up while their poll waited.",
		}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "queengate_proxy_panics_total", Help: "Requests that ended in a panic.",
		}),
		connsRefused: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "queengate_proxy_connections_refused_total", Help: "Client connections closed at a connection limit or for an invalid PROXY protocol header.",
		}),
		retryAfter: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "queengate_proxy_retry_after_seconds", Help: "Retry-After values sent.",
			Buckets: []float64{1, 2, 5, 10, 30, 60, 300, 900, 3600, 86400},
		}),
		repeats: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_proxy_repeats_total",
			Help: "Requests retried on another broker, by reason.",
		}, []string{"why"}),
		upstreamErrors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_proxy_upstream_errors_total",
			Help: "Failed broker calls: connect, deadline, dead (aborted by probes), lost (no response) or answer (truncated response).",
		}, []string{"kind"}),
	}
	gauge := func(name, help string, f func() float64) prometheus.GaugeFunc {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
	}
	reg.MustRegister(seconds, upstreamTime, m.requests, m.parked, m.hangUps, m.panics, m.connsRefused, m.retryAfter, m.repeats, m.upstreamErrors,
		gauge("queengate_proxy_connections", "Open client connections.", func() float64 { return float64(g.acceptor.Open()) }),
		gauge("queengate_proxy_body_bytes", "Memory taken by request bodies.", func() float64 { return float64(g.budget.Used()) }),
		gauge("queengate_proxy_held_refusals", "Refusals being delayed.", func() float64 { return float64(g.heldRefusals.Load()) }),
		gauge("queengate_proxy_in_flight", "Requests in flight at brokers, excluding long polls.",
			func() float64 { n, _ := g.loads.SlotStats(); return float64(n) }),
		gauge("queengate_proxy_waiting_requests", "Requests queued at gateway.max_in_flight.",
			func() float64 { _, s := g.loads.SlotStats(); return float64(s.Waiting) }),
		gauge("queengate_proxy_waiting_clusters", "Clusters whose requests wait for a slot.",
			func() float64 { _, s := g.loads.SlotStats(); return float64(s.Owners) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "queengate_proxy_turns_total", Help: "Round-robin switches between waiting clusters.",
		}, func() float64 { _, s := g.loads.SlotStats(); return float64(s.Turns) }),
		gauge("queengate_proxy_sleeping_polls", "Parked polls detached from their goroutine.", func() float64 { return float64(g.parked.Detached()) }),
		brokerStates{g.cells},
	)
	for _, why := range []string{repeatUnsent, repeatRead, repeatDrained, repeatLost} {
		m.repeats.WithLabelValues(why)
	}
	for _, kind := range []string{faultConnect, faultDeadline, faultDead, faultLost, faultAnswer} {
		m.upstreamErrors.WithLabelValues(kind) // a rate needs the zero before the first
	}
	m.seconds, m.upstreamTime = newPerRoute(seconds), newPerRoute(upstreamTime)
	return m
}

// observe counts one finished exchange.
func (m *metrics) observe(r *wire.Route, status int, code wire.Code, d time.Duration) {
	k := requestLabels{status: status, code: code}
	if r != nil {
		k.op = r.Op
	}
	c, ok := m.counters.Load(k)
	if !ok {
		c = m.requests.WithLabelValues(routeLabel(r), strconv.Itoa(status), string(code))
		m.counters.Store(k, c)
	}
	c.(prometheus.Counter).Inc()
	m.seconds.observe(r, d)
}

// brokerStates collects what is known about each broker. Series of a broker that is gone go with it.
type brokerStates struct{ cells *Cells }

var (
	cellUp = prometheus.NewDesc("queengate_proxy_cell_up",
		"Whether a cell that is active or holds clusters has a live broker that accepts the gateway's token.", []string{"cell"}, nil)
	brokerUp = prometheus.NewDesc("queengate_proxy_broker_up",
		"Whether a broker answers the probe; key: whether it accepts the gateway's signature; serving: whether it gets new requests.",
		[]string{"cell", "broker", "probe"}, nil)
	brokerEjections = prometheus.NewDesc("queengate_proxy_broker_ejections_total",
		"Broker ejections caused by failed requests.", []string{"cell", "broker"}, nil)
	brokerIdle = prometheus.NewDesc("queengate_proxy_broker_idle_connections",
		"Pooled connections to a broker that no request is using.", []string{"cell", "broker"}, nil)
	brokerIdleStreams = prometheus.NewDesc("queengate_proxy_broker_idle_streams",
		"Pooled streams of the multiplexed connection to a broker that no request is using.", []string{"cell", "broker"}, nil)
	brokerLosses = prometheus.NewDesc("queengate_proxy_broker_lost_answers_total",
		"Broker requests that got no response.", []string{"cell", "broker"}, nil)
)

// Describe implements prometheus.Collector.
func (s brokerStates) Describe(d chan<- *prometheus.Desc) {
	d <- cellUp
	d <- brokerUp
	d <- brokerEjections
	d <- brokerIdle
	d <- brokerIdleStreams
	d <- brokerLosses
}

// Collect implements prometheus.Collector.
func (s brokerStates) Collect(out chan<- prometheus.Metric) {
	if snap := s.cells.book.Snapshot(); snap != nil {
		for _, cell := range upstream.WatchedCells(snap) {
			up := 0.0
			if _, err := s.cells.health(snap, cell); err == nil {
				up = 1
			}
			out <- prometheus.MustNewConstMetric(cellUp, prometheus.GaugeValue, up, cell)
		}
	}
	for _, p := range s.cells.pools.All() {
		for _, b := range p.Brokers() {
			out <- prometheus.MustNewConstMetric(brokerIdle, prometheus.GaugeValue, float64(b.IdleConns()), p.Cell, b.Address)
			out <- prometheus.MustNewConstMetric(brokerIdleStreams, prometheus.GaugeValue, float64(b.IdleStreams()), p.Cell, b.Address)
			for probe, up := range map[string]bool{
				"livez": b.Is(upstream.Live), "readyz": b.Is(upstream.Ready), "key": !b.RejectsKey(), "serving": b.Available(upstream.NeedLive),
			} {
				v := 0.0
				if up {
					v = 1
				}
				out <- prometheus.MustNewConstMetric(brokerUp, prometheus.GaugeValue, v, p.Cell, b.Address, probe)
			}
			for desc, n := range map[*prometheus.Desc]int64{brokerEjections: b.Ejections(), brokerLosses: b.Losses()} {
				out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), p.Cell, b.Address)
			}
		}
	}
}
