-- A broker runs key-value operations in one transaction: kv_begin, kv_read, its own evaluation, kv_write
-- (docs/design/side-stores.md). Advisory locks protect the rows, and also keys that do not exist yet.
-- Lock order: the tenant's KV lock, key locks ascending, everything outside KV, the usage row.
-- Sequential scans are off because a plan made while the table was empty stays in use while it grows.

CREATE OR REPLACE FUNCTION queen.kv_tenant_lock(p_tenant uuid) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT uuid_hash_extended(p_tenant, 26) $$;

-- kv_begin locks the key hashes p_locks, or all keys of the tenant if that is NULL. It then returns the time, the tenant's
-- state, and p_versions ascending versions above any that the locked keys ever had. sealing is 'no' if new values stay plaintext,
-- 'first' if the caller must set tenants.kv_sealed with the values that it encrypts, and otherwise 'yes'.
CREATE OR REPLACE FUNCTION queen.kv_begin(
    p_tenant uuid, p_locks bigint[], p_versions integer,
    OUT locked_at timestamptz, OUT closed boolean, OUT used_keys bigint, OUT used_bytes bigint, OUT versions bigint[], OUT sealing text)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    IF p_locks IS NULL THEN
        PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    ELSE
        PERFORM pg_advisory_xact_lock_shared(queen.kv_tenant_lock(p_tenant));
        PERFORM pg_advisory_xact_lock(l) FROM unnest(p_locks) l;
    END IF;
    SELECT clock_timestamp(), EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant),
           coalesce(sum(u.keys), 0), coalesce(sum(u.bytes), 0),
           ARRAY(SELECT nextval('queen.kv_version') + coalesce(max(u.version_offset), 0) FROM generate_series(1, p_versions)),
           coalesce((SELECT CASE WHEN t.kv_sealed THEN 'yes' WHEN queen.seals_values(p_tenant) THEN 'first' END
                       FROM queen.tenants t WHERE t.tenant_id = p_tenant AND t.encrypts), 'no')
    INTO locked_at, closed, used_keys, used_bytes, versions, sealing
    FROM queen.kv_usage u WHERE u.tenant_id = p_tenant;
END
$$;

-- kv_size returns what a row counts against the plan, which leaves out the 49 bytes that encryption adds.
CREATE OR REPLACE FUNCTION queen.kv_size(k queen.kv) RETURNS integer
LANGUAGE sql IMMUTABLE AS $$
    SELECT octet_length(k.namespace) + octet_length(k.key) + octet_length(k.value)
         - CASE WHEN octet_length(k.value) >= 49 AND substring(k.value FOR 1) = '\x01' THEN 49 ELSE 0 END
$$;

-- kv_read returns the stored rows among the keys, expired or not. A value longer than its p_value_bytes is NULL.
CREATE OR REPLACE FUNCTION queen.kv_read(p_tenant uuid, p_namespaces text[], p_keys bytea[], p_value_bytes integer[])
RETURNS TABLE (ordinal bigint, size integer, value bytea, version bigint, created_at timestamptz, updated_at timestamptz, expires_at timestamptz)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off AS $$
BEGIN
    RETURN QUERY
    SELECT w.n, r.size, CASE WHEN octet_length(r.value) <= w.value_bytes THEN r.value END,
           r.version, r.created_at, r.updated_at, r.expires_at
    FROM unnest(p_namespaces, p_keys, p_value_bytes) WITH ORDINALITY AS w (namespace, key, value_bytes, n)
    CROSS JOIN LATERAL (
        SELECT * FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = w.namespace AND k.key = w.key OFFSET 0) r;
END
$$;

-- kv_rows returns the stored rows among some keys of one namespace, each once. With `key = ANY`, the planner would scan a
-- namespace that is missing from its statistics.
CREATE OR REPLACE FUNCTION queen.kv_rows(p_tenant uuid, p_namespace text, p_keys bytea[]) RETURNS SETOF queen.kv
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off AS $$
BEGIN
    RETURN QUERY
    SELECT r.* FROM (SELECT DISTINCT unnest(p_keys)) AS w (key)
    CROSS JOIN LATERAL (SELECT * FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = p_namespace AND k.key = w.key OFFSET 0) r;
END
$$;

-- kv_write stores rows, and deletes those with version 0.
CREATE OR REPLACE FUNCTION queen.kv_write(
    p_tenant uuid, p_now timestamptz, p_namespaces text[], p_keys bytea[], p_values bytea[], p_sizes integer[],
    p_versions bigint[], p_created timestamptz[], p_expires timestamptz[]) RETURNS void
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    i integer;
BEGIN
    FOREACH i IN ARRAY array_positions(p_versions, 0::bigint) LOOP
        DELETE FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = p_namespaces[i] AND k.key = p_keys[i];
    END LOOP;
    INSERT INTO queen.kv (tenant_id, updated_at, namespace, key, value, size, version, created_at, expires_at, sweep_at)
    SELECT p_tenant, p_now, w.*, date_bin('1 minute', w.expires_at, timestamptz 'epoch')
    FROM unnest(p_namespaces, p_keys, p_values, p_sizes, p_versions, p_created, p_expires)
         AS w (namespace, key, value, size, version, created_at, expires_at)
    WHERE w.version <> 0
    ON CONFLICT (tenant_id, namespace, key) DO UPDATE
    SET value = excluded.value, size = excluded.size, version = excluded.version, created_at = excluded.created_at,
        updated_at = excluded.updated_at, expires_at = excluded.expires_at, sweep_at = excluded.sweep_at;
END
$$;

-- kv_account adds to a tenant's usage. Writers with a limit queue on slot 0, which makes the limit exact; the others
-- spread over 16 slots and commit in parallel. The broker has checked the limits already, so a failure here means that a
-- concurrent writer took the room, and the broker starts again.
CREATE OR REPLACE FUNCTION queen.kv_account(p_tenant uuid, p_keys bigint, p_bytes bigint, p_max_keys bigint, p_max_bytes bigint)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_limited boolean := p_max_keys IS NOT NULL OR p_max_bytes IS NOT NULL;
BEGIN
    INSERT INTO queen.kv_usage AS u (tenant_id, slot, keys, bytes)
    VALUES (p_tenant, CASE WHEN v_limited THEN 0 ELSE pg_backend_pid() % 16 END, p_keys, p_bytes)
    ON CONFLICT (tenant_id, slot) DO UPDATE SET keys = u.keys + p_keys, bytes = u.bytes + p_bytes;
    IF v_limited AND (SELECT sum(u.keys) > p_max_keys OR sum(u.bytes) > p_max_bytes FROM queen.kv_usage u WHERE u.tenant_id = p_tenant) THEN
        RAISE serialization_failure USING MESSAGE = 'a concurrent write used the remaining key-value quota';
    END IF;
END
$$;

-- kv_apply is the whole transaction for distinct keys that are each set to p_values[i] or incremented by p_deltas[i]. TTLs
-- are microseconds, NULL for forever. An empty p_locks locks the tenant. p_limits holds the tenant's limits on keys and
-- bytes, and p_growth the most bytes that the call can add.
--
-- It returns a row per key written and leaves the others to the broker: counters that are not integers of up to 18 digits,
-- and all keys if the tenant is closed, encrypts its values or could reach a limit.
CREATE OR REPLACE FUNCTION queen.kv_apply(
    p_tenant uuid, p_locks bigint[], p_namespaces text[], p_keys bytea[], p_values bytea[], p_deltas bigint[], p_ttls bigint[],
    p_growth bigint, p_limits bigint[])
RETURNS TABLE (ordinal bigint, counter bytea, version bigint, created_at timestamptz, updated_at timestamptz, expires_at timestamptz)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off AS $$
#variable_conflict use_column
DECLARE
    -- One lock is cheaper than many, if nobody else is using the tenant's keys.
    v_alone boolean := CASE WHEN cardinality(p_locks) >= 16 THEN pg_try_advisory_xact_lock(queen.kv_tenant_lock(p_tenant)) END;
    v_state record := queen.kv_begin(p_tenant, CASE WHEN v_alone THEN NULL ELSE nullif(p_locks, '{}') END, 0);
    v_now   timestamptz := v_state.locked_at;
    v_shift bigint := (SELECT coalesce(max(u.version_offset), 0) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant);
    v_keys  bigint;
    v_bytes bigint;
BEGIN
    IF v_state.closed OR v_state.sealing <> 'no'
       OR v_state.used_keys + cardinality(p_keys) > p_limits[1] OR v_state.used_bytes + p_growth > p_limits[2] THEN
        RETURN;
    END IF;
    updated_at := v_now;
    FOR ordinal, counter, version, created_at, expires_at, v_keys, v_bytes IN
        WITH changed AS MATERIALIZED (
            SELECT w.n, w.namespace, w.key, w.delta, r.place, r.size AS old_size, nextval('queen.kv_version') + v_shift AS version,
                   octet_length(w.namespace) + octet_length(w.key) AS name_size,
                   coalesce(w.value, textsend((w.delta + CASE WHEN r.live THEN encode(r.value, 'escape')::bigint ELSE 0 END)::text)) AS value,
                   CASE WHEN r.live THEN r.created_at ELSE v_now END AS created_at,
                   CASE WHEN r.live AND w.delta IS NOT NULL THEN r.expires_at ELSE v_now + w.ttl * interval '1 microsecond' END AS expires_at
            FROM unnest(p_namespaces, p_keys, p_values, p_deltas, p_ttls) WITH ORDINALITY AS w (namespace, key, value, delta, ttl, n)
            LEFT JOIN LATERAL (
                SELECT k.ctid AS place, k.size, k.value, k.created_at, k.expires_at, (k.expires_at <= v_now) IS NOT TRUE AS live
                FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = w.namespace AND k.key = w.key OFFSET 0) r ON true
            -- Values are JSON, so one made of these characters is an integer.
            WHERE w.delta IS NULL OR r.live IS NOT TRUE OR (octet_length(r.value) <= 18 AND btrim(r.value, '-0123456789') = '')
        ), updated AS (
            UPDATE queen.kv k
            SET value = c.value, size = c.name_size + octet_length(c.value), version = c.version, created_at = c.created_at,
                updated_at = v_now, expires_at = c.expires_at, sweep_at = date_bin('1 minute', c.expires_at, timestamptz 'epoch')
            FROM changed c WHERE k.ctid = c.place
        ), inserted AS (
            INSERT INTO queen.kv (tenant_id, namespace, key, value, size, version, created_at, updated_at, expires_at, sweep_at)
            SELECT p_tenant, c.namespace, c.key, c.value, c.name_size + octet_length(c.value), c.version, c.created_at, v_now,
                   c.expires_at, date_bin('1 minute', c.expires_at, timestamptz 'epoch')
            FROM changed c WHERE c.place IS NULL
        )
        SELECT c.n, CASE WHEN c.delta IS NOT NULL THEN c.value END, c.version, c.created_at, c.expires_at,
               count(*) FILTER (WHERE c.place IS NULL) OVER (), sum(c.name_size + octet_length(c.value) - coalesce(c.old_size, 0)) OVER ()
        FROM changed c
    LOOP
        RETURN NEXT;
    END LOOP;
    IF v_keys <> 0 OR v_bytes <> 0 THEN
        PERFORM queen.kv_account(p_tenant, v_keys, v_bytes, CASE WHEN v_keys > 0 THEN p_limits[1] END, CASE WHEN v_bytes > 0 THEN p_limits[2] END);
    END IF;
END
$$;

-- kv_sweep deletes at most p_limit expired keys of a tenant and returns how many. Index: kv_sweep.
CREATE OR REPLACE FUNCTION queen.kv_sweep(p_tenant uuid, p_limit integer, OUT removed bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    v_bytes bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    WITH gone AS (
        DELETE FROM queen.kv k WHERE k.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.kv x WHERE x.tenant_id = p_tenant AND x.sweep_at <= now() AND x.expires_at <= now()
            ORDER BY x.sweep_at LIMIT p_limit))
        RETURNING k.size)
    SELECT count(*), sum(gone.size) INTO removed, v_bytes FROM gone;
    IF removed > 0 THEN
        PERFORM queen.kv_account(p_tenant, -removed, -v_bytes, NULL, NULL);
    END IF;
END
$$;

-- kv_wipe deletes at most p_limit keys of a tenant, and its usage with the last of them. It returns how many keys.
CREATE OR REPLACE FUNCTION queen.kv_wipe(p_tenant uuid, p_limit integer, OUT removed bigint)
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    DELETE FROM queen.kv k WHERE k.ctid = ANY (ARRAY(SELECT x.ctid FROM queen.kv x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed < p_limit THEN
        DELETE FROM queen.kv_usage u WHERE u.tenant_id = p_tenant;
    END IF;
END
$$;
