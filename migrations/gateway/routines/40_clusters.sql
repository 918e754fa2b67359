-- Clusters: one host name, one plan, one namespace of queues.

CREATE OR REPLACE FUNCTION queengate.check_cell_status(p_cell text, p_allowed text[]) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_status text;
BEGIN
    SELECT status INTO v_status FROM queengate.cells WHERE slug = p_cell;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cell %', p_cell USING ERRCODE = 'no_data_found', COLUMN = 'cell';
    END IF;
    IF v_status <> ALL (p_allowed) THEN
        RAISE EXCEPTION 'cell % is % and takes no new cluster', p_cell, v_status
            USING ERRCODE = 'object_not_in_prerequisite_state', COLUMN = 'cell';
    END IF;
END
$$;

-- insert_cluster creates a cluster in a cell that has one of the statuses.
CREATE OR REPLACE FUNCTION queengate.insert_cluster(p_tenant uuid, p_slug text, p_plan text, p_cell text, p_cell_statuses text[]) RETURNS uuid
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_id     uuid;
    v_status text;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT status INTO v_status FROM queengate.tenants WHERE id = p_tenant;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown tenant %', p_tenant USING ERRCODE = 'no_data_found';
    END IF;
    IF v_status = 'deleting' THEN
        RAISE EXCEPTION 'tenant % is being deleted', p_tenant USING ERRCODE = 'object_not_in_prerequisite_state', COLUMN = 'tenant';
    END IF;
    PERFORM queengate.check_assignable(p_plan);
    PERFORM queengate.check_cell_status(p_cell, p_cell_statuses);
    IF EXISTS (SELECT FROM queengate.clusters WHERE slug = p_slug) THEN
        RAISE EXCEPTION 'cluster % exists', p_slug USING ERRCODE = 'unique_violation';
    END IF;
    INSERT INTO queengate.clusters (tenant_id, slug, plan_code, cell) VALUES (p_tenant, p_slug, p_plan, p_cell)
        RETURNING id INTO v_id;
    PERFORM queengate.audit(p_tenant, v_id, 'cluster_created', p_slug, jsonb_build_object('plan', p_plan, 'cell', p_cell));
    -- The entry has no tenant, so that only operators see it.
    PERFORM queengate.record_operation(NULL, NULL, 'system', NULL, 'cluster_slug_reissued', p_slug, jsonb_build_object('warning', warning))
        FROM queengate.reissued_slug_warning(p_slug) warning WHERE warning <> '';
    RETURN v_id;
END
$$;

CREATE OR REPLACE FUNCTION queengate.create_cluster(p_tenant uuid, p_slug text, p_plan text, p_cell text) RETURNS uuid
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.insert_cluster(p_tenant, p_slug, p_plan, p_cell, '{active}')
$$;

-- reissued_slug_warning returns a warning for operators if another tenant had a cluster's slug within 30 days, or ''.
-- prune_usage keeps deleted_clusters for longer than that.
CREATE OR REPLACE FUNCTION queengate.reissued_slug_warning(p_slug text) RETURNS text
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce('another tenant had the slug ' || p_slug || ' until ' || to_char(max(d.deleted_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD')
        || '; make sure that its clients have stopped, or that no issuer of this tenant accepts their tokens', '')
    FROM queengate.clusters c JOIN queengate.deleted_clusters d ON d.slug = c.slug AND d.tenant_id <> c.tenant_id
    WHERE c.slug = p_slug AND d.deleted_at > now() - interval '30 days'
$$;

-- warn_of_new_cluster returns all warnings for the operator who has created a cluster, or ''.
CREATE OR REPLACE FUNCTION queengate.warn_of_new_cluster(p_cluster uuid) RETURNS text
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT concat_ws('. Also, ', nullif(queengate.warn_if_oversold(id), ''), nullif(queengate.reissued_slug_warning(slug), ''))
    FROM queengate.clusters WHERE id = p_cluster
$$;

CREATE OR REPLACE FUNCTION queengate.check_assignable(p_plan text) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_active boolean;
BEGIN
    SELECT active INTO v_active FROM queengate.plans WHERE code = p_plan;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown plan %', p_plan USING ERRCODE = 'no_data_found';
    END IF;
    IF NOT v_active THEN
        RAISE EXCEPTION 'plan % is no longer offered', p_plan USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;

-- cluster returns the row, or raises. The caller holds lock_changes().
CREATE OR REPLACE FUNCTION queengate.cluster(p_cluster uuid) RETURNS queengate.clusters
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
BEGIN
    SELECT * INTO v_cluster FROM queengate.clusters WHERE id = p_cluster;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cluster %', p_cluster USING ERRCODE = 'no_data_found';
    END IF;
    RETURN v_cluster;
END
$$;

CREATE OR REPLACE FUNCTION queengate.assign_plan(p_cluster uuid, p_plan text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    PERFORM queengate.check_assignable(p_plan);
    UPDATE queengate.clusters SET plan_code = p_plan WHERE id = p_cluster;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'plan_assigned', p_plan,
        jsonb_build_object('from', v_cluster.plan_code));
END
$$;

-- set_limit_override replaces all overrides of a cluster: an absent name follows the plan, null is unlimited, a number
-- is that number. NULL or {} clears them.
CREATE OR REPLACE FUNCTION queengate.set_limit_override(p_cluster uuid, p_overrides jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
    v_new     jsonb := coalesce(nullif(p_overrides, 'null'), '{}');
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    PERFORM queengate.check_limits(v_new);
    UPDATE queengate.clusters SET overrides = v_new WHERE id = p_cluster;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'limit_override_set', v_cluster.slug,
        jsonb_build_object('from', v_cluster.overrides, 'to', v_new));
END
$$;

-- set_limit_modes replaces all modes of a cluster, which win over its plan's. NULL or {} clears them.
CREATE OR REPLACE FUNCTION queengate.set_limit_modes(p_cluster uuid, p_modes jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
    v_new     jsonb := coalesce(nullif(p_modes, 'null'), '{}');
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    PERFORM queengate.check_modes(v_new);
    UPDATE queengate.clusters SET modes = v_new WHERE id = p_cluster;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'limit_modes_set', v_cluster.slug,
        jsonb_build_object('from', v_cluster.modes, 'to', v_new));
END
$$;

-- set_cluster_spread spreads a cluster that is too much for one broker over several: its queues fall into so many
-- shares, and each share has a broker of its own. Shares outnumbering the brokers a few times lie evenly.
CREATE OR REPLACE FUNCTION queengate.set_cluster_spread(p_cluster uuid, p_spread integer) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    UPDATE queengate.clusters SET spread = p_spread WHERE id = p_cluster;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'cluster_spread_set', v_cluster.slug,
        jsonb_build_object('from', v_cluster.spread, 'to', p_spread));
END
$$;

-- set_cluster_status moves a cluster to a state of the life cycle; what counts is the worse of its own and its tenant's.
-- Deleting is one way, and p_reason works, as for tenants.
CREATE OR REPLACE FUNCTION queengate.set_cluster_status(p_cluster uuid, p_status text, p_reason text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    IF queengate.change_status('cluster ' || v_cluster.slug, v_cluster.status, p_status) OR p_reason <> coalesce(v_cluster.status_reason, '') THEN
        UPDATE queengate.clusters SET status = p_status, status_reason = nullif(p_reason, '') WHERE id = p_cluster;
        PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'cluster_status_changed', p_status,
            jsonb_strip_nulls(jsonb_build_object('from', v_cluster.status, 'reason', nullif(p_reason, ''))));
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION queengate.set_cluster_status(p_cluster uuid, p_status text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.set_cluster_status(p_cluster, p_status, NULL)
$$;

-- cluster_status_reason returns the reasons for the states of a cluster's tenant and of the cluster itself, or NULL.
CREATE OR REPLACE FUNCTION queengate.cluster_status_reason(p_cluster queengate.clusters, p_tenant queengate.tenants) RETURNS text
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT nullif(concat_ws(' ', CASE WHEN p_tenant.status <> 'active' THEN p_tenant.status_reason END,
        CASE WHEN p_cluster.status <> 'active' THEN p_cluster.status_reason END), '')
$$;
-- save_storage_block records the storage limit that blocks a cluster's pushes, or with NULL that none does. It ignores a deleted cluster.
CREATE OR REPLACE FUNCTION queengate.save_storage_block(p_cluster uuid, p_limit bigint) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.clusters SET storage_block_limit = p_limit WHERE id = p_cluster AND storage_block_limit IS DISTINCT FROM p_limit
$$;

REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
