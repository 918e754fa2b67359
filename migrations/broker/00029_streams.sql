-- Stream queries and their state.
-- Locks: log_consumers exclusively, for milliseconds; no row is read. Back out: apply the previous routines, then drop the
-- tables and the column.
-- +goose Up
CREATE TABLE queen.stream_queries (
    id           uuid        PRIMARY KEY DEFAULT gen_random_uuid(),
    tenant_id    uuid        NOT NULL,
    name         text        COLLATE "C" NOT NULL,
    source_queue text        NOT NULL,
    sink_queue   text        NOT NULL,
    config_hash  text        NOT NULL,
    created_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    UNIQUE (tenant_id, name)
);

-- No foreign keys: rows are deleted by routines, which also credit their bytes to the tenant.
CREATE TABLE queen.stream_state (
    query_id      uuid        NOT NULL,
    partition_uid uuid        NOT NULL,
    tenant_id     uuid        NOT NULL,
    updated_at    timestamptz NOT NULL,
    window_end    float8,               -- the value's windowEnd
    bytes         integer     NOT NULL, -- of key and value as sent; counted as retained bytes
    key           bytea       NOT NULL, -- may hold any character
    value         bytea       NOT NULL, -- JSON as sent, encrypted if the source queue is
    PRIMARY KEY (query_id, partition_uid, key)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05);

-- The key is included so that a lookup of one row is exact with either index.
CREATE INDEX stream_state_partition ON queen.stream_state (partition_uid, query_id, key);

-- A claim is a lease on an empty batch. The old constraint implies the new one, so existing rows need no check.
ALTER TABLE queen.log_consumers
    DROP CONSTRAINT log_consumers_check,
    ADD CONSTRAINT log_consumers_check CHECK (batch_end >= committed) NOT VALID,
    ADD COLUMN cycle_digest bigint; -- of the last cycle that kept its lease, to recognize a retry
