-- The scope "webhooks", with which an API key manages its cluster's webhooks. Earlier releases ignore it, and neither restricted keys
-- nor issuer rules can have it.
-- Locks: ACCESS EXCLUSIVE on api_keys, which is read once, for milliseconds. Back out: revoke the keys that have the scope.
-- +goose Up
ALTER TABLE queengate.api_keys
    DROP CONSTRAINT api_keys_scopes_check,
    ADD CONSTRAINT api_keys_scopes_check CHECK (
        (cardinality(scopes) > 0 OR restricted IS NOT NULL) AND scopes <@ ARRAY['produce', 'consume', 'admin', 'read', 'read:payload', 'keys', 'webhooks']);
