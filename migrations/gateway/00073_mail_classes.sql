-- Indexes that find alerts and retries without reading a month's statements (docs/adr/0069-one-mail-sender.md).
-- Locks: SHARE on mailboxes and mail_queue, which hold only recent and unsent email.
-- Back out: nothing to do.
-- +goose Up

CREATE INDEX IF NOT EXISTS mailboxes_retries ON queengate.mailboxes (due_at) WHERE failures > 0;
CREATE INDEX IF NOT EXISTS mail_queue_alerts ON queengate.mail_queue (id) WHERE type NOT IN ('statement.issued', 'cluster.plan_changed');
