package broker

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
)

// newJanitor returns the janitor of this broker. It needs to tell the caches nothing: a message that retention removed is
// an immutable segment of a partition id that is never used again, so the segment cache cannot be wrong about it, and the
// deduplication cache forgets by the queue's window, which the sidecar's age is never below.
func (b *Broker) newJanitor() *janitor.Janitor {
	cfg := b.cfg.Janitor
	cfg.HistoryKeep = b.cfg.HistoryKeep
	return janitor.New(b.log, b.db, cfg, janitor.Hooks{
		Freed: b.cleanup.usageChanged,
		Purges: []func(context.Context) (int64, error){
			func(ctx context.Context) (int64, error) { return b.db.PurgeHistory(ctx, b.cfg.HistoryKeep) },
			func(ctx context.Context) (int64, error) { return b.db.PurgeTraces(ctx, b.cfg.TraceKeep) },
		},
	})
}

// registerJanitor puts the counters of the janitor on the registry.
func registerJanitor(reg *prometheus.Registry, b *Broker) {
	add := func(name, help string, labels prometheus.Labels, f func(janitor.Stats) float64) {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "queengate_janitor_" + name, Help: help, ConstLabels: labels,
		}, func() float64 { return f(b.janitor.Stats()) }))
	}
	count := func(name, help string, f func(janitor.Stats) uint64) {
		add(name, help, nil, func(s janitor.Stats) float64 { return float64(f(s)) })
	}
	for _, task := range []string{store.TaskRetention, store.TaskSidecar, store.TaskPartitions, store.TaskHistory, store.TaskWrites, store.TaskCursors} {
		add("runs_total", "Janitor tasks run by this broker.", prometheus.Labels{"task": task},
			func(s janitor.Stats) float64 { return float64(s.Runs[task]) })
	}
	const removed = "Messages removed by retention, by rule."
	add("messages_total", removed, prometheus.Labels{"rule": "retention"}, func(s janitor.Stats) float64 { return float64(s.ByAge) })
	add("messages_total", removed, prometheus.Labels{"rule": "completed_retention"}, func(s janitor.Stats) float64 { return float64(s.ByCompletion) })
	add("messages_total", removed, prometheus.Labels{"rule": "eviction"}, func(s janitor.Stats) float64 { return float64(s.ByWait) })
	add("run_seconds_total", "Time spent in janitor tasks.", nil, func(s janitor.Stats) float64 { return s.Busy.Seconds() })
	count("segments_total", "Segments removed.", func(s janitor.Stats) uint64 { return s.Segments })
	count("sidecar_rows_total", "Hash rows removed.", func(s janitor.Stats) uint64 { return s.Txns })
	count("freed_bytes_total", "Payload bytes freed by retention.", func(s janitor.Stats) uint64 { return s.Bytes })
	count("deleted_rows_total", "Log rows deleted by retention.", func(s janitor.Stats) uint64 { return s.Rows })
	count("partitions_total", "Idle, empty partitions deleted.", func(s janitor.Stats) uint64 { return s.Partitions })
	count("busy_total", "Partitions skipped because they were locked.", func(s janitor.Stats) uint64 { return s.Skipped })
	count("errors_total", "Failed janitor runs and tasks.", func(s janitor.Stats) uint64 { return s.Errors })
	count("fenced_total", "Tasks that another broker took over before they were done.", func(s janitor.Stats) uint64 { return s.Fenced })
}
