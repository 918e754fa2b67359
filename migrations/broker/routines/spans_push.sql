-- lease_pushed_jobs is queen.lease_pushed for unordered queues. It takes a (partition, group) pair only if this transaction has
-- appended one job to the partition, and queen.claim_spans would deliver that job next without any of its rare steps. The push has
-- checked the owner. A pair may appear only once in a call. Locked cursors are skipped.
--
-- `job` is the leased offset, and `next_due` the cursor's next expiry or retry. ready.sql explains BETWEEN.
CREATE OR REPLACE FUNCTION queen.lease_pushed_jobs(p_group text[], p_worker uuid[], p_lease_ms bigint[], p_candidate bigint[], p_queue bigint[])
RETURNS TABLE (
    candidate bigint, uid uuid, name text, job bigint, until timestamptz, created_at timestamptz, max_batch integer, next_due timestamptz)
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
    WITH leased AS (
        UPDATE queen.log_consumers k
           SET handed_to = p.last_offset,
               unfinished = k.unfinished + 1,
               leases = k.leases + 1,
               next_expiry = least(k.next_expiry, c.until),
               lease_acquired_at = v_now,
               busy_since = CASE WHEN k.leases = 0 AND q.max_deliveries > 0 THEN v_now ELSE k.busy_since END
          FROM (SELECT c.id, c.pos, p_group[c.pos] AS grp, v_now + p_lease_ms[c.pos] * interval '1 ms' AS until
                  FROM unnest(p_candidate) WITH ORDINALITY AS c (id, pos) OFFSET 0) c
         CROSS JOIN LATERAL (
                SELECT p.xmin, p.queue_id, p.uid, p.name, p.last_offset, p.log_start, p.last_created_at FROM queen.log_partitions p
                 WHERE p.id BETWEEN c.id AND c.id ORDER BY p.id DESC LIMIT 1) p
         CROSS JOIN LATERAL (
                SELECT q.max_batch, q.max_leases, q.max_deliveries FROM queen.queues q
                 WHERE q.id BETWEEN p.queue_id AND p.queue_id AND q.rate_limit = '' AND greatest(q.delayed_processing, q.window_buffer) <= 0
                 ORDER BY q.id DESC LIMIT 1) q
         CROSS JOIN LATERAL (
                SELECT l.ctid FROM queen.log_consumers l
                 WHERE l.partition_id = c.id AND l.consumer_group BETWEEN c.grp AND c.grp
                   AND l.handed_to = p.last_offset - 1 AND p.log_start <= l.committed + 1
                   AND l.unfinished < queen.max_unfinished() AND (q.max_leases = 0 OR l.leases < q.max_leases)
                   AND (least(l.next_expiry, l.next_retry) <= v_now) IS NOT TRUE
                   AND l.retry_at IS NULL AND l.next_cancelled IS NULL AND l.recent_deliveries IS NULL
                   AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = c.grp OFFSET 0)
                 ORDER BY l.consumer_group DESC LIMIT 1
                   FOR NO KEY UPDATE SKIP LOCKED) l
         WHERE k.ctid = l.ctid AND p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
           AND p.xmin = pg_current_xact_id_if_assigned()::xid AND p.last_created_at >= now()
        RETURNING c.*, p.uid, p.name, p.last_offset AS job, p.last_created_at, q.max_batch, least(k.next_expiry, k.next_retry) AS next_due
    ), spans AS (
        INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries, lease)
        SELECT l.id, l.grp, l.job, l.job, l.job, l.until, 1, p_worker[l.pos] FROM leased l
    )
    SELECT l.pos, l.uid, l.name, l.job, l.until, l.last_created_at, greatest(l.max_batch, 1), l.next_due FROM leased l;
END $$;
