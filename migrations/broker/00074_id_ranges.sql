-- The ranges of keys that a row's transaction ids have, or NULL if they are unknown: docs/design/deduplication.md.
-- Locks: briefly ACCESS EXCLUSIVE on log_txns, which is not rewritten. Back out: nothing; older brokers ignore the column.
-- +goose Up
ALTER TABLE queen.log_txns ADD COLUMN id_ranges bytea;
