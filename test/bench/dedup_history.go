package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	historyQueue = "history"
	// historyTail is how many single pushes follow the indexed ids. The index can be this far behind without being due.
	historyTail = 4000
	pacedRate   = 600
)

// historyCases adds the cases that show whether a push's cost depends on the ids in its partition's window.
func (w *world) historyCases(g *group) {
	for _, ids := range []string{"sdk", "own"} {
		small, large := "first-"+ids+"-2m", "first-"+ids+"-20m"
		g.cases = append(g.cases,
			kase{small, "first push after a restart, with 2 million " + ids + " ids in the window", w.firstPush(ids, 2e6)},
			kase{large, "the same with 20 million", w.firstPush(ids, 20e6)})
		g.comparisons = append(g.comparisons, comparison{
			"buffers of the first push, 20 / 2 million " + ids + " ids",
			[]string{large, small},
			func(s []sample) float64 { return s[0].figures[0].value / s[1].figures[0].value }, 2, 2,
		})
	}
	for _, batch := range []int{1, 100} {
		empty, full := fmt.Sprintf("paced-b%d-empty", batch), fmt.Sprintf("paced-b%d-full", batch)
		g.cases = append(g.cases,
			kase{empty, fmt.Sprintf("%d own ids a second in pushes of %d, empty window", pacedRate, batch), w.pacedOwnIDs(batch, 0)},
			kase{full, "the same with a window of ten times the cache", w.pacedOwnIDs(batch, 2e6)})
		g.comparisons = append(g.comparisons, comparison{
			fmt.Sprintf("CPU time per own id, full window / empty, pushes of %d", batch),
			[]string{full, empty},
			func(s []sample) float64 { return float64(s[0].ours+s[0].postgres) / float64(s[1].ours+s[1].postgres) }, 2, 2,
		})
	}
}

// history is a database whose one partition has ids from the last 12 hours, in a window of a day.
type history struct {
	*world
	dsn   string
	db    *pgx.Conn
	ids   string
	build sample // of the index, per id
}

// withHistory runs f once the n ids are indexed.
func (w *world) withHistory(ctx context.Context, ids string, n int64, f func(*history) (sample, error)) (s sample, err error) {
	h, name := &history{world: w, ids: ids}, strings.ReplaceAll(fresh("history"), "-", "_")
	if h.dsn, err = w.newBrokerDatabase(ctx, name); err != nil {
		return s, err
	}
	defer func() { _, _ = w.db.Exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)") }() // the server is deleted anyway
	if h.db, err = pgx.Connect(ctx, h.dsn); err != nil {
		return s, err
	}
	defer h.db.Close(ctx)
	if _, err := h.broker(ctx, func(b *lone) (sample, error) { return h.fill(ctx, b, n) }); err != nil {
		return s, err
	}
	if err := h.seed(ctx, min(n, historyTail), 1, time.Minute); err != nil {
		return s, err
	}
	if _, err := h.db.Exec(ctx, "VACUUM (ANALYZE)"); err != nil {
		return s, err
	}
	if _, err := h.db.Exec(ctx, "CHECKPOINT"); err != nil {
		return s, err
	}
	return f(h)
}

// broker runs f with a new broker, whose cache holds about 190,000 ids.
func (h *history) broker(ctx context.Context, f func(*lone) (sample, error)) (sample, error) {
	return h.started(ctx, h.dsn, [][]string{{"QUEENGATE_BROKER_DEDUP_CACHE_MB=2"}}, func(all []*lone) (sample, error) { return f(all[0]) })
}

func (h *history) push(b *lone, n int) error {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":%q,"transactionId":%q,"payload":%s}`, historyQueue, dedupIDs[h.ids](), nextPayload())
	}
	return b.call("POST", "/api/v1/push", `{"items":[`+strings.Join(items, ",")+`]}`, 201)
}

// fill creates the partition with n ids, and waits for their index.
func (h *history) fill(ctx context.Context, b *lone, n int64) (s sample, err error) {
	if err := b.call("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":%q,"options":{"dedupWindowSeconds":86400}}`, historyQueue), 200); err != nil {
		return s, err
	}
	if _, err := h.db.Exec(ctx, `INSERT INTO queen.log_partitions (queue_id, name) SELECT id, 'Default' FROM queen.queues ON CONFLICT DO NOTHING`); err != nil {
		return s, err
	}
	if err := h.seed(ctx, n, 100, 12*time.Hour); err != nil {
		return s, err
	}
	at := h.open()
	err = h.push(b, 1)
	for indexed := n == 0; !indexed && err == nil; time.Sleep(time.Second) {
		err = h.db.QueryRow(ctx, `SELECT coalesce(max(end_offset) >= $1 AND bool_and(state = 'ready'), false) FROM queen.dedup_runs`, n-2048).Scan(&indexed)
	}
	h.build = at.close(n)
	return s, err
}

// seed appends n random hashes in rows of perRow, spread over the first half of the given age.
func (h *history) seed(ctx context.Context, n, perRow int64, age time.Duration) error {
	var partition, next int64
	var from time.Time
	err := h.db.QueryRow(ctx, `SELECT id, last_offset + 1, greatest(now() - $1::interval, last_created_at) FROM queen.log_partitions`, age).Scan(&partition, &next, &from)
	if err != nil || n == 0 {
		return err
	}
	at, span := from, time.Since(from)/2
	_, err = h.db.CopyFrom(ctx, pgx.Identifier{"queen", "log_txns"}, []string{"partition_id", "base_offset", "end_offset", "created_at", "hashes", "id_ranges"},
		pgx.CopyFromSlice(int(n/perRow), func(i int) ([]any, error) {
			base, hashes, ranges := next+int64(i)*perRow, make([]byte, 16*perRow), []byte{0}
			if at = from.Add(span / time.Duration(n/perRow) * time.Duration(i)); h.ids == "sdk" {
				ranges = binary.AppendUvarint(nil, uint64(at.UnixMilli()))
			}
			_, err := rand.Read(hashes)
			return []any{partition, base, base + perRow - 1, at, hashes, ranges}, err
		}))
	if err == nil {
		_, err = h.db.Exec(ctx, `UPDATE queen.log_partitions SET last_offset = $1::bigint, log_start = $1::bigint + 1, last_created_at = $2`, next+n-1, at)
	}
	return err
}

// buffers counts the blocks of hashes and of their index that were read, by sessions that have ended.
func (h *history) buffers(ctx context.Context) (n float64, err error) {
	time.Sleep(time.Second) // a session reports them as it ends
	err = h.db.QueryRow(ctx, `SELECT sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read
		+ coalesce(toast_blks_hit + toast_blks_read + tidx_blks_hit + tidx_blks_read, 0))::float8
		FROM pg_statio_user_tables WHERE relname IN ('log_txns', 'dedup_runs', 'dedup_pages')`).Scan(&n)
	return n, err
}

func (w *world) firstPush(ids string, n int64) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, _ time.Duration) (sample, error) {
		return w.withHistory(ctx, ids, n, func(h *history) (sample, error) {
			var indexBytes float64
			err := h.db.QueryRow(ctx, `SELECT coalesce(sum(pg_column_size(g.*)), 0)::float8, pg_stat_force_next_flush() FROM queen.dedup_pages g`).Scan(&indexBytes, nil)
			if err != nil {
				return sample{}, err
			}
			before, err := h.buffers(ctx)
			if err != nil {
				return sample{}, err
			}
			s, err := h.broker(ctx, func(b *lone) (sample, error) {
				time.Sleep(time.Second) // its work at startup is not the push's
				at := w.open()
				err := h.push(b, 1)
				return at.close(1), err
			})
			if err != nil {
				return s, err
			}
			after, err := h.buffers(ctx)
			return sample{figures: []figure{
				{"buffers of hashes and their index", "", after - before, 0, 0},
				{"CPU time of the broker and PostgreSQL", "ms", ms(s.ours + s.postgres), 100, 100},
				{"CPU time per id of the last load without an index, and of building it", "µs", us(h.build.ours + h.build.postgres), 0, 0},
				{"size of the index per id", "B", indexBytes / float64(n), 0, 0},
			}}, err
		})
	}
}

func (w *world) pacedOwnIDs(batch int, n int64) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		return w.withHistory(ctx, "own", n, func(h *history) (sample, error) {
			return h.broker(ctx, func(b *lone) (sample, error) {
				if err := h.push(b, 1); err != nil {
					return sample{}, err
				}
				const producers = 24
				at, interval := w.open(), time.Duration(batch)*time.Second/pacedRate
				err := workers(producers, func(i int) error {
					for due := time.Duration(i) * interval; due < d; due += producers * interval {
						time.Sleep(time.Until(at.began.Add(due)))
						if err := h.push(b, batch); err != nil {
							return err
						}
					}
					return nil
				})
				return at.close(int64(d.Seconds() * pacedRate)), err
			})
		})
	}
}
