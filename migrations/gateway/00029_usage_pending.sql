-- Usage that gateways have saved and queengate.roll_up_usage has not yet added to queengate.usage.
-- Why: updating four rows per key every few seconds is slow, and gets slower for as long as a backup holds a snapshot.
-- Locks: SHARE ROW EXCLUSIVE on clusters, for milliseconds. Back out: roll up, then drop the view and the table.
-- +goose Up

CREATE TABLE queengate.usage_pending (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    starts     timestamp[] NOT NULL, -- of the minute, hour, day and month
    key_id     uuid NOT NULL,
    op         text NOT NULL,
    n          bigint[] NOT NULL -- the counters, in the order of the columns of queengate.usage
) WITH (vacuum_truncate = off);
CREATE INDEX usage_pending_cluster ON queengate.usage_pending (cluster_id);

-- For reports, which must sum: a period may have several rows.
CREATE VIEW queengate.usage_all AS
SELECT * FROM queengate.usage
UNION ALL
SELECT cluster_id, p.period, starts[p.i], key_id, op, 0::bigint, n[1], n[2], n[3], n[4], n[5], n[6], n[7], n[8], n[9]
FROM queengate.usage_pending, (VALUES (1, 'minute'), (2, 'hour'), (3, 'day'), (4, 'month')) AS p (i, period);

REVOKE ALL ON queengate.usage_pending, queengate.usage_all FROM PUBLIC;
