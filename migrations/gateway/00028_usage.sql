-- Usage by cluster, key, operation and period. queengate.prune_usage deletes old rows.
-- Why: billing. Locks: SHARE ROW EXCLUSIVE on clusters and ACCESS EXCLUSIVE on usage_months, for milliseconds.
-- Back out: drop both tables and the column. Gateways of the previous release do not use them.
-- +goose Up

CREATE TABLE queengate.usage (
    cluster_id           uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    period               text NOT NULL CHECK (period IN ('minute', 'hour', 'day', 'month')),
    -- UTC for minutes and hours. Days and months are in the tenant's time, so they keep their date if its zone changes.
    start                timestamp NOT NULL,
    key_id               uuid NOT NULL, -- the nil UUID for tokens and storage
    op                   text NOT NULL,
    -- Hours only. A row with an id has been exported and never changes; later usage of that hour starts a new row.
    export_id            bigint NOT NULL DEFAULT 0,
    requests             bigint NOT NULL,
    refusals             bigint NOT NULL,
    messages_stored      bigint NOT NULL,
    messages_unconfirmed bigint NOT NULL,
    messages_delivered   bigint NOT NULL,
    quota_messages       bigint NOT NULL,
    bytes_in             bigint NOT NULL,
    bytes_out            bigint NOT NULL,
    retained_bytes       bigint NOT NULL, -- the highest sample
    PRIMARY KEY (cluster_id, period, start, key_id, op, export_id)
) WITH (fillfactor = 80);
CREATE INDEX usage_start ON queengate.usage (period, start);
CREATE INDEX usage_export ON queengate.usage (export_id, start) WHERE period = 'hour';
CREATE SEQUENCE queengate.usage_export_id OWNED BY queengate.usage.export_id;

-- The last journal batch applied for each run of a gateway.
CREATE TABLE queengate.usage_batches (
    gateway  text PRIMARY KEY,
    sequence bigint NOT NULL,
    at       timestamptz NOT NULL DEFAULT now()
);

-- The sum of the gateway's journal batches. Column messages is the same count, which the gateway may have saved earlier.
ALTER TABLE queengate.usage_months ADD COLUMN journaled bigint NOT NULL DEFAULT 0;

REVOKE ALL ON queengate.usage, queengate.usage_batches FROM PUBLIC;
