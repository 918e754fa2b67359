-- The common claim and the common acknowledgement, as short statements of their own: most of what the general routines
-- cost is starting a plan of thirty nodes. Both touch only what they are sure of and leave the rest without a row; the
-- caller then asks the general routine, which alone decides what is wrong.
--
-- `key BETWEEN x AND x ORDER BY key DESC LIMIT 1` reads the index backward, so it usually meets a row's newest version
-- first, and the update then goes by ctid. `key = x` would visit every version that an old snapshot keeps alive.

-- queue_row reads a queue in that way. Its row is rewritten every ten seconds while its default group is active. The planner
-- inlines the function.
CREATE OR REPLACE FUNCTION queen.queue_row(p_id bigint) RETURNS SETOF queen.queues
LANGUAGE sql STABLE AS $$
    SELECT * FROM queen.queues q WHERE q.id BETWEEN p_id AND p_id ORDER BY q.id DESC LIMIT 1
$$;

-- claim_ready leases the next messages of many (partition, group) pairs, for pops whose queue defers nothing.
-- A pair is taken if its cursor is free and not paused, messages wait behind it, none was delivered before and retention has
-- removed none of them, none is a replay, nor are they too much: at most p_budget[i] messages from the cursor, of p_bytes[i] in whole segments.
-- p_queue and p_queue_uid are as in queen.claim_bundle. A pair may appear only once in a call.
-- The blob is NULL for the segment that begins at p_cached[i], which the caller has already.
--
-- Pairs with the same p_pop[i] belong to one pop and share its budget and bytes, in order. If one of them cannot be
-- taken, none is. NULL makes each pair a pop of its own.
--
-- Cursors are locked with SKIP LOCKED. One that changed after the statement's snapshot is not taken.
CREATE OR REPLACE FUNCTION queen.claim_ready(
    p_group text[], p_worker uuid[], p_lease_ms bigint[], p_budget bigint[], p_bytes bigint[], p_candidate bigint[],
    p_relaxed boolean, p_queue bigint[], p_cached bigint[], p_pop integer[], p_queue_uid uuid[])
RETURNS TABLE (
    candidate bigint, uid uuid, name text, after bigint, through bigint, attempt integer, until timestamptz,
    last_offset bigint, base_offset bigint, end_offset bigint, created_at timestamptz, blob bytea)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET enable_memoize = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    IF p_relaxed THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    RETURN QUERY
    WITH locked AS (
        SELECT c.pos, c.id, coalesce(p_pop[c.pos], c.pos) AS pop, p.uid, p.name, p.last_offset, l.ctid, l.committed
          FROM unnest(p_candidate) WITH ORDINALITY AS c(id, pos)
         CROSS JOIN LATERAL (
                SELECT p.queue_id, p.uid, p.name, p.last_offset, p.log_start, p.last_replay FROM queen.log_partitions p
                 WHERE p.id BETWEEN c.id AND c.id AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
                   AND (p_queue_uid[c.pos] IS NULL OR p_queue_uid[c.pos] = coalesce(p.queue_uid, queen.queue_uid(p.queue_id)))
                 ORDER BY p.id DESC LIMIT 1) p
         CROSS JOIN LATERAL (
                SELECT l.ctid, l.committed FROM queen.log_consumers l
                 WHERE l.partition_id = c.id AND l.consumer_group BETWEEN p_group[c.pos] AND p_group[c.pos]
                   AND p.last_offset > l.committed AND p.log_start <= l.committed + 1 AND l.handed_to IS NULL
                   AND (p.last_replay > l.committed) IS NOT TRUE
                   AND (l.lease_expires_at IS NULL OR l.lease_expires_at <= v_now)
                   AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group[c.pos] OFFSET 0)
                   AND (greatest(l.delivered_to, l.earlier_deliveries[1]) > l.committed OR l.retry_at > v_now) IS NOT TRUE
                 ORDER BY l.consumer_group DESC LIMIT 1
                   FOR NO KEY UPDATE SKIP LOCKED) l
         WHERE p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
    ), cut AS (
        SELECT l.*, l.last_offset - greatest(0,
                    sum(l.last_offset - l.committed) OVER (PARTITION BY l.pop ORDER BY l.pos ROWS UNBOUNDED PRECEDING)::bigint
                    - p_budget[l.pos]) AS through
          FROM locked l
    ), weighed AS (
        SELECT c.*, h.base_offset, count(*) OVER pop AS ready,
               sum(CASE WHEN h.end_offset >= c.through THEN h.raw_bytes ELSE (
                    SELECT sum(g.raw_bytes) FROM queen.log_segments g
                     WHERE g.partition_id = c.id AND g.base_offset BETWEEN h.base_offset AND c.through) END) OVER pop AS bytes
          FROM cut c
         CROSS JOIN LATERAL (
                -- The segment that holds the first message.
                SELECT h.base_offset, h.end_offset, h.raw_bytes FROM queen.log_segments h
                 WHERE h.partition_id = c.id AND h.base_offset <= c.committed + 1
                 ORDER BY h.base_offset DESC LIMIT 1) h
        WINDOW pop AS (PARTITION BY c.pop)
    ), moved AS (
        UPDATE queen.log_consumers k
           SET batch_end = c.through,
               worker_id = p_worker[c.pos],
               lease_expires_at = v_now + p_lease_ms[c.pos] * interval '1 ms',
               lease_acquired_at = v_now,
               lease_conflated = false,
               attempt_offset = k.committed + 1,
               delivered_to = c.through,
               earlier_deliveries = NULL,
               lease_alone = c.through = k.committed + 1 AND (c.ready = 1 OR p_budget[c.pos] = 1)
          FROM weighed c
         WHERE k.ctid = c.ctid AND c.through > c.committed AND c.bytes <= p_bytes[c.pos]
           AND c.ready = coalesce(cardinality(array_positions(p_pop, c.pop::integer)), 1)
        RETURNING c.pos, c.id, c.uid, c.name, c.last_offset, c.base_offset, k.committed, k.batch_end, k.lease_expires_at
    )
    SELECT m.pos, m.uid, m.name, m.committed, m.batch_end, 1, m.lease_expires_at, m.last_offset,
           g.base_offset, g.end_offset, g.created_at, CASE WHEN g.base_offset = p_cached[m.pos] THEN NULL ELSE g.blob END
      FROM moved m
     CROSS JOIN LATERAL (
            SELECT g.base_offset, g.end_offset, g.created_at, g.blob FROM queen.log_segments g
             WHERE g.partition_id = m.id AND g.base_offset BETWEEN m.base_offset AND m.batch_end
             ORDER BY g.base_offset) g;
END $$;

-- ack_completed moves many cursors to the highest completed message of each, p_done[i], for groups that report nothing
-- but completions, name their lease and know their offsets. A group is decided if the lease is live and holds all it
-- names; the columns are those of ack_bundle. A (partition, group) may appear only once in a call.
--
-- Like ack_bundle it waits for cursors in key order. One that has moved meanwhile is left undecided.
CREATE OR REPLACE FUNCTION queen.ack_completed(
    p_tenant uuid[], p_partition uuid[], p_group text[], p_lease uuid[], p_low bigint[], p_done bigint[])
RETURNS TABLE (
    ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text,
    before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[],
    skipped bigint)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET enable_memoize = off
SET jit = off
AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    UPDATE queen.log_consumers k
       SET committed = g.done,
           batch_end = CASE WHEN k.batch_end > g.done THEN k.batch_end END,
           worker_id = CASE WHEN k.batch_end > g.done THEN k.worker_id END,
           lease_expires_at = CASE WHEN k.batch_end > g.done THEN k.lease_expires_at END,
           lease_acquired_at = CASE WHEN k.batch_end > g.done THEN k.lease_acquired_at END,
           batch_retry_count = 0,
           last_error = NULL,
           -- What is left of a batch that stays out begins at its first uncommitted message.
           attempt_offset = CASE WHEN k.batch_end > g.done THEN g.done + 1 END,
           total_consumed = k.total_consumed + g.done - k.committed
      FROM (SELECT g.n, p_done[g.n] AS done, l.ctid, l.committed AS before, p.queue_id, q.name AS queue, p.last_offset
              FROM unnest(p_partition) WITH ORDINALITY AS g(uid, n)
             CROSS JOIN LATERAL (
                    SELECT p.id, p.queue_id, p.last_offset FROM queen.log_partitions p
                     WHERE p.uid BETWEEN g.uid AND g.uid ORDER BY p.uid DESC LIMIT 1) p
             CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
             CROSS JOIN LATERAL (
                    SELECT l.ctid, l.consumer_group, l.committed FROM queen.log_consumers l
                     WHERE l.partition_id = p.id AND l.consumer_group BETWEEN p_group[g.n] AND p_group[g.n]
                     ORDER BY l.consumer_group DESC LIMIT 1) l
             WHERE q.tenant_id = p_tenant[g.n]
             ORDER BY p.id, l.consumer_group) g
     -- The clock is read again when a row had to be waited for and has changed.
     WHERE k.ctid = g.ctid AND k.worker_id = p_lease[g.n] AND k.lease_expires_at > clock_timestamp()
       AND k.committed = g.before AND k.committed < p_low[g.n] AND k.batch_end >= g.done
    RETURNING g.n, queen.outcome_decided(), k.partition_id, g.queue_id, g.queue, g.before, k.committed, g.last_offset,
              queen.act_none(), NULL::bigint,
              k.batch_end IS NULL, NULL::bigint[], CASE WHEN k.lease_conflated THEN k.committed - g.before - 1 END;
END $$;

-- lease_pushed is claim_ready for the transaction of a push. It takes a pair only if this transaction has appended p_count[i]
-- messages to the partition and the cursor stands just before them. The push has checked the owner. It reads no segment, because the
-- caller has it.
CREATE OR REPLACE FUNCTION queen.lease_pushed(
    p_group text[], p_worker uuid[], p_lease_ms bigint[], p_budget bigint[], p_candidate bigint[], p_queue bigint[], p_count integer[])
RETURNS TABLE (candidate bigint, uid uuid, name text, after bigint, through bigint, until timestamptz, created_at timestamptz)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET enable_memoize = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    UPDATE queen.log_consumers k
       SET batch_end = l.through,
           worker_id = p_worker[c.pos],
           lease_expires_at = v_now + p_lease_ms[c.pos] * interval '1 ms',
           lease_acquired_at = v_now,
           lease_conflated = false,
           attempt_offset = k.committed + 1,
           delivered_to = l.through,
           earlier_deliveries = NULL,
           lease_alone = l.through = k.committed + 1
      FROM unnest(p_candidate) WITH ORDINALITY AS c(id, pos)
     CROSS JOIN LATERAL (
            SELECT p.xmin, p.queue_id, p.uid, p.name, p.last_offset, p.last_created_at FROM queen.log_partitions p
             WHERE p.id BETWEEN c.id AND c.id ORDER BY p.id DESC LIMIT 1) p
     CROSS JOIN LATERAL (
            SELECT l.ctid, l.committed + least(p_count[c.pos], p_budget[c.pos]) AS through FROM queen.log_consumers l
             WHERE l.partition_id = c.id AND l.consumer_group BETWEEN p_group[c.pos] AND p_group[c.pos]
               AND l.committed = p.last_offset - p_count[c.pos] AND l.handed_to IS NULL
               AND (l.lease_expires_at IS NULL OR l.lease_expires_at <= v_now)
               AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group[c.pos] OFFSET 0)
               AND (greatest(l.delivered_to, l.earlier_deliveries[1]) > l.committed OR l.retry_at > v_now) IS NOT TRUE
             ORDER BY l.consumer_group DESC LIMIT 1
               FOR NO KEY UPDATE SKIP LOCKED) l
     WHERE k.ctid = l.ctid AND p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
       -- The time excludes an old row whose transaction id has come round again.
       AND p.xmin = pg_current_xact_id_if_assigned()::xid AND p.last_created_at >= now()
    RETURNING c.pos, p.uid, p.name, k.committed, k.batch_end, k.lease_expires_at, p.last_created_at;
END $$;
