-- The catalogue of plans, and the cells.

-- check_plan refuses a plan that contradicts itself.
CREATE OR REPLACE FUNCTION queengate.check_plan(p queengate.plans) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_burst record;
BEGIN
    -- The burst of the rate [max_]<name>_per_sec is <name>_burst.
    SELECT b.key, b.value INTO v_burst
    FROM jsonb_each(jsonb_strip_nulls(to_jsonb(p))) r
    JOIN jsonb_each(jsonb_strip_nulls(to_jsonb(p))) b ON b.key = substring(r.key FROM '^(?:max_)?(.*)_per_sec$') || '_burst'
    WHERE r.value > '0' AND b.value < '1' ORDER BY b.key LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION '% % is below 1: nothing could ever pass', v_burst.key, v_burst.value
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF p.max_msgs_per_sec > 0 AND p.max_batch_items > coalesce(p.msgs_burst, greatest(1, 2 * p.max_msgs_per_sec)) THEN
        RAISE EXCEPTION 'max_batch_items % exceeds msgs_burst %: a legal batch could never pass',
            p.max_batch_items, coalesce(p.msgs_burst, greatest(1, 2 * p.max_msgs_per_sec)) USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF p.max_bytes_per_sec > 0 AND p.max_payload_bytes > p.bytes_burst THEN
        RAISE EXCEPTION 'max_payload_bytes % exceeds bytes_burst %: a legal message could never pass', p.max_payload_bytes, p.bytes_burst
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF p.max_payload_bytes > p.max_body_bytes THEN
        RAISE EXCEPTION 'max_payload_bytes % exceeds max_body_bytes %', p.max_payload_bytes, p.max_body_bytes
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION queengate.check_limits(p_limits jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT coalesce(queengate.valid_limits(p_limits), false) THEN
        RAISE EXCEPTION 'limits must be an object of known names with numbers in range or null, not %', p_limits
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION queengate.check_modes(p_modes jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT coalesce(queengate.valid_modes(p_modes), false) THEN
        RAISE EXCEPTION 'modes must be an object of limit names with enforce, shadow or off, not %', p_modes
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
END
$$;

-- In p_limits an absent name and null both mean unlimited.
CREATE OR REPLACE FUNCTION queengate.create_plan(
    p_code text, p_name text, p_limits jsonb DEFAULT '{}', p_features jsonb DEFAULT '{}', p_modes jsonb DEFAULT '{}',
    p_cell_class text DEFAULT 'shared') RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_plan queengate.plans;
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.check_limits(p_limits);
    PERFORM queengate.check_modes(p_modes);
    IF EXISTS (SELECT FROM queengate.plans WHERE code = p_code) THEN
        RAISE EXCEPTION 'plan % exists', p_code USING ERRCODE = 'unique_violation';
    END IF;
    v_plan := jsonb_populate_record(NULL::queengate.plans, p_limits);
    v_plan.code := p_code;
    v_plan.name := p_name;
    v_plan.cell_class := p_cell_class;
    v_plan.active := true;
    v_plan.features := p_features;
    v_plan.modes := p_modes;
    v_plan.unbounded_retention := 'allow'; -- set_plan_policies says otherwise
    v_plan.monthly_basis := 'push';
    v_plan.created_at := now();
    PERFORM queengate.check_plan(v_plan);
    INSERT INTO queengate.plans SELECT v_plan.*;
    PERFORM queengate.audit(NULL, NULL, 'plan_created', p_code, jsonb_build_object('plan', to_jsonb(v_plan)));
END
$$;

-- set_plan changes a plan for all its clusters, live. In p_limits an absent name keeps its value, null lifts the limit.
-- The other arguments replace what they name; NULL keeps it. The audit row holds what changed, before and after.
CREATE OR REPLACE FUNCTION queengate.set_plan(
    p_code text, p_limits jsonb DEFAULT '{}', p_features jsonb DEFAULT NULL, p_modes jsonb DEFAULT NULL,
    p_name text DEFAULT NULL, p_active boolean DEFAULT NULL) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.plans;
    v_new queengate.plans;
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.check_limits(p_limits);
    SELECT * INTO v_old FROM queengate.plans WHERE code = p_code;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown plan %', p_code USING ERRCODE = 'no_data_found';
    END IF;
    v_new := jsonb_populate_record(v_old, p_limits);
    v_new.features := coalesce(p_features, v_old.features);
    v_new.modes := coalesce(p_modes, v_old.modes);
    v_new.name := coalesce(p_name, v_old.name);
    v_new.active := coalesce(p_active, v_old.active);
    PERFORM queengate.check_modes(v_new.modes);
    PERFORM queengate.check_plan(v_new);
    EXECUTE (
        SELECT format('UPDATE queengate.plans SET %s WHERE code = ($1).code', string_agg(format('%1$I = ($1).%1$I', c), ', '))
        FROM unnest(ARRAY['name', 'active', 'features', 'modes'] || ARRAY(SELECT jsonb_object_keys(p_limits))) AS c)
    USING v_new;
    PERFORM queengate.audit(NULL, NULL, 'plan_changed', p_code, (
        SELECT jsonb_build_object('from', coalesce(jsonb_object_agg(o.key, o.value), '{}'),
                                  'to', coalesce(jsonb_object_agg(n.key, n.value), '{}'))
        FROM jsonb_each(to_jsonb(v_old)) o JOIN jsonb_each(to_jsonb(v_new)) n USING (key)
        WHERE o.value IS DISTINCT FROM n.value));
END
$$;

CREATE OR REPLACE FUNCTION queengate.create_cell(
    p_slug text, p_base_url text, p_class text DEFAULT 'shared', p_region text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF EXISTS (SELECT FROM queengate.cells WHERE slug = p_slug) THEN
        RAISE EXCEPTION 'cell % exists', p_slug USING ERRCODE = 'unique_violation', COLUMN = 'slug';
    END IF;
    INSERT INTO queengate.cells (slug, base_url, class, region) VALUES (p_slug, p_base_url, p_class, p_region);
    PERFORM queengate.audit(NULL, NULL, 'cell_created', p_slug,
        jsonb_build_object('base_url', p_base_url, 'class', p_class, 'region', p_region));
END
$$;

-- NULL keeps a value.
CREATE OR REPLACE FUNCTION queengate.set_cell(p_slug text, p_base_url text DEFAULT NULL, p_status text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.cells;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_old FROM queengate.cells WHERE slug = p_slug;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cell %', p_slug USING ERRCODE = 'no_data_found';
    END IF;
    UPDATE queengate.cells SET base_url = coalesce(p_base_url, v_old.base_url), status = coalesce(p_status, v_old.status)
        WHERE slug = p_slug;
    PERFORM queengate.audit(NULL, NULL, 'cell_changed', p_slug, jsonb_build_object(
        'from', jsonb_build_object('base_url', v_old.base_url, 'status', v_old.status),
        'to', jsonb_build_object('base_url', coalesce(p_base_url, v_old.base_url), 'status', coalesce(p_status, v_old.status))));
END
$$;

-- set_cell_database sets the id of the database that a cell's brokers must use. With p_first it keeps an id that is already set.
CREATE OR REPLACE FUNCTION queengate.set_cell_database(p_slug text, p_id text, p_first boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old text;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT database_id INTO v_old FROM queengate.cells WHERE slug = p_slug;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cell %', p_slug USING ERRCODE = 'no_data_found';
    ELSIF p_first AND v_old IS NOT NULL THEN
        RETURN;
    END IF;
    UPDATE queengate.cells SET database_id = p_id WHERE slug = p_slug;
    IF NOT p_first THEN
        PERFORM queengate.audit(NULL, NULL, 'cell_changed', p_slug, jsonb_build_object(
            'from', jsonb_build_object('database_id', v_old), 'to', jsonb_build_object('database_id', p_id)));
    END IF;
END
$$;

-- delete_plan deletes a plan that no cluster uses.
CREATE OR REPLACE FUNCTION queengate.delete_plan(p_code text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.plans;
BEGIN
    PERFORM queengate.lock_changes();
    IF EXISTS (SELECT FROM queengate.cluster_counts WHERE plan_code = p_code) THEN
        RAISE EXCEPTION 'plan % is in use: move its clusters to another plan, or make it inactive', p_code
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    DELETE FROM queengate.plans WHERE code = p_code RETURNING * INTO v_old;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown plan %', p_code USING ERRCODE = 'no_data_found';
    END IF;
    PERFORM queengate.audit(NULL, NULL, 'plan_deleted', p_code, jsonb_build_object('plan', to_jsonb(v_old)));
END
$$;

-- delete_cell deletes a cell that holds no cluster and that no job needs.
CREATE OR REPLACE FUNCTION queengate.delete_cell(p_slug text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF EXISTS (SELECT FROM queengate.cluster_counts WHERE cell = p_slug) THEN
        RAISE EXCEPTION 'cell % still holds clusters', p_slug USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF EXISTS (SELECT FROM queengate.moves WHERE finished_at IS NULL AND p_slug IN (source, target)) THEN
        RAISE EXCEPTION 'a move, export or import of cell % has not finished yet', p_slug USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    DELETE FROM queengate.cells WHERE slug = p_slug;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown cell %', p_slug USING ERRCODE = 'no_data_found';
    END IF;
    PERFORM queengate.audit(NULL, NULL, 'cell_deleted', p_slug);
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
