-- A plan limit on consumer groups, and the record of what redrives have been billed.
-- Why: every group stores a cursor per partition; a redrive moves its messages long after its request was metered.
-- Locks: ACCESS EXCLUSIVE on plans for milliseconds. Back out: remove the limit from overrides and modes, and drop the column
-- and the table. Gateways of the previous release ignore both.
-- +goose Up

ALTER TABLE queengate.plans ADD COLUMN max_consumer_groups queengate.amount;

-- Only a new installation gets values: routines are created after the first run of the migrations. Each plan leaves room for
-- a group per queue and one per stream query.
UPDATE queengate.plans p SET max_consumer_groups = v.groups
FROM (VALUES ('free', 25), ('dev', 75), ('pro', 400), ('dedicated-s', 2000)) AS v (code, groups)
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
                'timer_horizon', 'stream_queries', 'eph_bytes', 'eph_queues', 'groups')
           OR e.value NOT IN ('"enforce"', '"shadow"', '"off"'))
$$;
-- +goose StatementEnd

-- How many messages of each redrive are in the usage, so that gateways that report the same progress count it once.
CREATE TABLE queengate.usage_redrives (
    id     uuid PRIMARY KEY,
    billed bigint NOT NULL,
    at     timestamptz NOT NULL DEFAULT now()
);
REVOKE ALL ON queengate.usage_redrives FROM PUBLIC;
