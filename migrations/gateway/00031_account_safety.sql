-- Encrypted TOTP secrets, a fuller record of who may know a password, and an email check that ignores the locale.
-- Locks: users, login_links and running_gateways briefly, without a rewrite.
-- Back out: call disable_totp for the users who have totp_encrypted, then drop the new columns.
-- +goose Up
ALTER TABLE queengate.users
    -- Base64 of the secret, encrypted with the storage key. At most one of this and totp_secret is set.
    ADD COLUMN totp_encrypted text,
    ADD COLUMN totp_removed_at timestamptz, -- when single sign-on turned TOTP off
    -- Others who may know the password: they could log in as password_exposed_to, which may now be an operator key too.
    ADD COLUMN password_also_exposed_to uuid[] NOT NULL DEFAULT '{}';

-- The newest data format that the gateway reads, as the number of the migration that introduced it.
ALTER TABLE queengate.running_gateways ADD COLUMN data_format integer NOT NULL DEFAULT 0;

ALTER DOMAIN queengate.email DROP CONSTRAINT email_check;
ALTER DOMAIN queengate.email ADD CONSTRAINT email_check
    CHECK (VALUE = lower(VALUE COLLATE "C") AND length(VALUE) <= 254 AND VALUE COLLATE "C" ~ '^[^@[:space:][:cntrl:]]+@[^@[:space:][:cntrl:]]+$');
