-- When a broker last reached the database: docs/adr/0055-leases-outlast-outages.md.
-- Locks: none on existing tables.
-- Back out: run the previous brokers, then drop the table.
-- +goose Up
CREATE TABLE queen.heartbeat (
    only_row     boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    written_at   timestamptz NOT NULL,
    disk_full_at timestamptz -- the last heartbeat of a broker that found the disk full
);
