-- routines/ready.sql scans these indexes backward to meet a row's newest version first. Deduplication merges the entries of a
-- row's versions into lists that PostgreSQL returns oldest first, even in a backward scan. The keys are unique, so it saves
-- space only while a snapshot keeps old versions.
-- Locks: SHARE UPDATE EXCLUSIVE, which blocks no request; no page is rewritten. Back out: RESET (deduplicate_items).
-- +goose Up
ALTER INDEX queen.log_partitions_pkey SET (deduplicate_items = off);
ALTER INDEX queen.log_partitions_uid_key SET (deduplicate_items = off);
ALTER INDEX queen.log_consumers_pkey SET (deduplicate_items = off);
