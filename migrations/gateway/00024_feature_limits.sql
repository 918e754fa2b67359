-- Limits for KV, timers, streams and ephemeral queues. The seeded plans get values; other plans stay unlimited.
-- Why: plans already include these features. Locks: ACCESS EXCLUSIVE on plans for milliseconds. Back out: remove the new
-- names from overrides and modes, and drop the columns. Gateways of the previous release ignore them.
-- +goose Up

ALTER TABLE queengate.plans
    ADD COLUMN kv_reads_per_sec  queengate.rate,
    ADD COLUMN kv_reads_burst    queengate.rate,
    ADD COLUMN kv_writes_per_sec queengate.rate,
    ADD COLUMN kv_writes_burst   queengate.rate,
    ADD COLUMN kv_max_rows       queengate.amount,
    ADD COLUMN kv_max_bytes      queengate.amount,
    ADD COLUMN max_timers        queengate.amount,
    ADD COLUMN timer_horizon_s   queengate.amount,
    ADD COLUMN stream_queries    queengate.amount,
    ADD COLUMN eph_max_bytes     queengate.amount,
    ADD COLUMN eph_max_queues    queengate.amount;

-- Each message can write two keys, and the largest KV call fits the bursts. The horizon equals the longest retention.
UPDATE queengate.plans p SET
    kv_reads_per_sec = v.reads, kv_reads_burst = greatest(2 * v.reads, 1024),
    kv_writes_per_sec = v.writes, kv_writes_burst = greatest(2 * v.writes, 256),
    kv_max_rows = v.keys, kv_max_bytes = v.kv_mib::bigint << 20,
    max_timers = v.timers, timer_horizon_s = v.days * 86400, stream_queries = v.queries,
    eph_max_bytes = v.eph_mib::bigint << 20, eph_max_queues = v.eph_queues
FROM (VALUES
    ('free',        'Free',         100,   40,   100000,    64,   10000,  7,    5,   8,   20),
    ('dev',         'Developer',    200,   80,   250000,   256,   50000, 14,   20,  16,   50),
    ('pro',         'Pro',         1000,  400,  2000000,  2048,  500000, 30,  200,  64,  200),
    ('dedicated-s', 'Dedicated S', 3000, 1200, 20000000, 20480, 5000000, 90, 1000, 256, 1000)
) AS v(code, name, reads, writes, keys, kv_mib, timers, days, queries, eph_mib, eph_queues)
WHERE (p.code, p.name) = (v.code, v.name);

-- A limit is a column of plans whose type is rate or amount, so a new one needs no change here.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_limits(p_limits jsonb) RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_typeof(p_limits) = 'object' AND NOT EXISTS (
        SELECT FROM jsonb_each(CASE WHEN jsonb_typeof(p_limits) = 'object' THEN p_limits ELSE '{}' END) AS e(key, value)
        LEFT JOIN (
            SELECT attname::text, atttypid <> 'queengate.rate'::regtype, CASE
                WHEN attname = 'max_delay_ms' THEN 25000
                WHEN atttypid = 'queengate.rate'::regtype THEN 1e9
                WHEN atttypid = 'queengate.amount'::regtype THEN 1e15 END
            FROM pg_attribute WHERE attrelid = 'queengate.plans'::regclass) AS c(key, whole, maximum) USING (key)
        WHERE c.maximum IS NULL OR NOT CASE jsonb_typeof(e.value)
            WHEN 'null' THEN true
            WHEN 'number' THEN e.value::numeric BETWEEN 0 AND c.maximum AND (NOT c.whole OR e.value::numeric % 1 = 0)
            ELSE false
        END)
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_modes(p_modes jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_typeof(p_modes) = 'object' AND NOT EXISTS (
        SELECT FROM jsonb_each(CASE WHEN jsonb_typeof(p_modes) = 'object' THEN p_modes ELSE '{}' END) AS e(key, value)
        WHERE e.key NOT IN ('req', 'msgs', 'delivery', 'key_req', 'key_msgs', 'queues', 'partitions', 'payload', 'batch',
                'body', 'retention', 'parked', 'storage', 'month', 'kv_reads', 'kv_writes', 'kv_rows', 'kv_bytes', 'timers',
                'timer_horizon', 'stream_queries', 'eph_bytes', 'eph_queues')
           OR e.value NOT IN ('"enforce"', '"shadow"', '"off"'))
$$;
-- +goose StatementEnd
