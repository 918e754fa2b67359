-- claim_bundle leases (or, under auto ack, commits) the next messages of many pops in one statement and one commit.
-- It is the general routine for ordered queues. The broker first tries queen.claim_ready, which serves only the common case.
-- Partitions whose log may hold encrypted messages are leased under auto ack too: what cannot be decrypted must not be
-- passed over, so the broker settles the lease itself once it has opened them.
--
-- The first seven arrays have one element per pop; p_bytes bounds the payload of what it takes. Candidates: p_wish[i] is the 1-based
-- pop that wants partition p_candidate[i], in order of preference, under the lease time, the delay and the window of
-- the partition's queue; p_window_full[i] messages end the window before its time, 0 never. p_queue[i] is that queue, 0
-- whichever it is, and p_queue_uid[i] its uid or NULL: a partition of another one is missing.
-- A (partition, group) may appear only once in a call.
--
-- A conflating pop leases everything that is visible behind the cursor and is given the newest message of it alone,
-- which counts as one; skipped says how many positions that leaves out.
--
-- p_memory bounds, per pop, the uncompressed size of the whole segments returned; 0 is no bound. A pop that needs more
-- takes nothing and is told its need in skipped. Nor does a pop take anything while it has room for a candidate without
-- a cursor: the caller seeds the cursor and asks again.
--
-- history is the delivery history before this claim (queen.past_deliveries), and attempt is that of the first message.
-- failures counts those of the message at failed_offset; the other messages have none.
-- A partition that waits for a retry has nothing until visible_at. A cursor that queen.claim_spans serves looks leased.
-- A paused group has nothing. A batch starts after another group's replays, which moves the cursor, and ends before the next one.
--
-- p_max_deliveries[i] is the queue's option, 0 or NULL for none. A message whose leases keep expiring is isolated: a pop
-- takes it alone or stops before its partition. A suspect (01_suspects.sql) also waits for its turn, and has nothing until
-- visible_at; attempt then has its queen.suspect_level. A message is exhausted when that many of its leases have expired and it
-- caused the last expiry. It is still leased then, so that the caller can dead-letter it with an ordinary ack.
--
-- It decides on what the snapshot shows and only then locks, and only the rows it takes: a lock writes, and a candidate
-- that is not needed must not look busy to another broker. SKIP LOCKED never waits, so claims join no lock cycle. A row
-- that moved between the snapshot and the lock fails the re-check of `locked` and is left alone; the caller asks again.
--
-- Each stage keeps a row per candidate. One named with_X adds facts, and one named within_X cuts the range to a limit. The last three
-- lock the chosen cursors, admit suspects and write the leases. claim_lookups.sql has their lookups.
--
-- The stages compute these offsets. In the example, a pop wants 10 messages of a queue with a delay. The cursor is at 14, and the
-- segments are 10..19, 20..22 and 23..40, of which the last is not due yet.
--
--   want     15  candidates          the first offset after the cursor that retention has kept
--   reach    40  candidates          the last that a batch may have: the partition's end, or the one before another group's replay
--   head     10  with_first_segment  the base of the segment that has `want`, or else of the next one
--   start    15  with_first_segment  the first that exists from `want` on
--   tail     22  with_visible_end    the last that is due
--   through  22  within_batch        the last that fits into the batch; within_bytes may lower it
--   first    15  with_size_estimate  the first that is delivered: `start`, or `through` for a conflating pop
--
-- The pop leases 15..22, and gets the first two segments. A later candidate of that pop may add two messages.
--
-- Rows: first one per candidate with what the snapshot says, then one per delivered segment of what was taken. A candidate
-- is taken only if it has segment rows, whose `after` is first - 1 instead of the cursor. 00_constants.sql names the states.
--
-- Plans: every lookup is by key whatever the statistics say, so the plan is generic, and the ways by which a cached
-- plan of an empty table could read a grown one whole are closed.
CREATE OR REPLACE FUNCTION queen.claim_bundle(
    p_group text[], p_worker uuid[], p_budget bigint[], p_bytes bigint[], p_partitions bigint[], p_auto boolean[],
    p_conflate boolean[],
    p_wish integer[], p_candidate bigint[], p_lease_ms bigint[], p_delay_ms bigint[], p_window_ms bigint[],
    p_window_full bigint[], p_relaxed boolean, p_queue bigint[], p_memory bigint[], p_max_deliveries integer[], p_queue_uid uuid[])
RETURNS TABLE (
    candidate bigint, state integer, uid uuid, name text, after bigint, through bigint, attempt integer,
    until timestamptz, visible_at timestamptz, last_offset bigint,
    base_offset bigint, end_offset bigint, created_at timestamptz, blob bytea, skipped bigint,
    history bigint[], exhausted boolean, failures integer, failed_offset bigint)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    IF p_relaxed THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    RETURN QUERY
    WITH candidates AS (
        -- What the snapshot shows. passed is NULL unless the group skips replays at the cursor, and then the last of them.
        SELECT c.pos, c.pop, c.id, p_group[c.pop] AS grp, p_budget[c.pop] AS budget,
               p_conflate[c.pop] AS conflate, p.uid, p.name, p.last_offset, p.retained_bytes, p.sealed, k.committed, k.lease_expires_at,
               k.version, k.retry_at, k.history, k.expired, k.exhausted_at, p.queue_id, p.last_replay,
               CASE WHEN queen.is_suspect(k.expired) AND k.exhausted_at IS NULL AND NOT p.paused AND (k.retry_at > v_now) IS NOT TRUE
                    THEN queen.admit_suspect(p.queue_id, c.id, p_group[c.pop], k.expired, coalesce(k.lease_expires_at, v_now), NULL)
               END AS held_until,
               coalesce(k.want, p.log_start) AS want, nullif(k.want, greatest(k.committed + 1, p.log_start)) - 1 AS passed,
               queen.batch_reach(c.id, p_group[c.pop], k.want, p.last_offset, p.last_replay, p_budget[c.pop], p_conflate[c.pop]) AS reach,
               queen.window_to_wait(p_window_ms[c.pos], p_window_full[c.pos], p.last_offset - greatest(k.committed, p.log_start - 1)) AS gather,
               CASE WHEN p_delay_ms[c.pos] > 0 THEN p_delay_ms[c.pos] * interval '1 ms' END AS delay,
               queen.candidate_state(p.uid IS NOT NULL, p.paused, p.last_offset, k.committed, k.lease_expires_at > v_now) AS state
          FROM unnest(p_wish, p_candidate) WITH ORDINALITY AS c(pop, id, pos)
          LEFT JOIN LATERAL queen.partition_to_claim(c.id, p_group[c.pop], p_queue[c.pos], p_queue_uid[c.pos]) p ON true
          LEFT JOIN LATERAL queen.cursor_to_claim(
                p_partition => p.id, p_group => p_group[c.pop], p_queue => p.queue_id, p_log_start => p.log_start,
                p_last_offset => p.last_offset, p_last_replay => p.last_replay, p_auto => p_auto[c.pop],
                p_conflate => p_conflate[c.pop], p_max_deliveries => p_max_deliveries[c.pos], p_now => v_now) k ON true
    ), with_first_segment AS (
        -- The segment that has want, or else the next one, which steps over what retention removed.
        SELECT s.*, coalesce(h.base_offset, f.base_offset) AS head,
               CASE WHEN h.base_offset IS NULL THEN f.base_offset ELSE s.want END AS start,
               coalesce(h.end_offset, f.end_offset) AS head_end,
               coalesce(h.created_at, f.created_at) AS head_at
          FROM candidates s
          LEFT JOIN LATERAL queen.segment_with(s.id, s.want, p_needed => s.state = queen.state_chosen()) h ON true
          LEFT JOIN LATERAL queen.segment_after(s.id, s.want, p_needed => s.state = queen.state_chosen() AND h.base_offset IS NULL) f ON true
    ), with_gates AS (
        -- A window gathers for so long from the oldest message that waits: counted from the newest one, a partition that
        -- is written without pause would never deliver. One in which enough has gathered has none.
        SELECT h.*, h.state = queen.state_chosen() AND h.head IS NULL AS emptied,
               h.state = queen.state_chosen() AND h.head IS NOT NULL AND (h.delay IS NULL OR h.head_at + h.delay <= v_now)
                   AND (h.gather IS NULL OR h.head_at + h.gather <= v_now) AND (h.retry_at > v_now) IS NOT TRUE
                   AND h.held_until IS NULL AS open,
               greatest(h.head_at + greatest(h.delay, h.gather), h.retry_at, h.held_until) AS due_at,
               queen.is_isolated(h.expired, p_max_deliveries[h.pos]) IS TRUE AS isolated
          FROM with_first_segment h
    ), with_earlier_counts AS (
        -- sure_before counts the messages that the pop's earlier candidates are certain to yield. With a delay, only the first
        -- segment of each is certain. A conflating one yields one.
        SELECT g.*,
               coalesce(sum(CASE WHEN NOT g.open THEN NULL WHEN g.conflate THEN 1
                                 ELSE least(g.reach, CASE WHEN g.delay IS NOT NULL THEN g.head_end END) - g.start + 1 END)
                   OVER earlier, 0) AS sure_before,
               count(*) FILTER (WHERE g.open) OVER earlier AS open_before,
               count(*) FILTER (WHERE g.open AND g.isolated) OVER earlier AS isolated_before
          FROM with_gates g
        WINDOW earlier AS (PARTITION BY g.pop ORDER BY g.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
    ), with_visible_end AS (
        -- How far a chosen candidate reaches. With a delay only the segments say; they are read up to the budget.
        SELECT r.*, CASE WHEN r.isolated AND NOT r.conflate THEN r.start
                         WHEN r.delay IS NULL THEN r.reach
                         WHEN NOT r.conflate THEN CASE WHEN d.due_end > r.reach THEN r.reach ELSE d.due_end END
                         WHEN NOT r.open OR r.sure_before >= r.budget THEN NULL
                         WHEN r.last_replay >= r.start THEN queen.nearest_job(
                             r.id, r.grp, queen.offset_before(r.id, v_now - r.delay + interval '1 microsecond'), p_backward => true)
                         ELSE queen.offset_before(r.id, v_now - r.delay + interval '1 microsecond') END AS tail
          FROM with_earlier_counts r
          LEFT JOIN LATERAL queen.last_due_offset(r.id, r.head, r.start + r.budget - r.sure_before, r.delay, v_now,
                p_needed => r.delay IS NOT NULL AND NOT r.conflate AND r.open AND r.sure_before < r.budget) d ON true
    ), within_batch AS (
        SELECT c.*, CASE WHEN c.conflate THEN c.tail ELSE least(c.tail, c.start + c.budget - c.taken_before - 1)::bigint END AS through,
               c.open AND c.taken_before < c.budget AND c.isolated_before = 0 AND (c.open_before = 0 OR NOT c.isolated)
                   AND (p_partitions[c.pop] <= 0 OR c.open_before < p_partitions[c.pop]) AS in_batch
          FROM (SELECT r.*, coalesce(sum(CASE WHEN NOT r.open THEN NULL WHEN r.conflate THEN 1 ELSE r.tail - r.start + 1 END)
                                   OVER earlier, 0) AS taken_before
                  FROM with_visible_end r
                WINDOW earlier AS (PARTITION BY r.pop ORDER BY r.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)) c
    ), with_size_estimate AS (
        -- Segments are weighed only where all that the chosen partitions retain could be too much. first is where
        -- delivery begins, and its segment.
        SELECT c.*, c.in_batch AND sum(c.retained_bytes) FILTER (WHERE c.in_batch) OVER same_pop > p_bytes[c.pop] AS heavy,
               sum(c.retained_bytes) FILTER (WHERE c.in_batch) OVER same_pop > nullif(p_memory[c.pop], 0) AS may_overflow,
               bool_or(c.state = queen.state_unseeded() AND c.last_offset >= c.want) OVER same_pop
                   AND sum(CASE WHEN c.conflate THEN 1 ELSE c.through - c.start + 1 END) FILTER (WHERE c.in_batch) OVER same_pop < c.budget
                   AND (p_partitions[c.pop] <= 0 OR count(*) FILTER (WHERE c.in_batch) OVER same_pop < p_partitions[c.pop]) AS seed_first,
               CASE WHEN c.conflate THEN c.through ELSE c.start END AS first,
               CASE WHEN c.conflate AND c.in_batch THEN (
                    SELECT g.base_offset FROM queen.log_segments g
                     WHERE g.partition_id = c.id AND g.base_offset <= c.through ORDER BY g.base_offset DESC LIMIT 1)
                    ELSE c.head END AS first_base
          FROM within_batch c
        WINDOW same_pop AS (PARTITION BY c.pop)
    ), with_bytes AS (
        SELECT s.*, b.bytes
          FROM with_size_estimate s
          LEFT JOIN LATERAL (SELECT sum(g.bytes) AS bytes FROM queen.segment_parts(s.id, s.first_base, s.first, s.through) g WHERE s.heavy) b ON true
    ), with_bytes_left AS (
        SELECT w.*, p_bytes[w.pop] - coalesce(sum(w.bytes) OVER earlier, 0) AS room,
               w.heavy AND coalesce(sum(w.bytes) OVER earlier, 0) = 0 AS begins_pop
          FROM with_bytes w
        WINDOW earlier AS (PARTITION BY w.pop ORDER BY w.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
    ), within_bytes AS (
        -- What is too heavy ends with the last message that fits; the very first message of a pop always does.
        SELECT r.pos, r.pop, r.id, r.grp, r.conflate, r.uid, r.name, r.last_offset, r.committed, r.lease_expires_at, r.state,
               r.emptied, r.open, r.due_at, r.start, r.first, r.first_base, p_auto[r.pop] AND NOT r.sealed AS auto, r.may_overflow,
               r.version, r.history, r.expired, r.exhausted_at, r.queue_id, r.held_until, r.passed,
               CASE WHEN r.bytes > r.room AND NOT r.conflate THEN f.reach ELSE r.through END AS through,
               r.in_batch AND NOT r.seed_first
                   AND (NOT r.heavy OR r.bytes <= r.room OR r.begins_pop OR (f.reach IS NOT NULL AND NOT r.conflate)) AS wanted
          FROM with_bytes_left r
          LEFT JOIN LATERAL queen.last_within_bytes(r.id, r.first_base, r.first, r.through, r.room, r.begins_pop,
                p_needed => r.heavy AND r.bytes > r.room AND (r.room > 0 OR r.begins_pop)) f ON true
    ), within_memory AS MATERIALIZED (
        SELECT t.*, t.wanted AND (t.memory > p_memory[t.pop]) IS NOT TRUE AS chosen
          FROM (SELECT t.*, sum(CASE WHEN t.wanted AND t.may_overflow THEN (
                            SELECT sum(g.raw_bytes) FROM queen.segment_parts(t.id, t.first_base, t.first, t.through) g) END)
                            OVER (PARTITION BY t.pop)::bigint AS memory,
                       count(*) FILTER (WHERE t.wanted) OVER (PARTITION BY t.pop) AS partitions
                  FROM within_bytes t) t
    ), locked AS MATERIALIZED (
        SELECT c.pos, c.pop, c.id, c.grp, c.conflate, c.auto, c.uid, c.name, c.emptied, c.last_offset, c.start, c.passed,
               CASE WHEN c.conflate THEN c.through ELSE c.start END AS first, c.first_base,
               c.through, c.history, c.partitions, c.queue_id, c.expired, coalesce(c.lease_expires_at, v_now) AS due,
               k.batch_retry_count AS failures, k.retry_offset,
               (c.exhausted_at = c.through) IS TRUE AS exhausted
          FROM within_memory c
          JOIN queen.log_consumers k ON k.partition_id = c.id AND k.consumer_group = c.grp
         WHERE (c.chosen OR c.emptied) AND k.xmin = c.version
           AND k.committed = c.committed AND (k.lease_expires_at IS NULL OR k.lease_expires_at <= v_now)
         ORDER BY k.partition_id, k.consumer_group
           FOR NO KEY UPDATE OF k SKIP LOCKED
    ), admitted AS MATERIALIZED (
        -- Another pop of this call may have taken a suspect's turn. That looks like a lost lock, so the caller asks again.
        SELECT l.* FROM locked l
         WHERE CASE WHEN queen.is_suspect(l.expired) AND NOT l.exhausted AND NOT l.emptied
                    THEN queen.admit_suspect(l.queue_id, l.id, l.grp, l.expired, l.due, p_worker[l.pop]) END IS NULL
    ), leased AS (
        -- A partition is emptied if retention has removed all its pending messages, or only other groups' replays remain. Its cursor
        -- goes to the end, or it would look pending for ever.
        UPDATE queen.log_consumers k
           SET committed = CASE WHEN l.emptied THEN l.last_offset WHEN l.auto THEN l.through ELSE coalesce(l.passed, k.committed) END,
               batch_end = CASE WHEN l.emptied OR l.auto THEN NULL ELSE l.through END,
               worker_id = CASE WHEN l.emptied OR l.auto THEN NULL ELSE p_worker[l.pop] END,
               lease_expires_at = CASE WHEN l.emptied OR l.auto THEN NULL ELSE v_now + p_lease_ms[l.pos] * interval '1 ms' END,
               lease_acquired_at = CASE WHEN l.emptied OR l.auto THEN NULL ELSE v_now END,
               lease_conflated = l.conflate AND NOT l.emptied,
               batch_retry_count = CASE WHEN l.emptied OR l.auto THEN 0 ELSE k.batch_retry_count END,
               attempt_offset = CASE WHEN l.emptied OR l.auto THEN NULL ELSE l.start END,
               delivered_to = CASE WHEN NOT l.emptied THEN l.through END,
               earlier_deliveries = CASE WHEN queen.is_suspect(l.expired) IS NOT TRUE THEN l.history
                                         WHEN queen.is_exempt_lease(l.id, l.grp, p_worker[l.pop]) THEN queen.cap_expiries(l.history, l.expired - 1)
                                         ELSE l.history END,
               last_expiry = coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry),
               lease_alone = NOT l.emptied AND l.partitions = 1 AND l.first = l.through,
               total_consumed = k.total_consumed
                              + CASE WHEN NOT l.emptied AND l.auto THEN l.through - coalesce(l.passed, k.committed) ELSE 0 END
          FROM admitted l
         WHERE k.partition_id = l.id AND k.consumer_group = l.grp
        RETURNING l.*, 1 + coalesce(queen.count_deliveries(l.history, l.first, false), 0)::integer AS attempt, k.lease_expires_at
    )
    SELECT c.pos, CASE WHEN c.chosen THEN queen.state_chosen()
                       WHEN c.wanted THEN queen.state_too_large()
                       WHEN c.state <> queen.state_chosen() THEN c.state
                       WHEN c.open THEN queen.state_skipped()
                       ELSE queen.state_empty() END,
           c.uid, NULL::text, c.committed, NULL::bigint, CASE WHEN c.held_until IS NULL THEN 0 ELSE queen.suspect_level(c.expired) END,
           CASE WHEN c.state = queen.state_leased() THEN c.lease_expires_at WHEN c.chosen THEN v_now + interval '250 ms' END,
           CASE WHEN c.state = queen.state_chosen() AND NOT c.open AND NOT c.emptied THEN c.due_at END,
           c.last_offset, NULL::bigint, NULL::bigint, NULL::timestamptz, NULL::bytea, c.memory, NULL::bigint[], false, 0, NULL::bigint
      FROM within_memory c
    UNION ALL
    SELECT m.pos, queen.state_took(), m.uid, m.name, m.first - 1, m.through, m.attempt, m.lease_expires_at,
           NULL::timestamptz, m.last_offset,
           g.base_offset, g.end_offset, g.created_at, g.blob, m.first - m.start, m.history, m.exhausted,
           m.failures, CASE WHEN m.failures > 0 THEN coalesce(m.retry_offset, m.first) ELSE 0 END
      FROM leased m
      CROSS JOIN LATERAL (
            SELECT g.base_offset, g.end_offset, g.created_at, g.blob FROM queen.log_segments g
             WHERE g.partition_id = m.id AND g.base_offset >= m.first_base AND g.base_offset <= m.through
             ORDER BY g.base_offset) g
     WHERE NOT m.emptied;
END $$;
