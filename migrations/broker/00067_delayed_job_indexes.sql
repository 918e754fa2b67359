-- Indexes by which delayed jobs are listed, and by which a refused worker learns of a cancel.
-- Locks: SHARE on one table at a time while its index is built, which delays timers or cancels. An operator can build
-- timers_by_queue beforehand with CONCURRENTLY. Back out: nothing; older brokers work with these indexes.
-- +goose NO TRANSACTION
-- +goose Up
-- Every row meets the predicate. It keeps a lookup by key, planned while the table was empty, from scanning a queue's timers here.
CREATE INDEX IF NOT EXISTS timers_by_queue ON queen.timers (tenant_id, queue, deliver_at) WHERE raw_bytes >= 0;
CREATE INDEX IF NOT EXISTS cancelled_jobs_lease ON queen.cancelled_jobs (lease) WHERE lease IS NOT NULL;
