-- Pausing a consumer group on a queue. The routines that grant leases and broker/store/pending.go each check
-- for a pause: "When a partition may be leased" in docs/design/delivery.md. They spell out the lookup with OFFSET 0, which keeps
-- it on the key, because a function call would cost several times as much.

-- set_group_paused pauses or resumes a group, and returns since when it is paused. Repeating it changes nothing. outcome is
-- 'done', or why not: 'no queue', 'no group', 'kafka' (a Kafka member may read the queue) or 'unregistered' (its cursors come from Kafka
-- commits or a seek). Requiring a registration bounds the table, and a pause ends with its registration.
-- Locks: the tenant's row, as every deletion of a queue or group.
CREATE OR REPLACE FUNCTION queen.set_group_paused(
    p_tenant uuid, p_group text, p_queue text, p_paused boolean, OUT outcome text, OUT since timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
    v_queue bigint;
    v_topic bytea := convert_to(p_queue, 'UTF8');
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT q.id, z.created_at INTO v_queue, since
      FROM queen.queues q LEFT JOIN queen.paused_groups z ON z.queue_id = q.id AND z.consumer_group = p_group
     WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    outcome := CASE
        WHEN v_queue IS NULL THEN 'no queue'
        WHEN since IS NOT NULL AND NOT p_paused THEN 'done'
        -- A consumer's subscription has each topic's name after its 16-bit length. Members of other protocols may read any topic.
        WHEN EXISTS (SELECT FROM queen.kafka_groups g JOIN queen.kafka_members m ON m.tenant_id = g.tenant_id AND m.group_name = g.name
                      WHERE g.tenant_id = p_tenant AND g.name = p_group AND m.expires_at > now() AND m.protocols IS NOT NULL
                        AND (g.protocol_type <> 'consumer' OR position(int2send(length(v_topic)::smallint) || v_topic IN m.metadata[1]) > 0)) THEN 'kafka'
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
