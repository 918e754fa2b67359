-- The key-value store.
-- Why: state that commits together with pushes and acks. Locks: none, everything is new.
-- Back out: apply the previous release's routines, then drop the tables and the sequence.
-- +goose Up

-- Keys and values are bytea: text and jsonb cannot hold U+0000, and jsonb rewrites numbers and key order.
CREATE TABLE queen.kv (
    tenant_id  uuid             NOT NULL,
    version    bigint           NOT NULL,
    created_at timestamptz      NOT NULL,
    updated_at timestamptz      NOT NULL,
    expires_at timestamptz,
    sweep_at   timestamptz, -- expires_at rounded down to the minute, so that most rewrites change no index
    size       integer          NOT NULL, -- bytes of namespace, key and value
    namespace  text COLLATE "C" NOT NULL,
    key        bytea            NOT NULL,
    value      bytea            NOT NULL,
    PRIMARY KEY (tenant_id, namespace, key)
) WITH (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.05);

CREATE INDEX kv_sweep ON queen.kv (tenant_id, sweep_at) WHERE sweep_at IS NOT NULL;

-- A tenant's usage is the sum of its slots, expired rows included.
CREATE TABLE queen.kv_usage (
    tenant_id uuid    NOT NULL,
    slot      integer NOT NULL,
    keys      bigint  NOT NULL,
    bytes     bigint  NOT NULL,
    PRIMARY KEY (tenant_id, slot)
) WITH (fillfactor = 50);

-- Versions are fencing tokens, so sessions must not cache them. JavaScript reads integers exactly up to the maximum.
CREATE SEQUENCE queen.kv_version CACHE 1 MAXVALUE 9007199254740991;
