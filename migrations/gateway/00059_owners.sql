-- Owners of tenants, deletions that can be undone, and the reason for a status (docs/guides/organization.md).
-- Locks: ACCESS EXCLUSIVE on tenants and clusters, SHARE ROW EXCLUSIVE on users, for milliseconds.
-- Back out: cancel scheduled deletions first. The previous release ignores the table and the columns.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

-- The reference carries the tenant, so an owner from another tenant cannot be stored.
CREATE TABLE queengate.tenant_owners (
    tenant_id  uuid NOT NULL,
    user_id    uuid PRIMARY KEY,
    created_at timestamptz NOT NULL DEFAULT now(),
    FOREIGN KEY (tenant_id, user_id) REFERENCES queengate.users (tenant_id, id) ON DELETE CASCADE
);
CREATE INDEX tenant_owners_tenant ON queengate.tenant_owners (tenant_id);
REVOKE ALL ON queengate.tenant_owners FROM PUBLIC;

-- delete_at is when a deletion that an owner asked for begins. It is apart from status, so that undoing it cannot lift a
-- suspension, and lifting a suspension cannot undo it.
ALTER TABLE queengate.tenants
    ADD COLUMN status_reason text CHECK (length(status_reason) BETWEEN 1 AND 500 AND status_reason !~ '[[:cntrl:]]'),
    ADD COLUMN delete_at timestamptz,
    ADD COLUMN max_clusters integer CHECK (max_clusters >= 0), -- NULL: the setting login.max_clusters
    ADD COLUMN first_admin_owns boolean NOT NULL DEFAULT false;
-- Only tenants that are created from now on get an owner without the operator naming one.
ALTER TABLE queengate.tenants ALTER COLUMN first_admin_owns SET DEFAULT true;

ALTER TABLE queengate.clusters
    ADD COLUMN status_reason text CHECK (length(status_reason) BETWEEN 1 AND 500 AND status_reason !~ '[[:cntrl:]]'),
    ADD COLUMN delete_at timestamptz;

CREATE INDEX tenants_delete_at ON queengate.tenants (delete_at) WHERE delete_at IS NOT NULL;
CREATE INDEX clusters_delete_at ON queengate.clusters (delete_at) WHERE delete_at IS NOT NULL;
