package broker

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/internal/fair"
)

// backlogs are the families of what waits, by class. None has a tenant as a label: how many wait is a number, who they
// are is for the log of requests.
type backlogs struct {
	classes                          map[string]func() batch.Backlog
	pending, tenants, refused, turns *prometheus.Desc
}

func newBacklogs(b *Broker) *backlogs {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("queengate_broker_"+name, help, []string{"class"}, nil)
	}
	return &backlogs{
		classes: map[string]func() batch.Backlog{
			"push": func() batch.Backlog {
				s := b.fuser.Stats()
				return batch.Backlog{Pending: s.Pending, Tenants: s.PendingTenants, Refused: s.Refused, Turns: s.Turns}
			},
			"pop":         func() batch.Backlog { return b.claims.Backlog() },
			"ack":         func() batch.Backlog { return b.acks.Backlog() },
			"transaction": func() batch.Backlog { return b.bundles.Backlog() },
			"request":     func() batch.Backlog { return backlogOf(b.resources.Requests.Stats()) },
			"connection":  func() batch.Backlog { return backlogOf(b.connections.Stats()) },
			"response":    func() batch.Backlog { return backlogOf(b.responses.Stats()) },
			"provision":   func() batch.Backlog { return b.provisions.Backlog() },
		},
		pending: desc("pending_calls", "Calls waiting for a shared commit (push, pop, ack, transaction), for their tenant's turn (request, connection, provision) or for memory (response)."),
		tenants: desc("pending_tenants", "Tenants that have calls waiting."),
		refused: desc("overloads_total", "Calls refused because their tenant's backlog was full."),
		turns:   desc("turns_total", "Round-robin switches between tenants."),
	}
}

func backlogOf(s fair.PlacesStats) batch.Backlog {
	return batch.Backlog{Pending: s.Waiting, Tenants: s.Owners, Refused: s.Refused, Turns: s.Turns}
}

// Describe implements prometheus.Collector.
func (s *backlogs) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{s.pending, s.tenants, s.refused, s.turns} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (s *backlogs) Collect(out chan<- prometheus.Metric) {
	for class, read := range s.classes {
		l := read()
		out <- prometheus.MustNewConstMetric(s.pending, prometheus.GaugeValue, float64(l.Pending), class)
		out <- prometheus.MustNewConstMetric(s.tenants, prometheus.GaugeValue, float64(l.Tenants), class)
		out <- prometheus.MustNewConstMetric(s.refused, prometheus.CounterValue, float64(l.Refused), class)
		out <- prometheus.MustNewConstMetric(s.turns, prometheus.CounterValue, float64(l.Turns), class)
	}
}
