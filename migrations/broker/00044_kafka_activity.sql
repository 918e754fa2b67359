-- When a Kafka group last polled and committed. Such a group has no registration, which holds these times for other groups.
-- Locks: ACCESS EXCLUSIVE on unregistered_groups for milliseconds; no row is rewritten.
-- Back out: drop the columns.
-- +goose Up
ALTER TABLE queen.unregistered_groups
    ADD COLUMN last_poll_at timestamptz, -- the last heartbeat or commit; written in the background, up to about a minute late
    ADD COLUMN last_ack_at  timestamptz; -- likewise; the last commit that advanced a cursor
