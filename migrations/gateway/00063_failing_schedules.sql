-- An index of the schedules whose last tick was not pushed. Why: the check for findings would read all schedules every 15 seconds.
-- Locks: SHARE on schedules while the index is built. Back out: nothing; older gateways work with it.
-- +goose Up
CREATE INDEX IF NOT EXISTS schedules_failing ON queengate.schedules (cluster_id, name) WHERE last_result ->> 'status' <> 'pushed';
