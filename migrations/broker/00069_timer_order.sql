-- Indexes by which a queue's timers are fired and listed in order, and by which a timer is found by its transaction id.
-- Locks: SHARE on timers while an index is built, which delays scheduling and firing, then briefly ACCESS EXCLUSIVE. An operator can
-- build both indexes beforehand with CONCURRENTLY. Back out: nothing; older brokers and routines work with these indexes.
-- +goose NO TRANSACTION
-- +goose Up
-- Every valid row meets the predicate. It keeps a lookup by key, planned while the table was empty, from scanning a queue's timers here.
CREATE INDEX IF NOT EXISTS timers_in_order ON queen.timers (tenant_id, queue, deliver_at, updated_at) WHERE raw_bytes >= 0;
-- An id can be too long for an index entry. Delayed pushes need no entry, because their key follows from their id.
CREATE INDEX IF NOT EXISTS timers_by_txn ON queen.timers (hashtextextended(txn, partition_id), deliver_at, updated_at)
    WHERE (octet_length(timer_key) = 37 AND rtrim(timer_key, '0123456789abcdef') = 'push:') IS FALSE;
DROP INDEX IF EXISTS queen.timers_by_queue;
