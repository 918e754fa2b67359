-- Keys and issuer rules that are restricted to some queues and KV namespaces (docs/adr/0041-restricted-keys.md).
-- Their scopes are stored with their lists, under "restricted", where earlier releases do not look for scopes.
-- Locks: ACCESS EXCLUSIVE on api_keys, which is read once, for milliseconds.
-- Back out: revoke the restricted keys and remove the restricted rules.
-- +goose Up

-- A restricted grant is {"scopes": […], "roles": […], "only": {"produce": […], "consume": […], "kv": […]}}.
-- +goose StatementBegin
CREATE FUNCTION queengate.valid_restricted_grant(p_grant jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN jsonb_typeof(p_grant -> 'only') IS DISTINCT FROM 'object' THEN false ELSE
        p_grant - 'only' <@ '{"scopes": ["produce", "consume", "read", "read:payload"], "roles": ["producer", "consumer", "viewer"]}'
        AND coalesce(p_grant -> 'roles', '[]') || coalesce(p_grant -> 'scopes', '[]') <> '[]'
        AND NOT EXISTS (
            SELECT FROM jsonb_each(p_grant -> 'only') AS l (name, patterns)
            WHERE CASE WHEN l.name NOT IN ('produce', 'consume', 'kv') OR jsonb_typeof(l.patterns) <> 'array' THEN true ELSE
                jsonb_array_length(l.patterns) > 32 OR EXISTS (
                    SELECT FROM jsonb_array_elements(l.patterns) AS e (pattern)
                    WHERE jsonb_typeof(e.pattern) <> 'string' OR octet_length(e.pattern #>> '{}') NOT BETWEEN 1 AND 128
                       OR e.pattern #>> '{}' ~ '[*].')
            END)
    END
$$;
-- +goose StatementEnd

ALTER TABLE queengate.api_keys
    ADD COLUMN restricted jsonb,
    ADD CONSTRAINT api_keys_restricted_check
        CHECK (restricted IS NULL OR scopes = '{}' AND NOT restricted ? 'roles' AND queengate.valid_restricted_grant(restricted)),
    DROP CONSTRAINT api_keys_scopes_check,
    ADD CONSTRAINT api_keys_scopes_check
        CHECK ((cardinality(scopes) > 0 OR restricted IS NOT NULL) AND scopes <@ ARRAY['produce', 'consume', 'admin', 'read', 'read:payload']);

DROP TRIGGER a_lock ON queengate.api_keys;
DROP TRIGGER z_log ON queengate.api_keys;
CREATE TRIGGER a_lock BEFORE INSERT OR DELETE
    OR UPDATE OF id, cluster_id, name, public_id, hash, scopes, not_before, expires_at, allowed_cidrs, revoked_at,
        max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, restricted
    ON queengate.api_keys
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.lock_changes_first();
CREATE TRIGGER z_log AFTER INSERT OR DELETE
    OR UPDATE OF id, cluster_id, name, public_id, hash, scopes, not_before, expires_at, allowed_cidrs, revoked_at,
        max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, restricted
    ON queengate.api_keys
    FOR EACH ROW EXECUTE FUNCTION queengate.log_change('key', 'id');

-- A restricted rule has "restricted" in place of "roles" and "scopes".
ALTER FUNCTION queengate.valid_claim_rule(jsonb) RENAME TO valid_unrestricted_rule;
-- +goose StatementBegin
CREATE FUNCTION queengate.valid_claim_rule(p_rule jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN p_rule -> 'restricted' IS NULL THEN queengate.valid_unrestricted_rule(p_rule)
        WHEN p_rule ?| ARRAY['roles', 'scopes'] OR NOT queengate.valid_restricted_grant(p_rule -> 'restricted') THEN false
        ELSE queengate.valid_unrestricted_rule(p_rule - 'restricted' || ((p_rule -> 'restricted') - 'only'))
    END
$$;
-- +goose StatementEnd
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
