-- The scope "members", with which an API key invites people to its cluster and sets their roles.
-- Locks: ACCESS EXCLUSIVE on api_keys, which is read once, for milliseconds.
-- Back out: revoke the keys that have the scope. An older gateway ignores it.
-- +goose Up

ALTER TABLE queengate.api_keys
    DROP CONSTRAINT api_keys_scopes_check,
    ADD CONSTRAINT api_keys_scopes_check CHECK ((cardinality(scopes) > 0 OR restricted IS NOT NULL) AND scopes <@ ARRAY[
        'produce', 'consume', 'admin', 'read', 'read:payload', 'keys', 'members', 'webhooks', 'audit', 'audit:tenant', 'usage', 'billing']);
