package janitor

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/store"
)

// BenchmarkIdleTurn is what an idle cell pays every interval: 10,000 queues, 200,000 partitions, nothing due.
func BenchmarkIdleTurn(b *testing.B) {
	for name, rule := range map[string]string{"no rules": "false", "a rule each": "true"} {
		b.Run(name, func(b *testing.B) {
			w := newBareWorld(b)
			w.fill(10_000, 20, rule)
			for _, task := range []string{store.TaskRetention, store.TaskSidecar, store.TaskPartitions} {
				b.Run(task, func(b *testing.B) {
					for b.Loop() {
						held, err := w.ClaimTasks(b.Context(), "bench", time.Minute, []store.Task{{Name: task, Period: time.Microsecond}}, time.Hour)
						if err != nil || len(held) != 0 {
							b.Fatalf("%+v %v", held, err)
						}
					}
				})
			}
		})
	}
}

// BenchmarkStep is one step of retention on sixteen partitions, sixteen segments each, and the deletion behind it.
func BenchmarkStep(b *testing.B) {
	w := newBareWorld(b)
	w.queue("orders", `"retentionEnabled":true,"retentionSeconds":60`)
	var ids []int64
	for i := range 16 {
		ids = append(ids, w.partition("orders", string(rune('a'+i))).ID)
	}
	const lease = "UPDATE queen.maintenance_leases SET holder = 'bench', fence = 1, lease_until = now() + interval '1 hour' WHERE task = $1"
	w.exec(lease, store.TaskRetention)
	l := store.TaskLease{Task: store.TaskRetention, Holder: "bench", Fence: 1}
	for b.Loop() {
		b.StopTimer()
		w.exec(`WITH p AS (UPDATE queen.log_partitions SET last_offset = last_offset + 16, segments = segments + 16, retained_bytes = retained_bytes + 160,
				oldest_live_at = now() - interval '1 hour', last_created_at = now() WHERE name <> 'Default' RETURNING id, last_offset)
			INSERT INTO queen.log_segments SELECT p.id, p.last_offset - 15 + n, p.last_offset - 15 + n, now() - interval '1 hour', 10, 'blob'
			FROM p, generate_series(0, 15) n`)
		b.StartTimer()
		if t, err := w.Trim(b.Context(), l, ids, 1000, false); err != nil || t.Segments != 256 {
			b.Fatalf("%+v %v", t, err)
		}
		b.StopTimer()
		if n, err := w.SweepTrimmed(b.Context(), l, 1000); err != nil || n != 256 {
			b.Fatal(n, err)
		}
		b.StartTimer()
	}
}

// BenchmarkOneMessagePerPartition is PostgreSQL's CPU time to remove a partition's only message and its hash. It needs Linux.
func BenchmarkOneMessagePerPartition(b *testing.B) {
	const queues, partitions = 10, 1000
	const backendCPU = `SELECT sum(split_part(pg_read_file('/proc/' || pid || '/schedstat'), ' ', 1)::bigint)::bigint
		FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'`
	for _, c := range []struct {
		name, rule string
		committed  int
		apart      bool // the hash expires after the message
	}{
		{"unread", "retention_seconds = 60", -1, false},
		{"read", "retention_seconds = 60", 0, false},
		{"completed", "retention_seconds = 0, completed_retention_seconds = 60", 0, false},
		{"completed-apart", "retention_seconds = 0, completed_retention_seconds = 60", 0, true},
	} {
		b.Run(c.name, func(b *testing.B) {
			var nanoseconds int64
			for b.Loop() {
				b.StopTimer()
				w := newBareWorld(b)
				w.fillAged(queues, partitions, "true", 2*time.Hour)
				w.exec("UPDATE queen.queues SET " + c.rule)
				w.addGroup(c.committed)
				before := w.number(backendCPU)
				b.StartTimer()
				for w.j.Stats().Rows < 2*queues*partitions {
					w.exec("UPDATE queen.maintenance_leases SET enabled = $1 WHERE task = 'sidecar'", !c.apart || w.j.Stats().Segments == queues*partitions)
					w.turn()
				}
				nanoseconds += w.number(backendCPU) - before
			}
			b.ReportMetric(float64(nanoseconds)/1000/float64(b.N*queues*partitions), "cpu-µs/message")
		})
	}
}

// BenchmarkRetentionUnderSnapshot is a turn that removes a minute's completed messages from 400 partitions, after ten
// minutes at the soak test's rate per partition.
func BenchmarkRetentionUnderSnapshot(b *testing.B) {
	for name, begin := range map[string]string{"none": "SELECT", "held": "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL idle_in_transaction_session_timeout = 0; SELECT"} {
		b.Run(name, func(b *testing.B) {
			w := newBareWorld(b)
			w.fill(100, 4, "true")
			w.exec("UPDATE queen.queues SET retention_seconds = 0, completed_retention_seconds = 1")
			w.addGroup(-1)
			w.exec("UPDATE queen.log_segments SET created_at = now() - interval '1 hour'; UPDATE queen.log_partitions SET oldest_live_at = now() - interval '1 hour'")
			backup, err := pgx.ConnectConfig(b.Context(), w.pool.Config().ConnConfig)
			if err != nil {
				b.Fatal(err)
			}
			defer backup.Close(b.Context())
			if _, err := backup.Exec(b.Context(), begin); err != nil {
				b.Fatal(err)
			}
			for range 10 {
				w.consumeForAMinute()
				w.turn()
			}
			for b.Loop() {
				b.StopTimer()
				w.consumeForAMinute()
				b.StartTimer()
				w.turn()
			}
			if n := w.number("SELECT sum(segments)::bigint FROM queen.log_partitions"); n != 0 {
				b.Fatalf("%d segments are left", n)
			}
		})
	}
}

// consumeForAMinute makes the writes of 24 pushes, claims and acks per partition. The messages are an hour old.
func (w *world) consumeForAMinute() {
	for i := range 24 {
		w.exec(`WITH p AS (UPDATE queen.log_partitions SET last_offset = last_offset + 1, segments = segments + 1,
				oldest_live_at = coalesce(oldest_live_at, now() - interval '1 hour') RETURNING id, last_offset)
			INSERT INTO queen.log_segments SELECT id, last_offset, last_offset, now() - interval '1 hour', 0, 'blob' FROM p`)
		w.exec("UPDATE queen.log_consumers SET lease_acquired_at = now()")
		w.exec("UPDATE queen.log_consumers k SET committed = p.last_offset FROM queen.log_partitions p WHERE p.id = k.partition_id")
		if i%4 == 0 {
			w.exec("UPDATE queen.queues SET default_poll_at = now()")
		}
	}
}

// fill makes queues with a rule or without, and partitions that hold a young segment each.
func (w *world) fill(queues, partitions int, rule string) {
	w.t.Helper()
	w.fillAged(queues, partitions, rule, 0)
}

func (w *world) fillAged(queues, partitions int, rule string, age time.Duration) {
	w.t.Helper()
	w.exec("INSERT INTO queen.tenants (tenant_id) VALUES ($1)", w.tenant)
	w.exec(`INSERT INTO queen.queues (tenant_id, name, retention_enabled, retention_seconds)
		SELECT $1, 'q' || n, `+rule+`, 3600 FROM generate_series(1, $2::integer) n`, w.tenant, queues)
	w.exec(`INSERT INTO queen.log_partitions (queue_id, name, last_offset, oldest_live_at, oldest_txn_at, last_created_at, last_write_at, segments)
		SELECT q.id, 'p' || n, 0, at, at, at, at, 1 FROM queen.queues q, generate_series(1, $1::integer) n, least(now() - $2::interval) at`, partitions, age)
	w.exec(`INSERT INTO queen.log_segments SELECT id, 0, 0, last_created_at, 0, 'blob' FROM queen.log_partitions`)
	w.exec(`INSERT INTO queen.log_txns SELECT id, 0, 0, last_created_at, '0123456789abcdef' FROM queen.log_partitions`)
	w.exec("ANALYZE queen.log_partitions")
}

// addGroup registers a group on every queue, with a cursor at committed in every partition.
func (w *world) addGroup(committed int) {
	w.t.Helper()
	w.exec("INSERT INTO queen.group_registrations (tenant_id, queue, consumer_group, mode, seed_from) SELECT tenant_id, name, 'g', 'all', now() FROM queen.queues")
	w.exec("INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) SELECT id, 'g', $1 FROM queen.log_partitions", committed)
}
