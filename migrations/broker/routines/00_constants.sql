-- Names for the numbers that the claim and ack routines exchange with brokers. Released brokers depend on the values, so only
-- add new ones. TestSQLConstantsMatchGo in broker/store compares them with Go's.
--
-- The planner replaces each call with its value, once per session. A PL/pgSQL CONSTANT would stay a parameter of the generic plan.
--
-- This file's name sorts first, so that the functions exist before a migration replaces the routines that running brokers call.

-- The status of an item of an ack. Every status above completed is a signal: it leaves its message unfinished or gives up on it.
-- Of several signals for one message, the highest counts.
CREATE OR REPLACE FUNCTION queen.status_completed() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 0 $$;
CREATE OR REPLACE FUNCTION queen.status_retry() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 1 $$;
CREATE OR REPLACE FUNCTION queen.status_failed() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 2 $$;
CREATE OR REPLACE FUNCTION queen.status_dlq() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 3 $$;

-- The outcome of a group of acks. Only the two decided outcomes change anything.

-- The cursor of an ordered queue reflects the acks.
CREATE OR REPLACE FUNCTION queen.outcome_decided() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 0 $$;
-- The partition does not exist or belongs to another tenant.
CREATE OR REPLACE FUNCTION queen.outcome_not_owned() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 1 $$;
-- The consumer group has no cursor on the partition.
CREATE OR REPLACE FUNCTION queen.outcome_no_cursor() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 2 $$;
-- The named lease is not live.
CREATE OR REPLACE FUNCTION queen.outcome_stale_lease() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 3 $$;
-- The offsets are not enough. Call again with the hashes of the transaction ids.
CREATE OR REPLACE FUNCTION queen.outcome_resolve_ids() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 4 $$;
-- More than p_width hashes must be searched. Call again with this group alone.
CREATE OR REPLACE FUNCTION queen.outcome_wide_search() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 5 $$;
-- Call again with the message at the offset `signal`.
CREATE OR REPLACE FUNCTION queen.outcome_load_dead_letter() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 6 $$;
-- The queue is unordered. Call queen.ack_spans.
CREATE OR REPLACE FUNCTION queen.outcome_unordered() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 7 $$;
-- The spans of an unordered queue reflect the acks.
CREATE OR REPLACE FUNCTION queen.outcome_decided_spans() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 8 $$;
-- The group names no lease and has signals in several spans, or an id that occurs in several.
CREATE OR REPLACE FUNCTION queen.outcome_needs_lease() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 9 $$;

-- In place of an item's offset: its id occurs in several leases.
CREATE OR REPLACE FUNCTION queen.offset_ambiguous() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT -2 $$;

-- What a decision does with the message of a signal. From act_dead_letter on, the message is finished.

-- There is no signal, or no leased batch for it to act on.
CREATE OR REPLACE FUNCTION queen.act_none() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 0 $$;
-- Deliver it again without counting a failure.
CREATE OR REPLACE FUNCTION queen.act_release() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 1 $$;
-- Count a failure and deliver it again.
CREATE OR REPLACE FUNCTION queen.act_count_failure() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 2 $$;
-- Store it as a dead letter.
CREATE OR REPLACE FUNCTION queen.act_dead_letter() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 3 $$;
-- Discard it: it has no retries left, and the queue keeps no dead letters.
CREATE OR REPLACE FUNCTION queen.act_drop() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 4 $$;

-- In place of a claim's budget on an unordered queue: one job that may wait in a worker's buffer.
CREATE OR REPLACE FUNCTION queen.budget_prefetch() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT -1 $$;

-- The state of a candidate partition in the result of a claim.

-- The row is a segment of the claimed messages.
CREATE OR REPLACE FUNCTION queen.state_took() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 0 $$;
-- Nothing can be delivered now.
CREATE OR REPLACE FUNCTION queen.state_empty() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 1 $$;
-- Another lease or session holds the cursor.
CREATE OR REPLACE FUNCTION queen.state_leased() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 2 $$;
-- The pop did not need this candidate.
CREATE OR REPLACE FUNCTION queen.state_skipped() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 3 $$;
-- The partition does not exist in the queue.
CREATE OR REPLACE FUNCTION queen.state_missing() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 4 $$;
-- The consumer group has no cursor there yet.
CREATE OR REPLACE FUNCTION queen.state_unseeded() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 5 $$;
-- The snapshot shows messages to claim. Rows of state_took follow if the cursor could be locked.
CREATE OR REPLACE FUNCTION queen.state_chosen() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 6 $$;
-- The pop needs more than p_memory.
CREATE OR REPLACE FUNCTION queen.state_too_large() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 7 $$;
-- The row says what is left to claim on an unordered queue.
CREATE OR REPLACE FUNCTION queen.state_remainder() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 8 $$;
