package plans

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/protocol/dbfault"
)

var (
	descUnavailable = prometheus.NewDesc("queengate_control_database_away",
		"1 while the control database is unavailable and cached data is served.", nil, nil)
	descCacheAge = prometheus.NewDesc("queengate_control_book_age_seconds",
		"Time since the last sync with the control database.", nil, nil)
	descFileAge = prometheus.NewDesc("queengate_control_file_age_seconds",
		"Age of the last-known-good file; absent without one.", nil, nil)
	descFileErrors = prometheus.NewDesc("queengate_control_file_errors_total",
		"Times the last-known-good file could not be written or removed.", nil, nil)
)

// Describe implements prometheus.Collector.
func (b *Cache) Describe(d chan<- *prometheus.Desc) {
	d <- descUnavailable
	d <- descCacheAge
	if b.file != nil {
		d <- descFileAge
		d <- descFileErrors
	}
}

// Collect implements prometheus.Collector.
func (b *Cache) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64) { out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v) }
	outage := 0.0
	if b.unavailable.Load() {
		outage = 1
	}
	gauge(descUnavailable, outage)
	if synced := b.Synced(); !synced.IsZero() {
		gauge(descCacheAge, time.Since(synced).Seconds())
	}
	if b.file == nil {
		return
	}
	if stored := b.file.stored.Load(); stored != 0 {
		gauge(descFileAge, time.Since(time.Unix(0, stored)).Seconds())
	}
	out <- prometheus.MustNewConstMetric(descFileErrors, prometheus.CounterValue, float64(b.file.failed.Load()))
}

// Health describes the connection to the control database and, during an outage, the time until the cache expires. An outage
// is not an error, because known clusters are still served; an expired cache is. It never blocks.
func (b *Cache) Health(context.Context) (fact string, err error) {
	synced := b.Synced()
	since := synced.UTC().Format(time.RFC3339)
	if fault, _ := b.fault.Load().(dbfault.Fault); fault != dbfault.None {
		since += " (" + string(fault) + ")"
	}
	switch left := b.timeLeft(); {
	case synced.IsZero():
		return "", errors.New("the control database has not been read")
	case !b.unavailable.Load():
		return "read", nil
	case left <= 0:
		return "", fmt.Errorf("control database unavailable since %s: cached plans and keys expired", since)
	default:
		return fmt.Sprintf("unavailable since %s: known clusters are served for another %v", since, left.Round(time.Second)), nil
	}
}
