-- Recurring schedules and their plan limit (docs/adr/0042-schedules.md).
-- Why: gateways push each tick through admission, so schedules are kept beside the plans and not in a cell.
-- Locks: ACCESS EXCLUSIVE on plans and SHARE ROW EXCLUSIVE on clusters for milliseconds. Back out: remove the limit from
-- overrides and modes, and drop the column, the table and schedule_clock. Gateways of the previous release ignore them.
-- +goose Up

-- The temporary default limits existing plans without firing their triggers.
ALTER TABLE queengate.plans ADD COLUMN max_schedules queengate.amount DEFAULT 100;
ALTER TABLE queengate.plans ALTER COLUMN max_schedules DROP DEFAULT;

-- Only a new installation gets these values: routines are created after the first run of the migrations.
UPDATE queengate.plans p SET max_schedules = v.schedules
FROM (VALUES ('free', 10), ('dev', 100), ('pro', 1000), ('dedicated-s', 10000)) AS v (code, schedules)
WHERE p.code = v.code AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'queengate'::regnamespace AND proname = 'create_tenant');

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_modes(p_modes jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_typeof(p_modes) = 'object' AND NOT EXISTS (
        SELECT FROM jsonb_each(CASE WHEN jsonb_typeof(p_modes) = 'object' THEN p_modes ELSE '{}' END) AS e(key, value)
        WHERE e.key NOT IN ('req', 'msgs', 'delivery', 'key_req', 'key_msgs', 'queues', 'partitions', 'payload', 'batch',
                'body', 'retention', 'parked', 'storage', 'month', 'kv_reads', 'kv_writes', 'kv_rows', 'kv_bytes', 'timers',
                'timer_horizon', 'stream_queries', 'eph_bytes', 'eph_queues', 'groups', 'schedules')
           OR e.value NOT IN ('"enforce"', '"shadow"', '"off"'))
$$;
-- +goose StatementEnd

-- The time by which all gateways run schedules. Tests replace it.
CREATE FUNCTION queengate.schedule_clock() RETURNS timestamptz
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS 'SELECT now()';
REVOKE ALL ON FUNCTION queengate.schedule_clock() FROM PUBLIC;

CREATE TABLE queengate.schedules (
    cluster_id  uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    name        text COLLATE "C" NOT NULL,
    queue       text NOT NULL,
    partition   text NOT NULL,
    cron        text NOT NULL,
    timezone    text NOT NULL,
    payload     bytea NOT NULL, -- encrypted by the gateway
    key_id      bigint NOT NULL, -- a fingerprint of the storage key that encrypted it
    next_tick   timestamptz, -- the first tick that is neither pushed nor skipped; NULL: paused
    due_at      timestamptz, -- when a gateway may claim the row: next_tick, the time of a retry, or the end of a lease
    lease       uuid, -- set from a claim until the outcome of its push is known
    last_result jsonb,
    PRIMARY KEY (cluster_id, name),
    CHECK ((next_tick IS NULL) = (due_at IS NULL))
);
CREATE INDEX schedules_due ON queengate.schedules (due_at);
CREATE INDEX schedules_cluster_due ON queengate.schedules (cluster_id, due_at);
REVOKE ALL ON queengate.schedules FROM PUBLIC;
