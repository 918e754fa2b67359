-- Pausing a consumer group on a queue. claim_bundle, claim_ready, lease_pushed, claim_spans and broker/store/pending.go each check
-- for a pause: "When a partition may be leased" in docs/design/delivery.md. They spell out the lookup with OFFSET 0, which keeps
-- it on the key, because a function call would cost several times as much.

-- set_group_paused pauses or resumes a group, and returns since when it is paused. Repeating it changes nothing. outcome is
-- 'done', or why not: 'no queue', 'no group', 'kafka' (it has Kafka members) or 'unregistered' (its cursors come from Kafka
-- commits or a seek). Requiring a registration bounds the table, and a pause ends with its registration.
-- Locks: the tenant's row, as every deletion of a queue or group.
CREATE OR REPLACE FUNCTION queen.set_group_paused(
    p_tenant uuid, p_group text, p_queue text, p_paused boolean, OUT outcome text, OUT since timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
    v_queue bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT q.id, z.created_at INTO v_queue, since
      FROM queen.queues q LEFT JOIN queen.paused_groups z ON z.queue_id = q.id AND z.consumer_group = p_group
     WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    outcome := CASE
        WHEN v_queue IS NULL THEN 'no queue'
        WHEN since IS NOT NULL AND NOT p_paused THEN 'done'
        WHEN EXISTS (SELECT FROM queen.kafka_members m
                      WHERE m.tenant_id = p_tenant AND m.group_name = p_group AND m.expires_at > now()) THEN 'kafka'
        WHEN p_group = '__QUEUE_MODE__' OR EXISTS (
            SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group) THEN 'done'
        WHEN EXISTS (SELECT FROM queen.unregistered_groups u
                      WHERE u.tenant_id = p_tenant AND u.consumer_group = p_group AND u.queue_id = v_queue) THEN 'unregistered'
        ELSE 'no group' END;
    IF outcome <> 'done' OR p_paused = (since IS NOT NULL) THEN
        RETURN;
    ELSIF p_paused THEN
        INSERT INTO queen.paused_groups (tenant_id, queue_id, consumer_group) VALUES (p_tenant, v_queue, p_group) RETURNING created_at INTO since;
    ELSE
        DELETE FROM queen.paused_groups z WHERE z.queue_id = v_queue AND z.consumer_group = p_group;
        since := NULL;
    END IF;
    PERFORM queen.mark_move(p_tenant, p_queue, p_group); -- brokers reload the group's ready set, which wakes its polls
END $$;
