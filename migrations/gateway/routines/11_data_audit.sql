-- Audit entries of destructive queue operations. Gateways write them in batches, without lock_changes().

-- record_data_operations ignores entries that are stored already, and those of deleted clusters.
CREATE OR REPLACE FUNCTION queengate.record_data_operations(p_entries jsonb) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO queengate.data_operations (id, at, tenant_id, cluster_id, actor, actor_id, actor_name, action, target, meta)
    SELECT e.id, e.at, c.tenant_id, c.id, e.actor, e.actor_id, e.actor_name, e.action, e.target, coalesce(e.meta, '{}')
    FROM jsonb_populate_recordset(NULL::queengate.data_operations, p_entries) e JOIN queengate.clusters c ON c.id = e.cluster_id
    ON CONFLICT DO NOTHING
$$;

-- trim_data_operations cuts a cluster with more than 10,000 entries back to 9,000, and records that it did. The most
-- frequent pairs of actor and action lose their oldest entries, so that a flood cannot push out other evidence.
CREATE OR REPLACE FUNCTION queengate.trim_data_operations(p_cluster uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT pg_try_advisory_xact_lock(778120032, hashtext(p_cluster::text))
        OR (SELECT count(*) FROM queengate.data_operations WHERE cluster_id = p_cluster) <= 10000 THEN
        RETURN;
    END IF;
    WITH gone AS (
        DELETE FROM queengate.data_operations WHERE id IN (
            SELECT id FROM queengate.data_operations WHERE cluster_id = p_cluster
            -- An issuer can invent subjects, so all its tokens count as one actor.
            ORDER BY row_number() OVER (PARTITION BY split_part(actor_id, ':', 1), action ORDER BY at DESC), at DESC OFFSET 9000)
        RETURNING *)
    INSERT INTO queengate.data_operations (id, at, tenant_id, cluster_id, actor, action, meta)
    SELECT gen_random_uuid(), clock_timestamp(), tenant_id, p_cluster, 'system', 'audit_entries_dropped',
        jsonb_build_object('count', count(*), 'from', min(at), 'to', max(at),
            'main_action', mode() WITHIN GROUP (ORDER BY action), 'main_actor_id', mode() WITHIN GROUP (ORDER BY actor_id))
    FROM gone GROUP BY tenant_id;
END
$$;

CREATE OR REPLACE FUNCTION queengate.sweep_data_operations() RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM queengate.data_operations WHERE id IN (
        SELECT id FROM queengate.data_operations WHERE at < now() - interval '1 year' LIMIT 100000 FOR UPDATE SKIP LOCKED)
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
