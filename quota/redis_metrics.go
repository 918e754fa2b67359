package quota

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/telemetry/metric"
)

// fleetStats holds the metrics of the Redis backend.
type fleetStats struct {
	redis, leased, local prometheus.Counter
	trips                *prometheus.CounterVec
	seconds, calls       prometheus.Histogram
	losses               prometheus.Counter
	drift                prometheus.Gauge
	repairs              prometheus.Counter
}

func (f *fleet) registerMetrics(reg prometheus.Registerer) {
	for state, count := range map[string]func() int64{
		"heard": func() int64 { return f.live.Load() - f.missing.Load() }, "missing": f.missing.Load, "dead": f.dead.Load,
	} {
		metric.GaugeFunc(reg, "queengate_quota_gateways", "Gateways of the fleet, by state.", count, "state", state)
	}
	s := &f.stats
	by := metric.CounterVec(reg, "queengate_quota_decided_total", "Requests by where limits were checked: in Redis, from a lease, or locally.", "by")
	s.redis, s.leased, s.local = by.WithLabelValues("redis"), by.WithLabelValues("lease"), by.WithLabelValues("local")
	s.trips = metric.CounterVec(reg, "queengate_quota_redis_trips_total", "Round trips to Redis by result.", "result")
	s.seconds = metric.Histogram(reg, "queengate_quota_redis_trip_seconds",
		"Time of a round trip to Redis.", []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05})
	s.calls = metric.Histogram(reg, "queengate_quota_redis_trip_calls", "Calls that shared a round trip.", prometheus.ExponentialBuckets(1, 2, 8))
	s.losses = metric.Counter(reg, "queengate_quota_redis_losses_total", "Redis outages.")
	s.drift = metric.Gauge(reg, "queengate_quota_slots_drift", "Poll slots in Redis minus actual polls, for the last cluster checked.")
	s.repairs = metric.Counter(reg, "queengate_quota_slots_repairs_total", "Resynchronizations of a cluster's poll slots with Redis.")
}

// observe records a round trip.
func (s *fleetStats) observe(calls int, d time.Duration, err error) {
	result := "ok"
	if err != nil {
		result = "failed"
	}
	s.trips.WithLabelValues(result).Inc()
	s.seconds.Observe(d.Seconds())
	s.calls.Observe(float64(calls))
}
