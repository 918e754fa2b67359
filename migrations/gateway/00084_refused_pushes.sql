-- The pushes that a rate refused, per second.
-- Why: forecasts must add the deliveries that those pushes would have caused.
-- Locks: ACCESS EXCLUSIVE on demand, for milliseconds.
-- Back out: nothing. An older gateway ignores the column, and drops its values when it compacts an hour.
-- +goose Up

ALTER TABLE queengate.demand ADD COLUMN refused_pushes bytea;
