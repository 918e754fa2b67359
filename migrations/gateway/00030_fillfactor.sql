-- Every active cluster and key rewrites its row several times a minute. Free space in the page keeps those updates HOT.
-- Locks: SHARE UPDATE EXCLUSIVE, which blocks no request; no page is rewritten. Back out: RESET (fillfactor).
-- +goose Up
ALTER TABLE queengate.usage_months SET (fillfactor = 20);
ALTER TABLE queengate.api_keys SET (fillfactor = 30);
