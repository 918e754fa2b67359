-- Consumer groups that are paused on a queue: routines/pause.sql.
-- Locks: SHARE ROW EXCLUSIVE on queues for milliseconds.
-- Back out: apply the previous routines, which resumes every group, then drop the table.
-- +goose Up

-- Every claim looks here. A column of group_registrations would cost more: those rows are rewritten while a group polls, they
-- are keyed by the queue's name, and the default group has none.
CREATE TABLE queen.paused_groups (
    tenant_id      uuid        NOT NULL,
    queue_id       bigint      NOT NULL REFERENCES queen.queues (id) ON DELETE CASCADE,
    consumer_group text COLLATE "C" NOT NULL,
    created_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (queue_id, consumer_group)
);
