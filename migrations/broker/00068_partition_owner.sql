-- A claim checks a partition's queue without reading the queue's row: routines/02_owners.sql.
-- Locks: ACCESS EXCLUSIVE on log_partitions for milliseconds; no row is rewritten.
-- Back out: apply the previous routines, then drop the column.
-- +goose Up
-- A copy of queues.uid. It is NULL for a partition that is older than this column, or was moved or imported, until its next push.
ALTER TABLE queen.log_partitions ADD COLUMN queue_uid uuid;
