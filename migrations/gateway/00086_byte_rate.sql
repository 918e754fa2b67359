-- A rate of payload bytes for plans and API keys, and its demand per second.
-- Why: a plan that counts only messages lets large payloads take a cell's bandwidth.
-- Locks: ACCESS EXCLUSIVE on plans, api_keys and demand, for milliseconds.
-- Back out: nothing. An older gateway does not enforce the rate, and drops its demand when it compacts an hour.
-- +goose Up

ALTER TABLE queengate.plans ADD COLUMN max_bytes_per_sec queengate.rate, ADD COLUMN bytes_burst queengate.rate;

-- Only a new installation gets values: routines are created after the first run of the migrations.
UPDATE queengate.plans p SET max_bytes_per_sec = v.mib_per_sec << 20, bytes_burst = v.burst_mib << 20
FROM (VALUES ('free', 1, 16), ('dev', 2, 16), ('pro', 10, 20), ('dedicated-s', 50, 100)) AS v (code, mib_per_sec, burst_mib)
WHERE p.code = v.code AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'queengate'::regnamespace AND proname = 'create_tenant');

ALTER TABLE queengate.api_keys ADD COLUMN max_bytes_per_sec queengate.rate, ADD COLUMN bytes_burst queengate.rate;
DROP TRIGGER a_lock ON queengate.api_keys;
DROP TRIGGER z_log ON queengate.api_keys;
CREATE TRIGGER a_lock BEFORE INSERT OR DELETE
    OR UPDATE OF id, cluster_id, name, public_id, hash, scopes, not_before, expires_at, allowed_cidrs, revoked_at,
        max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, max_bytes_per_sec, bytes_burst, restricted
    ON queengate.api_keys
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.lock_changes_first();
CREATE TRIGGER z_log AFTER INSERT OR DELETE
    OR UPDATE OF id, cluster_id, name, public_id, hash, scopes, not_before, expires_at, allowed_cidrs, revoked_at,
        max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, max_bytes_per_sec, bytes_burst, restricted
    ON queengate.api_keys
    FOR EACH ROW EXECUTE FUNCTION queengate.log_change('key', 'id');

ALTER TABLE queengate.demand ADD COLUMN bytes bytea, ADD COLUMN refused_for_bytes bytea;
ALTER TABLE queengate.demand ALTER bytes SET STATISTICS 0, ALTER refused_for_bytes SET STATISTICS 0;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_modes(p_modes jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_typeof(p_modes) = 'object' AND NOT EXISTS (
        SELECT FROM jsonb_each(CASE WHEN jsonb_typeof(p_modes) = 'object' THEN p_modes ELSE '{}' END) AS e(key, value)
        WHERE e.key NOT IN ('req', 'msgs', 'bytes', 'delivery', 'key_req', 'key_msgs', 'key_bytes', 'queues', 'partitions', 'payload',
                'batch', 'body', 'retention', 'parked', 'storage', 'month', 'kv_reads', 'kv_writes', 'kv_rows', 'kv_bytes', 'timers',
                'timer_horizon', 'stream_queries', 'eph_bytes', 'eph_queues', 'groups', 'schedules')
           OR e.value NOT IN ('"enforce"', '"shadow"', '"off"'))
$$;
-- +goose StatementEnd
