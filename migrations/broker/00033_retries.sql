-- Delivery attempts per message, delayed retries and a limit on expired leases: docs/adr/0024-attempts-per-message.md.
-- attempt_count is no longer maintained and can be dropped in the next release.
-- Locks: ACCESS EXCLUSIVE on queues and log_consumers until the commit, which takes one read of log_consumers. Only
-- cursors with a delivery in progress are rewritten. Back out: apply the previous routines, then drop the columns.
-- +goose Up
ALTER TABLE queen.queues
    ADD COLUMN retry_backoff_ms     integer NOT NULL DEFAULT 0, -- 0: a failed message is redelivered at once
    ADD COLUMN retry_backoff_max_ms integer NOT NULL DEFAULT 0, -- 0: one day
    ADD COLUMN max_deliveries       integer NOT NULL DEFAULT 0; -- 0: no limit

ALTER TABLE queen.log_consumers
    ADD COLUMN delivered_to       bigint,                         -- end of the latest lease; kept when the lease ends
    ADD COLUMN earlier_deliveries bigint[],                       -- the leases before it: see queen.past_deliveries
    ADD COLUMN lease_alone        boolean NOT NULL DEFAULT false, -- the latest pop returned one message in total
    ADD COLUMN retry_offset       bigint,                         -- the message whose failures batch_retry_count counts
    ADD COLUMN retry_at           timestamptz;                    -- nothing is delivered before this time

UPDATE queen.log_consumers
   SET delivered_to = coalesce(batch_end, attempt_offset),
       earlier_deliveries = CASE WHEN attempt_count > 1 THEN ARRAY[coalesce(batch_end, attempt_offset), attempt_count - 1, 0] END
 WHERE attempt_count > 0;
