// Package metric declares and registers a Prometheus metric in one call. A nil Registerer registers nothing.
package metric

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Counter returns a counter without labels.
func Counter(reg prometheus.Registerer, name, help string) prometheus.Counter {
	return CounterVec(reg, name, help).WithLabelValues()
}

// CounterVec returns a counter with the given labels.
func CounterVec(reg prometheus.Registerer, name, help string, labels ...string) *prometheus.CounterVec {
	return promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// Gauge returns a gauge without labels.
func Gauge(reg prometheus.Registerer, name, help string) prometheus.Gauge {
	return promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

// GaugeFunc registers a gauge whose value is read during a scrape.
func GaugeFunc(reg prometheus.Registerer, name, help string, read func() int64, labels ...string) {
	opts := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labelsOf(labels)}
	promauto.With(reg).NewGaugeFunc(opts, func() float64 { return float64(read()) })
}

// Histogram returns a histogram without labels.
func Histogram(reg prometheus.Registerer, name, help string, buckets []float64) prometheus.Histogram {
	return promauto.With(reg).NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
}

// HistogramVec returns a histogram with the given labels.
func HistogramVec(reg prometheus.Registerer, name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	return promauto.With(reg).NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
}

// OnScrape is a collector for values that other components hold. It is called during each scrape.
type OnScrape func(Scrape)

// Describe sends nothing, because the set of metrics may differ between scrapes.
func (OnScrape) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (f OnScrape) Collect(out chan<- prometheus.Metric) { f(out) }

// Scrape receives the samples of one scrape. Labels are pairs of a name and a value.
type Scrape chan<- prometheus.Metric

// Gauge sends the current value of a gauge.
func (s Scrape) Gauge(name, help string, v float64, labels ...string) {
	s.send(prometheus.GaugeValue, name, help, v, labels)
}

// Counter sends the current value of a counter.
func (s Scrape) Counter(name, help string, v float64, labels ...string) {
	s.send(prometheus.CounterValue, name, help, v, labels)
}

// Flag sends a gauge that is 1 or 0.
func (s Scrape) Flag(name, help string, on bool, labels ...string) {
	s.Gauge(name, help, map[bool]float64{true: 1}[on], labels...)
}

func (s Scrape) send(kind prometheus.ValueType, name, help string, v float64, labels []string) {
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labelsOf(labels)), kind, v)
}

func labelsOf(pairs []string) prometheus.Labels {
	labels := prometheus.Labels{}
	for i := 0; i < len(pairs); i += 2 {
		labels[pairs[i]] = pairs[i+1]
	}
	return labels
}
