//go:build system

package monitor

import (
	"testing"
	"time"
)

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
