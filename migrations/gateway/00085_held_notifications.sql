-- Webhooks and email wait while this database may be a copy of production: docs/design/restores.md.
-- Locks: epochs briefly, without a rewrite. Back out: nothing; older gateways ignore the column.
-- +goose Up
ALTER TABLE queengate.epochs ADD COLUMN holds_notifications boolean NOT NULL DEFAULT false;

-- A backup of 0.11.0 may have been restored just now, and its epoch recorded by that release's routine. No gateway has run on it then.
UPDATE queengate.epochs SET holds_notifications = true
WHERE kind IN ('switch', 'restore') AND began_at > (SELECT to_timestamp(max(heartbeat) / 1000.0) FROM queengate.incarnation_heartbeats);
