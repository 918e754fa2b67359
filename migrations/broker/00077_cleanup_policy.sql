-- The cleanup.policy of a Kafka topic; NULL means delete. With compact, a topic keeps every record (docs/guides/kafka.md).
-- Locks: ACCESS EXCLUSIVE on queues while its rows are checked; no row is rewritten.
-- Back out: drop the column.
-- +goose Up
-- The second check also stops imports, and brokers of earlier releases, from giving such a topic a retention.
ALTER TABLE queen.queues
    ADD COLUMN cleanup_policy text CHECK (cleanup_policy IN ('compact', 'compact,delete')),
    ADD CONSTRAINT queues_compact_keeps_all CHECK (cleanup_policy <> 'compact'
        OR max_wait_time_seconds = 0 AND NOT (retention_enabled AND greatest(retention_seconds, completed_retention_seconds) > 0));
