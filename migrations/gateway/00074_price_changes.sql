-- Price changes that reach the plan history in batches (docs/adr/0033-statements.md), cluster counts, and the sizes of cells.
-- Why: a new price and a new cluster did work for every cluster under lock_changes(), and placement ignored full disks.
-- Locks: SHARE ROW EXCLUSIVE on cells and ACCESS EXCLUSIVE on plan_history, for milliseconds.
-- Back out: nothing; older gateways use these tables through the routines.
-- +goose Up

CREATE TABLE queengate.price_changes (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    plan            queengate.plan_code NOT NULL,
    price           queengate.price,
    since           timestamptz NOT NULL,
    last_history_id bigint NOT NULL, -- the plan's open rows of plan_history up to this one still lack the change
    actor           text NOT NULL,
    actor_id        text,
    applied_at      timestamptz      -- when no such row was left
);

-- How many clusters of a cell have the same plan, and the same overrides of the limits that count towards its capacity.
CREATE TABLE queengate.cluster_counts (
    cell      queengate.slug NOT NULL,
    plan_code queengate.plan_code NOT NULL,
    overrides jsonb NOT NULL,
    clusters  bigint NOT NULL,
    PRIMARY KEY (cell, plan_code, overrides)
);

-- The last measured size of a cell's database. It is not a column of cells, whose changes every gateway reloads.
CREATE TABLE queengate.cell_sizes (
    cell  queengate.slug PRIMARY KEY REFERENCES queengate.cells ON DELETE CASCADE,
    bytes bigint NOT NULL
);

ALTER TABLE queengate.plan_history ADD COLUMN price_change bigint; -- the id in price_changes that began the row, if any

REVOKE ALL ON queengate.price_changes, queengate.cluster_counts, queengate.cell_sizes FROM PUBLIC;
