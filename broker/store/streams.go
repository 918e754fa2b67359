package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// ErrUnknownStream is returned alike for an unknown query or partition and for another tenant's.
var ErrUnknownStream = &wire.Error{Code: wire.NotFound, Members: `"success":false`}

var registerStream = statement(`SELECT outcome, query, used FROM queen.register_stream($1, $2, $3, $4, $5, $6, $7)`)

// RegisterStream creates a query or updates the one of that name. limit bounds the tenant's queries; nil is no limit.
// Errors: wire.Conflict for another hash without Reset, wire.QuotaExceeded.
func (s *Store) RegisterStream(ctx context.Context, tenant uuid.UUID, r *wire.StreamRegistration, limit *int64) (wire.StreamRegistered, error) {
	out := wire.StreamRegistered{Success: true, Name: r.Name, ConfigHash: r.ConfigHash}
	var outcome string
	var used int64
	err := s.commit(ctx, "register stream", registerStream,
		[]any{tenant, r.Name, r.SourceQueue, r.SinkQueue, r.ConfigHash, r.Reset, limit}, []any{&outcome, &out.QueryID, &used})
	switch outcome {
	case "closed":
		err = wire.Errorf(wire.Forbidden, "the tenant has been deleted")
	case "unordered":
		err = &wire.Error{Code: wire.InvalidRequest, Members: `"success":false`, Detail: "source_queue is unordered, and a stream needs its messages in order"}
	case "mismatch":
		err = &wire.Error{
			Code: wire.Conflict, Members: `"success":false`,
			Detail: "config_hash mismatch: the query exists with another configuration; send reset:true to delete its state, or use another name",
		}
	case "limit":
		err = &wire.Error{
			Code: wire.QuotaExceeded, Members: `"success":false,"denied":true`, Detail: "the plan's limit of stream queries is reached; delete an unused query",
			Limit: &wire.Limit{Name: wire.LimitStreamQueries, Limit: float64(*limit), Used: float64(used), Unit: "queries"},
		}
	}
	out.Fresh, out.Reset = outcome == "created", outcome == "reset"
	return out, err
}

var deleteStream = statement(`SELECT queen.delete_stream($1, $2, NULL) > 0`)

// DeleteStream deletes a query with its state. Consumer groups are not touched.
func (s *Store) DeleteStream(ctx context.Context, tenant uuid.UUID, name string) (existed bool, err error) {
	err = s.commit(ctx, "delete stream", deleteStream, []any{tenant, name}, []any{&existed})
	return existed, err
}

var listStreams = statement(`SELECT q.id, q.name, q.source_queue, q.sink_queue, q.config_hash, q.created_at, s.*
FROM (SELECT * FROM queen.stream_queries WHERE tenant_id = $1 AND $2 IN ('', name) ORDER BY name LIMIT $3 OFFSET $4) q
CROSS JOIN LATERAL (SELECT count(*), coalesce(sum(bytes), 0), max(updated_at) FROM queen.stream_state WHERE query_id = q.id) s
ORDER BY q.name`)

// ListStreams returns a page of the tenant's queries by name, or only the one named.
func (s *Store) ListStreams(ctx context.Context, tenant uuid.UUID, name string, page wire.Page) ([]wire.StreamQuery, error) {
	list := []wire.StreamQuery{}
	err := s.query(ctx, "list streams", listStreams, []any{tenant, name, page.Limit, page.Offset}, func(rows pgx.Rows) error {
		q, err := pgx.RowToStructByPos[wire.StreamQuery](rows)
		list = append(list, q)
		return err
	})
	return list, err
}

var streamSource = statement(`SELECT p.id, q.name, p.encrypted
FROM queen.stream_queries s, queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
WHERE s.id = $2 AND s.tenant_id = $1 AND p.uid = $3 AND q.tenant_id = $1`)

// StreamSource returns ID, UID, Tenant, Queue and Encrypted of a partition if the tenant owns both it and the query.
// Error: ErrUnknownStream.
func (s *Store) StreamSource(ctx context.Context, tenant, query, partition uuid.UUID) (Partition, error) {
	p := Partition{Tenant: tenant, UID: partition}
	err := s.query(ctx, "stream source", streamSource, []any{tenant, query, partition}, func(rows pgx.Rows) error {
		return rows.Scan(&p.ID, &p.Queue, &p.Encrypted)
	})
	if err == nil && p.ID == 0 {
		return p, ErrUnknownStream
	}
	return p, untouched(err)
}

// No UTF-8 text holds the byte 0xff, so it ends the range of a prefix. 80 bytes per row cover its JSON. Listed keys are looked up
// one by one: with `key = ANY`, the planner would scan a partition that is missing from its statistics.
var streamState = statement(`WITH selected AS (
    SELECT s.key, s.value, s.updated_at, s.bytes FROM (
        SELECT * FROM queen.stream_state WHERE $4::bytea[] IS NULL AND query_id = $2 AND partition_uid = $3
        UNION ALL
        SELECT s.* FROM (SELECT DISTINCT unnest($4)) AS w (key)
        CROSS JOIN LATERAL (SELECT * FROM queen.stream_state WHERE query_id = $2 AND partition_uid = $3 AND key = w.key OFFSET 0) s
        WHERE $4 IS NOT NULL) s
    WHERE s.tenant_id = $1 AND s.key >= $5 AND s.key < $6 AND ($7::float8 IS NULL OR s.window_end <= $7)
    ORDER BY s.key LIMIT nullif($8, 0))
SELECT t.size, s.key, s.value, coalesce(s.updated_at, now())
FROM (SELECT coalesce(sum(bytes + 80), 0) AS size FROM selected) t LEFT JOIN selected s ON t.size <= $9
ORDER BY s.key`)

// StreamState returns the selected rows as stored, from one snapshot, and their size. If that exceeds maxBytes it
// returns only the size.
func (s *Store) StreamState(ctx context.Context, tenant uuid.UUID, r *wire.StateRequest, maxBytes int64) (state []wire.StateRow, size int64, err error) {
	var keys [][]byte
	for _, key := range r.Keys {
		keys = append(keys, []byte(key))
	}
	from := r.KeyPrefix
	if r.After != nil {
		from = max(from, *r.After+"\x00")
	}
	// Planned for each call, which drops the unused branch. A generic plan would sort the whole partition for each page.
	args := []any{pgx.QueryExecModeCacheDescribe, tenant, r.QueryID, r.PartitionID, keys, []byte(from), []byte(r.KeyPrefix + "\xff"), r.RipeAt, r.Limit, maxBytes}
	err = s.query(ctx, "stream state", streamState, args, func(rows pgx.Rows) error {
		var row wire.StateRow
		var key, value []byte
		if err := rows.Scan(&size, &key, &value, &row.UpdatedAt); err != nil || value == nil {
			return err
		}
		row.Key, row.Value = string(key), value
		state = append(state, row)
		return nil
	})
	return state, size, err
}

var streamPartitions = statement(`SELECT (
    SELECT coalesce(json_agg(json_build_object('partition_id', p.uid, 'partition', p.name, 'queue', q.name) ORDER BY p.uid), '[]')
    FROM (SELECT partition_uid FROM queen.stream_state WHERE query_id = $2 AND partition_uid > $3 GROUP BY 1
          HAVING $4::bigint = 0 OR extract(epoch FROM now() - max(updated_at)) * 1000 >= $4 ORDER BY 1 LIMIT $5) s
    JOIN queen.log_partitions p ON p.uid = s.partition_uid JOIN queen.queues q ON q.id = p.queue_id)
FROM queen.stream_queries WHERE tenant_id = $1 AND id = $2`)

// StreamPartitions returns a page of the partitions in which a query has state. Error: ErrUnknownStream.
func (s *Store) StreamPartitions(ctx context.Context, tenant uuid.UUID, r *wire.StatePartitionsRequest) (page wire.StatePartitions, err error) {
	args := []any{tenant, r.QueryID, r.After, r.UntouchedMillis, r.Limit + 1}
	err = s.query(ctx, "stream partitions", streamPartitions, args, func(rows pgx.Rows) error {
		page.Success = true
		return rows.Scan(&page.Partitions)
	})
	if err == nil && !page.Success {
		return page, ErrUnknownStream
	}
	if len(page.Partitions) > r.Limit {
		page.Partitions, page.Next = page.Partitions[:r.Limit], &page.Partitions[r.Limit-1].PartitionID
	}
	return page, err
}

var claimStream = statement(`SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint,
    (SELECT (SELECT coalesce(json_agg(c), '[]') FROM queen.claim_stream(q.tenant_id, $3, $4, $5, $6) c)
     FROM queen.stream_queries q WHERE q.tenant_id = $1 AND q.id = $2)`)

// ClaimStream puts the idle ones of the partitions under the lease. Error: ErrUnknownStream, for the query.
func (s *Store) ClaimStream(ctx context.Context, tenant uuid.UUID, c *wire.StreamClaim, lease uuid.UUID) (wire.StreamClaimed, error) {
	out := wire.StreamClaimed{Success: true, LeaseID: lease, LeaseSeconds: c.LeaseSeconds}
	err := s.commit(needsHeartbeat(ctx), "claim stream", claimStream,
		[]any{tenant, c.QueryID, c.PartitionIDs, c.Group, lease, c.LeaseSeconds}, []any{&out.NowMillis, &out.Partitions})
	if err == nil && out.Partitions == nil {
		return out, ErrUnknownStream
	}
	return out, err
}
