-- Calls queen.schedule_trim only if it has a row to add. Why: it also ran, in vain, for each partition that retention emptied.
-- Locks: SHARE ROW EXCLUSIVE on log_partitions for an instant. Back out: nothing; the schedule gets the same rows.
-- +goose Up
CREATE OR REPLACE TRIGGER schedule_trim_update AFTER UPDATE OF oldest_live_at, oldest_txn_at ON queen.log_partitions
    FOR EACH ROW WHEN (NEW.oldest_live_at < coalesce(OLD.oldest_live_at, 'infinity') OR NEW.oldest_txn_at < coalesce(OLD.oldest_txn_at, 'infinity'))
    EXECUTE FUNCTION queen.schedule_trim();
