-- Scheduled deletions that are yet to be postponed. Why: postponing all at once held lock_changes() for too long.
-- Locks: none on existing tables. Back out: nothing; older gateways use the table through the routines.
-- +goose Up
CREATE TABLE queengate.pending_postponements (
    id        uuid NOT NULL, -- of a tenant or a cluster
    delete_at timestamptz NOT NULL,
    PRIMARY KEY (delete_at, id)
);
REVOKE ALL ON queengate.pending_postponements FROM PUBLIC;
