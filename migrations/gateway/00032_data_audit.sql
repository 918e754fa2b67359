-- Audit entries of destructive queue operations. Why a table of their own: a tenant can cause any number of them, so they
-- must be deletable, and operations is append only. Locks: SHARE ROW EXCLUSIVE on clusters for milliseconds.
-- Back out: drop the table. Gateways of the previous release do not use it.
-- +goose Up
CREATE TABLE queengate.data_operations (
    id         uuid PRIMARY KEY, -- chosen by the gateway, so that a retry adds nothing
    at         timestamptz NOT NULL,
    tenant_id  uuid NOT NULL REFERENCES queengate.tenants ON DELETE CASCADE,
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    actor      text NOT NULL,
    actor_id   text,
    actor_name text, -- of a key or token; a user's address is looked up
    action     text NOT NULL,
    target     text,
    meta       jsonb NOT NULL
);
CREATE INDEX data_operations_cluster ON queengate.data_operations (cluster_id, at, id);
CREATE INDEX data_operations_tenant ON queengate.data_operations (tenant_id, at, id);
CREATE INDEX data_operations_at ON queengate.data_operations (at, id);
REVOKE ALL ON queengate.data_operations FROM PUBLIC;
