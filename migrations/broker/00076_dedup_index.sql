-- The deduplication index, which says where in log_txns a transaction id may be: docs/design/deduplication.md.
-- Why: without it, a push waited for a load or a search of its partition's whole window.
-- Locks: none on existing tables. Brokers fill the new ones in the background. Back out: nothing; older brokers ignore them.
--
-- Both tables are derived from log_txns, and may be truncated together at any time.
-- +goose Up

-- A run indexes the rows of log_txns from base_offset to end_offset. A partition's ready runs do not overlap.
CREATE TABLE queen.dedup_runs (
    partition_id bigint      NOT NULL,
    base_offset  bigint      NOT NULL,
    end_offset   bigint      NOT NULL, -- inclusive
    entries      bigint      NOT NULL, -- in its pages
    merged_to    bigint      NOT NULL, -- while merging: it has the entries up to this value from the ready runs within its offsets
    newest_at    timestamptz NOT NULL, -- created_at of its last row
    state        text        NOT NULL CHECK (state IN ('merging', 'ready', 'obsolete')),
    id_ranges    bytea       NOT NULL, -- the union of those of its rows
    PRIMARY KEY (partition_id, end_offset, base_offset)
) WITH (
    vacuum_truncate = off,
    autovacuum_vacuum_cost_delay = 0
);

-- A page has up to 500 consecutive entries of a run, in ascending order. broker/internal/dedup/index.go has their format.
CREATE TABLE queen.dedup_pages (
    partition_id bigint   NOT NULL,
    run_base     bigint   NOT NULL,
    run_end      bigint   NOT NULL,
    last_entry   bigint   NOT NULL,
    entries      bigint[] NOT NULL,
    PRIMARY KEY (partition_id, run_end, run_base, last_entry)
) WITH (
    vacuum_truncate = off,
    autovacuum_vacuum_scale_factor = 0.1,
    autovacuum_vacuum_cost_delay = 0
);

-- Two pages fill a block, where a lookup searches them without a copy.
ALTER TABLE queen.dedup_pages ALTER COLUMN entries SET STORAGE PLAIN;
