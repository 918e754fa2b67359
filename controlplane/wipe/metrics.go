package wipe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/telemetry/metric"
)

// metrics are the series of a Wiper. That of the gateway whose turn it is counts; the gauge is the same on all.
type metrics struct {
	clusters prometheus.Gauge
	rows     prometheus.Counter
	ended    prometheus.Counter
	failures prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	return &metrics{
		clusters: metric.Gauge(reg, "queengate_wipe_clusters", "Clusters awaiting deletion."),
		rows:     metric.Counter(reg, "queengate_wipe_rows_total", "Rows of deleted clusters that their cells have removed for this gateway."),
		ended:    metric.Counter(reg, "queengate_wipe_ended_total", "Cluster deletions completed by this gateway."),
		failures: metric.Counter(reg, "queengate_wipe_failures_total", "Failed deletion steps; they are retried."),
	}
}
