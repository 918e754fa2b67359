-- The storage limit that a cluster has reached, until its usage has fallen to 90% of that limit.
-- Why: the block must outlast gateways and Redis, and findings must know of it.
-- Locks: ACCESS EXCLUSIVE on clusters, for milliseconds.
-- Back out: nothing. An older gateway ignores the column.
-- +goose Up

ALTER TABLE queengate.clusters ADD COLUMN storage_block_limit bigint;
