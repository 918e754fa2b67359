-- Reported findings and email notifications (docs/guides/notifications.md). Why: any gateway continues where another stopped.
-- Locks: ACCESS EXCLUSIVE on tenants, SHARE ROW EXCLUSIVE on clusters, users and billing_accounts, for milliseconds.
-- Back out: drop the triggers of routines/87_billing_events.sql. The previous release ignores the tables and the column.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

-- Only tenants that are created from now on get email without having an owner or asking for it.
ALTER TABLE queengate.tenants ADD COLUMN mail_by_default boolean NOT NULL DEFAULT false;
ALTER TABLE queengate.tenants ALTER COLUMN mail_by_default SET DEFAULT true;

-- The findings of watched clusters. A pending one has not lasted long enough to be reported, and an ending one has not been absent
-- for long enough.
CREATE TABLE queengate.findings (
    cluster_id uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    id         text NOT NULL,
    source     text NOT NULL, -- the reading whose success can end it
    state      text NOT NULL CHECK (state IN ('pending', 'open', 'ending')),
    since      timestamptz NOT NULL DEFAULT now(), -- of the state
    finding    jsonb NOT NULL, -- a findings.Finding
    PRIMARY KEY (cluster_id, id)
);

-- A user's choices. NULL leaves the default, which the view mail_choices defines.
CREATE TABLE queengate.mail_settings (
    user_id        uuid PRIMARY KEY REFERENCES queengate.users ON DELETE CASCADE,
    problems       boolean,
    billing        boolean,
    muted_clusters uuid[] NOT NULL DEFAULT '{}'
);

-- Who gets the last statements of a tenant that is deleted, since its users are deleted before those are issued.
CREATE TABLE queengate.final_recipients (
    tenant_id uuid NOT NULL REFERENCES queengate.billing_accounts ON DELETE CASCADE,
    email     text NOT NULL,
    PRIMARY KEY (tenant_id, email)
);

-- One unsent event for one address. Unlike a webhook's deliveries, all that wait for a mailbox are sent together.
CREATE TABLE queengate.mail_queue (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    email      text NOT NULL,
    topic      text NOT NULL CHECK (topic IN ('problems', 'account')),
    user_id    uuid REFERENCES queengate.users ON DELETE CASCADE, -- NULL: a final recipient
    cluster_id uuid REFERENCES queengate.clusters ON DELETE CASCADE, -- NULL: about billing
    type       text NOT NULL,
    data       jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX mail_queue_mailbox ON queengate.mail_queue (email, topic, id);
CREATE INDEX mail_queue_user ON queengate.mail_queue (user_id);
CREATE INDEX mail_queue_cluster ON queengate.mail_queue (cluster_id);

-- The lease, retries and daily count of an address. Each topic has its own, so that a day of problems cannot hold back a suspension.
CREATE TABLE queengate.mailboxes (
    email    text NOT NULL,
    topic    text NOT NULL,
    due_at   timestamptz NOT NULL, -- in the future while a gateway sends, after a failure, and at the daily limit
    failures integer NOT NULL DEFAULT 0, -- in a row
    sent     integer NOT NULL DEFAULT 0, -- in the 24 hours before day_ends
    day_ends timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (email, topic)
);

REVOKE ALL ON queengate.findings, queengate.mail_settings, queengate.final_recipients, queengate.mail_queue, queengate.mailboxes FROM PUBLIC;
