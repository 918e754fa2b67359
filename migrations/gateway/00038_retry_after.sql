-- Waits that certificate authorities and webhook receivers ask for. Why: they must hold across gateways and restarts.
-- Locks: ACCESS EXCLUSIVE on webhooks for milliseconds. Back out: drop the table and the column.
-- +goose Up

-- Kept apart from queengate.certificates, so that removing a domain and adding it again does not reset its limits.
CREATE TABLE queengate.acme_limits (
    ca          text NOT NULL, -- directory URL
    name        text NOT NULL, -- empty: the whole account
    retry_at    timestamptz NOT NULL DEFAULT 'epoch', -- from the CA's Retry-After
    validations timestamptz[] NOT NULL DEFAULT '{}', -- recent ones that failed or are running, wildcard included
    PRIMARY KEY (ca, name)
);
REVOKE ALL ON queengate.acme_limits FROM PUBLIC;

-- No request is sent before this time, because the receiver is overloaded.
ALTER TABLE queengate.webhooks ADD COLUMN paused_until timestamptz NOT NULL DEFAULT 'epoch';
