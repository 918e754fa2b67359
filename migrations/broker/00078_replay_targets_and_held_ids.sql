-- Replays for one group, ids that outlast the deduplication window, and turns between retries and new jobs.
-- Locks: ACCESS EXCLUSIVE on timers, log_partitions and log_consumers for milliseconds; no row is rewritten.
-- Back out: apply the previous routines, then drop the tables and the columns. Every group then gets the replays that it has not passed.
-- +goose Up
ALTER TABLE queen.timers ADD COLUMN holds_id boolean NOT NULL DEFAULT false; -- pushed with dedupUntil: firing adds it to held_ids
ALTER TABLE queen.log_partitions ADD COLUMN last_replay bigint; -- its highest offset in replay_targets; NULL: it has never had one
ALTER TABLE queen.log_consumers ADD COLUMN retried_last boolean; -- on an unordered queue: the latest claim took a retry

-- Consecutive copies of dead letters that only one group gets. A partition's ranges do not overlap.
CREATE TABLE queen.replay_targets (
    tenant_id      uuid   NOT NULL,
    partition_uid  uuid   NOT NULL, -- for the key by which a move copies the row, because it renumbers partition_id
    partition_id   bigint NOT NULL,
    first_offset   bigint NOT NULL,
    last_offset    bigint NOT NULL,
    consumer_group text COLLATE "C" NOT NULL,
    PRIMARY KEY (partition_id, first_offset),
    CHECK (first_offset <= last_offset)
);
CREATE INDEX replay_targets_tenant ON queen.replay_targets (tenant_id, partition_uid, first_offset);

-- Jobs that were pushed with dedupUntil. A row only says where to look: the job's state decides whether it still holds its id.
CREATE TABLE queen.held_ids (
    tenant_id     uuid   NOT NULL,
    partition_uid uuid   NOT NULL, -- as in replay_targets
    partition_id  bigint NOT NULL,
    offset_       bigint NOT NULL,
    hash          bytea  NOT NULL,
    PRIMARY KEY (tenant_id, partition_uid, offset_),
    CHECK (octet_length(hash) = 16)
);
CREATE INDEX held_ids_hash ON queen.held_ids (partition_id, hash, offset_);
