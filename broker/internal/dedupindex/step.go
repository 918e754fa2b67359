package dedupindex

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/internal/dedup"
)

const (
	pageEntries = 500
	// A step indexes minOffsets to maxOffsets new offsets, merges about mergeEntries entries and deletes about purgeRows rows. That
	// takes up to 10 MiB of memory.
	minOffsets   = dedup.IndexStep / 2
	maxOffsets   = 1 << 16
	mergeEntries = 1 << 18
	purgeRows    = 2000
	// While a partition has maxRuns runs, new rows wait for a merge.
	maxRuns = 16
)

// run is a row of queen.dedup_runs.
type run struct {
	Base, End int64
	Entries   int64
	MergedTo  int64
	Newest    time.Time
	Merging   bool
	IDRanges  []byte
}

// index is one partition's index, in the transaction that has locked it.
type index struct {
	tx          pgx.Tx
	partition   int64
	start, last int64 // the offsets of its hashes
	ready       []run // by offset
	merging     []run // by offset
}

// Step does a bounded amount of the work that a partition's index needs, in one transaction, and reports whether more is left. It does
// nothing if the partition is not the tenant's, has no deduplication window, or is being indexed by another session.
func Step(ctx context.Context, db Store, tenant uuid.UUID, partition int64) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err = db.InTx(ctx, "update dedup index", func(tx pgx.Tx) error {
		more = false
		x := &index{tx: tx, partition: partition}
		if locked, err := x.open(ctx, tenant); !locked {
			return err
		}
		more, err = x.update(ctx)
		return err
	})
	return more && err == nil, err
}

// open locks the index and reads its runs, except those whose hashes are purged.
func (x *index) open(ctx context.Context, tenant uuid.UUID) (locked bool, err error) {
	// A commit that a crash loses is only done again.
	err = x.tx.QueryRow(ctx, `SELECT queen.lock_dedup_index($1), set_config('synchronous_commit', 'off', true)`, x.partition).Scan(&locked, nil)
	if err != nil || !locked {
		return false, err
	}
	// With a txns_start from before the lock, a new run could overlap one that another session is purging.
	err = x.tx.QueryRow(ctx, `SELECT p.txns_start, p.last_offset FROM queen.partition_row($1) p, queen.queue_row(p.queue_id) q
WHERE q.tenant_id = $2 AND q.dedup_window_seconds > 0`, x.partition, tenant).Scan(&x.start, &x.last)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	rows, _ := x.tx.Query(ctx, `SELECT base_offset, end_offset, entries, merged_to, newest_at, state = 'merging', id_ranges FROM queen.dedup_runs
WHERE partition_id = $1 AND end_offset >= $2 AND state <> 'obsolete' ORDER BY end_offset`, x.partition, x.start)
	runs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[run])
	for _, r := range runs {
		if r.Merging {
			x.merging = append(x.merging, r)
		} else {
			x.ready = append(x.ready, r)
		}
	}
	return err == nil, err
}

// update indexes new rows, merges runs and deletes the replaced ones.
func (x *index) update(ctx context.Context) (more bool, err error) {
	if x.needsRun() {
		if err := x.addRun(ctx); err != nil {
			return false, err
		}
	}
	for budget := int64(mergeEntries); budget > 0; {
		if x.planMerge(); len(x.merging) == 0 {
			break
		}
		read, err := x.continueMerge(ctx, budget)
		if err != nil {
			return false, err
		}
		budget -= max(read, pageEntries)
	}
	var purged int64
	err = x.tx.QueryRow(ctx, `SELECT queen.purge_dedup_index(ARRAY[$1::bigint], $2)`, x.partition, purgeRows).Scan(&purged)
	x.planMerge()
	return x.needsRun() || len(x.merging) > 0 || purged >= purgeRows, err
}

// next returns the first offset that is not indexed.
func (x *index) next() int64 {
	if n := len(x.ready); n > 0 {
		return x.ready[n-1].End + 1
	}
	return x.start
}

func (x *index) needsRun() bool {
	return x.last+1-x.next() >= minOffsets && (len(x.ready) < maxRuns || len(x.merging) == 0)
}

// addRun indexes the next rows. They are immutable and commit in offset order, so the run is complete without a lock on the partition.
func (x *index) addRun(ctx context.Context) error {
	r := run{Base: x.next(), End: -1}
	rows, _ := x.tx.Query(ctx, `SELECT base_offset, end_offset, created_at, id_ranges, hashes FROM queen.log_txns
WHERE partition_id = $1 AND end_offset >= $2 AND base_offset < $2 + $3 AND base_offset >= coalesce((
  SELECT c.base_offset FROM queen.log_txns c WHERE c.partition_id = $1 AND c.base_offset <= $2 ORDER BY c.base_offset DESC LIMIT 1), 0)`,
		x.partition, r.Base, maxOffsets)
	var (
		base, end        int64
		at               time.Time
		idRanges, hashes pgtype.DriverBytes
		keys, allKeys    dedup.Ranges
		entries          []int64
	)
	_, err := pgx.ForEachRow(rows, []any{&base, &end, &at, &idRanges, &hashes}, func() error {
		keys = dedup.Decode(keys, idRanges)
		entries, allKeys = dedup.AppendEntries(entries, r.Base, base, hashes, keys), allKeys.Union(keys)
		r.End, r.Newest = max(r.End, end), later(r.Newest, at)
		return nil
	})
	if err != nil || r.End < 0 { // retention has purged the rows meanwhile
		x.last = -1
		return err
	}
	slices.Sort(entries)
	r.IDRanges = allKeys.Append(nil)
	if err := x.write(ctx, &r, slices.Compact(entries)); err != nil {
		return err
	}
	x.ready = append(x.ready, r)
	return nil
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// write adds ascending entries to a run, and saves its row.
func (x *index) write(ctx context.Context, r *run, entries []int64) error {
	r.Entries += int64(len(entries))
	var batch pgx.Batch
	for page := range slices.Chunk(entries, pageEntries) {
		batch.Queue(`INSERT INTO queen.dedup_pages (partition_id, run_base, run_end, last_entry, entries) VALUES ($1, $2, $3, $4, $5)`,
			x.partition, r.Base, r.End, page[len(page)-1], page)
	}
	batch.Queue(`INSERT INTO queen.dedup_runs (partition_id, base_offset, end_offset, entries, merged_to, newest_at, state, id_ranges)
VALUES ($1, $2, $3, $4, $5, $6, CASE WHEN $7 THEN 'merging' ELSE 'ready' END, $8)
ON CONFLICT (partition_id, end_offset, base_offset) DO UPDATE SET entries = excluded.entries, merged_to = excluded.merged_to, state = excluded.state`,
		x.partition, r.Base, r.End, r.Entries, r.MergedTo, r.Newest, r.Merging, r.IDRanges)
	return x.tx.SendBatch(ctx, &batch).Close()
}
