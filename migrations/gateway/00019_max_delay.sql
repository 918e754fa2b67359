-- How long a request may wait at the gateway for a rate, per plan and as a cluster override.
-- Why: some clients never retry a 429. Locks: ACCESS EXCLUSIVE on plans for milliseconds. Back out: remove max_delay_ms
-- from overrides, restore valid_limits from 00007 and drop the column. Gateways of the previous release ignore both.
-- +goose Up

-- NULL or 0: refuse at once.
ALTER TABLE queengate.plans ADD COLUMN max_delay_ms bigint CHECK (max_delay_ms BETWEEN 0 AND 25000);

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_limits(p_limits jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_typeof(p_limits) = 'object' AND NOT EXISTS (
        SELECT FROM jsonb_each(CASE WHEN jsonb_typeof(p_limits) = 'object' THEN p_limits ELSE '{}' END) AS e(key, value)
        WHERE NOT CASE
            WHEN e.key IN ('max_req_per_sec', 'req_burst', 'max_msgs_per_sec', 'msgs_burst', 'max_delivery_per_sec',
                'delivery_burst') THEN
                CASE jsonb_typeof(e.value)
                    WHEN 'null' THEN true
                    WHEN 'number' THEN e.value::numeric BETWEEN 0 AND 1e9
                    ELSE false
                END
            WHEN e.key IN ('max_queues', 'max_partitions_per_queue', 'max_parked_pops', 'max_payload_bytes',
                'max_batch_items', 'max_body_bytes', 'max_retained_bytes', 'max_retention_seconds',
                'monthly_msgs_quota') THEN
                CASE jsonb_typeof(e.value)
                    WHEN 'null' THEN true
                    WHEN 'number' THEN e.value::numeric BETWEEN 0 AND 1e15 AND trunc(e.value::numeric) = e.value::numeric
                    ELSE false
                END
            WHEN e.key = 'max_delay_ms' THEN
                CASE jsonb_typeof(e.value)
                    WHEN 'null' THEN true
                    WHEN 'number' THEN e.value::numeric BETWEEN 0 AND 25000 AND trunc(e.value::numeric) = e.value::numeric
                    ELSE false
                END
            ELSE false
        END)
$$;
-- +goose StatementEnd
