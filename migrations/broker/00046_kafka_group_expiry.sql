-- Gives the existing Kafka groups a time of last use, so that abandoned ones can expire seven days after this upgrade.
-- Locks: the updated rows of unregistered_groups, one per group and topic. Back out: nothing to undo.
-- +goose Up
UPDATE queen.unregistered_groups u SET last_poll_at = now()
  FROM queen.queues q
 WHERE q.id = u.queue_id AND q.kafka_partitions IS NOT NULL AND u.last_poll_at IS NULL;
