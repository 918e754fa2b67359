-- The state of a job: docs/design/delivery.md#the-states-of-a-job. job_ranges decodes it from a group's cursor, spans and cancels,
-- and job_counts in states_counts.sql counts the same states. Nothing here takes a lock.
--
-- Throughout, k is a cursor, and p is its partition. A group that has none yet has NULL or an empty_cursor. The planner inlines the
-- routines in LANGUAGE sql, unless they get a SET clause or a subquery as an argument.

-- empty_cursor returns a cursor that has only its key, by which job_ranges finds the replays that the group will skip.
CREATE OR REPLACE FUNCTION queen.empty_cursor(p_partition bigint, p_group text) RETURNS queen.log_consumers
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    k queen.log_consumers;
BEGIN
    k.partition_id := p_partition;
    k.consumer_group := p_group;
    RETURN k;
END $$;

-- last_delivered returns the offset after which the cursor has delivered nothing.
CREATE OR REPLACE FUNCTION queen.last_delivered(k queen.log_consumers) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT greatest(k.committed, k.handed_to, k.batch_end, k.delivered_to, k.earlier_deliveries[1]) $$;

-- span_state returns the state of a span's jobs at a given time.
CREATE OR REPLACE FUNCTION queen.span_state(s queen.log_spans, p_now timestamptz) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN s.lease IS NOT NULL AND s.due > p_now THEN 'running' WHEN s.deliveries > 0 THEN 'retrying' ELSE 'waiting' END
$$;

-- unsent_spans returns a cursor's waiting spans: a broker has claimed them and put them back, for example because the client had
-- gone. The order makes the planner use log_spans_unusual.
CREATE OR REPLACE FUNCTION queen.unsent_spans(p_partition bigint, p_group text) RETURNS SETOF queen.log_spans
LANGUAGE sql STABLE AS $$
    SELECT * FROM queen.log_spans s
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND s.deliveries = 0 AND s.failures = 0 AND s.expiries < 1
     ORDER BY s.expiries
$$;

-- job_ranges divides the offsets from p_low to p_high into ranges of jobs with the same state and history. The states are waiting,
-- running, retrying and cancelled. The group has finished every job that is in no range.
--
-- p_state selects one state, whose ranges then come in order. Ranges after the first p_limit of them may be left out.
CREATE OR REPLACE FUNCTION queen.job_ranges(
    k queen.log_consumers, p_low bigint, p_high bigint, p_state text DEFAULT NULL, p_limit bigint DEFAULT NULL)
RETURNS TABLE (
    first_offset bigint, last_offset bigint, state text,
    attempts bigint, failures integer, last_error text, retry_at timestamptz, leased_until timestamptz, suspect boolean)
LANGUAGE plpgsql STABLE ROWS 3
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
AS $$
DECLARE
    v_from    bigint := greatest(p_low, k.committed + 1); -- delivered, unfinished jobs lie between v_from and v_to
    v_to      bigint := least(p_high, coalesce(queen.last_delivered(k), -1));
    v_new     bigint := greatest(p_low, v_to + 1);
    v_history bigint[];
BEGIN
    IF v_from <= v_to AND k.handed_to IS NOT NULL THEN
        -- Unordered: each span is a range. Running and waiting spans have indexes, so finding them does not read the retries.
        RETURN QUERY
        SELECT greatest(s.first_offset, v_from), least(s.last_offset, v_to), queen.span_state(s, now()), s.deliveries::bigint, s.failures, s.last_error,
               CASE WHEN s.due > now() AND s.lease IS NULL THEN s.due END, CASE WHEN s.due > now() AND s.lease IS NOT NULL THEN s.due END,
               queen.waits_as_suspect(k, s.last_offset, s.expiries, s.lease, s.due)
          FROM (SELECT * FROM queen.leased_spans(k.partition_id, k.consumer_group, greatest(k.next_expiry, now())) WHERE p_state = 'running'
                UNION ALL
                SELECT * FROM queen.unsent_spans(k.partition_id, k.consumer_group) WHERE p_state = 'waiting'
                UNION ALL
                (SELECT * FROM queen.log_spans s
                  WHERE coalesce(p_state, 'retrying') = 'retrying' AND (p_state IS NULL OR p_state = queen.span_state(s, now()))
                    AND s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset >= v_from
                  ORDER BY s.last_offset LIMIT least(p_limit, v_to - v_from + 1))) s
         WHERE greatest(s.first_offset, v_from) <= least(s.last_offset, v_to) ORDER BY 1 LIMIT p_limit;
    ELSIF v_from <= v_to THEN
        -- Ordered: a range ends wherever a lease has ended, and the job that failed has its own.
        v_history := queen.past_deliveries(k.earlier_deliveries, k.delivered_to, false, k.committed);
        first_offset := v_from;
        FOR last_offset IN
            SELECT DISTINCT e FROM unnest(ARRAY(SELECT v_history[i] FROM generate_series(1, cardinality(v_history), 3) i)
                                          || ARRAY[k.batch_end, k.retry_offset - 1, k.retry_offset, v_to]) e
             WHERE e BETWEEN v_from AND v_to ORDER BY e
        LOOP
            leased_until := CASE WHEN last_offset <= k.batch_end AND k.lease_expires_at > now() THEN k.lease_expires_at END;
            state := CASE WHEN leased_until IS NULL THEN 'retrying' ELSE 'running' END;
            attempts := coalesce(queen.count_deliveries(v_history, last_offset, false), 0);
            failures := CASE WHEN last_offset = k.retry_offset THEN k.batch_retry_count ELSE 0 END;
            last_error := CASE WHEN failures > 0 THEN k.last_error END;
            retry_at := CASE WHEN k.retry_at > now() THEN k.retry_at END;
            suspect := queen.waits_as_suspect(k, last_offset, NULL, NULL, NULL);
            IF p_state IS NULL OR p_state = state THEN
                RETURN NEXT;
            END IF;
            first_offset := last_offset + 1;
        END LOOP;
    END IF;

    IF k.cancels > 0 AND (p_state IS NULL OR p_state = 'cancelled') THEN
        RETURN QUERY
        SELECT c.offset_, c.offset_, 'cancelled', 0::bigint, 0, NULL, NULL::timestamptz, NULL::timestamptz, false FROM queen.cancelled_jobs c
         WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ BETWEEN p_low AND p_high
         ORDER BY c.offset_ LIMIT p_limit;
    END IF;

    IF v_new <= p_high AND (p_state IS NULL OR p_state = 'waiting') THEN
        -- Undelivered jobs wait. Each range stops before a cancelled job or another group's replay, or at p_high.
        RETURN QUERY
        SELECT w.first, w.stop - 1, 'waiting', 0::bigint, 0, NULL, NULL::timestamptz, NULL::timestamptz, false FROM (
            SELECT lag(c.resume, 1, v_new) OVER (ORDER BY c.stop) AS first, c.stop FROM (
                SELECT c.offset_, c.offset_ + 1 FROM queen.cancelled_jobs c
                 WHERE k.next_cancelled <= p_high AND c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group
                   AND c.offset_ BETWEEN v_new AND p_high
                UNION ALL SELECT r.first_offset, r.last_offset + 1 FROM queen.skipped_ranges(k.partition_id, k.consumer_group, v_new, p_high) r
                UNION ALL SELECT p_high + 1, NULL) c (stop, resume)) w
         WHERE w.first < w.stop ORDER BY w.stop LIMIT p_limit;
    END IF;
END $$;

-- is_finished reports whether a group has completed, dead-lettered, skipped or cancelled a job.
CREATE OR REPLACE FUNCTION queen.is_finished(k queen.log_consumers, p_offset bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$ SELECT NOT EXISTS (SELECT FROM queen.job_ranges(k, p_offset, p_offset) r WHERE r.state <> 'cancelled') $$;

-- job_delivery returns the fields of wire.Delivery for one job. Every job of an ordered partition waits for the cursor's retry.
CREATE OR REPLACE FUNCTION queen.job_delivery(k queen.log_consumers, p_log_start bigint, p_offset bigint)
RETURNS TABLE (attempts bigint, failures integer, last_error text, retry_at timestamptz, leased_until timestamptz, is_next boolean, suspect boolean)
LANGUAGE sql STABLE AS $$
    SELECT coalesce(r.attempts, 0), coalesce(r.failures, 0), r.last_error,
           CASE WHEN k.handed_to IS NULL AND k.retry_at > now() THEN k.retry_at ELSE r.retry_at END,
           r.leased_until, r.state IS NOT NULL AND p_offset <= queen.nearest_job(
               k.partition_id, k.consumer_group, greatest(coalesce(k.handed_to, k.committed) + 1, p_log_start)), r.suspect IS TRUE
      FROM (SELECT) one LEFT JOIN queen.job_ranges(k, p_offset, p_offset) r ON true
$$;

-- reader_cursors returns each reader of a partition once, with its cursor and the lowest offset to ask job_ranges about. Without any
-- reader, it returns a row whose group is NULL: the jobs wait for a future one. ready.sql explains BETWEEN.
CREATE OR REPLACE FUNCTION queen.reader_cursors(p_partition bigint)
RETURNS TABLE (consumer_group text, committed bigint, k queen.log_consumers, low bigint)
LANGUAGE sql STABLE AS $$
    SELECT r.*, coalesce(c.k, queen.empty_cursor(p_partition, r.consumer_group)),
           CASE WHEN c.committed IS NULL THEN coalesce(r.committed + 1, 0) ELSE 0 END FROM (SELECT) one
      LEFT JOIN (SELECT r.consumer_group, min(r.committed) AS committed FROM queen.partition_readers(p_partition) r GROUP BY 1) r ON true
      LEFT JOIN LATERAL (
        SELECT k, k.committed FROM queen.log_consumers k
         WHERE k.partition_id = p_partition AND k.consumer_group BETWEEN r.consumer_group AND r.consumer_group
         ORDER BY k.consumer_group DESC LIMIT 1) c ON true
$$;

-- count_unfinished counts the jobs from p_from to before p_below that some reader has not finished, for retention and its preview.
CREATE OR REPLACE FUNCTION queen.count_unfinished(p_partition bigint, p_from bigint, p_below bigint) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN (SELECT coalesce(sum(greatest(u.last_offset - greatest(u.first_offset - 1, u.counted), 0)), 0) FROM ( -- readers' ranges may overlap
        SELECT r.first_offset, r.last_offset, max(r.last_offset) OVER (ORDER BY r.first_offset ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS counted
          FROM queen.reader_cursors(p_partition) g, queen.job_ranges(g.k, greatest(p_from, g.committed + 1), p_below - 1) r
         WHERE coalesce(g.committed, -1) < p_below - 1 AND r.state <> 'cancelled') u);
END $$;
