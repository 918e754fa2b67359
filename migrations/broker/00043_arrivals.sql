-- Records when a tenant's data arrived in the cell, so that `queengate reconcile` can tell which of two copies is newer.
-- Locks: ACCESS EXCLUSIVE on queen.fences, which has one row per moved tenant. Back out: drop the column.
-- +goose Up

-- The attempt of the move, import or repair that made the cell serve the tenant; 0 if the tenant was created here.
ALTER TABLE queen.fences ADD COLUMN arrived bigint NOT NULL DEFAULT 0;

-- Earlier arrivals were not recorded, so they get the latest attempt that they can have had.
UPDATE queen.fences SET arrived = attempt - (state <> 'active')::integer
 WHERE block IS NOT NULL AND state IN ('active', 'copying', 'paused', 'frozen');
