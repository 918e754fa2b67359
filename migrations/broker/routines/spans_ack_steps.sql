-- The steps of queen.ack_spans, in its order. They run with its planner settings. p_at, p_status, p_acts and the other arrays have an
-- element for each item of a group: its offset, its status and what is done for it.

-- partition_to_ack returns a tenant's partition with its queue's options.
CREATE OR REPLACE FUNCTION queen.partition_to_ack(p_tenant uuid, p_uid uuid)
RETURNS TABLE (id bigint, name text, last_offset bigint, txns_start bigint, queue_id bigint, queue text, retry_limit integer,
               retry_backoff_ms integer, retry_backoff_max_ms integer, tenant_id uuid, has_dlq boolean, max_leases integer)
LANGUAGE sql STABLE AS $$
    SELECT p.*, q.*
      FROM (SELECT p.id, p.name, p.last_offset, p.txns_start, p.queue_id FROM queen.log_partitions p
             WHERE p.uid BETWEEN p_uid AND p_uid ORDER BY p.uid DESC LIMIT 1) p
     CROSS JOIN LATERAL (
            SELECT q.name, q.retry_limit, q.retry_backoff_ms, q.retry_backoff_max_ms, q.tenant_id,
                   q.dead_letter_queue OR q.dlq_after_max_retries AS has_dlq, nullif(q.max_leases, 0) AS max_leases
              FROM queen.queues q WHERE q.id BETWEEN p.queue_id AND p.queue_id ORDER BY q.id DESC LIMIT 1) q
     WHERE q.tenant_id = p_tenant
$$;

-- ack_report turns an element of ack_spans's p_reports into arrays.
CREATE OR REPLACE FUNCTION queen.ack_report(p_report text, p_first_frame integer)
RETURNS TABLE (at bigint[], status integer[], delays integer[], errors text[], frames integer[], holds integer[], returned boolean)
LANGUAGE sql STABLE AS $$
    SELECT array_agg(r.at), array_agg(r.status), array_agg(r.delay), array_agg(r.error), array_agg(p_first_frame + r.frame),
           array_agg(CASE WHEN r.hold THEN r.delay END), bool_or(r.returned)
      FROM json_to_recordset(p_report::json)
        AS r (at bigint, status integer, delay integer, error text, frame integer, hold boolean, returned boolean)
$$;

-- resolve_span_hashes returns for each hash the lowest unfinished offset that has it in the spans, or -1. A completion may also
-- repeat one that the same lease has had. A hash that occurs in several spans gets offset_ambiguous.
CREATE OR REPLACE FUNCTION queen.resolve_span_hashes(p_spans queen.log_spans[], p_hash bytea[], p_status integer[]) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET enable_hashjoin = on AS $$
BEGIN
    RETURN ARRAY(
        WITH found AS MATERIALIZED (
            SELECT t.low + x AS at, substring(t.hashes FROM x * 16 + 1 FOR 16) AS hash, s.first_offset
              FROM unnest(p_spans) s
             CROSS JOIN LATERAL (
                    SELECT r.low, substring(t.hashes FROM (r.low - t.base_offset)::integer * 16 + 1 FOR (r.high - r.low + 1)::integer * 16) AS hashes
                      FROM queen.log_txns t
                     CROSS JOIN LATERAL (SELECT greatest(t.base_offset, s.leased_from) AS low, least(t.end_offset, s.last_offset) AS high) r
                     WHERE t.partition_id = s.partition_id AND t.base_offset <= s.last_offset AND t.end_offset >= s.leased_from
                       AND t.base_offset >= coalesce((
                            SELECT h.base_offset FROM queen.log_txns h WHERE h.partition_id = s.partition_id AND h.base_offset <= s.leased_from
                             ORDER BY h.base_offset DESC LIMIT 1), s.leased_from)
                    OFFSET 0) t
             CROSS JOIN LATERAL generate_series(0, octet_length(t.hashes) / 16 - 1) AS x
             UNION ALL
            SELECT o.at, substring(i.hash FOR 16), s.first_offset
              FROM unnest(p_hash) AS i (hash) CROSS JOIN LATERAL queen.appended_offsets(i.hash) AS o (at)
              JOIN unnest(p_spans) s ON o.at BETWEEN s.leased_from AND s.last_offset
             WHERE octet_length(i.hash) > 16)
        SELECT CASE WHEN f.ambiguous THEN queen.offset_ambiguous()
                    ELSE coalesce(f.unfinished, CASE WHEN i.status = queen.status_completed() THEN f.lowest END, -1) END
          FROM unnest(p_hash, p_status) WITH ORDINALITY AS i (hash, status, n)
          LEFT JOIN (SELECT f.hash, min(f.first_offset) < max(f.first_offset) AS ambiguous, min(f.at) AS lowest,
                            min(f.at) FILTER (WHERE f.at >= f.first_offset) AS unfinished
                       FROM found f GROUP BY f.hash) f ON f.hash = substring(i.hash FOR 16)
         ORDER BY i.n);
END $$;

-- may_miss_signal reports whether a signal that was not found may be for a message whose hash has been purged. No completion may
-- pass that message.
CREATE OR REPLACE FUNCTION queen.may_miss_signal(p_spans queen.log_spans[], p_at bigint[], p_status integer[], p_txns_start bigint)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM unnest(p_at, p_status) AS a (at, status), unnest(p_spans) x
                    WHERE a.at = -1 AND a.status > queen.status_completed() AND p_txns_start BETWEEN x.first_offset + 1 AND x.last_offset);
END $$;

-- reported_spans returns the spans that have an item, each with its highest completion `top` and its lowest signal `at`. `signals`
-- counts the spans that have a signal.
CREATE OR REPLACE FUNCTION queen.reported_spans(p_spans queen.log_spans[], p_at bigint[], p_status integer[])
RETURNS TABLE (span queen.log_spans, top bigint, at bigint, signals bigint)
LANGUAGE sql STABLE AS $$
    SELECT p_spans[x.n], x.top, x.at, count(x.at) OVER ()
      FROM (SELECT x.ordinality AS n, max(a.at) FILTER (WHERE a.status = queen.status_completed()) AS top,
                   min(a.at) FILTER (WHERE a.status > queen.status_completed()) AS at
              FROM unnest(p_spans) WITH ORDINALITY x
              JOIN (SELECT a.at, max(a.status) AS status FROM unnest(p_at, p_status) AS a (at, status) GROUP BY 1) a
                ON a.at BETWEEN x.first_offset AND x.last_offset
             GROUP BY 1) x
$$;

-- span_acts decides what each item does to the span s. Of several items for one message, only the first of the strongest acts.
CREATE OR REPLACE FUNCTION queen.span_acts(s queen.log_spans, p_at bigint[], p_status integer[], p_retry_limit integer, p_has_dlq boolean)
RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN a.at NOT BETWEEN s.first_offset AND s.last_offset OR a.status = queen.status_completed()
                      OR row_number() OVER (PARTITION BY a.at ORDER BY a.status DESC, a.n) > 1 THEN queen.act_none()
                    WHEN a.status = queen.status_retry() THEN queen.act_release()
                    WHEN a.status = queen.status_failed() AND s.failures < p_retry_limit THEN queen.act_count_failure()
                    WHEN a.status = queen.status_failed() AND NOT p_has_dlq THEN queen.act_drop()
                    ELSE queen.act_dead_letter() END::bigint
          FROM unnest(p_at, p_status) WITH ORDINALITY AS a (at, status, n) ORDER BY a.n);
END $$;

-- keep_unfinished stores what remains of the deleted span s: a span for each message that is retried, and one for each run of messages
-- from p_keep on that have no signal. Those runs wait for p_rest_delay_ms. With p_undelivered, the lease does not count as a delivery.
-- It returns when the first of the new spans is due, and how many messages are finished.
CREATE OR REPLACE FUNCTION queen.keep_unfinished(
    s queen.log_spans, p_keep bigint, p_at bigint[], p_acts bigint[], p_delays integer[], p_errors text[], p_rest_delay_ms integer,
    p_returned boolean, p_undelivered boolean, p_now timestamptz, p_backoff_ms integer, p_backoff_max_ms integer,
    OUT first_due timestamptz, OUT finished bigint)
LANGUAGE plpgsql AS $$
BEGIN
    WITH signals AS (
        SELECT * FROM unnest(p_at, p_acts, p_delays, p_errors) AS a (at, act, delay, error) WHERE a.act > queen.act_none()
    ), ranges AS (
        SELECT a.at AS first, a.at AS last, a.act = queen.act_count_failure() AS failed, a.delay, a.error
          FROM signals a WHERE a.act < queen.act_dead_letter()
         UNION ALL -- the unfinished messages between and after the signals
        SELECT greatest(p_keep, lag(e.at) OVER (ORDER BY e.at) + 1), e.at - 1, false, p_rest_delay_ms, NULL
          FROM (SELECT a.at FROM signals a UNION ALL SELECT s.last_offset + 1) e
    ), kept AS (
        INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due,
                                     deliveries, expiries, failures, last_error)
        SELECT s.partition_id, s.consumer_group, r.first, r.last, CASE WHEN p_returned THEN queen.returned_span() ELSE s.leased_from END,
               p_now + interval '1 ms' * coalesce(r.delay, CASE WHEN r.failed AND p_backoff_ms > 0
                   THEN queen.retry_backoff_ms(p_backoff_ms, p_backoff_max_ms, s.failures) END, 0),
               s.deliveries - (p_undelivered IS TRUE)::integer, s.expiries, s.failures + r.failed::integer,
               CASE WHEN r.failed THEN nullif(queen.cut_text(r.error, 256), '') ELSE s.last_error END
          FROM ranges r WHERE r.first <= r.last
        RETURNING due, last_offset - first_offset + 1 AS messages)
    SELECT min(x.due), s.last_offset - s.first_offset + 1 - coalesce(sum(x.messages), 0) INTO first_due, finished FROM kept x;
END $$;

-- longest_hold returns the longest of the holds, in milliseconds, of the items that act.
CREATE OR REPLACE FUNCTION queen.longest_hold(p_holds integer[], p_acts bigint[]) RETURNS interval
LANGUAGE sql IMMUTABLE AS $$
    SELECT max(a.ms) * interval '1 ms' FROM unnest(p_holds, p_acts) AS a (ms, act) WHERE a.act > queen.act_none()
$$;

-- store_acked_cursors is queen.store_span_cursor for cursors without cancels or a hold, whose locked rows are p_rows. None may be
-- updated twice, which would lock its partition. It reports whether there were any.
CREATE OR REPLACE FUNCTION queen.store_acked_cursors(p_cursors queen.log_consumers[], p_rows tid[]) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE queen.log_consumers c
       SET committed = CASE WHEN n.unfinished = 0 THEN c.handed_to ELSE coalesce((
               SELECT x.first_offset - 1 FROM queen.log_spans x
                WHERE x.partition_id = c.partition_id AND x.consumer_group = c.consumer_group AND x.last_offset > c.committed
                ORDER BY x.last_offset LIMIT 1), c.handed_to) END,
           unfinished = n.unfinished, leases = n.leases, total_consumed = n.total_consumed,
           next_expiry = CASE WHEN n.leases > 0 THEN c.next_expiry END,
           next_retry = CASE WHEN n.unfinished > 0 THEN n.next_retry END
      FROM (SELECT u.version, (u.changed).* FROM (SELECT unnest(p_rows) AS version, unnest(p_cursors) AS changed) u) n
     WHERE c.ctid = n.version;
    RETURN FOUND;
END $$;
