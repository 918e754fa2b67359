-- What the routines of unordered queues share: docs/design/unordered.md. spans_claim.sql and spans_ack.sql are the main ones.
--
-- Each of them locks a cursor, works on a copy of it, and writes it once, as store_span_cursor does. Searches by due time start
-- at the cursor's next_expiry or next_retry, so they pass each deleted span once, even while an old snapshot keeps it.

-- max_unfinished is the number of unfinished messages at which a cursor delivers no new ones. It bounds the cursor's spans.
CREATE OR REPLACE FUNCTION queen.max_unfinished() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 10000 $$;

-- lock_span_cursor locks a cursor and returns it, or NULLs if it does not exist or, unless p_wait, is locked.
-- ready.sql explains BETWEEN.
CREATE OR REPLACE FUNCTION queen.lock_span_cursor(p_partition bigint, p_group text, p_wait boolean) RETURNS queen.log_consumers
LANGUAGE plpgsql AS $$
DECLARE
    k queen.log_consumers;
BEGIN
    IF p_wait THEN
        SELECT * INTO k FROM queen.log_consumers c WHERE c.partition_id = p_partition AND c.consumer_group BETWEEN p_group AND p_group
         ORDER BY c.consumer_group DESC LIMIT 1 FOR NO KEY UPDATE;
    ELSE
        SELECT * INTO k FROM queen.log_consumers c WHERE c.partition_id = p_partition AND c.consumer_group = p_group
           FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    RETURN k;
END $$;

-- store_span_cursor writes a locked cursor, with handed_to past any cancelled jobs and committed up to its lowest span.
CREATE OR REPLACE FUNCTION queen.store_span_cursor(k queen.log_consumers) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF k.next_cancelled <= k.handed_to + 1 THEN
        k := queen.skip_cancelled(k);
    END IF;
    UPDATE queen.log_consumers c
       SET committed = CASE WHEN k.unfinished = 0 THEN k.handed_to ELSE coalesce((
               SELECT s.first_offset - 1 FROM queen.log_spans s
                WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset > k.committed
                ORDER BY s.last_offset LIMIT 1), k.handed_to) END,
           handed_to = k.handed_to, unfinished = k.unfinished, leases = k.leases,
           next_expiry = CASE WHEN k.leases > 0 THEN k.next_expiry END,
           next_retry = CASE WHEN k.unfinished > 0 THEN k.next_retry END,
           total_consumed = k.total_consumed, lease_acquired_at = k.lease_acquired_at,
           last_expiry = k.last_expiry, busy_since = k.busy_since, cancels = k.cancels, next_cancelled = k.next_cancelled,
           retried_last = k.retried_last, recent_deliveries = k.recent_deliveries, retry_at = CASE WHEN k.retry_at > now() THEN k.retry_at END,
           batch_end = NULL, worker_id = NULL, lease_expires_at = NULL, lease_conflated = false, batch_retry_count = 0,
           attempt_offset = NULL, last_error = NULL, delivered_to = NULL, earlier_deliveries = NULL
     WHERE c.ctid = (SELECT l.ctid FROM queen.log_consumers l
                      WHERE l.partition_id = k.partition_id AND l.consumer_group BETWEEN k.consumer_group AND k.consumer_group
                      ORDER BY l.consumer_group DESC LIMIT 1);
END $$;

-- convert_cursor turns the delivery history of a locked, ordered cursor without a live lease into spans, and returns the
-- cursor to store. The message at retry_offset gets a span of its own, with its failures and its wait.
CREATE OR REPLACE FUNCTION queen.convert_cursor(k queen.log_consumers) RETURNS queen.log_consumers
LANGUAGE plpgsql AS $$
DECLARE
    v_now     timestamptz := clock_timestamp();
    v_history bigint[] := queen.past_deliveries(k.earlier_deliveries, k.delivered_to, k.batch_end IS NOT NULL, k.committed);
    v_failed  bigint := CASE WHEN k.batch_retry_count > 0 AND k.retry_offset > k.committed THEN k.retry_offset END;
    v_waits   bigint := coalesce(v_failed, CASE WHEN k.retry_at > v_now THEN
        greatest(k.committed + 1, CASE WHEN k.retry_offset <= v_history[1] THEN k.retry_offset END) END);
BEGIN
    INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries, expiries,
                                 failures, last_error)
    SELECT k.partition_id, k.consumer_group, e.first, e.last, CASE WHEN k.lease_alone AND e.last = k.delivered_to THEN e.last ELSE -1 END,
           greatest(v_now, CASE WHEN e.last = v_waits THEN k.retry_at END),
           queen.count_deliveries(v_history, e.last, false), queen.count_deliveries(v_history, e.last, true),
           CASE WHEN e.last = v_failed THEN k.batch_retry_count ELSE 0 END, CASE WHEN e.last = v_failed THEN queen.cut_text(k.last_error, 256) END
      FROM (SELECT e.last, lag(e.last, 1, k.committed) OVER (ORDER BY e.last) + 1 AS first
              FROM (SELECT v_history[i] FROM generate_series(1, cardinality(v_history), 3) AS i
                    UNION SELECT v_waits - 1 UNION SELECT v_waits) AS e (last)
             WHERE e.last > k.committed AND e.last <= v_history[1]) e;
    k.handed_to := coalesce(v_history[1], k.committed);
    k.unfinished := k.handed_to - k.committed;
    k.leases := 0;
    k.retry_at := NULL; -- on an unordered cursor, it would hold the whole partition
    k.next_expiry := NULL;
    k.next_retry := CASE WHEN k.unfinished > 0 THEN v_now END;
    RETURN k;
END $$;

-- spans_of_leases returns the spans of any tenant that have one of the leases. A lease has one span, but an import may
-- copy it. OFFSET 0 keeps the caller's conditions from choosing another index.
CREATE OR REPLACE FUNCTION queen.spans_of_leases(p_leases uuid[]) RETURNS SETOF queen.log_spans
LANGUAGE sql STABLE AS $$
    SELECT * FROM queen.log_spans s WHERE s.lease = ANY (p_leases) OFFSET 0
$$;

-- leased_spans returns a cursor's spans with a lease that expires at p_from or later. The predicate and the order leave the
-- planner only the index log_spans_expiry.
CREATE OR REPLACE FUNCTION queen.leased_spans(p_partition bigint, p_group text, p_from timestamptz) RETURNS SETOF queen.log_spans
LANGUAGE sql STABLE AS $$
    SELECT * FROM queen.log_spans s
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND num_nonnulls(s.lease) = 1 AND s.due >= p_from ORDER BY s.due
$$;

-- live_spans returns the tenant's spans that have one of the leases, unless it has expired.
CREATE OR REPLACE FUNCTION queen.live_spans(p_tenant uuid, p_leases uuid[]) RETURNS SETOF queen.log_spans
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT s.* FROM queen.spans_of_leases(p_leases) s
     WHERE s.due > clock_timestamp() AND p_tenant = (
           SELECT q.tenant_id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = s.partition_id);
END $$;

-- shorten_lease ends a lease after p_through, before its client has seen it, on a queue of either kind. The messages after
-- that do not count as delivered. Locks: the cursor.
CREATE OR REPLACE FUNCTION queen.shorten_lease(p_partition bigint, p_group text, p_lease uuid, p_through bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    k queen.log_consumers := queen.lock_span_cursor(p_partition, p_group, true);
    s queen.log_spans;
BEGIN
    IF k.worker_id = p_lease AND p_through > k.committed AND p_through < k.batch_end THEN
        UPDATE queen.log_consumers c SET batch_end = p_through, delivered_to = p_through
         WHERE c.partition_id = p_partition AND c.consumer_group = p_group;
        RETURN;
    END IF;
    SELECT * INTO s FROM queen.spans_of_leases(ARRAY[p_lease]) x
     WHERE x.partition_id = k.partition_id AND x.consumer_group = p_group AND p_through >= x.first_offset AND p_through < x.last_offset;
    IF FOUND THEN
        k.next_retry := least(k.next_retry, clock_timestamp());
        UPDATE queen.log_spans x SET first_offset = p_through + 1, lease = NULL, due = k.next_retry, deliveries = x.deliveries - 1
         WHERE x.partition_id = p_partition AND x.consumer_group = p_group AND x.last_offset = s.last_offset;
        s.last_offset := p_through;
        INSERT INTO queen.log_spans SELECT s.*;
        PERFORM queen.store_span_cursor(k);
    END IF;
END $$;

-- span_at returns the span of a cursor that holds an offset, or NULL.
CREATE OR REPLACE FUNCTION queen.span_at(k queen.log_consumers, p_offset bigint) RETURNS queen.log_spans
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    s queen.log_spans;
BEGIN
    SELECT * INTO s FROM queen.log_spans x
     WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.last_offset >= p_offset
     ORDER BY x.last_offset LIMIT 1;
    RETURN CASE WHEN s.first_offset <= p_offset THEN s END;
END $$;

-- split_span takes one message out of a locked cursor's span, and returns the cursor to store. If the span has a lease, that
-- ends, and its other messages are due at once.
CREATE OR REPLACE FUNCTION queen.split_span(k queen.log_consumers, s queen.log_spans, p_offset bigint) RETURNS queen.log_consumers
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    DELETE FROM queen.log_spans x
     WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.last_offset = s.last_offset;
    IF s.lease IS NOT NULL THEN
        k.leases := k.leases - 1;
        s.due := clock_timestamp();
    END IF;
    INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries, expiries)
    SELECT k.partition_id, k.consumer_group, r.first, r.last, -1, s.due, s.deliveries, s.expiries
      FROM (VALUES (s.first_offset, p_offset - 1), (p_offset + 1, s.last_offset)) AS r (first, last) WHERE r.first <= r.last;
    k.next_retry := least(k.next_retry, s.due);
    k.unfinished := k.unfinished - 1;
    RETURN k;
END $$;

-- take_out_of_spans finishes one message of a locked cursor of an unordered queue, for queen.dead_letter_head, whose
-- outcomes it returns. The message must be unfinished, or the next new one.
CREATE OR REPLACE FUNCTION queen.take_out_of_spans(k queen.log_consumers, p_log_start bigint, p_offset bigint,
    OUT outcome integer, OUT head bigint, OUT until timestamptz, OUT failures integer)
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    s     queen.log_spans;
    v_now timestamptz := clock_timestamp();
BEGIN
    head := queen.nearest_job(k.partition_id, k.consumer_group, greatest(k.handed_to + 1, p_log_start));
    failures := 0;
    s := queen.span_at(k, p_offset);
    outcome := CASE WHEN queen.is_cancelled(k, p_offset) THEN 3
                    WHEN p_offset > head THEN 5
                    WHEN p_offset = head THEN 0
                    WHEN s.due IS NULL THEN 3
                    WHEN s.lease IS NOT NULL AND s.due > v_now THEN 4
                    ELSE 0 END;
    IF outcome <> 0 THEN
        until := CASE WHEN outcome = 4 THEN s.due END;
        RETURN;
    ELSIF p_offset = head THEN
        k.handed_to := p_offset;
    ELSE
        k := queen.split_span(k, s, p_offset);
        failures := s.failures;
    END IF;
    k.total_consumed := k.total_consumed + 1;
    PERFORM queen.store_span_cursor(k);
END $$;

-- expire_span makes the live lease on a message expire now, and reports whether there was one. Locks: the cursor.
CREATE OR REPLACE FUNCTION queen.expire_span(p_tenant uuid, p_partition uuid, p_group text, p_offset bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    k queen.log_consumers := queen.lock_span_cursor((SELECT p.id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
                                                      WHERE p.uid = p_partition AND q.tenant_id = p_tenant), p_group, true);
BEGIN
    k.next_expiry := least(k.next_expiry, clock_timestamp());
    UPDATE queen.log_spans s SET due = k.next_expiry
     WHERE s.ctid = (SELECT x.ctid FROM queen.log_spans x
                      WHERE x.partition_id = k.partition_id AND x.consumer_group = p_group AND x.last_offset >= p_offset
                      ORDER BY x.last_offset LIMIT 1)
       AND s.first_offset <= p_offset AND s.lease IS NOT NULL;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM queen.store_span_cursor(k);
    RETURN true;
END $$;
