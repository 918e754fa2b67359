-- The warnings that a cluster's requests have got, and the host and version of each running gateway.
-- Why: before and during an upgrade, an operator needs to see which clients it would break, and which servers are still old.
-- Locks: SHARE ROW EXCLUSIVE on clusters and ACCESS EXCLUSIVE on running_gateways, for milliseconds.
-- Back out: nothing. An older gateway ignores the table and the columns.
-- +goose Up

CREATE TABLE queengate.request_warnings (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    sender     text NOT NULL, -- the API key, or the issuer of the token, as the start of a sentence
    user_agent text NOT NULL,
    route      text NOT NULL,
    warning    text NOT NULL,
    last_at    timestamptz NOT NULL,
    PRIMARY KEY (cluster_id, sender, user_agent, route, warning)
);
REVOKE ALL ON queengate.request_warnings FROM PUBLIC;

ALTER TABLE queengate.running_gateways ADD COLUMN host text, ADD COLUMN version text;
