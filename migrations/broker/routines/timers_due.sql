-- These routines choose the timers that a round fires: docs/design/side-stores.md. None takes a lock.

-- queues_with_timers returns the queues that have a timer due by p_until, for a random p_tenants (NULL: all) of the tenants in p_shards.
-- It leaves out tenants that are moving. It reads timer_counts, and probes timers_in_order once for each queue that has any timer.
CREATE OR REPLACE FUNCTION queen.queues_with_timers(p_shards integer[], p_tenants bigint, p_until timestamptz)
RETURNS TABLE (tenant_id uuid, queue text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
SET enable_incremental_sort = off SET jit = off AS $$
DECLARE
    v_fenced uuid[];
BEGIN
    IF cardinality(p_shards) = 0 THEN
        RETURN;
    END IF;
    v_fenced := queen.fenced_tenants();
    RETURN QUERY
    WITH RECURSIVE head (tenant_id, queue, deliver_at) AS (
        (SELECT c.tenant_id, '' COLLATE "C", NULL::timestamptz FROM queen.timer_counts c
          WHERE abs(uuid_hash(c.tenant_id) % queen.timer_shards()) = ANY (p_shards) AND c.tenant_id <> ALL (v_fenced)
          GROUP BY c.tenant_id HAVING sum(c.timers) > 0 ORDER BY random() LIMIT p_tenants)
        UNION ALL
        SELECT h.tenant_id, t.queue, t.deliver_at FROM head h CROSS JOIN LATERAL (
            SELECT x.queue, x.deliver_at FROM queen.timers x WHERE x.raw_bytes >= 0 AND x.tenant_id = h.tenant_id AND x.queue > h.queue
             ORDER BY x.queue, x.deliver_at, x.updated_at LIMIT 1) t)
    SELECT h.tenant_id, h.queue FROM head h WHERE h.deliver_at <= p_until;
END
$$;

-- first_timers returns a queue's first p_limit timers that are due by p_until, outside the partitions in p_skip. place is their order.
-- It passes over at most 5,000 skipped timers, so that a locked partition's backlog does not slow every round. Index: timers_in_order.
CREATE OR REPLACE FUNCTION queen.first_timers(p_tenant uuid, p_queue text, p_skip bigint[], p_until timestamptz, p_limit bigint)
RETURNS TABLE (address tid, partition_id bigint, deliver_at timestamptz, bytes bigint, place bigint)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT t.ctid, t.partition_id, t.deliver_at, t.bytes, t.place
      FROM (SELECT x.ctid, x.partition_id, x.deliver_at,
                   octet_length(x.payload)::bigint + octet_length(x.txn) + octet_length(x.producer_sub) AS bytes,
                   row_number() OVER (ORDER BY x.deliver_at, x.updated_at ROWS UNBOUNDED PRECEDING) AS place
              FROM queen.timers x
             WHERE x.raw_bytes >= 0 AND x.tenant_id = p_tenant AND x.queue = p_queue COLLATE "C" AND x.deliver_at <= p_until
             ORDER BY x.deliver_at, x.updated_at LIMIT p_limit + 5000) t
     WHERE t.partition_id <> ALL (p_skip) LIMIT p_limit;
END
$$;

-- next_timers returns the shards that have due timers and the time until the earliest timer, at most p_max_wait. It ignores the
-- partitions in p_skip, and tenants that are moving. Index: timers_due, one probe per shard. A shard whose first 1,000 timers are all
-- ignored is read queue by queue instead.
CREATE OR REPLACE FUNCTION queen.next_timers(p_skip bigint[], p_max_wait interval, OUT shards integer[], OUT wait interval)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    v_fenced uuid[] := queen.fenced_tenants();
    v_until  timestamptz := now() + p_max_wait;
BEGIN
    SELECT array_agg(s.shard) FILTER (WHERE t.deliver_at <= now()), least(min(greatest(t.deliver_at, 'epoch')) - now(), p_max_wait)
      INTO shards, wait
      FROM generate_series(0, queen.timer_shards() - 1) AS s (shard)
     CROSS JOIN LATERAL (
           SELECT CASE WHEN e.eligible THEN e.deliver_at ELSE (
                      SELECT min(f.deliver_at) FROM queen.queues_with_timers(ARRAY[s.shard], NULL, v_until) q,
                                                    queen.first_timers(q.tenant_id, q.queue, p_skip, v_until, 1) f) END AS deliver_at
             FROM (SELECT x.deliver_at, x.raw_bytes >= 0 AND x.partition_id <> ALL (p_skip) AND x.tenant_id <> ALL (v_fenced) AS eligible,
                          row_number() OVER (ORDER BY x.deliver_at ROWS UNBOUNDED PRECEDING) AS place
                     FROM queen.timers x WHERE x.shard = s.shard AND x.deliver_at <= v_until ORDER BY x.deliver_at LIMIT 1000) e
            WHERE e.eligible OR e.place = 1000 LIMIT 1) t
     WHERE t.deliver_at IS NOT NULL;
END
$$;

-- due_timers returns the timers of one round, by partition and in firing order. queue_id is 0 if the partition is missing.
--
-- Each shard adds p_limit timers and p_bytes to the round, which ends with the timer that reaches either total. Tenants share the round
-- equally, and a tenant's queues share its part. The queues with the oldest timers get what the others leave. If there is no room for
-- every queue, chance decides. A queue always yields its first timers, so each partition keeps its order.
CREATE OR REPLACE FUNCTION queen.due_timers(p_shards integer[], p_skip bigint[], p_limit integer, p_bytes bigint)
RETURNS TABLE (address tid, tenant_id uuid, queue text, queue_id bigint, partition_id bigint, encrypted boolean,
               message_id uuid, txn text, producer_sub text, payload bytea, raw_bytes integer, deliver_at timestamptz)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off SET jit = off AS $$
DECLARE
    v_fenced uuid[] := queen.fenced_tenants();
    v_limit  bigint := p_limit::bigint * cardinality(p_shards);
    v_bytes  float8 := p_bytes::float8 * cardinality(p_shards);
BEGIN
    RETURN QUERY
    WITH oldest AS (
        SELECT s.shard, t.tenant_id, t.queue, count(*) AS timers FROM unnest(p_shards) AS s (shard) CROSS JOIN LATERAL (
            SELECT x.tenant_id, x.queue FROM queen.timers x WHERE x.shard = s.shard AND x.deliver_at <= now() ORDER BY x.deliver_at LIMIT p_limit) t
         GROUP BY 1, 2, 3
    ), due_queues AS ( -- a shard that has reached its limit may have more of them
        SELECT q.tenant_id, q.queue, sum(q.timers)::bigint AS timers, count(*) OVER (PARTITION BY q.tenant_id) AS of_tenant, random() AS tiebreak
          FROM (SELECT o.tenant_id, o.queue, o.timers FROM oldest o WHERE o.tenant_id <> ALL (v_fenced)
                 UNION ALL
                SELECT h.tenant_id, h.queue, 0 FROM queen.queues_with_timers(
                    ARRAY(SELECT o.shard FROM oldest o GROUP BY 1 HAVING sum(o.timers) = p_limit), v_limit, now()) h) q
         GROUP BY 1, 2
    ), candidates AS ( -- cost is the part of the round that a timer takes, times v_limit * v_bytes
        SELECT q.tenant_id, q.queue, q.tiebreak, t.address, t.partition_id, t.place, greatest(t.bytes::float8 * v_limit, v_bytes) AS cost
          FROM due_queues q, queen.first_timers(q.tenant_id, q.queue, p_skip, now(),
                   greatest(q.timers, 1 + v_limit / (SELECT count(DISTINCT d.tenant_id) FROM due_queues d) / q.of_tenant)) t
    ), by_queue AS (
        SELECT c.*, sum(c.cost) OVER (PARTITION BY c.tenant_id, c.queue ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.cost AS queue_used
          FROM candidates c
    ), by_tenant AS (
        SELECT c.*, sum(c.cost) OVER (PARTITION BY c.tenant_id ORDER BY c.queue_used, c.tiebreak ROWS UNBOUNDED PRECEDING) - c.cost AS tenant_used
          FROM by_queue c
    ), chosen AS (
        SELECT c.*, sum(c.cost) OVER (ORDER BY c.tenant_used, c.tiebreak ROWS UNBOUNDED PRECEDING) - c.cost AS round_used FROM by_tenant c
    ), batches AS MATERIALIZED (
        SELECT b.addresses, p.queue_id, p.encrypted
          FROM (SELECT c.partition_id, array_agg(c.address ORDER BY c.place) AS addresses FROM chosen c
                 WHERE c.round_used < v_limit * v_bytes GROUP BY 1) b
          LEFT JOIN LATERAL (SELECT y.queue_id, y.encrypted FROM queen.log_partitions y WHERE y.id = b.partition_id LIMIT 1) p ON true
    )
    SELECT c.address, t.tenant_id, t.queue, coalesce(b.queue_id, 0), t.partition_id, coalesce(b.encrypted, false),
           t.message_id, t.txn, t.producer_sub, t.payload, t.raw_bytes, queen.clamp_time(t.deliver_at)
      FROM batches b
     CROSS JOIN LATERAL unnest(b.addresses) WITH ORDINALITY AS c (address, place)
     CROSS JOIN LATERAL (SELECT * FROM queen.timers x WHERE x.ctid = c.address LIMIT 1) t
     ORDER BY t.partition_id, c.place;
END
$$;
