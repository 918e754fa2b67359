-- The lookups and rules of queen.claim_bundle, which defines the offsets that they use. The planner inlines these functions into its
-- statement, so they cost no call. That needs the language SQL, and neither STRICT, VOLATILE nor a SET clause.
--
-- A lookup whose p_needed is false reads nothing. The caller's WHERE clause would be tested only after the read.

SET LOCAL check_function_bodies = off; -- they call functions of later files

-- partition_to_claim returns a partition, unless it is frozen for a move or belongs to another queue than the caller expects.
-- Without the LIMIT, the planner would copy the lookup of the pause to every use of it.
CREATE OR REPLACE FUNCTION queen.partition_to_claim(p_partition bigint, p_group text, p_queue bigint, p_queue_uid uuid)
RETURNS TABLE (id bigint, uid uuid, name text, last_offset bigint, log_start bigint, retained_bytes bigint, sealed boolean,
               queue_id bigint, last_replay bigint, paused boolean)
LANGUAGE sql STABLE AS $$
    SELECT p.id, p.uid, p.name, p.last_offset, p.log_start, p.retained_bytes, p.sealed, p.queue_id, p.last_replay,
           EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group OFFSET 0)
      FROM queen.log_partitions p
     WHERE p.id = p_partition AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
       AND (p_queue_uid IS NULL OR p_queue_uid = coalesce(p.queue_uid, queen.queue_uid(p.queue_id)))
       AND p.queue_id = coalesce(nullif(p_queue, 0), p.queue_id) LIMIT 1
$$;

-- cursor_to_claim returns a group's cursor as the snapshot shows it. `history` is NULL unless a waiting message was delivered before.
-- `expired` counts the expired leases of the first message to deliver, and exhausted_at is its offset if it is exhausted.
CREATE OR REPLACE FUNCTION queen.cursor_to_claim(
    p_partition bigint, p_group text, p_queue bigint, p_log_start bigint, p_last_offset bigint, p_last_replay bigint,
    p_auto boolean, p_conflate boolean, p_max_deliveries integer, p_now timestamptz)
RETURNS TABLE (committed bigint, version xid, retry_at timestamptz, want bigint, lease_expires_at timestamptz, history bigint[],
               expired bigint, exhausted_at bigint)
LANGUAGE sql STABLE AS $$
    SELECT k.committed, k.version, k.retry_at, k.want, k.lease_expires_at, k.history, e.expired,
           CASE WHEN p_max_deliveries BETWEEN 1 AND e.expired AND k.alone_at IS NOT NULL
                 AND queen.caused_expiry(p_queue, p_partition, p_group, k.worker_id, least(k.lease_acquired_at, k.lease_expires_at))
                THEN k.alone_at END
      FROM (SELECT k.committed, k.xmin AS version, k.retry_at, k.worker_id, k.lease_acquired_at,
                   CASE WHEN p_last_replay > k.committed
                        THEN queen.nearest_job(p_partition, k.consumer_group, greatest(k.committed + 1, p_log_start))
                        ELSE greatest(k.committed + 1, p_log_start) END AS want,
                   CASE WHEN k.handed_to IS NULL THEN k.lease_expires_at ELSE p_now + interval '1 s' END AS lease_expires_at,
                   CASE WHEN k.lease_alone THEN k.batch_end END AS alone_at,
                   CASE WHEN greatest(k.delivered_to, k.earlier_deliveries[1]) > k.committed AND (k.lease_expires_at > p_now) IS NOT TRUE
                        THEN queen.past_deliveries(k.earlier_deliveries, k.delivered_to, k.batch_end IS NOT NULL, k.committed)
                   END AS history
              FROM queen.log_consumers k
             WHERE k.partition_id = p_partition AND k.consumer_group = p_group LIMIT 1) k
     CROSS JOIN LATERAL (
            SELECT CASE WHEN k.history IS NOT NULL AND NOT p_auto THEN queen.expiries_against(p_queue, k.history,
                        CASE WHEN NOT p_conflate THEN k.want
                             WHEN p_last_replay > k.committed THEN queen.nearest_job(p_partition, p_group, p_last_offset, p_backward => true)
                             ELSE p_last_offset END,
                        p_max_deliveries) END AS expired) e
     LIMIT 1
$$;

-- candidate_state is state_chosen if nothing in a partition's row or its cursor prevents a claim. Later stages can still reject it.
CREATE OR REPLACE FUNCTION queen.candidate_state(p_found boolean, p_paused boolean, p_last_offset bigint, p_committed bigint, p_leased boolean)
RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN NOT p_found THEN queen.state_missing()
                WHEN p_committed IS NULL THEN queen.state_unseeded()
                WHEN p_paused THEN queen.state_empty()
                WHEN p_leased THEN queen.state_leased()
                WHEN p_last_offset <= p_committed THEN queen.state_empty()
                ELSE queen.state_chosen() END
$$;

-- batch_reach returns `reach`, the last offset that a batch from p_want on may have.
CREATE OR REPLACE FUNCTION queen.batch_reach(
    p_partition bigint, p_group text, p_want bigint, p_last_offset bigint, p_last_replay bigint, p_budget bigint, p_conflate boolean)
RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN (p_last_replay >= p_want) IS NOT TRUE THEN p_last_offset
                WHEN p_conflate THEN queen.nearest_job(p_partition, p_group, p_last_offset, p_backward => true)
                ELSE queen.before_skipped(p_partition, p_group, p_want, least(p_last_offset, p_want + p_budget)) END
$$;

-- window_to_wait returns a queue's window, or NULL if it has none or enough messages are waiting to end it.
CREATE OR REPLACE FUNCTION queen.window_to_wait(p_window_ms bigint, p_full bigint, p_waiting bigint)
RETURNS interval LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN p_window_ms > 0 AND (p_full <= 0 OR p_waiting < p_full) THEN p_window_ms * interval '1 ms' END
$$;

-- segment_with returns the segment that has an offset. Its end is tested outside the LIMIT, or a miss would walk through the dead rows
-- at the start of the partition.
CREATE OR REPLACE FUNCTION queen.segment_with(p_partition bigint, p_offset bigint, p_needed boolean)
RETURNS TABLE (base_offset bigint, end_offset bigint, created_at timestamptz)
LANGUAGE sql STABLE AS $$
    SELECT * FROM (SELECT g.base_offset, g.end_offset, g.created_at FROM queen.log_segments g
                    WHERE p_needed AND g.partition_id = p_partition AND g.base_offset <= p_offset
                    ORDER BY g.base_offset DESC LIMIT 1) g
     WHERE g.end_offset >= p_offset
$$;

-- segment_after returns the first segment that begins after an offset.
CREATE OR REPLACE FUNCTION queen.segment_after(p_partition bigint, p_offset bigint, p_needed boolean)
RETURNS TABLE (base_offset bigint, end_offset bigint, created_at timestamptz)
LANGUAGE sql STABLE AS $$
    SELECT g.base_offset, g.end_offset, g.created_at FROM queen.log_segments g
     WHERE p_needed AND g.partition_id = p_partition AND g.base_offset > p_offset
     ORDER BY g.base_offset LIMIT 1
$$;

-- last_due_offset returns the end of the last segment whose delay is over, among those that begin from p_base on and before p_before.
CREATE OR REPLACE FUNCTION queen.last_due_offset(
    p_partition bigint, p_base bigint, p_before numeric, p_delay interval, p_now timestamptz, p_needed boolean)
RETURNS TABLE (due_end bigint)
LANGUAGE sql STABLE AS $$
    SELECT max(g.end_offset) FROM queen.log_segments g
     WHERE p_needed AND g.partition_id = p_partition AND g.base_offset >= p_base AND g.base_offset < p_before
       AND g.created_at + p_delay <= p_now
$$;

-- segment_parts returns the part low..high that each segment has of p_first..p_last. The first segment begins at p_base. `bytes` is
-- the part's share of raw_bytes, the size of its whole segment.
CREATE OR REPLACE FUNCTION queen.segment_parts(p_partition bigint, p_base bigint, p_first bigint, p_last bigint)
RETURNS TABLE (low bigint, high bigint, bytes bigint, raw_bytes bigint)
LANGUAGE sql STABLE AS $$
    SELECT greatest(g.base_offset, p_first), least(g.end_offset, p_last),
           g.raw_bytes * (least(g.end_offset, p_last) - greatest(g.base_offset, p_first) + 1) / (g.end_offset - g.base_offset + 1),
           g.raw_bytes
      FROM queen.log_segments g
     WHERE g.partition_id = p_partition AND g.base_offset >= p_base AND g.base_offset <= p_last
$$;

-- last_within_bytes returns the last offset of p_first..p_last that fits into p_room bytes, or NULL. With p_begins_pop, the first
-- message fits whatever its size.
CREATE OR REPLACE FUNCTION queen.last_within_bytes(
    p_partition bigint, p_base bigint, p_first bigint, p_last bigint, p_room numeric, p_begins_pop boolean, p_needed boolean)
RETURNS TABLE (reach bigint)
LANGUAGE sql STABLE AS $$
    SELECT max(g.low + g.messages - 1)::bigint
      FROM (SELECT g.low,
                   CASE WHEN g.bytes <= g.room THEN g.high - g.low + 1
                        ELSE greatest(floor(g.room * (g.high - g.low + 1) / greatest(g.bytes, 1)),
                                      CASE WHEN p_begins_pop AND g.low = p_first THEN 1 ELSE 0 END) END AS messages
              FROM (SELECT g.*, p_room - coalesce(sum(g.bytes) OVER earlier, 0) AS room
                      FROM queen.segment_parts(p_partition, p_base, p_first, p_last) g
                     WHERE p_needed
                    WINDOW earlier AS (ORDER BY g.low ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)) g) g
     WHERE g.messages > 0
$$;

RESET check_function_bodies;
