-- Who may read the statements of a tenant without clusters. Locks: SHARE ROW EXCLUSIVE on tenants and users, for milliseconds.
-- Back out: nothing; the previous release ignores the table.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

-- The admins of the cluster that a tenant lost last. Roles end with their cluster, but its final statement comes later.
CREATE TABLE queengate.former_admins (
    user_id   uuid PRIMARY KEY REFERENCES queengate.users ON DELETE CASCADE,
    tenant_id uuid NOT NULL REFERENCES queengate.tenants ON DELETE CASCADE
);
CREATE INDEX former_admins_tenant ON queengate.former_admins (tenant_id);
REVOKE ALL ON queengate.former_admins FROM PUBLIC;
