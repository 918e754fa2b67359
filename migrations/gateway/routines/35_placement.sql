-- Placement of new clusters on cells.

-- cell_load sums the message rates of each cell's clusters. A cluster without a message limit counts as 1,000 per second.
CREATE OR REPLACE VIEW queengate.cell_load AS
    SELECT c.cell, sum(c.clusters)::bigint AS clusters, sum(c.clusters * coalesce(
        CASE WHEN c.overrides ? 'max_msgs_per_sec' THEN (c.overrides ->> 'max_msgs_per_sec')::float8 ELSE p.max_msgs_per_sec END,
        1000)) AS committed_msgs_per_sec
    FROM queengate.cluster_counts c JOIN queengate.plans p ON p.code = c.plan_code
    GROUP BY c.cell;

-- cells_low_on_disk has the cells whose database filled over 80% of its disk when it was last measured. The alert has the same threshold.
CREATE OR REPLACE VIEW queengate.cells_low_on_disk AS
    SELECT s.cell, ceil(100.0 * s.bytes / c.capacity_bytes) AS percent
    FROM queengate.cell_sizes s JOIN queengate.cells c ON c.slug = s.cell WHERE s.bytes > 0.8 * c.capacity_bytes;
REVOKE ALL ON queengate.cells_low_on_disk FROM PUBLIC;

CREATE OR REPLACE FUNCTION queengate.record_cell_size(p_cell text, p_bytes bigint) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO queengate.cell_sizes SELECT p_cell, p_bytes WHERE NOT EXISTS (SELECT FROM queengate.cell_sizes WHERE cell = p_cell AND bytes = p_bytes)
    ON CONFLICT (cell) DO UPDATE SET bytes = excluded.bytes
$$;

-- least_loaded_ready_cell returns the active cell of a plan's class that has committed the smallest share of its capacity,
-- among those in p_ready. Cells that are low on disk come last. It returns NULL if the class has active cells but none of them is ready.
CREATE OR REPLACE FUNCTION queengate.least_loaded_ready_cell(p_plan text, p_ready text[]) RETURNS text
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_class text;
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.check_assignable(p_plan);
    SELECT cell_class INTO v_class FROM queengate.plans WHERE code = p_plan;
    IF NOT EXISTS (SELECT FROM queengate.cells WHERE status = 'active' AND class = v_class) THEN
        RAISE EXCEPTION 'plan % needs an active % cell and there is none: add one, or name another cell', p_plan, v_class
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN (SELECT c.slug FROM queengate.cells c LEFT JOIN queengate.cell_load l ON l.cell = c.slug
        LEFT JOIN queengate.cells_low_on_disk d ON d.cell = c.slug
        WHERE c.status = 'active' AND c.class = v_class AND c.slug = ANY (p_ready)
        ORDER BY d.percent NULLS FIRST, l.committed_msgs_per_sec / c.capacity_msgs_per_sec NULLS FIRST, l.clusters, c.slug LIMIT 1);
END
$$;

-- least_loaded_cell is least_loaded_ready_cell for callers that cannot ask brokers: it takes every cell to be ready.
CREATE OR REPLACE FUNCTION queengate.least_loaded_cell(p_plan text) RETURNS text
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.least_loaded_ready_cell(p_plan, ARRAY(SELECT slug::text FROM queengate.cells))
$$;

-- set_plan_cell_class sets where a plan's new clusters go. Existing clusters stay.
CREATE OR REPLACE FUNCTION queengate.set_plan_cell_class(p_code text, p_class text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old text;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT cell_class INTO v_old FROM queengate.plans WHERE code = p_code;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown plan %', p_code USING ERRCODE = 'no_data_found';
    END IF;
    IF v_old IS DISTINCT FROM p_class THEN
        UPDATE queengate.plans SET cell_class = p_class WHERE code = p_code;
        PERFORM queengate.audit(NULL, NULL, 'plan_cell_class_set', p_code, jsonb_build_object('from', v_old, 'to', p_class));
    END IF;
END
$$;

-- set_cell_placement keeps a value that is given as NULL. An empty region clears it.
CREATE OR REPLACE FUNCTION queengate.set_cell_placement(p_slug text, p_class text, p_region text, p_capacity float8) RETURNS void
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
    UPDATE queengate.cells SET class = coalesce(p_class, class), region = nullif(coalesce(p_region, region), ''),
        capacity_msgs_per_sec = coalesce(p_capacity, capacity_msgs_per_sec)
        WHERE slug = p_slug RETURNING * INTO v_new;
    PERFORM queengate.audit(NULL, NULL, 'cell_changed', p_slug, jsonb_build_object('from', v_old, 'to', v_new));
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
