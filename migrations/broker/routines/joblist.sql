-- Lists of a group's unfinished jobs, on both kinds of queue: docs/design/delivery.md. No locks.

-- job_offsets returns the lowest p_limit offsets of queen.job_ranges.
CREATE OR REPLACE FUNCTION queen.job_offsets(k queen.log_consumers, p_state text, p_low bigint, p_high bigint, p_limit integer)
RETURNS bigint[]
LANGUAGE plpgsql STABLE AS $$
BEGIN -- in a select list, a series stops at the limit
    RETURN ARRAY(SELECT generate_series(r.first_offset, r.last_offset) FROM queen.job_ranges(k, p_low, p_high, p_state, p_limit) r LIMIT p_limit);
END $$;

-- list_jobs returns up to p_limit jobs in a state, by queue, partition, group and offset, after the position a_*. A filter that is
-- NULL selects everything, but waiting jobs need a p_group. It stops at the partition that fills the page.
CREATE OR REPLACE FUNCTION queen.list_jobs(
    p_tenant uuid, p_state text, p_queue text, p_partition text, p_group text, p_namespace text, p_task text,
    p_from timestamptz, p_before timestamptz, a_queue text, a_partition text, a_group text, a_offset bigint, p_limit integer)
RETURNS TABLE (partition_id bigint, consumer_group text, at bigint)
LANGUAGE plpgsql STABLE ROWS 100
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
DECLARE
    w         record;
    c         record;
    v_offsets bigint[];
BEGIN
    FOR w IN
        SELECT q.id, q.name, CASE WHEN q.name = a_queue THEN a_partition ELSE '' END AS first_partition,
               ARRAY(SELECT r FROM unnest(queen.queue_readers(q.id)) r WHERE p_state = 'waiting' AND r.consumer_group = p_group) AS readers
          FROM queen.queues q
         WHERE q.tenant_id = p_tenant AND q.name >= a_queue AND (p_queue IS NULL OR q.name = p_queue)
           AND (p_namespace IS NULL OR q.namespace = p_namespace) AND (p_task IS NULL OR q.task = p_task)
         ORDER BY q.name
    LOOP
        FOR c IN
            SELECT p.id, p.name, p.last_offset, k.cur, coalesce(k.consumer_group, p_group) AS grp, greatest(p.log_start, n.committed + 1) AS low
              FROM queen.log_partitions p
              LEFT JOIN LATERAL (
                    SELECT k AS cur, k.consumer_group, k.committed, queen.last_delivered(k) AS delivered FROM queen.log_consumers k
                     WHERE k.partition_id = p.id AND (p_group IS NULL OR k.consumer_group = p_group) OFFSET 0) k ON true
             CROSS JOIN LATERAL (SELECT coalesce(k.committed, CASE WHEN cardinality(w.readers) = 0 THEN -1 END,
                    (SELECT min(s.committed) FROM queen.reader_starts(w.readers, p) s), p.last_offset) AS committed OFFSET 0) n
             WHERE p.queue_id = w.id AND p.name >= w.first_partition AND (p_partition IS NULL OR p.name = p_partition)
               AND CASE p_state WHEN 'waiting' THEN p.last_offset ELSE k.delivered END > n.committed
             ORDER BY p.name, k.consumer_group
        LOOP
            IF w.name = a_queue AND c.name = a_partition THEN
                CONTINUE WHEN c.grp COLLATE "C" < a_group OR c.grp = a_group AND a_offset >= c.last_offset;
                IF c.grp = a_group THEN
                    c.low := greatest(c.low, a_offset + 1);
                END IF;
            END IF;
            v_offsets := queen.job_offsets(coalesce(c.cur, queen.empty_cursor(c.id, c.grp)), p_state,
                greatest(c.low, CASE WHEN p_from IS NOT NULL THEN queen.offset_before(c.id, p_from) + 1 END),
                CASE WHEN p_before IS NULL THEN c.last_offset ELSE queen.offset_before(c.id, p_before) END, p_limit);
            RETURN QUERY SELECT c.id, c.grp, unnest(v_offsets);
            p_limit := p_limit - cardinality(v_offsets);
            IF p_limit = 0 THEN
                RETURN;
            END IF;
        END LOOP;
    END LOOP;
END $$;

-- delayed_by_queue counts the delayed jobs of a tenant's queues, or of the one named, up to a million each. Index: timers_in_order.
CREATE OR REPLACE FUNCTION queen.delayed_by_queue(p_tenant uuid, p_queue text) RETURNS TABLE (queue text, jobs bigint)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT q.name::text, n.jobs FROM queen.queues q
     CROSS JOIN LATERAL (SELECT count(*) AS jobs FROM (
            SELECT FROM queen.timers t WHERE t.raw_bytes >= 0 AND t.tenant_id = p_tenant AND t.queue = q.name LIMIT 1000000) t) n
     WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue) AND n.jobs > 0;
END $$;
