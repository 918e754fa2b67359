package monitor

import (
	"maps"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/testkit"
)

const addClusters = "SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, 'c' || n, 'free', 'eu') FROM generate_series(1, $2) n"

func TestRequestsOfTwentyIdleClustersInTwentyChecks(t *testing.T) {
	// Each cluster is read once, with acme and rival. Only events need the levels again, or the retention history without a group.
	once := func(levels, retention int) map[string]int {
		return map[string]int{
			"consumer-groups": 22, "resources/queues": 22, "analytics/retention": retention, "changes": 20, "switches": 20, "levels": levels,
		}
	}
	for events, want := range map[string]map[string]int{
		"{alert.lag,alert.dead_letters}": once(1, 1),
		"{}":                             once(5, 21),
		"{statement.issued}":             once(1, 1),
	} {
		t.Run(events, func(t *testing.T) {
			w := newWorld(t)
			w.quiet = true
			for _, cluster := range w.query(addClusters, w.rival, 20) {
				if h := w.listen(cluster, events); events != "{statement.issued}" {
					w.query(`SELECT queengate.set_webhook_thresholds($1, '{"lag_messages":10,"dead_letters":0}')`, h.id)
				}
			}
			if w.pass(20, w.gateway()); !maps.Equal(w.requests, want) {
				t.Errorf("got %v, want %v", w.requests, want)
			}
		})
	}
}

func TestChangeWithoutASignIsFoundWithinAnHour(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, "{alert.dead_letters}"), w.gateway()
	w.query(`SELECT queengate.set_webhook_thresholds($1, '{"dead_letters":0}')`, h.id)
	w.quiet = true
	w.pass(1, m)
	w.queues = deadLetters(1)
	w.advance(time.Hour)
	w.pass(1, m)
	h.want("data->>'state'", "firing")
}

func TestFullStorageIsReportedBesideItsQuotaEvents(t *testing.T) {
	w := newWorld(t)
	h, m := w.hook(w.acme), w.gateway()
	w.query(`SELECT queengate.set_limit_override($1, '{"max_retained_bytes": 100}')`, w.acme)
	w.pass(1, m)
	w.storage = 100
	w.pass(1, m)
	h.take("data->>'quota', data->>'percent'", "storage 80", "storage 90", "storage 100")
	w.pass(3, m)
	h.take(summaries, "finding.opened Pushes are refused: the storage quota is full, and they resume at 90% of it; "+
		"set or shorten the completed retention, or delete messages, dead letters, timers or unused consumer groups")
	for _, w.storage = range []int64{0, 80} {
		w.pass(1, m)
	}
	h.take("data->>'percent'", "80")
}

func TestHangingCellAndCostlyClusterDelayNoOther(t *testing.T) {
	w := newWorld(t)
	w.query("SELECT queengate.create_cell('us', 'http://us.invalid')")
	for _, cluster := range []any{w.acme, w.rival} {
		w.query(`SELECT queengate.set_webhook_thresholds($1, '{"lag_messages":10}')`, w.listen(cluster, "{alert.lag}").id)
	}
	resume, hang := make(chan struct{}), false
	w.serve = func(cluster, path string) string {
		if cluster == "acme" {
			return respond(path, "[]", "", "")
		} else if hang {
			<-resume
		}
		return respond(path, `[{"partitions":1000000}]`, "", "")
	}
	m := w.gateway()
	w.pass(1, m)
	w.listen(w.newTenant("hanging", "us"), findingEvents)
	w.must(w.cache.Load(t.Context()))
	hang = true
	var cells errgroup.Group
	testkit.Eventually(t, testkit.Patience, "more readings of acme", func() bool {
		w.must(m.check(t.Context(), &cells))
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.reads["acme"] >= 5 && w.reads["rival"] == 2 && w.reads["hanging"] == 1
	})
	close(resume)
	w.must(cells.Wait())
}
