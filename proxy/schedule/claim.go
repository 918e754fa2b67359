package schedule

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// claimWindow is how many waiting clusters of each cell one claim considers.
const claimWindow = 128

// backlog has the clusters that this gateway has found due. Only the goroutine of Run uses it.
type backlog struct {
	cells  map[string]*cellQueue
	listed map[uuid.UUID]bool // the clusters that wait or run
}

// cellQueue has the clusters of one cell, in the order of their turns.
type cellQueue struct {
	waiting []uuid.UUID
	running int
}

// batch is some schedules of a cluster under this gateway's lease.
type batch struct {
	cell           *cellQueue
	cluster, lease uuid.UUID
	rows           []claimed
	more           bool // the result of runBatch
}

// claimed is a leased schedule. Its fields are the columns of claimBatches.
type claimed struct {
	Cluster                                uuid.UUID
	Name, Queue, Partition, Cron, Timezone string
	Payload                                []byte
	NextLocal                              string
	NextTick, Now                          time.Time
	MaybeStored                            bool // an earlier attempt may have stored the tick
}

func newBacklog() *backlog {
	return &backlog{cells: map[string]*cellQueue{}, listed: map[uuid.UUID]bool{}}
}

// finish ends a batch. A cluster that has more to push goes to the end of its queue.
func (l *backlog) finish(b *batch) {
	if b.cell.running--; b.more {
		b.cell.waiting = append(b.cell.waiting, b.cluster)
	} else {
		delete(l.listed, b.cluster)
	}
}

// dueClusters also reports whether a cluster can be skipped while its cell is down. Its schedules must already show the
// failure. They are tried at the end of each minute too, because probes lag behind a cell that is back, and the next tick
// would replace the waiting one.
const dueClusters = `
SELECT cluster_id, bool_and(coalesce(last_result ->> 'status', '') = 'retrying') AND (SELECT extract(second FROM queengate.schedule_clock()) < 57)
FROM queengate.schedules WHERE due_at <= (SELECT queengate.schedule_clock()) GROUP BY cluster_id ORDER BY min(due_at)`

// poll adds the clusters with due schedules to the backlog.
func (s *Service) poll(ctx context.Context, g Gateway, l *backlog) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	var id uuid.UUID
	var canSkip bool
	rows, _ := s.pool.Query(ctx, dueClusters) // ForEachRow reports the error
	_, err := pgx.ForEachRow(rows, []any{&id, &canSkip}, func() error {
		c := g.Cluster(id)
		if c == nil || l.listed[id] || canSkip && g.CellDown(c.Cell) {
			return nil
		}
		if l.cells[c.Cell] == nil {
			l.cells[c.Cell] = new(cellQueue)
		}
		l.listed[id], l.cells[c.Cell].waiting = true, append(l.cells[c.Cell].waiting, id)
		return nil
	})
	return err
}

// claimRequest asks for a batch of each of the first Free clusters that still have due schedules.
type claimRequest struct {
	Clusters []uuid.UUID `json:"clusters"`
	Free     int         `json:"free"`
	cell     *cellQueue
}

// claimBatches passes over the clusters that other gateways have taken since the poll, so those cost no statement.
const claimBatches = `
WITH due AS MATERIALIZED (
	SELECT s.* FROM json_to_recordset($1) AS cell (clusters uuid[], free integer), LATERAL (
		SELECT id FROM unnest(cell.clusters) id, LATERAL (
			SELECT FROM queengate.schedules WHERE cluster_id = id AND due_at <= (SELECT queengate.schedule_clock())
			ORDER BY due_at LIMIT 1 FOR UPDATE SKIP LOCKED) first
		LIMIT cell.free
	) c, LATERAL (
		SELECT ctid AS row_id, due_at, lease FROM queengate.schedules WHERE cluster_id = c.id AND due_at <= (SELECT queengate.schedule_clock())
		ORDER BY due_at LIMIT $2 FOR UPDATE SKIP LOCKED) s
)
UPDATE queengate.schedules s SET lease = $3, due_at = now + $4::interval
FROM due, queengate.schedule_clock() AS now WHERE s.ctid = due.row_id
	AND s.ctid = ANY (ARRAY(SELECT row_id FROM due)) -- or the join may read the whole table
RETURNING s.cluster_id, s.name, queue, partition, cron, timezone, payload, next_local, next_tick, now,
	due.lease IS NOT NULL OR due.due_at < now - $5::interval`

// claim leases batches for the free turns of all cells. It returns none only if no waiting cluster can have a turn.
func (s *Service) claim(ctx context.Context, l *backlog) (batches []*batch, _ error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	for len(batches) == 0 {
		var requests []claimRequest
		for _, q := range l.cells {
			if len(q.waiting) > 0 && q.running < batchesPerCell {
				requests = append(requests, claimRequest{q.waiting[:min(len(q.waiting), claimWindow)], batchesPerCell - q.running, q})
			}
		}
		if len(requests) == 0 {
			break
		}
		lease := uuid.New()
		rows, _ := s.pool.Query(ctx, claimBatches, requests, batchSize, lease, leaseTime, staleAfter) // CollectRows reports the error
		all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[claimed])
		if err != nil {
			return nil, err
		}
		byCluster := map[uuid.UUID][]claimed{}
		for _, row := range all {
			byCluster[row.Cluster] = append(byCluster[row.Cluster], row)
		}
		for _, r := range requests {
			batches = append(batches, l.take(r, lease, byCluster)...)
		}
	}
	return batches, nil
}

// take removes the clusters that a claim has leased or passed over from their queue, and returns the batches of the former.
func (l *backlog) take(r claimRequest, lease uuid.UUID, rows map[uuid.UUID][]claimed) (batches []*batch) {
	for _, id := range r.Clusters {
		if len(batches) == r.Free {
			break
		}
		if r.cell.waiting = r.cell.waiting[1:]; len(rows[id]) == 0 {
			delete(l.listed, id)
		} else {
			batches = append(batches, &batch{cell: r.cell, cluster: id, lease: lease, rows: rows[id]})
		}
	}
	r.cell.running += len(batches)
	return batches
}
