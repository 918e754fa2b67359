-- What each cell has sold, compared with its capacity: docs/operations/sizing.md.

-- cell_capacity is cells with the sums of their clusters' limits. warning is NULL unless the cell is oversold.
CREATE OR REPLACE VIEW queengate.cell_capacity AS
    SELECT c.slug, c.base_url, c.class, c.region, c.status, c.created_at, c.capacity_msgs_per_sec, c.capacity_bytes,
        l.clusters, l.committed_msgs_per_sec, s.committed_bytes, s.unlimited_storage_clusters,
        format('cell %s is oversold: its clusters may ', c.slug) || nullif(concat_ws(', and ',
            CASE WHEN l.committed_msgs_per_sec > c.capacity_msgs_per_sec
                THEN format('send %s messages a second with a capacity of %s', ceil(l.committed_msgs_per_sec), c.capacity_msgs_per_sec) END,
            CASE WHEN s.committed_bytes > c.capacity_bytes
                THEN format('store %s%% of the size of its disk', ceil(100.0 * s.committed_bytes / c.capacity_bytes)) END), '')
            || '; add a cell or raise the capacity' AS warning
    FROM queengate.cells c LEFT JOIN queengate.cell_load l ON l.cell = c.slug, LATERAL (
        SELECT least(coalesce(sum(clusters * bytes), 0), 9e18)::bigint AS committed_bytes,
            coalesce(sum(clusters) FILTER (WHERE bytes IS NULL), 0)::bigint AS unlimited_storage_clusters
        FROM (SELECT k.clusters, CASE WHEN k.overrides ? 'max_retained_bytes' THEN (k.overrides ->> 'max_retained_bytes')::numeric ELSE p.max_retained_bytes END
            FROM queengate.cluster_counts k JOIN queengate.plans p ON p.code = k.plan_code WHERE k.cell = c.slug) sold (clusters, bytes)) s;
REVOKE ALL ON queengate.cell_capacity FROM PUBLIC;

-- warn_if_oversold returns a warning if a new cluster's cell is oversold or low on disk, or ''. It also records it in an audit
-- entry, which has no tenant so that only operators see it.
CREATE OR REPLACE FUNCTION queengate.warn_if_oversold(p_cluster uuid) RETURNS text
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters := queengate.cluster(p_cluster);
    v_warning text := nullif(concat_ws('. Also, ', (SELECT warning FROM queengate.cell_capacity WHERE slug = v_cluster.cell),
        (SELECT format('the database of cell %s fills %s%% of its disk; add a cell or enlarge the disk', cell, percent)
            FROM queengate.cells_low_on_disk WHERE cell = v_cluster.cell)), '');
BEGIN
    PERFORM queengate.record_operation(NULL, NULL, 'system', NULL, 'cell_oversold', v_cluster.cell,
        jsonb_build_object('cluster', v_cluster.slug, 'warning', v_warning)) WHERE v_warning IS NOT NULL;
    RETURN coalesce(v_warning, '');
END
$$;

-- set_cell_disk sets the space that a cell's database may fill; 0 makes it unknown.
CREATE OR REPLACE FUNCTION queengate.set_cell_disk(p_slug text, p_bytes bigint) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.cells;
    v_new queengate.cells;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_old FROM queengate.cells WHERE slug = p_slug;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cell %', p_slug USING ERRCODE = 'no_data_found';
    END IF;
    UPDATE queengate.cells SET capacity_bytes = nullif(p_bytes, 0) WHERE slug = p_slug RETURNING * INTO v_new;
    PERFORM queengate.audit(NULL, NULL, 'cell_changed', p_slug, jsonb_build_object('from', v_old, 'to', v_new));
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
