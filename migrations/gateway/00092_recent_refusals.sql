-- Findings count the refusals of the last five minutes, but the table refusals has only a sample of a flood.
-- Locks: refusal_counts, briefly. Back out: nothing; gateways of 0.11.0 do not read the column.
-- +goose Up

-- The requests of the latest minutes, by the minute's number since 1970.
ALTER TABLE queengate.refusal_counts ADD COLUMN by_minute jsonb NOT NULL DEFAULT '{}';
