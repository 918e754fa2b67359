package demand

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/wait"
)

// The encoded columns are one per series, then the sizes.
const (
	sizesColumn = seriesCount
	columnCount = seriesCount + 1
)

var (
	columnNames = append(seriesNames[:], "sizes")
	allColumns  = "cluster_id, hour, " + strings.Join(columnNames, ", ")
)

// row is a row of queengate.demand.
type row struct {
	cluster uuid.UUID
	hour    int64
	columns [columnCount]pgtype.DriverBytes
}

// insert skips the rows of deleted clusters. Without the lock, a concurrent deletion would violate the foreign key.
func insert(ctx context.Context, tx pgx.Tx, rows []row) error {
	var (
		clusters [][16]byte
		hours    []int64
		columns  [columnCount][][]byte
	)
	for _, r := range rows {
		clusters, hours = append(clusters, r.cluster), append(hours, r.hour)
		for i, data := range r.columns {
			columns[i] = append(columns[i], data)
		}
	}
	args, arrays := []any{clusters, hours}, "$1::uuid[], $2::bigint[]"
	for _, column := range columns {
		args = append(args, column)
		arrays += fmt.Sprintf(", $%d::bytea[]", len(args))
	}
	_, err := tx.Exec(ctx, "INSERT INTO queengate.demand ("+allColumns+") SELECT * FROM unnest("+arrays+
		") AS r (cluster_id) WHERE cluster_id IN (SELECT id FROM queengate.clusters WHERE id = ANY ($1) FOR KEY SHARE)", args...)
	return err
}

// hourSum is one hour of a cluster, summed over its rows.
type hourSum struct {
	cluster uuid.UUID
	hour    int64
	series  [seriesCount]series
	used    [seriesCount]bool
	sizes   histograms

	ratios      [hourBlocks]ratios // see ratiosAt
	ratiosKnown bool
}

func (h *hourSum) reset(cluster uuid.UUID, hour int64) {
	h.cluster, h.hour, h.sizes = cluster, hour, h.sizes[:0]
	h.ratiosKnown = false
	for id, used := range h.used {
		if used {
			h.series[id], h.used[id] = series{}, false
		}
	}
}

func (h *hourSum) add(r *row) error {
	h.ratiosKnown = false
	for id := range seriesCount {
		h.used[id] = h.used[id] || len(r.columns[id]) > 0
		if err := h.series[id].merge(r.columns[id]); err != nil {
			return err
		}
	}
	return h.sizes.merge(r.columns[sizesColumn], r.hour)
}

// each sums rows, which are ordered by cluster and hour, and calls done whenever h holds a complete hour.
func (h *hourSum) each(rows pgx.Rows, done func()) error {
	var r row
	targets := []any{(*[16]byte)(&r.cluster), &r.hour}
	for i := range r.columns {
		targets = append(targets, &r.columns[i])
	}
	h.reset(uuid.Nil, 0)
	_, err := pgx.ForEachRow(rows, targets, func() error {
		defer poison.Bytes(rows.RawValues()...)
		if r.cluster != h.cluster || r.hour != h.hour {
			if h.cluster != uuid.Nil {
				done()
			}
			h.reset(r.cluster, r.hour)
		}
		return h.add(&r)
	})
	if err == nil && h.cluster != uuid.Nil {
		done()
	}
	return err
}

// read calls each for every recorded hour of the clusters between two times, in order. It loads only the wanted columns.
func (r *Recorder) read(ctx context.Context, clusters []uuid.UUID, wanted [columnCount]bool, from, to time.Time, each func(*hourSum)) error {
	selected := "cluster_id, hour"
	for i, name := range columnNames {
		if !wanted[i] {
			name = "NULL::bytea"
		}
		selected += ", " + name
	}
	rows, _ := r.pool.Query(ctx, "SELECT "+selected+` FROM queengate.demand
		WHERE cluster_id = ANY ($1) AND hour BETWEEN $2 AND $3 ORDER BY cluster_id, hour`,
		clusters, from.Unix()/hourSeconds, to.Unix()/hourSeconds)
	sum := new(hourSum)
	return sum.each(rows, func() { each(sum) })
}

// Compaction rewrites a cluster's whole hour. It therefore waits until gateways have saved the end of that hour, unless a
// busy cluster has so many rows that they would slow previews.
const (
	compactDelay   = 120 // seconds
	maxRowsPerHour = 130
)

// Compact deletes the hours that have left the window, and replaces the rows of each finished or crowded hour with their sum.
func (r *Recorder) Compact(ctx context.Context, now time.Time) error {
	oldest := now.Add(-Window).Unix() / hourSeconds
	// This needs only the primary key. A second index would add to the WAL of every save.
	rows, _ := r.pool.Query(ctx, `SELECT cluster_id, hour FROM queengate.demand GROUP BY 1, 2
		HAVING hour < $1 OR count(*) > CASE WHEN hour < $2 THEN 1 ELSE $3 END ORDER BY count(*) DESC`,
		oldest, (now.Unix()-compactDelay)/hourSeconds, maxRowsPerHour)
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[clusterHour])
	if err != nil {
		return fmt.Errorf("find demand to compact: %w", err)
	}
	hours := slices.DeleteFunc(found, func(h clusterHour) bool { return h.Hour < oldest })
	if len(hours) < len(found) { // once an hour
		if _, err := r.pool.Exec(ctx, "DELETE FROM queengate.demand WHERE hour < $1", oldest); err != nil {
			return fmt.Errorf("delete old demand: %w", err)
		}
	}
	sum, pacer := new(hourSum), wait.NewPacer()
	for _, h := range hours {
		err := pacer.Step(ctx, func() error {
			return pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error { return h.compact(ctx, tx, sum) })
		})
		if err != nil && !errors.Is(err, errCorrupt) { // previews report a corrupt hour until it expires
			return fmt.Errorf("compact demand: %w", err)
		}
	}
	return nil
}

type clusterHour struct {
	Cluster uuid.UUID
	Hour    int64
}

func (h clusterHour) compact(ctx context.Context, tx pgx.Tx, sum *hourSum) error {
	// Lock in the same order as the deletion of a cluster.
	if _, err := tx.Exec(ctx, "SELECT FROM queengate.clusters WHERE id = $1 FOR KEY SHARE", h.Cluster); err != nil {
		return err
	}
	rows, _ := tx.Query(ctx, "DELETE FROM queengate.demand WHERE cluster_id = $1 AND hour = $2 RETURNING "+allColumns, h.Cluster, h.Hour)
	merged := row{cluster: h.Cluster, hour: h.Hour}
	err := sum.each(rows, func() {
		for id := range seriesCount {
			merged.columns[id] = appendSeries(nil, 0, sum.series[id][:])
		}
		merged.columns[sizesColumn] = sum.sizes.encode()
	})
	if err != nil {
		return err
	}
	return insert(ctx, tx, []row{merged})
}
