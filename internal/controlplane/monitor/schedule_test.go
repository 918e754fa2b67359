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

func TestThresholdsAreExemptFromTheBoundsOnFindings(t *testing.T) {
	w := newWorld(t)
	w.query(addClusters, w.rival, maxReadsPerCheck+10)
	w.listen(nil, findingEvents)
	h, m := w.listen(w.acme, "{alert.lag,finding.opened}"), w.gateway()
	w.query("SELECT queengate.set_cluster_status($1, 'suspended')", w.acme)
	lag := "5"
	w.serve = func(cluster, path string) string { // all clusters keep changing
		if cluster != "acme" {
			return respond(path, "[]", "", "")
		}
		return respond(path, `[{"name":"g","queue":"q","failing":true,"partitions":1000000,"lagMessages":1,"lagSeconds":`+lag+`}]`, "", "")
	}
	w.pass(1, m)
	clear(w.reads)
	w.query(`SELECT queengate.set_webhook_thresholds($1, '{"lag_seconds":60}')`, h.id)
	w.pass(4, m)
	w.quiet, w.switches.Pop, lag = true, new(true), "61"
	w.pass(1, m)
	h.want("type, data->>'kind', data->>'state'", "finding.opened status", "alert.lag firing")
	if n := w.reads["acme"]; n != 5 {
		t.Errorf("five checks read the cluster %d times", n)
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

func TestAResponseFromBeforeAChangeIsReadAgain(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, "{alert.dead_letters}"), w.gateway()
	w.query(`SELECT queengate.set_webhook_thresholds($1, '{"dead_letters":0}')`, h.id)
	w.pass(1, m)
	w.age = 5 * time.Second // the broker shows a change, but reuses its statistics
	w.pass(1, m)
	w.quiet, w.age = true, interval+5*time.Second
	w.pass(1, m)
	w.queues, w.age = deadLetters(1), 5*time.Second
	w.pass(1, m)
	h.want("data->>'state'", "firing")

	w.pass(5*slowChecks, m) // the finding for the dead letter settles
	clear(w.reads)
	if w.pass(slowChecks, m); w.reads["acme"] > 0 {
		t.Errorf("a response from after the change was followed by %d readings", w.reads["acme"])
	}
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
