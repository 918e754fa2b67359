-- Operator keys, stored responses for Idempotency-Key, cell capacity and indexes for the audit log.
-- Locks: ACCESS EXCLUSIVE on cells for milliseconds; control writes wait while operations is indexed.
-- Back out: drop the two tables, the column and the indexes.
-- +goose Up

CREATE TABLE queengate.operator_keys (
    id         uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    name       queengate.label NOT NULL,
    public_id  text NOT NULL UNIQUE CHECK (public_id ~ '^[0-9A-Za-z]{8}$'),
    hash       bytea NOT NULL UNIQUE CHECK (octet_length(hash) = 32), -- SHA-256 of the key
    scopes     text[] NOT NULL
        CHECK (cardinality(scopes) > 0 AND scopes <@ ARRAY['plans', 'tenants', 'clusters', 'cells', 'users', 'audit', 'usage']),
    expires_at timestamptz,
    revoked_at timestamptz,
    created_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE queengate.idempotent_responses (
    actor_id   uuid NOT NULL, -- a user or an operator key
    key_hash   bytea NOT NULL,
    tenant_id  uuid REFERENCES queengate.tenants ON DELETE CASCADE,
    response   bytea NOT NULL, -- encrypted by the gateway
    expires_at timestamptz NOT NULL,
    PRIMARY KEY (actor_id, key_hash)
);
CREATE INDEX idempotent_responses_expiry ON queengate.idempotent_responses (expires_at);
CREATE INDEX idempotent_responses_tenant ON queengate.idempotent_responses (tenant_id);

ALTER TABLE queengate.cells
    ADD COLUMN capacity_msgs_per_sec double precision NOT NULL DEFAULT 10000 CHECK (capacity_msgs_per_sec BETWEEN 1 AND 1e9);

CREATE INDEX operations_cluster ON queengate.operations (cluster_id, at, id);
CREATE INDEX operations_action ON queengate.operations (action, at, id);
CREATE INDEX operations_actor ON queengate.operations (actor_id, at, id);
REVOKE ALL ON queengate.operator_keys, queengate.idempotent_responses FROM PUBLIC;
