-- The current findings and backlogs of all clusters, their counts of refusals, and the failure of a webhook.
-- Why: any gateway reports them without asking a broker, also after a restart.
-- Locks: ACCESS EXCLUSIVE on webhooks and SHARE ROW EXCLUSIVE on clusters, for milliseconds.
-- Back out: nothing. The previous release ignores the tables and the columns.
-- +goose Up

-- What the monitor's last reading of each source found. Unlike findings, it covers all clusters and has no history.
CREATE TABLE queengate.current_findings (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    source     text NOT NULL, -- as in findings
    findings   jsonb NOT NULL, -- an array of findings.Ranked, never empty
    PRIMARY KEY (cluster_id, source)
);

CREATE TABLE queengate.backlogs (
    cluster_id     uuid PRIMARY KEY REFERENCES queengate.clusters ON DELETE CASCADE,
    measured_at    timestamptz NOT NULL,
    retained_bytes bigint, -- NULL until it has been measured
    backlog        jsonb NOT NULL -- a findings.Backlog
);

CREATE TABLE queengate.refusal_counts (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    limit_name text NOT NULL,
    shadowed   boolean NOT NULL, -- the requests passed in shadow mode
    requests   bigint NOT NULL,
    last_at    timestamptz NOT NULL,
    PRIMARY KEY (cluster_id, limit_name, shadowed)
);

REVOKE ALL ON queengate.current_findings, queengate.backlogs, queengate.refusal_counts FROM PUBLIC;

ALTER TABLE queengate.webhooks
    ADD COLUMN failing_since timestamptz, -- NULL unless the last attempt failed
    ADD COLUMN last_error text; -- of that attempt
