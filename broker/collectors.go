package broker

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/history"
	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/spool"
	"github.com/queengate/queengate/mesh"
)

// This file has the metrics that are read from other components during a scrape. metrics.go has those that requests update.

// stateCollector reports the process, the pool, the switches and the cell's totals. Only the totals cost a statement. The
// route needs no credentials, so scrapes share that statement; while the database is down, the totals are absent.
//
// No metric has a tenant or queue label; tenants read their figures from their own routes. Queen's queen_admission_*
// metrics are absent, because the broker has no admission arbiter.
type stateCollector struct {
	b *Broker

	rss, cpu, sched, healthy, maintenance, popMaintenance, itemsPer, lost, fired, items *prometheus.Desc

	info, retentionOverdue *prometheus.Desc

	pool, buffer, totals map[string]*prometheus.Desc

	mu     sync.Mutex // guards below; held during the statement, so scrapes wait for it
	readAt time.Time
	cell   store.Totals
	err    error
}

// Metrics of shared statements. The fuser counts those of pushes, and metrics.bundle the others.
const (
	batchesFired = "queen_batches_fired_total"
	batchesHelp  = "Statements shared by concurrent requests."
	batchItems   = "queen_batch_items_fired_total"
	itemsHelp    = "Calls carried by shared statements; for push, segments."
)

const (
	totalsMaxAge  = 5 * time.Second
	totalsTimeout = 2 * time.Second
)

func newStateCollector(b *Broker) *stateCollector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	cell := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help+" in the whole cell, up to a minute old.", nil, prometheus.Labels{"scope": "cluster"})
	}
	s := &stateCollector{
		b:              b,
		rss:            desc("queen_process_resident_memory_bytes", "Memory of the process in RAM."),
		cpu:            desc("queengate_broker_cpu_seconds_total", "Processor time of the process.", "mode"),
		sched:          desc("queen_event_loop_lag_avg_milliseconds", "Mean wait of a goroutine for a processor since start."),
		healthy:        desc("queen_file_buffer_db_healthy", "1 while the change feed can query the database."),
		maintenance:    desc("queen_maintenance_mode_enabled", "1 while the operator has stopped pushes."),
		popMaintenance: desc("queengate_broker_pop_maintenance_enabled", "1 while the operator has stopped pops."),
		itemsPer:       desc("queen_fusion_items_per_batch", "Mean calls per shared statement since start; push: segments.", "op"),
		fired:          desc(batchesFired, batchesHelp, "op"),
		items:          desc(batchItems, itemsHelp, "op"),
		lost:           desc("queengate_broker_history_lost_total", "Per-minute history rows dropped because the buffer was full."),
		pool:           map[string]*prometheus.Desc{}, buffer: map[string]*prometheus.Desc{}, totals: map[string]*prometheus.Desc{},
	}
	s.info = desc("queengate_broker_info", "Always 1; the label gives the broker's cell.", "cell")
	s.retentionOverdue = desc("queengate_janitor_retention_overdue_seconds", "Time since the cell's next retention run became due; 0 while it is on schedule.")
	for _, state := range []string{"size", "idle", "active"} {
		s.pool[state] = desc("queen_db_pool_"+state, "Database sessions of the broker: "+state+".")
	}
	for _, state := range []string{"pending", "failed"} {
		s.buffer[state] = desc("queen_file_buffer_"+state, "Pushes in the outage spool: "+state+".")
	}
	for _, op := range []string{"push", "pop", "ack"} {
		s.totals[op+"_requests"] = cell("queen_cluster_"+op+"_requests_total", op+" requests")
		s.totals[op+"_messages"] = cell("queen_cluster_"+op+"_messages_total", op+" messages")
	}
	s.totals["transactions"] = cell("queen_cluster_transactions_total", "Transactions")
	s.totals["dlq"] = cell("queen_cluster_dlq_total", "Dead letters")
	s.totals["db_errors"] = cell("queen_cluster_db_errors_total", "Requests that failed at the database")
	s.totals["ack"] = prometheus.NewDesc("queen_cluster_ack_total", "Acknowledged messages in the whole cell, up to a minute old.",
		[]string{"result"}, prometheus.Labels{"scope": "cluster"})
	return s
}

// Describe sends nothing: which families a scrape has depends on the database, so the collector is unchecked.
func (s *stateCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s *stateCollector) Collect(out chan<- prometheus.Metric) {
	b := s.b
	send := func(d *prometheus.Desc, kind prometheus.ValueType, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, kind, v, labels...)
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) { send(d, prometheus.GaugeValue, v, labels...) }
	gauge(s.info, 1, b.cfg.Cell)
	gauge(s.rss, float64(history.ResidentBytes()))
	user, system := history.CPUTime()
	send(s.cpu, prometheus.CounterValue, user.Seconds(), "user")
	send(s.cpu, prometheus.CounterValue, system.Seconds(), "system")
	mean, _ := history.SchedLag(history.SchedCounts(), nil)
	gauge(s.sched, mean)
	pool := b.db.Pool()
	for name, n := range map[string]int{"size": pool.Size, "idle": pool.Idle, "active": pool.Active} {
		gauge(s.pool[name], float64(n))
	}
	gauge(s.buffer["pending"], float64(b.spooled.messages()))
	gauge(s.buffer["failed"], float64(b.spooled.stats().Quarantined))
	gauge(s.healthy, boolValue(!b.feed.Failing()))
	gauge(s.maintenance, boolValue(b.switches.PushesStopped()))
	gauge(s.popMaintenance, boolValue(b.switches.PopsStopped()))
	st := b.fuser.Stats()
	send(s.fired, prometheus.CounterValue, float64(st.Flushes), "push")
	send(s.items, prometheus.CounterValue, float64(st.Segments), "push")
	if st.Flushes > 0 {
		gauge(s.itemsPer, float64(st.Segments)/float64(st.Flushes), "push")
	}
	send(s.lost, prometheus.CounterValue, float64(b.history.Lost.Load()))
	t, err := s.cellTotals()
	if err != nil {
		return
	}
	for name, n := range map[string]int64{
		"push_requests": t.PushRequests, "push_messages": t.PushMessages, "pop_requests": t.PopRequests + t.PopEmpty, "pop_messages": t.PopMessages,
		"ack_requests": t.AckRequests, "ack_messages": t.AckSuccess + t.AckFailed, "transactions": t.Transactions, "dlq": t.DeadLetters, "db_errors": t.DBErrors,
	} {
		send(s.totals[name], prometheus.CounterValue, float64(n))
	}
	gauge(s.retentionOverdue, t.RetentionOverdue.Seconds())
	send(s.totals["ack"], prometheus.CounterValue, float64(t.AckSuccess), "success")
	send(s.totals["ack"], prometheus.CounterValue, float64(t.AckFailed), "failed")
}

func (s *stateCollector) cellTotals() (store.Totals, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.readAt) >= totalsMaxAge {
		ctx, cancel := context.WithTimeout(sharedWork, totalsTimeout)
		defer cancel()
		s.cell, s.err = s.b.db.CellTotals(ctx)
		s.readAt = time.Now()
	}
	return s.cell, s.err
}

func boolValue(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

// backlogCollector reports waiting calls by class. It has no tenant label; the access log names the tenants.
type backlogCollector struct {
	classes                          map[string]func() batch.Backlog
	pending, tenants, refused, turns *prometheus.Desc
}

func newBacklogCollector(b *Broker) *backlogCollector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("queengate_broker_"+name, help, []string{"class"}, nil)
	}
	return &backlogCollector{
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
func (s *backlogCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{s.pending, s.tenants, s.refused, s.turns} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (s *backlogCollector) Collect(out chan<- prometheus.Metric) {
	for class, read := range s.classes {
		l := read()
		out <- prometheus.MustNewConstMetric(s.pending, prometheus.GaugeValue, float64(l.Pending), class)
		out <- prometheus.MustNewConstMetric(s.tenants, prometheus.GaugeValue, float64(l.Tenants), class)
		out <- prometheus.MustNewConstMetric(s.refused, prometheus.CounterValue, float64(l.Refused), class)
		out <- prometheus.MustNewConstMetric(s.turns, prometheus.CounterValue, float64(l.Turns), class)
	}
}

// registerMesh registers the metrics of the mesh.
func registerMesh(reg *prometheus.Registry, m Mesh) {
	count := func(name, help string, f func(mesh.Stats) int64) {
		registerCounter(reg, "queengate_mesh_"+name, help, func() float64 { return float64(f(m.Stats())) })
	}
	count("frames_sent_total", "Hints sent, counted per peer.", func(s mesh.Stats) int64 { return s.Sent })
	count("frames_received_total", "Hints received from other brokers.", func(s mesh.Stats) int64 { return s.Received })
	count("frames_dropped_total", "Hints dropped; each adds up to a second of latency.", func(s mesh.Stats) int64 { return s.Dropped })
	count("unauthenticated_total", "Mesh connections that failed authentication.", func(s mesh.Stats) int64 { return s.Refused })
	registerGauge(reg, "queengate_mesh_peers", "Brokers this one sends hints to.", func() float64 { return float64(m.Stats().Out) })
}

// registerSpool registers the metrics of the spool.
func registerSpool(reg *prometheus.Registry, l *spooled) {
	gauge := func(name, help string, f func(spool.Stats) float64) {
		registerGauge(reg, "queengate_spool_"+name, help, func() float64 { return f(l.stats()) })
	}
	count := func(name, help string, f func(spool.Stats) int64) {
		registerCounter(reg, "queengate_spool_"+name, help, func() float64 { return float64(f(l.stats())) })
	}
	registerGauge(reg, "queengate_spool_messages", "Messages that wait in the spool for the database.", func() float64 { return float64(l.messages()) })
	gauge("files", "Files of the spool.", func(s spool.Stats) float64 { return float64(s.Files) })
	gauge("bytes", "Bytes of the spool's files.", func(s spool.Stats) float64 { return float64(s.Bytes) })
	gauge("oldest_seconds", "Age of the oldest file of the spool; 0 while it is empty.", func(s spool.Stats) float64 {
		if s.Oldest.IsZero() {
			return 0
		}
		return time.Since(s.Oldest).Seconds()
	})
	registerCounter(reg, "queengate_spool_dropped_total", "Messages of the spool that were dropped because their tenant was removed.",
		func() float64 { return float64(l.dropped.Load()) })
	count("appended_total", "Messages that were put into the spool since start.", func(s spool.Stats) int64 { return s.Appended })
	count("settled_total", "Spooled messages stored in the database or quarantined.", func(s spool.Stats) int64 { return s.Settled })
	count("refused_total", "Messages refused because the spool was full or its write failed.", func(s spool.Stats) int64 { return s.Refused })
	count("quarantined_total", "Messages and damaged file regions moved to quarantine.", func(s spool.Stats) int64 { return s.Quarantined })
}

// registerJanitor registers the metrics of the janitor.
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
	count("segments_total", "Segments removed by retention.", func(s janitor.Stats) uint64 { return s.Segments })
	count("sidecar_rows_total", "Deduplication hash rows removed by the janitor.", func(s janitor.Stats) uint64 { return s.Txns })
	count("freed_bytes_total", "Payload bytes freed by retention.", func(s janitor.Stats) uint64 { return s.Bytes })
	count("deleted_rows_total", "Log rows deleted by retention.", func(s janitor.Stats) uint64 { return s.Rows })
	count("partitions_total", "Idle, empty partitions deleted.", func(s janitor.Stats) uint64 { return s.Partitions })
	count("busy_total", "Partitions skipped because they were locked.", func(s janitor.Stats) uint64 { return s.Skipped })
	count("errors_total", "Failed janitor runs and tasks.", func(s janitor.Stats) uint64 { return s.Errors })
	count("fenced_total", "Tasks that another broker took over before they were done.", func(s janitor.Stats) uint64 { return s.Fenced })
}

// registerGauge and registerCounter register a metric whose value is read during a scrape.
func registerGauge(reg *prometheus.Registry, name, help string, f func() float64) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f))
}

func registerCounter(reg *prometheus.Registry, name, help string, f func() float64) {
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, f))
}
