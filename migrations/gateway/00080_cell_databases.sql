-- The id of each cell's database. Why: a broker with another database would take a share of the cell's clusters and hide their messages.
-- Locks: ACCESS EXCLUSIVE on cells, briefly. Back out: nothing; older gateways ignore the column.
-- +goose Up
ALTER TABLE queengate.cells ADD COLUMN database_id text CHECK (database_id ~ '^[0-9]{8}-[0-9]{6}-[0-9]{6}$'); -- NULL until the first contact
