-- The last 24 hours of refused requests and of per-second demand. Gateways delete older rows.
-- Why: refusal lookup and plan preview. Locks: SHARE ROW EXCLUSIVE on clusters for milliseconds.
-- Back out: drop both tables. Gateways of the previous release do not use them.
-- +goose Up

CREATE TABLE queengate.refusals (
    request_id uuid PRIMARY KEY,
    cluster_id uuid REFERENCES queengate.clusters ON DELETE CASCADE, -- NULL: the credential named no cluster
    at         timestamptz NOT NULL,
    detail     json NOT NULL -- jsonb cannot hold U+0000, which an error may quote
);
CREATE INDEX refusals_cluster ON queengate.refusals (cluster_id);
CREATE INDEX refusals_at ON queengate.refusals (at);

-- The rows of a cluster's hour add up. Each gateway inserts its own, and compaction replaces them with their sum.
-- Package internal/demand defines the encodings.
CREATE TABLE queengate.demand (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    hour       bigint NOT NULL, -- since the Unix epoch
    id         bigint GENERATED ALWAYS AS IDENTITY,
    req        bytea,
    msgs       bytea,
    delivery   bytea,
    kv_reads   bytea,
    kv_writes  bytea,
    parked     bytea,
    sizes      bytea,
    PRIMARY KEY (cluster_id, hour, id)
);
-- Decompression would take longer than the replay.
ALTER TABLE queengate.demand
    ALTER req SET STORAGE EXTERNAL, ALTER msgs SET STORAGE EXTERNAL, ALTER delivery SET STORAGE EXTERNAL,
    ALTER kv_reads SET STORAGE EXTERNAL, ALTER kv_writes SET STORAGE EXTERNAL, ALTER parked SET STORAGE EXTERNAL;

REVOKE ALL ON queengate.refusals, queengate.demand FROM PUBLIC;
