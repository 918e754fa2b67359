package tls

import (
	"crypto/tls"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Series are per kind (file, service or custom), not per name: tenants control the number of names.
var (
	expiryDesc = prometheus.NewDesc("queengate_tls_certificate_expiry_timestamp_seconds",
		"Earliest expiry among the certificates in use.", []string{"kind"}, nil)
	certificatesDesc = prometheus.NewDesc("queengate_tls_certificates",
		"Certificates by state: valid, expiring (under a sixth of the lifetime and under 14 days left, or expired) or missing.",
		[]string{"kind", "state"}, nil)
	failingDesc = prometheus.NewDesc("queengate_tls_failing_orders",
		"Names whose latest ACME order or renewal failed.", []string{"kind"}, nil)
	ordersDesc = prometheus.NewDesc("queengate_tls_orders_total",
		"ACME orders of this gateway by result: issued, failed or rate_limited.", []string{"result"}, nil)
)

// Describe implements prometheus.Collector.
func (s *Sources) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{expiryDesc, certificatesDesc, failingDesc, ordersDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Sources) Collect(ch chan<- prometheus.Metric) {
	var files, service, custom certificateCounts
	for _, f := range s.Files {
		files.add(f.current(), 0)
	}
	if a := s.ACME; a != nil {
		for _, m := range *a.names.Load() {
			if m.Custom {
				custom.add(m.cert, m.Failures)
			} else {
				service.add(m.cert, m.Failures)
			}
		}
		for result, n := range map[string]int64{"issued": a.issued.Load(), "failed": a.failed.Load(), "rate_limited": a.limited.Load()} {
			ch <- prometheus.MustNewConstMetric(ordersDesc, prometheus.CounterValue, float64(n), result)
		}
	}
	gauge := func(d *prometheus.Desc, n int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...)
	}
	for kind, c := range map[string]certificateCounts{"file": files, "service": service, "custom": custom} {
		gauge(certificatesDesc, c.valid, kind, "valid")
		gauge(certificatesDesc, c.expiring, kind, "expiring")
		gauge(certificatesDesc, c.missing, kind, "missing")
		gauge(failingDesc, c.failing, kind)
		if !c.earliest.IsZero() {
			gauge(expiryDesc, c.earliest.Unix(), kind)
		}
	}
}

type certificateCounts struct {
	valid, expiring, missing, failing int64
	earliest                          time.Time
}

func (c *certificateCounts) add(cert *tls.Certificate, failures int) {
	if failures > 0 {
		c.failing++
	}
	if cert == nil {
		c.missing++
		return
	}
	end := cert.Leaf.NotAfter
	if time.Until(end) < min(lifetime(cert)/6, 14*24*time.Hour) {
		c.expiring++
	} else {
		c.valid++
	}
	if c.earliest.IsZero() || end.Before(c.earliest) {
		c.earliest = end
	}
}
