-- Repairs after a restore, for `queengate reconcile`.

-- attach_cluster creates a cluster for data that a cell already holds, and its tenant if that is missing.
CREATE OR REPLACE FUNCTION queengate.attach_cluster(p_tenant text, p_slug text, p_plan text, p_cell text, p_broker_tenant uuid) RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tenant  uuid;
    v_cluster uuid;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT id INTO v_tenant FROM queengate.tenants WHERE slug = p_tenant;
    IF NOT FOUND THEN
        v_tenant := queengate.create_tenant(p_tenant);
    END IF;
    v_cluster := queengate.create_cluster(v_tenant, p_slug, p_plan, p_cell);
    UPDATE queengate.clusters SET broker_tenant_uuid = p_broker_tenant WHERE id = v_cluster;
    PERFORM queengate.audit(v_tenant, v_cluster, 'cluster_attached', p_slug, jsonb_build_object('broker_tenant_uuid', p_broker_tenant));
    RETURN v_cluster;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
