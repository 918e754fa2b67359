-- The steps of queen.claim_spans, in its order. They run with its planner settings, and k is the cursor that it has locked.

-- unordered_partition returns a partition with its queue's options, unless the queue is ordered or not the one that the caller expects.
CREATE OR REPLACE FUNCTION queen.unordered_partition(p_partition bigint, p_group text, p_queue bigint, p_queue_uid uuid)
RETURNS TABLE (uid uuid, name text, last_offset bigint, log_start bigint, last_replay bigint, sealed boolean, queue_id bigint,
               max_deliveries integer, max_batch integer, max_leases integer, rate_limit text, delay integer, gather integer, paused boolean)
LANGUAGE sql STABLE AS $$
    SELECT p.uid, p.name, p.last_offset, p.log_start, p.last_replay, p.sealed, p.queue_id,
           q.max_deliveries, greatest(q.max_batch, 1), nullif(q.max_leases, 0), q.rate_limit, q.delayed_processing, q.window_buffer,
           EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group OFFSET 0)
      FROM queen.partition_row(p_partition) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
     WHERE q.unordered AND p_queue IN (0, p.queue_id) AND (q.uid = p_queue_uid) IS NOT FALSE
$$;

-- unclaimable_state says why a claim got no cursor that it can use. One that exists has an ordered lease, or another session's lock.
CREATE OR REPLACE FUNCTION queen.unclaimable_state(p_found boolean, p_partition bigint, p_group text) RETURNS integer
LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN NOT p_found THEN queen.state_missing()
                WHEN EXISTS (SELECT FROM queen.log_consumers c WHERE c.partition_id = p_partition AND c.consumer_group = p_group)
                THEN queen.state_leased()
                ELSE queen.state_unseeded() END;
END $$;

-- catch_up_cursor converts the cursor of a queue that has become unordered, and finishes the messages that retention has removed.
CREATE OR REPLACE FUNCTION queen.catch_up_cursor(k queen.log_consumers, p_log_start bigint) RETURNS queen.log_consumers
LANGUAGE plpgsql AS $$
BEGIN
    IF k.handed_to IS NULL THEN
        k.committed := greatest(k.committed, p_log_start - 1);
        k.last_expiry := coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry);
        k := queen.convert_cursor(k);
    END IF;
    k.handed_to := greatest(k.handed_to, p_log_start - 1);
    IF k.unfinished > 0 AND p_log_start > k.committed + 1 THEN
        WITH removed AS (
            DELETE FROM queen.log_spans x
             WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group
               AND x.last_offset > k.committed AND x.last_offset < p_log_start AND (x.lease IS NULL) IS TRUE
            RETURNING x.last_offset - x.first_offset + 1 AS messages)
        SELECT k.unfinished - coalesce(sum(r.messages), 0) INTO k.unfinished FROM removed r;
    END IF;
    RETURN k;
END $$;

-- end_expired_leases makes the spans of expired leases due, and counts the expiry against their messages.
CREATE OR REPLACE FUNCTION queen.end_expired_leases(k queen.log_consumers, p_queue bigint, p_max_deliveries integer, p_now timestamptz)
RETURNS queen.log_consumers
LANGUAGE plpgsql AS $$
DECLARE
    s        queen.log_spans;
    v_began  timestamptz;
    v_blamed boolean;
BEGIN
    FOR s IN SELECT * FROM queen.leased_spans(k.partition_id, k.consumer_group, k.next_expiry) x WHERE x.due <= p_now LOOP
        v_began := CASE WHEN k.busy_since > s.due THEN s.due ELSE k.busy_since END; -- the clock may have gone back
        v_blamed := p_max_deliveries BETWEEN 1 AND s.expiries + 1 AND s.leased_from = s.last_offset AND queen.caused_expiry(
            p_queue, k.partition_id, k.consumer_group, s.lease, CASE WHEN (k.last_expiry >= v_began) IS NOT TRUE THEN v_began END);
        k.last_expiry := s.due;
        IF queen.is_suspect(s.expiries) THEN
            PERFORM queen.note_suspect_expiry(k.partition_id, k.consumer_group, s.lease);
        END IF;
        UPDATE queen.log_spans x
           SET lease = NULL, expiries = x.expiries + 1, leased_from = CASE WHEN v_blamed THEN queen.blamed_span() ELSE x.leased_from END
         WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.last_offset = s.last_offset;
        k.leases := k.leases - 1;
        k.next_retry := least(k.next_retry, s.due);
    END LOOP;
    SELECT x.due INTO k.next_expiry FROM queen.leased_spans(k.partition_id, k.consumer_group, p_now) x WHERE k.leases > 0 ORDER BY x.due LIMIT 1;
    RETURN k;
END $$;

-- next_due_span returns in s the span that has been due longest, or NULLs, and the cursor's new next_retry. If that span is a
-- suspect (01_suspects.sql), the suspect whose turn is next is admitted for p_lease instead.
--
-- If suspects must wait, they are passed over, and the last three parameters carry that to the next call. `held` is when to ask
-- again, and `level` that of the next suspect. No other span without a lease is due before `other`, which is NULL if there is none.
CREATE OR REPLACE FUNCTION queen.next_due_span(
    k queen.log_consumers, p_queue bigint, p_log_start bigint, p_max_deliveries integer, p_lease uuid, p_auto boolean, p_now timestamptz,
    OUT s queen.log_spans, OUT next_retry timestamptz, INOUT held timestamptz, INOUT level integer, INOUT other timestamptz)
LANGUAGE plpgsql AS $$
BEGIN
    IF held IS NULL THEN
        SELECT * INTO s FROM queen.log_spans x
         WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.lease IS NULL AND x.due >= k.next_retry
         ORDER BY x.due, x.last_offset LIMIT 1;
        k.next_retry := s.due;
        IF s.due <= p_now AND queen.span_needs_turn(s.leased_from, s.expiries, p_max_deliveries) AND NOT p_auto THEN
            SELECT * INTO s FROM (
                SELECT * FROM queen.log_spans x
                 WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.lease IS NULL
                   AND x.due BETWEEN k.next_retry AND p_now
                 ORDER BY x.due, x.last_offset LIMIT 1000) x
             WHERE queen.span_needs_turn(x.leased_from, x.expiries, p_max_deliveries)
             ORDER BY queen.suspect_turn(x.expiries, x.due), x.last_offset LIMIT 1;
            IF s.last_offset >= p_log_start THEN
                held := queen.admit_suspect(p_queue, k.partition_id, k.consumer_group, s.expiries, s.due, p_lease);
                other := CASE WHEN held IS NOT NULL THEN k.next_retry END;
                level := queen.suspect_level(s.expiries);
            END IF;
        END IF;
    END IF;
    IF other <= p_now THEN
        SELECT * INTO s FROM queen.log_spans x
         WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.lease IS NULL AND x.due >= other
           AND NOT queen.span_needs_turn(x.leased_from, x.expiries, p_max_deliveries)
         ORDER BY x.due, x.last_offset LIMIT 1;
        other := s.due;
    END IF;
    IF s.due > p_now THEN
        s := NULL;
    END IF;
    next_retry := k.next_retry;
END $$;

-- cut_span removes the messages up to p_through from a span without a lease, and returns their number.
CREATE OR REPLACE FUNCTION queen.cut_span(s queen.log_spans, p_through bigint) RETURNS integer
LANGUAGE plpgsql AS $$
BEGIN
    IF p_through < s.last_offset THEN
        UPDATE queen.log_spans x SET first_offset = p_through + 1
         WHERE x.partition_id = s.partition_id AND x.consumer_group = s.consumer_group AND x.last_offset = s.last_offset;
    ELSE
        DELETE FROM queen.log_spans x WHERE x.partition_id = s.partition_id AND x.consumer_group = s.consumer_group AND x.last_offset = s.last_offset;
    END IF;
    RETURN p_through - s.first_offset + 1;
END $$;

-- fit_batch shortens a batch to p_bytes, and to the segments created by p_created, unless that is NULL. Its first message is in the
-- segment at p_base, and stays whatever its size. A part of a segment weighs its share of it. `memory` is the size of the
-- whole segments, or NULL if even the first message is too large.
CREATE OR REPLACE FUNCTION queen.fit_batch(p_partition bigint, p_base bigint, p_first bigint, p_last bigint, p_bytes bigint, p_created timestamptz)
RETURNS TABLE (last bigint, memory bigint)
LANGUAGE sql STABLE AS $$
    SELECT greatest(p_first, max(least(x.high, x.low + floor(x.room / x.each) - 1)))::bigint, sum(x.raw_bytes)::bigint
      FROM (SELECT x.*, p_bytes - coalesce(sum(x.each * (x.high - x.low + 1))
                       OVER (ORDER BY x.low ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS room
              FROM (SELECT greatest(x.base_offset, p_first) AS low, least(x.end_offset, p_last) AS high, x.raw_bytes,
                           greatest(x.raw_bytes, 1)::numeric / (x.end_offset - x.base_offset + 1) AS each
                      FROM queen.log_segments x
                     WHERE x.partition_id = p_partition AND x.base_offset BETWEEN p_base AND p_last
                       AND (x.created_at > p_created) IS NOT TRUE) x) x
     WHERE x.room >= x.each
$$;

-- withdraw_suspect takes back the turn of a suspect that was admitted but not leased. Otherwise it would look acknowledged.
CREATE OR REPLACE FUNCTION queen.withdraw_suspect(s queen.log_spans, p_queue bigint, p_lease uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF queen.is_suspect(s.expiries) THEN
        PERFORM queen.delete_suspect_rows(ARRAY(SELECT x.id FROM queen.suspect_records(p_queue, s.consumer_group) x WHERE x.lease = p_lease));
    END IF;
END $$;

-- count_due_spans counts up to 64 due spans, and returns the cursor's new next_retry.
CREATE OR REPLACE FUNCTION queen.count_due_spans(p_partition bigint, p_group text, p_from timestamptz, p_now timestamptz)
RETURNS TABLE (spans bigint, next_retry timestamptz)
LANGUAGE sql STABLE AS $$
    SELECT count(*) FILTER (WHERE x.due <= p_now), min(x.due)
      FROM (SELECT x.due FROM queen.log_spans x
             WHERE x.partition_id = p_partition AND x.consumer_group = p_group AND x.lease IS NULL AND x.due >= p_from ORDER BY x.due LIMIT 64) x
$$;

-- finish_span_claim stores the new spans, and the cursor if it differs from p_before. It returns the columns of the row "remainder". An
-- amount that is too high costs an empty claim, and one that is too low the wait for the next claim.
--
-- p is of queen.unordered_partition. p_new_at is when the next new message may be delivered, if that is later, and p_segment_end the end
-- of the last segment that was read. p_held and p_other are of queen.next_due_span. p_rate is the queen.rate_window before the claim,
-- of which p_quota deliveries are left. Both are NULL without a rate limit.
CREATE OR REPLACE FUNCTION queen.finish_span_claim(
    k queen.log_consumers, p_before queen.log_consumers, p record, p_new queen.log_spans[], p_now timestamptz, p_new_at timestamptz,
    p_segment_end bigint, p_held timestamptz, p_other timestamptz, p_rate record, p_quota bigint,
    OUT amount bigint, OUT leased boolean, OUT until timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
    v_rate record;
BEGIN
    IF p_new IS NOT NULL THEN
        INSERT INTO queen.log_spans SELECT * FROM unnest(p_new);
    END IF;

    amount := greatest(least(p.last_offset - k.handed_to, queen.max_unfinished() - k.unfinished), 0);
    IF greatest(p.delay, p.gather) > 0 THEN
        amount := CASE WHEN p_new_at IS NULL THEN least(amount, greatest(p_segment_end - k.handed_to, 1)) ELSE 0 END;
    END IF;
    IF p_other <= p_now THEN
        amount := amount + 64::bigint * p.max_batch; -- the pops ran out before the search did
    ELSIF k.next_retry <= p_now AND p_held IS NULL THEN
        SELECT amount + d.spans * p.max_batch, d.next_retry INTO amount, k.next_retry
          FROM queen.count_due_spans(k.partition_id, k.consumer_group, k.next_retry, p_now) d;
    END IF;
    amount := greatest(least(amount, (p.max_leases - k.leases)::bigint * p.max_batch), 0);
    leased := k.leases > 0;
    until := least(CASE WHEN leased THEN k.next_expiry END, CASE WHEN k.next_retry > p_now THEN k.next_retry END, p_new_at,
                   p_held, CASE WHEN p_other > p_now THEN p_other END);

    k.recent_deliveries := NULL;
    IF p_quota IS NOT NULL THEN
        v_rate := queen.rate_window(p.rate_limit, p_rate.recent, p_now, p_rate.allowed - p_quota);
        k.recent_deliveries := v_rate.recent;
        IF amount > p_quota THEN
            amount := p_quota; leased := leased AND p_quota > 0; until := least(v_rate.renews, CASE WHEN p_quota > 0 THEN until END);
        END IF;
    END IF;
    IF k.retry_at > p_now THEN -- an ack holds the partition
        amount := 0; leased := false; until := k.retry_at;
    END IF;
    IF k IS DISTINCT FROM p_before THEN
        PERFORM queen.store_span_cursor(k);
    END IF;
END $$;
