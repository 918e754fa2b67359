-- queen.queue_row scans this index backward; 00032_index_order.sql explains why that needs deduplication to be off.
-- Locks: SHARE UPDATE EXCLUSIVE, which blocks no request; no page is rewritten. Back out: RESET (deduplicate_items).
-- +goose Up
ALTER INDEX queen.queues_pkey SET (deduplicate_items = off);
