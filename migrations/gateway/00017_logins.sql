-- Dashboard logins. Locks: users and token_cutoffs briefly, without a rewrite. Back out: delete the users without a
-- tenant, then drop the view, the tables and the new columns.
-- +goose Up
ALTER TABLE queengate.users
    ALTER COLUMN tenant_id DROP NOT NULL, -- an operator need not belong to a tenant
    ADD COLUMN last_login_at timestamptz,
    -- The tenant admin who was shown the link that set the password, and so may have chosen it. Outlives that admin.
    ADD COLUMN password_exposed_to uuid,
    ADD COLUMN totp_secret text,
    ADD COLUMN totp_enabled boolean NOT NULL DEFAULT false,
    ADD COLUMN totp_step bigint NOT NULL DEFAULT 0; -- time step of the last accepted code

ALTER TABLE queengate.token_cutoffs
    ALTER COLUMN tenant_id DROP NOT NULL,
    ADD CHECK (tenant_id IS NOT NULL OR subject IS NOT NULL AND issuer_id IS NULL AND cluster_id IS NULL);
CREATE INDEX token_cutoffs_subject ON queengate.token_cutoffs (subject);

-- Tokens have 256 random bits and are stored as SHA-256 hashes.
CREATE TABLE queengate.sessions (
    id         uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    token_hash bytea NOT NULL UNIQUE,
    user_id    uuid NOT NULL REFERENCES queengate.users ON DELETE CASCADE,
    method     text NOT NULL CHECK (method IN ('password', 'sso', 'pending')), -- pending: passed SSO, but not yet TOTP
    address    text NOT NULL,
    user_agent text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at timestamptz NOT NULL
);
CREATE INDEX sessions_user ON queengate.sessions (user_id, created_at);

-- Revoking the tokens of a user or a tenant ends their sessions too.
CREATE VIEW queengate.live_sessions AS
    SELECT s.* FROM queengate.sessions s JOIN queengate.users u ON u.id = s.user_id
    WHERE s.expires_at > now()
        AND NOT EXISTS (SELECT FROM queengate.revoked_tokens r WHERE r.jti = s.id::text)
        AND NOT EXISTS (SELECT FROM queengate.token_cutoffs t
            WHERE t.issuer_id IS NULL AND t.cluster_id IS NULL AND t.not_before > s.created_at
                AND (t.subject = u.id::text OR t.subject IS NULL AND t.tenant_id = u.tenant_id));

-- An invitation names a cluster and a role; a password reset names a user. A reset that the user requested has no issuer.
CREATE TABLE queengate.login_links (
    id            uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    token_hash    bytea NOT NULL UNIQUE,
    email         queengate.email NOT NULL,
    cluster_id    uuid REFERENCES queengate.clusters ON DELETE CASCADE,
    role          text CHECK (role IN ('admin', 'producer', 'consumer', 'viewer')),
    user_id       uuid REFERENCES queengate.users ON DELETE CASCADE,
    issued_by     uuid REFERENCES queengate.users ON DELETE CASCADE,
    issued_by_key uuid, -- an operator key
    mailed        boolean NOT NULL DEFAULT false,
    created_at    timestamptz NOT NULL DEFAULT now(),
    expires_at    timestamptz NOT NULL,
    CHECK ((cluster_id IS NULL) = (role IS NULL) AND (cluster_id IS NULL) <> (user_id IS NULL)),
    UNIQUE (cluster_id, email)
);
CREATE INDEX login_links_user ON queengate.login_links (user_id);
CREATE INDEX login_links_issuer ON queengate.login_links (issued_by);

-- Recent failures per email address and per client address, both hashed.
CREATE TABLE queengate.login_attempts (
    key           bytea PRIMARY KEY,
    failures      integer NOT NULL DEFAULT 0,
    blocked_until timestamptz,
    expires_at    timestamptz NOT NULL
);

-- Public keys with which running gateways sign the dashboard's bearer tokens.
CREATE TABLE queengate.session_keys (
    public_key bytea PRIMARY KEY CHECK (octet_length(public_key) = 32),
    expires_at timestamptz NOT NULL
);
