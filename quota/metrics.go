package quota

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/plans"
)

// tally counts the decisions of a shard, by limit, mode (enforce, shadow) and verdict (allow, deny).
type tally [limitCount][2][2]atomic.Uint64

var (
	modeNames    = [...]string{plans.Enforce: "enforce", plans.Shadow: "shadow"}
	verdictNames = [...]string{"allow", "deny"}
)

// add counts one decision of a limit. In shadow mode deny means that the request would have been refused.
func (t *tally) add(l limitID, m plans.Mode, s checkResult) {
	verdict := 0
	if s == over {
		verdict = 1
	}
	t[l][m][verdict].Add(1)
}

var (
	decisionsDesc = prometheus.NewDesc("queengate_quota_decisions_total",
		"Decisions by limit, mode and verdict. In shadow mode a denied request went through.",
		[]string{"limit", "mode", "verdict"}, nil)
	parkedDesc      = prometheus.NewDesc("queengate_quota_parked_polls", "Long polls that hold a slot.", nil, nil)
	delayedDesc     = prometheus.NewDesc("queengate_quota_delayed_requests", "Requests that wait at this gateway for a rate.", nil, nil)
	unsharedDesc    = prometheus.NewDesc("queengate_quota_unshared_gateways", "Other gateways that share no Redis with this one.", nil, nil)
	unavailableDesc = prometheus.NewDesc("queengate_quota_redis_away", "1 while this gateway decides without Redis.", nil, nil)
	evictsDesc      = prometheus.NewDesc("queengate_quota_redis_evicts", "1 while the maxmemory-policy of Redis may evict keys.", nil, nil)
	ledgersDesc     = prometheus.NewDesc("queengate_quota_clusters", "Clusters with a ledger in memory.", nil, nil)
)

// Describe implements prometheus.Collector.
func (g *Gate) Describe(ch chan<- *prometheus.Desc) {
	ch <- decisionsDesc
	ch <- parkedDesc
	ch <- ledgersDesc
	ch <- delayedDesc
	ch <- unsharedDesc
	g.months.Describe(ch)
	g.backend.Describe(ch)
}

// Collect implements prometheus.Collector.
func (g *Gate) Collect(ch chan<- prometheus.Metric) {
	ledgers := 0
	for i := range g.shards {
		ledgers += len(g.shards[i].all())
	}
	for l := range limitCount {
		for m, mode := range modeNames {
			for v, verdict := range verdictNames {
				var sum uint64
				for i := range g.shards {
					sum += g.shards[i].tally[l][m][v].Load()
				}
				if l >= limitLifecycle && m != int(plans.Enforce) {
					continue // no plan can shadow these
				}
				ch <- prometheus.MustNewConstMetric(decisionsDesc, prometheus.CounterValue, float64(sum),
					specs[l].name, mode, verdict)
			}
		}
	}
	ch <- prometheus.MustNewConstMetric(parkedDesc, prometheus.GaugeValue, float64(g.parked.Load()))
	ch <- prometheus.MustNewConstMetric(ledgersDesc, prometheus.GaugeValue, float64(ledgers))
	ch <- prometheus.MustNewConstMetric(delayedDesc, prometheus.GaugeValue, float64(g.delayed.Load()))
	ch <- prometheus.MustNewConstMetric(unsharedDesc, prometheus.GaugeValue, float64(g.peers.unshared.Load()))
	g.months.Collect(ch)
	g.backend.Collect(ch)
}

// describeRedisHealth and collectRedisHealth serve both backends, so that alerts find these gauges on every gateway.
func describeRedisHealth(ch chan<- *prometheus.Desc) {
	ch <- unavailableDesc
	ch <- evictsDesc
}

func collectRedisHealth(ch chan<- prometheus.Metric, unavailable, evicts bool) {
	ch <- prometheus.MustNewConstMetric(unavailableDesc, prometheus.GaugeValue, float64(flag(unavailable)))
	ch <- prometheus.MustNewConstMetric(evictsDesc, prometheus.GaugeValue, float64(flag(evicts)))
}
