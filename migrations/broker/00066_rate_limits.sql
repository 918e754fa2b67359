-- Rate limits of unordered queues (docs/adr/0057-rate-limits-and-delayed-pushes.md), and the lease that a cancel ended.
-- Locks: ACCESS EXCLUSIVE on queues, log_consumers and cancelled_jobs for milliseconds; no row is rewritten.
-- Back out: apply the previous routines, which enforce no rate limit, then drop the columns.
-- +goose Up
-- Claims of many tenants share a statement, so a value that they cannot parse must never be stored, not even by an import.
ALTER TABLE queen.queues
    ADD COLUMN rate_limit text NOT NULL DEFAULT '' CHECK (rate_limit ~ '^([1-9][0-9]{0,5}/([1-9][0-9]{0,4})?[smhd])?$');

ALTER TABLE queen.log_consumers ADD COLUMN recent_deliveries bigint[]; -- see queen.rate_window; NULL without a rate limit

ALTER TABLE queen.cancelled_jobs ADD COLUMN lease uuid; -- NULL unless the job was leased
