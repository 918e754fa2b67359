-- While a snapshot is held, pages cannot be pruned, and updates stay HOT only until a page's reserve is used up. Every other
-- update checks all old versions of the row in each unique index. A larger reserve makes such updates rarer and cheaper.
-- Locks: SHARE UPDATE EXCLUSIVE, which blocks no request; no page is rewritten. Back out: set 70 and 50.
-- +goose Up
ALTER TABLE queen.log_partitions SET (fillfactor = 20);
ALTER TABLE queen.log_consumers SET (fillfactor = 20);
