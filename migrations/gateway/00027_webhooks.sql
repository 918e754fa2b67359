-- Webhooks (docs/guides/webhooks.md). Why: events are stored with the change that causes them and sent by any gateway.
-- Locks: SHARE ROW EXCLUSIVE on clusters for milliseconds. Back out: drop the triggers of routines/87_webhook_events.sql,
-- then the three tables.
-- +goose Up
CREATE TABLE queengate.webhooks (
    id              uuid PRIMARY KEY,
    cluster_id      uuid REFERENCES queengate.clusters ON DELETE CASCADE, -- NULL: the operator's, for all clusters
    url             text NOT NULL CHECK (length(url) <= 2048),
    events          text[] NOT NULL, -- empty: all
    active          boolean NOT NULL,
    secret          bytea NOT NULL, -- encrypted by the gateway
    previous_secret bytea,
    previous_until  timestamptz,
    leased_until    timestamptz NOT NULL DEFAULT now(), -- in the future while a gateway sends to it
    created_at      timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX webhooks_cluster ON queengate.webhooks (cluster_id);

-- One event for one webhook. Pending rows are the outbox and the others are the delivery log.
CREATE TABLE queengate.webhook_deliveries (
    id              uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    webhook_id      uuid NOT NULL REFERENCES queengate.webhooks ON DELETE CASCADE,
    cluster_id      uuid REFERENCES queengate.clusters ON DELETE CASCADE, -- the cluster that the event is about
    type            text NOT NULL,
    data            jsonb NOT NULL,
    status          text NOT NULL DEFAULT 'pending' CHECK (status IN ('pending', 'delivered', 'failed')),
    next_attempt_at timestamptz DEFAULT clock_timestamp(),
    failures        integer NOT NULL DEFAULT 0, -- since it was created or resent
    attempts        jsonb NOT NULL DEFAULT '[]', -- the last 20, newest first
    created_at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    CHECK ((status = 'pending') = (next_attempt_at IS NOT NULL))
);
CREATE INDEX webhook_deliveries_log ON queengate.webhook_deliveries (webhook_id, created_at, id);
CREATE INDEX webhook_deliveries_due ON queengate.webhook_deliveries (webhook_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL;
CREATE INDEX webhook_deliveries_cluster ON queengate.webhook_deliveries (cluster_id);

-- The conditions, such as an expiring key, that a webhook has been notified of. Periodic checks skip them.
CREATE TABLE queengate.webhook_alerts (
    webhook_id uuid NOT NULL REFERENCES queengate.webhooks ON DELETE CASCADE,
    name       text NOT NULL,
    cluster_id uuid REFERENCES queengate.clusters ON DELETE CASCADE,
    expires_at timestamptz, -- NULL: deleted when the condition ends
    UNIQUE NULLS NOT DISTINCT (webhook_id, cluster_id, name)
);
CREATE INDEX webhook_alerts_cluster ON queengate.webhook_alerts (cluster_id);

REVOKE ALL ON queengate.webhooks, queengate.webhook_deliveries, queengate.webhook_alerts FROM PUBLIC;
