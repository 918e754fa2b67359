-- Operator keys, idempotent responses and deletion jobs of the admin API.

CREATE OR REPLACE FUNCTION queengate.issue_operator_key(
    p_name text, p_hash bytea, p_public_id text, p_scopes text[], p_expires_at timestamptz DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_id uuid;
BEGIN
    PERFORM queengate.lock_changes();
    IF p_expires_at <= now() THEN
        RAISE EXCEPTION 'the expiry time must be in the future' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO queengate.operator_keys (name, hash, public_id, scopes, expires_at)
        VALUES (p_name, p_hash, p_public_id, p_scopes, p_expires_at) RETURNING id INTO v_id;
    PERFORM queengate.audit(NULL, NULL, 'operator_key_issued', v_id::text,
        jsonb_build_object('name', p_name, 'public_id', p_public_id, 'scopes', p_scopes, 'expires_at', p_expires_at));
    RETURN v_id;
END
$$;

-- revoke_operator_key keeps the row, so that the audit log can still name the key. Revoking twice changes nothing.
CREATE OR REPLACE FUNCTION queengate.revoke_operator_key(p_key uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_key queengate.operator_keys;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_key FROM queengate.operator_keys WHERE id = p_key;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown operator key %', p_key USING ERRCODE = 'no_data_found';
    END IF;
    IF v_key.revoked_at IS NULL THEN
        UPDATE queengate.operator_keys SET revoked_at = now() WHERE id = p_key;
        PERFORM queengate.audit(NULL, NULL, 'operator_key_revoked', p_key::text,
            jsonb_build_object('name', v_key.name, 'public_id', v_key.public_id));
    END IF;
END
$$;

-- save_idempotent_response keeps a response for 24 hours, or until its tenant is deleted.
CREATE OR REPLACE FUNCTION queengate.save_idempotent_response(p_actor uuid, p_key_hash bytea, p_tenant uuid, p_response bytea)
    RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO queengate.idempotent_responses (actor_id, key_hash, tenant_id, response, expires_at)
    VALUES (p_actor, p_key_hash, (SELECT id FROM queengate.tenants WHERE id = p_tenant), p_response, now() + interval '24 hours')
    ON CONFLICT (actor_id, key_hash)
        DO UPDATE SET tenant_id = EXCLUDED.tenant_id, response = EXCLUDED.response, expires_at = EXCLUDED.expires_at
$$;

-- sweep_admin_api deletes expired responses, and operator keys that expired more than a year ago.
CREATE OR REPLACE FUNCTION queengate.sweep_admin_api() RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM queengate.idempotent_responses WHERE expires_at < now();
    DELETE FROM queengate.operator_keys WHERE expires_at < now() - interval '1 year';
$$;

-- deletion_jobs lists running and finished deletions. It is derived from the states and the audit log, so it also covers
-- deletions that were started in SQL. The totals add the clusters that are gone to those still being removed.
CREATE OR REPLACE VIEW queengate.deletion_jobs AS
    SELECT j.id, j.kind, j.target, CASE WHEN j.finished_at IS NULL THEN 'running' ELSE 'done' END AS state,
        began.at AS started_at, j.finished_at,
        coalesce(gone.rows, 0) + coalesce(going.rows, 0) AS rows_removed,
        coalesce(gone.bytes, 0) + coalesce(going.bytes, 0) AS bytes_removed,
        coalesce(going.bytes_left, 0) AS bytes_left, going.clusters,
        CASE WHEN j.finished_at IS NOT NULL THEN 1 -- the last 5% stand for the final check and the cleanup
            ELSE round(0.95 * (gone.count + coalesce(going.share, 0)) / greatest(gone.count + going.count, 1), 3) END AS progress
    FROM (
        SELECT id, id AS tenant_id, NULL::uuid AS cluster_id, 'delete_tenant' AS kind, slug::text AS target, created_at,
            NULL::timestamptz AS finished_at
        FROM queengate.tenants WHERE status = 'deleting'
        UNION ALL
        SELECT id, tenant_id, id, 'delete_cluster', slug, created_at, NULL FROM queengate.clusters WHERE status = 'deleting'
        UNION ALL
        SELECT tenant_id, tenant_id, NULL, 'delete_tenant', target, NULL, at FROM queengate.operations WHERE action = 'tenant_deleted'
        UNION ALL
        SELECT cluster_id, tenant_id, cluster_id, 'delete_cluster', target, NULL, at FROM queengate.operations WHERE action = 'cluster_deleted'
    ) j, LATERAL (
        SELECT coalesce(min(o.at), j.finished_at, j.created_at) AS at FROM queengate.operations o
        WHERE o.tenant_id = j.tenant_id AND o.target = 'deleting'
          AND (o.action = 'tenant_status_changed' OR o.action = 'cluster_status_changed' AND o.cluster_id = j.cluster_id)
    ) began, LATERAL (
        SELECT count(*), sum((o.meta ->> 'rows')::bigint) AS rows, sum((o.meta ->> 'bytes')::bigint) AS bytes
        FROM queengate.operations o
        WHERE o.tenant_id = j.tenant_id AND o.at >= began.at AND o.action = 'cluster_deleted'
          AND o.cluster_id = coalesce(j.cluster_id, o.cluster_id)
    ) gone, LATERAL (
        SELECT count(*), sum(w.rows_removed) AS rows, sum(w.bytes_removed) AS bytes, sum(w.bytes_left) AS bytes_left,
            sum(CASE WHEN w.state IN ('settling', 'removed') THEN 1
                ELSE w.bytes_removed::numeric / greatest(w.bytes_removed + w.bytes_left, 1) END) AS share,
            json_agg(w ORDER BY w.cluster) AS clusters
        FROM queengate.wipe_progress w JOIN queengate.clusters c ON c.slug = w.cluster
        WHERE j.finished_at IS NULL AND c.tenant_id = j.tenant_id AND c.id = coalesce(j.cluster_id, c.id)
    ) going;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
