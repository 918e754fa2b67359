package auth

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/telemetry/metric"
)

// registerMetrics registers the metrics of tenants' issuers. No label names an issuer, because tenants create them.
func (ss *sources) registerMetrics(reg prometheus.Registerer) {
	fetches := metric.CounterVec(reg, "queengate_auth_issuer_fetches_total", "Fetches of the keys of tenants' issuers, by how they ended.", "result")
	ss.fetched, ss.failed = fetches.WithLabelValues("good"), fetches.WithLabelValues("failed")
	for keys, count := range map[string]func() int64{
		"usable":   func() int64 { n, _ := ss.usable(time.Now()); return int64(n) },
		"unusable": func() int64 { _, n := ss.usable(time.Now()); return int64(n) },
	} {
		metric.GaugeFunc(reg, "queengate_auth_issuers", "Issuers used in the last hour, by whether their keys are usable.", count, "keys", keys)
	}
}

// counting returns fetch with its results counted.
func (ss *sources) counting(fetch bearer.Source) bearer.Source {
	return func(ctx context.Context) ([]byte, error) {
		body, err := fetch(ctx)
		if err != nil {
			ss.failed.Inc()
		} else {
			ss.fetched.Inc()
		}
		return body, err
	}
}
