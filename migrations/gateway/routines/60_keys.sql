-- API keys. Functions take the SHA-256 of a key and its public id, never the key.

-- check_scopes returns the scopes without repetition, in one order.
CREATE OR REPLACE FUNCTION queengate.check_scopes(p_scopes text[]) RETURNS text[]
LANGUAGE plpgsql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_known CONSTANT text[] := '{produce,consume,admin,read,read:payload,keys,members,webhooks,audit,audit:tenant,usage,billing}';
BEGIN
    IF coalesce(cardinality(p_scopes), 0) = 0 OR NOT p_scopes <@ c_known THEN
        RAISE EXCEPTION 'scopes must be some of %, not %', array_to_string(c_known, ', '), p_scopes
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    RETURN ARRAY(SELECT DISTINCT s FROM unnest(p_scopes) s ORDER BY s);
END
$$;

-- check_scope_grant refuses scopes that allow more than the acting user or operator key may.
-- Gateways compare an acting API key's scopes themselves.
CREATE OR REPLACE FUNCTION queengate.check_scope_grant(p_scopes text[]) RETURNS void
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_actor   text := nullif(current_setting('queengate.actor_id', true), '');
    v_refusal text;
BEGIN
    IF NOT p_scopes && '{members,audit,audit:tenant,usage,billing}' THEN
        RETURN;
    ELSIF NOT queengate.actor_is_tenant_user() THEN
        SELECT format('granting %s needs an operator key with the scope %s', granted, needed) INTO v_refusal
        FROM queengate.operator_keys k,
            (VALUES ('members', 'users'), ('audit', 'audit'), ('audit:tenant', 'audit'), ('usage', 'usage'), ('billing', 'usage'))
                s (granted, needed)
        WHERE k.id::text = v_actor AND granted = ANY (p_scopes) AND needed <> ALL (k.scopes);
    ELSIF queengate.tenant_key(v_actor::uuid) IS NOT NULL THEN
        RETURN;
    ELSIF 'billing' = ANY (p_scopes) AND NOT queengate.manages_billing(v_actor::uuid) THEN
        v_refusal := 'only someone who may read statements can create or rotate a key with the scope billing';
    ELSIF 'audit:tenant' = ANY (p_scopes) AND NOT queengate.administers_tenant(v_actor::uuid) THEN
        v_refusal := 'only an admin of every cluster can create or rotate a key with the scope audit:tenant';
    END IF;
    IF v_refusal IS NOT NULL THEN
        RAISE EXCEPTION '%', v_refusal USING ERRCODE = 'insufficient_privilege', COLUMN = 'scopes';
    END IF;
END
$$;

-- issue_api_key registers a key. Without a public id (the older format has none) one is derived from the hash.
-- With p_only the key is restricted, and its scopes are stored with those lists.
CREATE OR REPLACE FUNCTION queengate.issue_api_key(
    p_cluster uuid, p_name text, p_hash bytea, p_public_id text, p_scopes text[],
    p_not_before timestamptz, p_expires_at timestamptz, p_allowed_cidrs cidr[], p_only jsonb)
    RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
    v_id      uuid;
    v_public  text := coalesce(p_public_id, substr(translate(encode(p_hash, 'base64'), '+/=', 'xyz'), 1, 8));
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    IF v_cluster.status = 'deleting' THEN
        RAISE EXCEPTION 'cluster % is being deleted', v_cluster.slug USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    IF p_expires_at <= now() THEN
        RAISE EXCEPTION 'the key would be born expired' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    PERFORM queengate.check_scope_grant(p_scopes);
    INSERT INTO queengate.api_keys (
            cluster_id, name, public_id, hash, scopes, not_before, expires_at, allowed_cidrs, restricted, creator, creator_key, creator_user)
        SELECT p_cluster, p_name, v_public, p_hash, CASE WHEN p_only IS NULL THEN queengate.check_scopes(p_scopes) ELSE '{}' END,
            p_not_before, p_expires_at, p_allowed_cidrs,
            CASE WHEN p_only IS NOT NULL THEN jsonb_build_object('scopes', queengate.check_scopes(p_scopes), 'only', p_only) END, c.*
        FROM queengate.key_creator(v_cluster.tenant_id, current_setting('queengate.actor', true), current_setting('queengate.actor_id', true)) c
        RETURNING id INTO v_id;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'api_key_issued', v_id::text, jsonb_build_object(
        'public_id', v_public, 'name', p_name, 'scopes', queengate.check_scopes(p_scopes), 'not_before', p_not_before,
        'expires_at', p_expires_at, 'allowed_cidrs', p_allowed_cidrs) || jsonb_strip_nulls(jsonb_build_object('only', p_only)));
    RETURN v_id;
END
$$;

-- For an unrestricted key.
CREATE OR REPLACE FUNCTION queengate.issue_api_key(
    p_cluster uuid, p_name text, p_hash bytea, p_public_id text, p_scopes text[],
    p_not_before timestamptz DEFAULT NULL, p_expires_at timestamptz DEFAULT NULL, p_allowed_cidrs cidr[] DEFAULT NULL)
    RETURNS uuid
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.issue_api_key(
        p_cluster => p_cluster, p_name => p_name, p_hash => p_hash, p_public_id => p_public_id, p_scopes => p_scopes,
        p_not_before => p_not_before, p_expires_at => p_expires_at, p_allowed_cidrs => p_allowed_cidrs, p_only => NULL)
$$;

-- api_key returns a key of that cluster that is not revoked, or raises: an id alone must not reach another cluster's key.
CREATE OR REPLACE FUNCTION queengate.api_key(p_cluster uuid, p_key uuid) RETURNS queengate.api_keys
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_key queengate.api_keys;
BEGIN
    SELECT * INTO v_key FROM queengate.api_keys WHERE id = p_key AND cluster_id = p_cluster;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown key % on cluster %', p_key, p_cluster USING ERRCODE = 'no_data_found';
    END IF;
    IF v_key.revoked_at IS NOT NULL THEN
        RAISE EXCEPTION 'key % is revoked', v_key.public_id USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN v_key;
END
$$;

CREATE OR REPLACE FUNCTION queengate.revoke_api_key(p_cluster uuid, p_key uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_key queengate.api_keys;
BEGIN
    PERFORM queengate.lock_changes();
    v_key := queengate.api_key(p_cluster, p_key);
    UPDATE queengate.api_keys SET revoked_at = now() WHERE id = p_key;
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'api_key_revoked', p_key::text,
        jsonb_build_object('public_id', v_key.public_id, 'name', v_key.name));
END
$$;

-- key_limits returns the rates and bursts that a key has.
CREATE OR REPLACE FUNCTION queengate.key_limits(k queengate.api_keys) RETURNS jsonb
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(jsonb_object_agg(key, value), '{}') FROM jsonb_each(jsonb_strip_nulls(to_jsonb(k))) WHERE key ~ '_(per_sec|burst)$'
$$;

-- set_api_key_limits gives a key limits of its own, under those of its cluster, live: rates and bursts per second by the
-- names of plans. An absent name keeps its value, null lifts the limit, zero blocks the key. A key that was rotated and its
-- twins have them together, whichever is named.
CREATE OR REPLACE FUNCTION queengate.set_api_key_limits(p_cluster uuid, p_key uuid, p_limits jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_names constant text[] := '{max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, max_bytes_per_sec, bytes_burst}';
    v_old queengate.api_keys;
    v_new queengate.api_keys;
BEGIN
    PERFORM queengate.lock_changes();
    v_old := queengate.api_key(p_cluster, p_key);
    PERFORM queengate.check_limits(p_limits);
    IF p_limits - c_names <> '{}' THEN
        RAISE EXCEPTION 'a key can have only %, not %', array_to_string(c_names, ', '), p_limits USING ERRCODE = 'invalid_parameter_value';
    END IF;
    v_new := jsonb_populate_record(v_old, p_limits);
    PERFORM queengate.check_plan(jsonb_populate_record(NULL::queengate.plans, queengate.key_limits(v_new)));
    UPDATE queengate.api_keys SET (max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, max_bytes_per_sec, bytes_burst)
        = (v_new.max_req_per_sec, v_new.req_burst, v_new.max_msgs_per_sec, v_new.msgs_burst, v_new.max_bytes_per_sec, v_new.bytes_burst)
        WHERE cluster_id = p_cluster AND revoked_at IS NULL
          AND coalesce(limited_as, id) = coalesce(v_old.limited_as, v_old.id);
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'api_key_limited', p_key::text,
        jsonb_build_object('public_id', v_old.public_id, 'from', queengate.key_limits(v_old), 'to', queengate.key_limits(v_new)));
END
$$;

-- set_api_key_restriction replaces a key's lists, or with NULL removes them. Like limits, they change for all keys of a rotation.
CREATE OR REPLACE FUNCTION queengate.set_api_key_restriction(p_cluster uuid, p_key uuid, p_only jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old    queengate.api_keys;
    v_scopes text[];
BEGIN
    PERFORM queengate.lock_changes();
    v_old := queengate.api_key(p_cluster, p_key);
    IF v_old.restricted -> 'only' IS NOT DISTINCT FROM p_only THEN
        RETURN;
    END IF;
    v_scopes := v_old.scopes || ARRAY(SELECT jsonb_array_elements_text(v_old.restricted -> 'scopes'));
    UPDATE queengate.api_keys SET scopes = CASE WHEN p_only IS NULL THEN v_scopes ELSE '{}' END,
            restricted = CASE WHEN p_only IS NOT NULL THEN jsonb_build_object('scopes', v_scopes, 'only', p_only) END
        WHERE cluster_id = p_cluster AND revoked_at IS NULL
          AND coalesce(limited_as, id) = coalesce(v_old.limited_as, v_old.id);
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'api_key_restricted', p_key::text,
        jsonb_build_object('public_id', v_old.public_id, 'name', v_old.name, 'from', v_old.restricted -> 'only', 'to', p_only));
END
$$;

-- rotate_api_key creates a key with the same name, scopes, restriction, addresses and limits, which both keys share. The old key
-- stays valid for p_overlap, but not beyond its expiry. Without p_expires_at the new key gets the old one's lifetime.
-- An earlier rotation has cut that short, so a key that is rotated again takes the lifetime of its newest replacement.
CREATE OR REPLACE FUNCTION queengate.rotate_api_key(
    p_cluster uuid, p_key uuid, p_hash bytea, p_public_id text, p_overlap interval DEFAULT '1 day',
    p_expires_at timestamptz DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old     queengate.api_keys;
    v_id      uuid;
    v_expires timestamptz;
BEGIN
    PERFORM queengate.lock_changes();
    v_old := queengate.api_key(p_cluster, p_key);
    IF v_old.expires_at <= now() THEN
        RAISE EXCEPTION 'key % has expired', v_old.public_id USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    IF v_old.not_before > now() THEN
        RAISE EXCEPTION 'key % is not valid yet: revoke it instead', v_old.public_id
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    IF p_overlap IS NULL OR p_overlap < interval '0' OR p_overlap > interval '90 days' THEN
        RAISE EXCEPTION 'the overlap must be within 0 and 90 days' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    WITH RECURSIVE chain AS (
        SELECT id, expires_at, created_at, not_before FROM queengate.api_keys WHERE id = p_key
        UNION
        SELECT k.id, k.expires_at, k.created_at, k.not_before FROM queengate.api_keys k JOIN chain ON k.rotated_from = chain.id)
    SELECT coalesce(p_expires_at, now() + (expires_at - greatest(created_at, not_before))) INTO v_expires FROM chain
    WHERE NOT EXISTS (SELECT FROM queengate.api_keys WHERE rotated_from = chain.id) ORDER BY created_at DESC LIMIT 1;
    v_id := queengate.issue_api_key(
        p_cluster => p_cluster, p_name => v_old.name, p_hash => p_hash, p_public_id => p_public_id,
        p_scopes => v_old.scopes || ARRAY(SELECT jsonb_array_elements_text(v_old.restricted -> 'scopes')), p_not_before => NULL,
        p_expires_at => v_expires, p_allowed_cidrs => v_old.allowed_cidrs, p_only => v_old.restricted -> 'only');
    UPDATE queengate.api_keys SET (rotated_from, limited_as, max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, max_bytes_per_sec, bytes_burst)
        = (p_key, coalesce(v_old.limited_as, p_key), v_old.max_req_per_sec, v_old.req_burst, v_old.max_msgs_per_sec, v_old.msgs_burst,
            v_old.max_bytes_per_sec, v_old.bytes_burst) WHERE id = v_id;
    UPDATE queengate.api_keys SET expires_at = least(expires_at, now() + p_overlap) WHERE id = p_key;
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'api_key_rotated', p_key::text,
        jsonb_build_object('public_id', v_old.public_id, 'twin', v_id, 'twin_public_id', p_public_id, 'overlap', p_overlap));
    RETURN v_id;
END
$$;

-- touch_api_keys records use, in batches, and writes each key at most every 15 minutes. A key with an expiry is written every minute,
-- because whoever rotates it waits for its use to stop. This is no change that gateways follow, and leaves no audit row.
CREATE OR REPLACE FUNCTION queengate.touch_api_keys(p_keys uuid[], p_at timestamptz) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.api_keys SET last_used_at = p_at
    WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.api_keys WHERE id = ANY (p_keys)
            AND (last_used_at IS NULL OR last_used_at <= p_at - CASE WHEN expires_at IS NULL THEN interval '15 minutes' ELSE interval '1 minute' END)
        ORDER BY id FOR UPDATE SKIP LOCKED))
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
