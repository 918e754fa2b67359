-- What gateways have found out about an epoch of this database: docs/adr/0063-epochs.md.
-- Locks: epochs briefly, without a rewrite. Back out: nothing; older gateways ignore the columns.
-- +goose Up
ALTER TABLE queengate.epochs
    ADD COLUMN lost_until   timestamptz, -- the time of a heartbeat that is known to be lost
    ADD COLUMN postponement text CHECK (postponement IN ('pending', 'done')); -- of scheduled deletions; NULL: not needed
