-- Unordered queues, in which a group holds many leases on a partition: docs/adr/0040-unordered-queues.md.
-- Locks: ACCESS EXCLUSIVE on brokers, queues and log_consumers for milliseconds; no row is rewritten.
-- Back out: only while no queue is unordered. Apply the previous routines, then drop the triggers, the table and the columns.
-- +goose Up
ALTER TABLE queen.brokers ADD COLUMN serves_unordered boolean NOT NULL DEFAULT false;

ALTER TABLE queen.queues
    ADD COLUMN unordered  boolean NOT NULL DEFAULT false,
    ADD COLUMN max_batch  integer NOT NULL DEFAULT 0, -- messages per pop; at least 1 if unordered
    ADD COLUMN max_leases integer NOT NULL DEFAULT 0; -- live leases per partition and group; 0: no limit

-- All NULL until the cursor's first claim on an unordered queue. From then on its own lease and retry columns stay empty,
-- and committed is just below its lowest span, or handed_to if it has none.
ALTER TABLE queen.log_consumers
    ADD COLUMN handed_to   bigint,      -- the highest offset delivered
    ADD COLUMN unfinished  integer,     -- messages in its spans
    ADD COLUMN leases      integer,     -- spans with a lease, live or expired
    ADD COLUMN next_expiry timestamptz, -- no span with a lease is due before this; NULL: there is none
    ADD COLUMN next_retry  timestamptz; -- likewise for spans without a lease

-- Consecutive messages that were delivered together and are not finished. Only the holder of the cursor's lock writes them.
CREATE TABLE queen.log_spans (
    partition_id   bigint      NOT NULL,
    first_offset   bigint      NOT NULL,
    last_offset    bigint      NOT NULL,
    leased_from    bigint      NOT NULL, -- first_offset when the latest lease began
    due            timestamptz NOT NULL, -- when the lease expires or, without one, when the span may be delivered again
    deliveries     integer     NOT NULL,
    expiries       integer     NOT NULL DEFAULT 0,
    failures       integer     NOT NULL DEFAULT 0,
    lease          uuid,
    consumer_group text COLLATE "C" NOT NULL,
    last_error     text, -- of the latest failure, at most 256 characters
    PRIMARY KEY (partition_id, consumer_group, last_offset),
    CHECK (first_offset <= last_offset)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);

CREATE INDEX log_spans_lease ON queen.log_spans (lease) WHERE lease IS NOT NULL;
-- With IS NOT NULL, the planner could scan all of this index to find one lease, and does once it has seen the table empty.
CREATE INDEX log_spans_expiry ON queen.log_spans (partition_id, consumer_group, due) WHERE num_nonnulls(lease) = 1;
CREATE INDEX log_spans_retry ON queen.log_spans (partition_id, consumer_group, due, last_offset) WHERE lease IS NULL;

-- Spans go with their cursor, and when a seek clears handed_to. A foreign key would cost every claim a check, and every
-- deletion of an ordered cursor a search. A move parks the spans itself, after their cursors.
-- +goose StatementBegin
CREATE FUNCTION queen.delete_spans() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF coalesce(current_setting('queen.parking', true), '') = '' THEN
        DELETE FROM queen.log_spans s WHERE s.partition_id = OLD.partition_id AND s.consumer_group = OLD.consumer_group;
    END IF;
    RETURN NULL;
END $$;
-- +goose StatementEnd

CREATE TRIGGER delete_spans AFTER DELETE ON queen.log_consumers
    FOR EACH ROW WHEN (OLD.unfinished > 0) EXECUTE FUNCTION queen.delete_spans();
CREATE TRIGGER reset_spans AFTER UPDATE OF handed_to ON queen.log_consumers
    FOR EACH ROW WHEN (NEW.handed_to IS NULL AND OLD.unfinished > 0) EXECUTE FUNCTION queen.delete_spans();
