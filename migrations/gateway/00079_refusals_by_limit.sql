-- Orders a cluster's refusals by one limit. Why: a list of one limit's refusals must not search a day's flood of another's.
-- The expression searches the text, because the JSON operators fail on a message that contains U+0000.
-- Locks: SHARE on refusals while the index is built, during which gateways keep new refusals in memory. An operator can build
-- the index beforehand with CONCURRENTLY. Back out: nothing; older gateways work with this index.
-- +goose Up
CREATE INDEX IF NOT EXISTS refusals_limit_at ON queengate.refusals
    (split_part(split_part(detail::text, '"limit":{"name":"', 2), '"', 1), cluster_id, at, request_id);
