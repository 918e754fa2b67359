-- Who reads a queue: docs/design/storage.md. The readers of a partition are the groups with a cursor on it, and those of
-- queue_readers. Retention, its preview, depth, lag and all counts of pending messages use this one definition.

-- queue_readers returns the groups that read a queue even where they have no cursor. A group may appear more than once, and its
-- earliest start then counts. No lock. It reads no partition, so call it once per queue.
CREATE OR REPLACE FUNCTION queen.queue_readers(p_queue bigint) RETURNS queen.reader[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    q queen.queues;
BEGIN
    SELECT * INTO q FROM queen.queue_row(p_queue);
    RETURN ARRAY(
        WITH registered AS MATERIALIZED (
            SELECT r.consumer_group, r.mode, r.seed_from, r.last_partition, NULL::integer FROM queen.group_registrations r
             WHERE r.tenant_id = q.tenant_id AND r.queue = q.name
        ), others AS (
            SELECT s.consumer_group, s.mode, s.seed_from, s.last_partition, NULL::integer FROM queen.scope_registrations s
             WHERE q.namespace || q.task <> '' AND s.tenant_id = q.tenant_id AND s.namespace IN ('', q.namespace) AND s.task IN ('', q.task)
               AND (s.consumer_group <> '__QUEUE_MODE__' OR q.default_deleted_at IS NULL)
            UNION ALL -- some Kafka clients commit only in the partitions from which they have received something
            SELECT u.consumer_group, NULL, NULL, NULL, q.kafka_partitions FROM queen.unregistered_groups u
             WHERE q.kafka_partitions IS NOT NULL AND u.queue_id = q.id
            UNION ALL
            SELECT s.consumer_group, NULL, NULL, NULL, coalesce(q.kafka_partitions, 1) FROM queen.kafka_subscriptions s
             WHERE s.tenant_id = q.tenant_id AND s.queue = q.name AND (s.expires_at IS NULL OR s.expires_at > now())
            UNION ALL -- older brokers record only the time of an empty poll, and the default group can be paused before any
            SELECT '__QUEUE_MODE__', NULL, NULL, NULL, NULL
             WHERE q.default_poll_at > coalesce(q.default_deleted_at, '-infinity')
                OR EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = q.id AND z.consumer_group = '__QUEUE_MODE__')
        )
        SELECT ROW(r.*)::queen.reader FROM registered r
        UNION ALL
        SELECT ROW(o.*)::queen.reader FROM others o WHERE o.consumer_group NOT IN (SELECT r.consumer_group FROM registered r));
END $$;

-- reader_starts returns the cursors that a queue's readers would get on one of its partitions. The planner inlines it.
CREATE OR REPLACE FUNCTION queen.reader_starts(p_readers queen.reader[], p queen.log_partitions)
RETURNS TABLE (consumer_group text, committed bigint)
LANGUAGE sql STABLE AS $$
    SELECT r.consumer_group, queen.start_offset(r.mode, r.seed_from, r.last_partition, p) FROM unnest(p_readers) r
     WHERE r.kafka_partitions IS NULL OR queen.is_kafka_partition(r.kafka_partitions, p.name)
$$;

-- register_default_group makes the default group a reader of queues. It creates no cursors, since that group always starts with
-- the log. Locks: only the new rows, by name, so that a poll does not wait for the tenant's row.
CREATE OR REPLACE FUNCTION queen.register_default_group(p_tenant uuid, p_queues text[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    INSERT INTO queen.group_registrations (tenant_id, queue, consumer_group, mode, seed_from)
    SELECT p_tenant, n.queue, '__QUEUE_MODE__', 'all', now() FROM unnest(p_queues) AS n (queue)
     WHERE NOT EXISTS (SELECT FROM queen.group_registrations r -- ON CONFLICT would wait for a deletion
                        WHERE r.tenant_id = p_tenant AND r.queue = n.queue AND r.consumer_group = '__QUEUE_MODE__' OFFSET 0)
     ORDER BY n.queue COLLATE "C"
    ON CONFLICT DO NOTHING;
END $$;

-- record_default_poll registers the default group on a queue or, if p_queue is NULL, on a scope and its queues. Such a poll is
-- never refused: beyond p_limit missing queues or p_limit scopes, only queues that exist are registered.
CREATE OR REPLACE FUNCTION queen.record_default_poll(p_tenant uuid, p_queue text, p_namespace text, p_task text, p_limit bigint)
RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = '__QUEUE_MODE__')
       OR EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) THEN
        RETURN;
    ELSIF p_queue IS NULL THEN
        INSERT INTO queen.scope_registrations (tenant_id, namespace, task, consumer_group, mode, seed_from, conflation)
        SELECT p_tenant, p_namespace, p_task, '__QUEUE_MODE__', 'all', now(), false FROM queen.scope_registrations s
         WHERE s.tenant_id = p_tenant AND s.consumer_group = '__QUEUE_MODE__'
        HAVING count(*) < p_limit AND bool_or(s.namespace = p_namespace AND s.task = p_task) IS NOT TRUE
        ON CONFLICT DO NOTHING;
        PERFORM queen.register_default_group(p_tenant, ARRAY(SELECT s.queue FROM queen.scope_queues(ARRAY[p_tenant], ARRAY[p_namespace], ARRAY[p_task]) s));
    ELSIF EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue)
       OR (SELECT count(*) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = '__QUEUE_MODE__'
              AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = r.queue)) < p_limit THEN
        PERFORM queen.register_default_group(p_tenant, ARRAY[p_queue]);
    END IF;
END $$;

-- end_default_polls makes queue_readers ignore the default group's earlier polls of one queue or (p_queue NULL) of all, and returns
-- the queues that it read. The caller holds the tenant's row. Locks: those queues' rows.
CREATE OR REPLACE FUNCTION queen.end_default_polls(p_tenant uuid, p_queue text) RETURNS text[]
LANGUAGE sql AS $$
    WITH ended AS (
        UPDATE queen.queues q SET default_deleted_at = greatest(clock_timestamp(), q.default_poll_at)
         WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue)
           AND EXISTS (SELECT FROM unnest(queen.queue_readers(q.id)) r WHERE r.consumer_group = '__QUEUE_MODE__')
        RETURNING q.name)
    SELECT array_agg(e.name) FROM ended e
$$;
