-- What the plan limit on consumer groups and the billing of redrives need.
-- Why: groups must be counted without reading their cursors, and a redrive is billed for what it moves, after its request.
-- Locks: none while log_consumers is read; then SHARE on group_registrations for the index, and ACCESS EXCLUSIVE on redrives
-- while it is rewritten. Back out: wait until no redrive has a billing_key, apply the previous routines, and drop all this.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

-- Groups that got their cursors on a queue from a seek, which does not register them. Written under the tenant's row lock.
CREATE TABLE queen.unregistered_groups (
    tenant_id      uuid NOT NULL,
    consumer_group text COLLATE "C" NOT NULL,
    queue_id       bigint NOT NULL,
    PRIMARY KEY (tenant_id, consumer_group, queue_id)
);

INSERT INTO queen.unregistered_groups
SELECT q.tenant_id, k.consumer_group, q.id
  FROM (SELECT DISTINCT c.consumer_group, p.queue_id FROM queen.log_consumers c JOIN queen.log_partitions p ON p.id = c.partition_id) k
  JOIN queen.queues q ON q.id = k.queue_id
 WHERE k.consumer_group <> '__QUEUE_MODE__' AND NOT EXISTS (
        SELECT FROM queen.group_registrations r WHERE (r.tenant_id, r.queue, r.consumer_group) = (q.tenant_id, q.name, k.consumer_group));

-- The queue is included so that a lookup of one row is exact with either index.
CREATE INDEX group_registrations_group ON queen.group_registrations (tenant_id, consumer_group, queue);

ALTER TABLE queen.redrives
    -- The API key to bill, or the nil UUID for a token. NULL: nothing is left to bill, or it was billed at its start.
    ADD COLUMN billing_key uuid,
    ADD COLUMN billed bigint NOT NULL DEFAULT 0; -- the part of moved that gateways have confirmed

CREATE INDEX redrives_unbilled ON queen.redrives (tenant_id) WHERE billing_key IS NOT NULL;

-- A filter can be as large as a request body. Once a redrive has ended, only the number of its ids is ever shown.
-- +goose StatementBegin
CREATE FUNCTION queen.shrink_redrive() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    NEW.error_part := left(NEW.error_part, 4096);
    IF NEW.transaction_ids IS NOT NULL THEN
        NEW.transaction_ids := array_fill(''::text, ARRAY[cardinality(NEW.transaction_ids)]);
    END IF;
    RETURN NEW;
END $$;
-- +goose StatementEnd

CREATE TRIGGER shrink BEFORE UPDATE OF state ON queen.redrives
    FOR EACH ROW WHEN (NEW.state <> 'running') EXECUTE FUNCTION queen.shrink_redrive();

UPDATE queen.redrives SET state = state WHERE state <> 'running' AND (transaction_ids IS NOT NULL OR error_part IS NOT NULL);
