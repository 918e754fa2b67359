-- Timers: messages that enter a partition at a later time (docs/adr/0017-timers-and-headers.md).
-- Locks: none, the tables are new. Back out: cancel all timers, apply the previous routines, then drop the tables.
-- +goose Up
CREATE TABLE queen.timers (
    tenant_id    uuid        NOT NULL,
    message_id   uuid        NOT NULL, -- new with every schedule, so it also identifies the version of the row
    partition_id bigint      NOT NULL, -- queen.delete_partitions deletes a partition's timers
    deliver_at   timestamptz NOT NULL,
    created_at   timestamptz NOT NULL,
    updated_at   timestamptz NOT NULL,
    raw_bytes    integer     NOT NULL, -- of payload before encryption; part of the tenant's retained bytes
    shard        integer     NOT NULL, -- a hash of the tenant; shards with due timers share each batch equally
    queue        text        COLLATE "C" NOT NULL,
    timer_key    text        COLLATE "C" NOT NULL,
    txn          text        NOT NULL,
    producer_sub text        NOT NULL,
    payload      bytea       NOT NULL, -- as in a frame: with headers, and encrypted if the queue is
    PRIMARY KEY (tenant_id, queue, timer_key)
) WITH (
    -- Fired timers leave dead entries at the start of timers_due, where every poll begins.
    vacuum_truncate = off,
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 5000
);

CREATE INDEX timers_due ON queen.timers (shard, deliver_at);
CREATE INDEX timers_partition ON queen.timers (partition_id);

-- A tenant's number of pending timers is the sum of its two rows. Firing has its own row, so it never waits for a request.
CREATE TABLE queen.timer_counts (
    tenant_id uuid    NOT NULL,
    firing    boolean NOT NULL,
    timers    bigint  NOT NULL,
    PRIMARY KEY (tenant_id, firing)
) WITH (fillfactor = 50, vacuum_truncate = off);
