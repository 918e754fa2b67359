-- wipe_tenant takes one step of the removal of a tenant: about p_limit rows in one commit, from what consumers see down to
-- what is only remembered. `what` names the kind of rows, `removed` is their number, and `done` comes with the step after
-- which no table holds anything of the tenant. Steps may be taken by anybody, after any pause or crash, also at the same
-- time. Nothing is kept of how far it has come: what is left says it.
--
-- Whatever the tenant writes meanwhile is a tenant's that begins anew: who wants it to end closes the tenant first.
--
-- Locks: the tenant's row, then those of delete_partitions. Rows of redrives, letters, traces and metrics that others work
-- on are waited for or left to a later step: docs/design/storage.md. A part of a tenant that has no row any more (minutes
-- that a broker wrote late) is removed as well.
CREATE OR REPLACE FUNCTION queen.wipe_tenant(
    p_tenant uuid, p_limit integer, OUT what text, OUT removed bigint, OUT done boolean)
LANGUAGE plpgsql AS $$
DECLARE
    v_ids bigint[];
BEGIN
    done := false;
    what := 'kv';
    removed := queen.kv_wipe(p_tenant, p_limit); -- its lock precedes all others
    IF removed > 0 THEN RETURN; END IF;

    PERFORM 1 FROM queen.tenants t WHERE t.tenant_id = p_tenant FOR UPDATE;

    -- The owner frees the messages when its next renewal finds no lease.
    what := 'ephemeral queues';
    DELETE FROM queen.ephemeral_owners o WHERE o.tenant_id = p_tenant;
    DELETE FROM queen.ephemeral_queues e WHERE e.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.ephemeral_queues x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    -- Nobody moves letters back into a log that is about to go.
    what := 'redrives';
    DELETE FROM queen.redrives r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.redrives x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'timers';
    PERFORM queen.lock_timers(p_tenant);
    removed := queen.delete_timers(p_tenant, ARRAY(SELECT x.ctid FROM queen.timers x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    IF removed > 0 THEN RETURN; END IF;

    -- Of letters there may be any number to a partition. Those that others hold go with it.
    what := 'dead letters';
    DELETE FROM queen.log_dlq d WHERE d.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.log_dlq x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.replays r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.replays x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.replay_targets t WHERE t.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.replay_targets x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'job ids';
    DELETE FROM queen.held_ids h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.held_ids x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'streams';
    removed := queen.delete_stream(p_tenant, (SELECT min(q.name) FROM queen.stream_queries q WHERE q.tenant_id = p_tenant), p_limit);
    IF removed > 0 THEN RETURN; END IF;

    what := 'kafka groups'; -- each with up to a thousand members
    removed := queen.delete_kafka_groups(p_tenant, ARRAY(
        SELECT g.name FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant LIMIT greatest(p_limit / 100, 1)));
    IF removed > 0 THEN RETURN; END IF;

    -- A partition costs as much as some ten rows.
    what := 'partitions';
    v_ids := ARRAY(SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
                    WHERE q.tenant_id = p_tenant LIMIT greatest(p_limit / 10, 1));
    IF cardinality(v_ids) > 0 THEN
        removed := cardinality(queen.delete_partitions(p_tenant, v_ids));
        RETURN;
    END IF;

    -- Under the tenant's row no partition can have joined them.
    what := 'queues';
    v_ids := ARRAY(SELECT x.id FROM queen.queues x WHERE x.tenant_id = p_tenant LIMIT p_limit);
    -- A row that the janitor is replacing is skipped, and the janitor removes its replacement within two days.
    DELETE FROM queen.trim_schedule s WHERE v_ids <> '{}' AND s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.trim_schedule x WHERE x.queue_id = ANY (v_ids) LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.queues q WHERE q.id = ANY (v_ids);
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN
        UPDATE queen.tenants t SET queue_count = t.queue_count - removed WHERE t.tenant_id = p_tenant;
        PERFORM queen.bump_config(p_tenant);
        RETURN;
    END IF;

    what := 'log';
    IF EXISTS (SELECT FROM queen.dropped_partitions d WHERE d.tenant_id = p_tenant) THEN
        removed := queen.sweep_dropped(p_limit, p_tenant); -- 0 while another session sweeps the rest
        RETURN;
    END IF;

    what := 'registrations';
    DELETE FROM queen.kafka_subscriptions s WHERE s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.kafka_subscriptions x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.group_registrations r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.group_registrations x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.scope_registrations s WHERE s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.scope_registrations x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'traces';
    removed := queen.delete_traces(ARRAY(SELECT t.id FROM queen.message_traces t WHERE t.tenant_id = p_tenant LIMIT p_limit));
    IF removed > 0 THEN RETURN; END IF;

    what := 'history';
    DELETE FROM queen.queue_metrics m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.queue_metrics x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.backlog_history h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.backlog_history x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.retention_history h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.retention_history x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.cursor_moves m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.cursor_moves x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    -- A fold skips a tenant whose row is held, so the ledger is read by nobody else.
    what := 'ledger';
    DELETE FROM queen.retained_ledger l WHERE l.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.retained_ledger x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed = p_limit THEN RETURN; END IF;

    what := 'tenant';
    DELETE FROM queen.timer_counts c WHERE c.tenant_id = p_tenant;
    DELETE FROM queen.tenants t WHERE t.tenant_id = p_tenant;
    GET DIAGNOSTICS removed = ROW_COUNT;
    done := true;
END
$$;

-- delete_traces deletes trace events with their names and returns how many events. Names are reached by their events only,
-- so that two sessions meet on the events.
CREATE OR REPLACE FUNCTION queen.delete_traces(p_ids uuid[]) RETURNS bigint
LANGUAGE sql AS $$
    WITH gone AS (
        DELETE FROM queen.message_traces t WHERE t.id = ANY (p_ids) RETURNING t.id, t.tenant_id, t.names, t.created_at
    ), unnamed AS (
        DELETE FROM queen.message_trace_names n USING gone g CROSS JOIN LATERAL unnest(g.names) AS w (name)
         WHERE n.tenant_id = g.tenant_id AND n.name = w.name AND n.created_at = g.created_at AND n.trace_id = g.id
    )
    SELECT count(*) FROM gone
$$;

-- purge_traces deletes at most p_limit trace events that are older than p_before and returns how many. It waits for nobody,
-- and skips tenants that are moving.
-- Index: message_traces_age.
CREATE OR REPLACE FUNCTION queen.purge_traces(p_before timestamptz, p_limit integer) RETURNS bigint
LANGUAGE plpgsql AS $$
BEGIN
    RETURN queen.delete_traces(ARRAY(
        SELECT t.id FROM queen.message_traces t WHERE t.created_at < p_before AND t.tenant_id <> ALL ((SELECT queen.fenced_tenants())::uuid[])
         ORDER BY t.created_at LIMIT p_limit FOR UPDATE SKIP LOCKED));
END
$$;
