-- Owners and declarations of ephemeral queues. Their messages are never stored.
-- Locks: none, the tables are new. Back out: apply the previous routines, then drop the tables.
-- +goose Up

-- The lease of the broker that holds a tenant's ephemeral queues.
CREATE TABLE queen.ephemeral_owners (
    tenant_id  uuid        PRIMARY KEY,
    term       uuid        NOT NULL DEFAULT gen_random_uuid(), -- changes with the owner
    epoch      text        NOT NULL, -- identifies one run of a broker
    hostname   text        NOT NULL,
    addr       text        NOT NULL, -- host:port for other brokers; '' if it has none
    expires_at timestamptz NOT NULL
) WITH (fillfactor = 50);

CREATE TABLE queen.ephemeral_queues (
    tenant_id uuid             NOT NULL,
    name      text COLLATE "C" NOT NULL,
    options   jsonb            NOT NULL,
    PRIMARY KEY (tenant_id, name)
);
