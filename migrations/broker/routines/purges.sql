-- The expiry of registrations without a queue, and the delay of all purges: docs/operations/sizing.md.

-- expire_registrations deletes at most p_limit registrations on queues that do not exist, if their group has not polled since
-- p_before, and returns how many. It skips tenants that are moving.
-- Locks: tenants' rows, so that no queue is created meanwhile, and the registrations. It skips locked ones.
CREATE OR REPLACE FUNCTION queen.expire_registrations(p_before timestamptz, p_limit integer) RETURNS bigint
LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    r      record;
    v_gone bigint := 0;
BEGIN
    FOR r IN
        SELECT g.tenant_id, g.queue, g.consumer_group FROM queen.group_registrations g
         WHERE greatest(g.created_at, g.last_poll_at) < p_before
           AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = g.tenant_id AND q.name = g.queue)
           AND NOT EXISTS (SELECT FROM queen.fences f WHERE f.tenant = g.tenant_id AND f.state <> 'active')
         LIMIT p_limit FOR UPDATE SKIP LOCKED
    LOOP
        PERFORM FROM queen.tenants t WHERE t.tenant_id = r.tenant_id FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND AND EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = r.tenant_id);
        CONTINUE WHEN EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = r.tenant_id AND q.name = r.queue);
        DELETE FROM queen.group_registrations g WHERE g.tenant_id = r.tenant_id AND g.queue = r.queue AND g.consumer_group = r.consumer_group;
        PERFORM queen.mark_move(r.tenant_id, r.queue, r.consumer_group); -- a poll that has just begun registers again
        v_gone := v_gone + 1;
    END LOOP;
    RETURN v_gone;
END $$;

-- purge_delays returns, for the tables whose rows expire, how many seconds ago the oldest row should have been deleted or folded.
-- No lock; an index probe per table, and two per due queue.
CREATE OR REPLACE FUNCTION queen.purge_delays(p_history interval, p_traces interval) RETURNS TABLE (name text, seconds bigint)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT t.name, coalesce(max(extract(epoch FROM now() - t.keep - greatest(t.oldest, 'epoch'))) FILTER (WHERE t.oldest < now() - t.keep), 0)::bigint
      FROM (VALUES
                ('queue_metrics', p_history, (SELECT min(bucket) FROM queen.queue_metrics)),
                ('broker_metrics', p_history, (SELECT min(bucket) FROM queen.broker_metrics)),
                ('backlog_history', p_history, (SELECT min(bucket) FROM queen.backlog_history)),
                ('retention_history', p_history, (SELECT min(at) FROM queen.retention_history WHERE partition_id IS NULL)),
                ('retention_history', '25 hours', (SELECT min(at) FROM queen.retention_history WHERE partition_id IS NOT NULL)),
                ('message_traces', p_traces, (SELECT min(created_at) FROM queen.message_traces)),
                ('log_writes', queen.writes_keep(), (SELECT min(written_at) FROM queen.log_writes)),
                ('log_txns', '0', NULL), -- listed even if no queue is due
                ('log_segments', '0', (SELECT min(dropped_at) FROM queen.dropped_partitions))
            UNION ALL
            SELECT 'log_segments', r.firm, (SELECT min(p.oldest_live_at) FROM queen.log_partitions p WHERE p.queue_id = d.queue_id AND p.oldest_live_at >= d.oldest)
              FROM queen.due_queues('retention', now(), p_firm => true) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
            UNION ALL
            SELECT 'log_txns', r.keep_txn, (SELECT min(p.oldest_txn_at) FROM queen.log_partitions p WHERE p.queue_id = d.queue_id AND p.oldest_txn_at >= d.oldest)
              FROM queen.due_queues('sidecar', now()) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r) t (name, keep, oldest)
     GROUP BY t.name;
END $$;
