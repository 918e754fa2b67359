--
-- PostgreSQL database dump
--



SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: queen; Type: SCHEMA; Schema: -; Owner: -
--

CREATE SCHEMA queen;


--
-- Name: reader; Type: TYPE; Schema: queen; Owner: -
--

CREATE TYPE queen.reader AS (
	consumer_group text COLLATE pg_catalog."C",
	mode text,
	seed_from timestamp with time zone,
	last_partition bigint,
	kafka_partitions integer
);


--
-- Name: trim_step; Type: TYPE; Schema: queen; Owner: -
--

CREATE TYPE queen.trim_step AS (
	partition_id bigint,
	log_from bigint,
	log_below bigint,
	txns_from bigint,
	txns_below bigint,
	segments bigint,
	txns bigint,
	raw_bytes bigint,
	by_age bigint,
	by_completion bigint,
	by_wait bigint,
	bytes_by_age bigint,
	bytes_by_completion bigint,
	bytes_by_wait bigint
);


--
-- Name: accept_partitions(uuid, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.accept_partitions(p_tenant uuid, p_ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    INSERT INTO queen.transfer_ranges (tenant, partition_id, round)
    SELECT p_tenant, i.id, (SELECT count(*) FROM queen.log_partitions p WHERE p.id = i.id) FROM unnest(p_ids) AS i (id)
    ON CONFLICT (tenant, partition_id) DO UPDATE SET round = excluded.round;
    PERFORM queen.verify_logs(p_tenant, NULL, array_agg(p.id), array_agg(p.last_offset), array_agg(p.log_start), array_agg(p.txns_start))
       FROM queen.log_partitions p WHERE p.id = ANY (p_ids);
    PERFORM queen.trim_surplus(p_ids);
END $$;


--
-- Name: account_dead_letters(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.account_dead_letters() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        INSERT INTO queen.retained_ledger
        SELECT tenant_id, -sum(queen.dead_letter_bytes(payload, transaction_id, error, queue || partition_name || consumer_group))
          FROM deleted GROUP BY 1;
    ELSE
        INSERT INTO queen.retained_ledger VALUES (NEW.tenant_id,
            queen.dead_letter_bytes(NEW.payload, NEW.transaction_id, NEW.error, NEW.queue || NEW.partition_name || NEW.consumer_group)
            - coalesce(queen.dead_letter_bytes(OLD.payload, OLD.transaction_id, OLD.error, OLD.queue || OLD.partition_name || OLD.consumer_group), 0));
    END IF;
    RETURN NULL;
END $$;


--
-- Name: account_timer_id(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.account_timer_id() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO queen.retained_ledger VALUES (coalesce(NEW.tenant_id, OLD.tenant_id), queen.id_bytes(NEW.txn) - queen.id_bytes(OLD.txn));
    RETURN NULL;
END $$;


--
-- Name: account_timers(uuid, boolean, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.account_timers(p_tenant uuid, p_firing boolean, p_timers bigint, p_bytes bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF p_timers <> 0 THEN
        INSERT INTO queen.timer_counts AS c VALUES (p_tenant, p_firing, p_timers)
        ON CONFLICT (tenant_id, firing) DO UPDATE SET timers = c.timers + p_timers;
    END IF;
    IF p_bytes <> 0 THEN
        INSERT INTO queen.retained_ledger (tenant_id, bytes) VALUES (p_tenant, p_bytes);
    END IF;
END
$$;


--
-- Name: account_traces(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.account_traces() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        INSERT INTO queen.retained_ledger
        SELECT tenant_id, -sum(queen.trace_bytes(data, transaction_id, consumer_group, event_type, names)) FROM deleted GROUP BY 1;
    ELSE
        INSERT INTO queen.retained_ledger
        VALUES (NEW.tenant_id, queen.trace_bytes(NEW.data, NEW.transaction_id, NEW.consumer_group, NEW.event_type, NEW.names));
    END IF;
    RETURN NULL;
END $$;


--
-- Name: ack_bundle(uuid[], uuid[], text[], boolean[], uuid[], bigint[], bigint[], bigint[], bigint[], integer[], integer[], integer[], bytea[], integer[], bigint, integer[], bigint[], uuid[], uuid[], text[], bytea[], text[], timestamp with time zone[], integer[], boolean[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.ack_bundle(p_tenant uuid[], p_partition uuid[], p_group text[], p_named boolean[], p_lease uuid[], p_low bigint[], p_high bigint[], p_done bigint[], p_sig bigint[], p_kind integer[], p_first integer[], p_last integer[], p_hash bytea[], p_status integer[], p_width bigint, p_frame integer[], f_offset bigint[], f_id uuid[], f_message uuid[], f_txn text[], f_payload bytea[], f_error text[], f_created timestamp with time zone[], p_delay_ms integer[], p_undelivered boolean[]) RETURNS TABLE(ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint, wait_ms integer)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_now    timestamptz;
    v_offset bigint[];
BEGIN
    -- Acks wait for each other here, in key order; claims skip what is locked.
    PERFORM FROM unnest(p_tenant, p_partition, p_group) AS g(tenant, uid, grp)
       JOIN queen.log_partitions p ON p.uid = g.uid
       JOIN queen.queues q ON q.id = p.queue_id AND q.tenant_id = g.tenant
       JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = g.grp
      ORDER BY k.partition_id, k.consumer_group
        FOR NO KEY UPDATE OF k;
    v_now := clock_timestamp();
    IF cardinality(p_hash) > 0 THEN
        v_offset := queen.resolve_hashes(p_tenant, p_partition, p_group, p_first, p_last, p_hash, p_width);
    END IF;
    RETURN QUERY
    WITH checked AS (
        -- The rows cannot change any more: this statement's snapshot is later than the locks.
        SELECT g.*, p.id, p.name AS partition, p.last_offset, p.txns_start, p.queue_id, p.queue, p.retry_limit, p.has_dlq,
               p.retry_backoff_ms, p.retry_backoff_max_ms, p.log_start, p.unordered, k.last_error,
               k.committed, k.batch_end, k.batch_retry_count, k.retry_offset, k.waiting, k.live, k.conflated,
               CASE WHEN p.id IS NULL THEN queen.outcome_not_owned()
                    WHEN k.committed IS NULL THEN queen.outcome_no_cursor()
                    WHEN p.unordered AND k.batch_end IS NULL THEN queen.outcome_unordered()
                    WHEN g.named AND (k.live AND k.worker_id = g.lease) IS NOT TRUE THEN queen.outcome_stale_lease()
                    WHEN g.low IS NOT NULL AND (g.named AND g.low > k.committed AND g.high <= k.batch_end) IS NOT TRUE
                        THEN queen.outcome_resolve_ids()
                    WHEN g.done >= g.sig AND g.low < g.sig AND g.low >= p.txns_start THEN queen.outcome_resolve_ids()
                    WHEN g.low IS NULL AND coalesce(k.batch_end, p.last_offset)
                                         - greatest(CASE WHEN k.conflated THEN k.batch_end - 1 ELSE k.committed END,
                                                    p.txns_start - 1) > p_width THEN queen.outcome_wide_search()
                    WHEN g.low IS NULL AND k.batch_end IS NOT NULL AND NOT queen.is_wide_search(p_width)
                     AND greatest(CASE WHEN k.conflated THEN k.batch_end ELSE k.committed + 1 END, p.log_start) < p.txns_start
                        THEN queen.outcome_wide_search()
                    ELSE queen.outcome_decided() END AS outcome
          FROM unnest(p_tenant, p_partition, p_group, p_named, p_lease, p_low, p_high, p_done, p_sig, p_kind,
                      p_first, p_last, p_frame)
               WITH ORDINALITY AS g(tenant, uid, grp, named, lease, low, high, done, sig, kind, first, last, frame, n)
          LEFT JOIN LATERAL (
                SELECT p.id, p.name, p.last_offset, p.log_start, p.txns_start, p.queue_id, q.name AS queue, q.retry_limit, q.unordered,
                       q.dead_letter_queue OR q.dlq_after_max_retries AS has_dlq, q.retry_backoff_ms, q.retry_backoff_max_ms
                  FROM queen.log_partitions p
                 CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
                 WHERE p.uid = g.uid AND q.tenant_id = g.tenant LIMIT 1) p ON true
          LEFT JOIN LATERAL (
                SELECT k.committed, k.batch_end, k.batch_retry_count, k.worker_id, k.lease_expires_at > v_now AS live,
                       k.retry_offset, k.retry_at > v_now AS waiting, k.last_error,
                       k.lease_conflated AND k.batch_end IS NOT NULL AS conflated
                  FROM queen.log_consumers k
                 WHERE k.partition_id = p.id AND k.consumer_group = g.grp LIMIT 1) k ON true
    ), summarized AS (
        -- The lowest signal and the highest completion below it; of signals at one offset the strongest counts. To find both with one
        -- min(), signal packs the offset above two bits that hold the inverted status.
        SELECT r.*,
               CASE WHEN r.low IS NOT NULL THEN CASE WHEN (r.done >= r.sig) IS NOT TRUE THEN r.done END
                    WHEN i.done >= i.signal / 4
                        THEN (SELECT max(o.at) FROM unnest(v_offset[r.first:r.last]) AS o (at) WHERE o.at < i.signal / 4)
                    ELSE i.done END AS top,
               CASE WHEN r.low IS NULL THEN i.signal / 4 ELSE r.sig END AS reported,
               CASE WHEN r.low IS NULL THEN 3 - i.signal % 4 ELSE r.kind END AS status
          FROM checked r
          LEFT JOIN LATERAL (
                SELECT max(i.at) FILTER (WHERE i.status = queen.status_completed()) AS done,
                       min(i.at * 4 + 3 - i.status) FILTER (WHERE i.status > queen.status_completed()) AS signal
                  FROM unnest(v_offset[r.first:r.last], p_status[r.first:r.last]) AS i(at, status)
                 WHERE r.low IS NULL AND r.outcome = queen.outcome_decided() AND i.at >= 0) i ON true
    ), counted AS (
        -- The failure count belongs to the earliest retained message that has failed since the cursor moved. A failure of a later
        -- one counts against it: restarting the count could go on for ever, and dead-lettering the later one would skip it.
        SELECT h.*, CASE WHEN h.prefix > h.committed OR h.retry_offset <> h.at THEN 0 ELSE h.batch_retry_count END AS failures
          FROM (SELECT h.*, greatest(h.committed, h.top) AS prefix,
                       CASE WHEN h.batch_retry_count > 0 AND (h.top > h.committed) IS NOT TRUE AND NOT h.conflated
                             AND h.retry_offset >= greatest(h.committed + 1, h.log_start)
                             AND (h.status = queen.status_retry() OR h.status = queen.status_failed() AND h.retry_offset < h.reported)
                            THEN h.retry_offset ELSE h.reported END AS at
                  FROM summarized h OFFSET 0) h
    ), classified AS (
        -- A signal acts only on a batch that is out; the clamp below it holds always.
        SELECT h.*,
               CASE WHEN h.outcome <> queen.outcome_decided() OR h.at IS NULL OR h.batch_end IS NULL THEN queen.act_none()
                    WHEN h.status = queen.status_retry() THEN queen.act_release()
                    WHEN h.status = queen.status_failed() AND h.failures < h.retry_limit THEN queen.act_count_failure()
                    WHEN h.status = queen.status_failed() AND NOT h.has_dlq THEN queen.act_drop()
                    ELSE queen.act_dead_letter() END AS act
          FROM counted h
    ), decided AS MATERIALIZED (
        SELECT j.*,
               CASE WHEN j.act = queen.act_dead_letter() AND (j.frame > 0 AND f_offset[j.frame] = j.at) IS NOT TRUE
                    THEN queen.outcome_load_dead_letter() ELSE j.outcome END AS verdict,
               CASE WHEN j.act >= queen.act_dead_letter() THEN j.at ELSE j.prefix END AS target,
               j.act > queen.act_none() OR (j.batch_end IS NOT NULL AND j.prefix >= j.batch_end) AS ends,
               j.act >= queen.act_dead_letter()
                   OR (j.act = queen.act_none() AND j.batch_end IS NOT NULL AND j.prefix >= j.batch_end) AS resets,
               CASE WHEN j.act IN (queen.act_release(), queen.act_count_failure()) AND j.reported >= j.log_start
                    THEN nullif(coalesce(p_delay_ms[j.n], CASE WHEN j.act = queen.act_count_failure() AND j.retry_backoff_ms > 0
                        THEN queen.retry_backoff_ms(j.retry_backoff_ms, j.retry_backoff_max_ms, j.failures) END), 0) END AS wait_ms
          FROM classified j
    ), moved AS (
        UPDATE queen.log_consumers k
           SET committed = d.target,
               batch_end = CASE WHEN NOT d.ends THEN k.batch_end END,
               worker_id = CASE WHEN NOT d.ends THEN k.worker_id END,
               lease_expires_at = CASE WHEN NOT d.ends THEN k.lease_expires_at END,
               lease_acquired_at = CASE WHEN NOT d.ends THEN k.lease_acquired_at END,
               batch_retry_count = CASE WHEN d.act = queen.act_count_failure() THEN d.failures + 1
                                        WHEN d.act = queen.act_release() THEN d.failures
                                        WHEN d.target > d.committed THEN 0
                                        ELSE k.batch_retry_count END,
               retry_offset = CASE WHEN d.act IN (queen.act_release(), queen.act_count_failure()) THEN d.at ELSE k.retry_offset END,
               last_error = CASE WHEN d.act = queen.act_count_failure() AND d.at = d.reported
                                 THEN nullif(f_error[CASE WHEN d.frame >= 0 THEN NULL WHEN d.low IS NOT NULL THEN -d.frame
                                     ELSE array_position(v_offset[d.first:d.last], d.at) - d.frame - 1 END], '')
                                 WHEN d.target = d.committed THEN k.last_error END,
               retry_at = v_now + d.wait_ms * interval '1 ms',
               delivered_to = CASE WHEN d.act = queen.act_release() AND p_undelivered[d.n] THEN NULL ELSE k.delivered_to END,
               -- What is left of a batch that stays out begins at its first uncommitted message.
               attempt_offset = CASE WHEN d.resets THEN NULL
                                     WHEN NOT d.ends AND k.batch_end IS NOT NULL THEN d.target + 1
                                     ELSE k.attempt_offset END,
               total_consumed = k.total_consumed + d.target - d.committed
          FROM decided d
         WHERE d.verdict = queen.outcome_decided() AND (d.ends OR d.target > d.committed)
           AND k.partition_id = d.id AND k.consumer_group = d.grp
    ), filed AS (
        INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_,
                                   message_id, transaction_id, payload, error, retry_count, created_at, failed_at)
        SELECT f_id[d.frame], d.tenant, d.queue, d.id, d.partition, d.grp, d.at,
               f_message[d.frame], f_txn[d.frame], f_payload[d.frame],
               coalesce(CASE WHEN d.at <> d.reported THEN d.last_error END, f_error[d.frame]), d.failures,
               f_created[d.frame], v_now
          FROM decided d
         WHERE d.verdict = queen.outcome_decided() AND d.act = queen.act_dead_letter()
    )
    SELECT d.n, d.verdict, d.id, d.queue_id, d.queue, d.committed,
           CASE WHEN d.verdict = queen.outcome_decided() THEN d.target ELSE d.committed END,
           d.last_offset, d.act, d.at,
           d.verdict = queen.outcome_decided() AND d.ends AND d.live IS TRUE,
           CASE WHEN d.low IS NULL AND d.outcome = queen.outcome_decided() THEN v_offset[d.first:d.last] END,
           CASE WHEN d.conflated AND d.verdict = queen.outcome_decided() AND d.target > d.committed
                THEN d.target - d.committed - 1 END,
           -- If the queue became unordered during the lease, the partition does not wait with its message.
           CASE WHEN d.verdict = queen.outcome_decided() AND NOT d.unordered THEN d.wait_ms END
      FROM decided d
      -- A completion without a lease ends a wait early, which brokers learn from the change feed.
      LEFT JOIN LATERAL (
            SELECT queen.mark_move(d.tenant, d.queue, d.grp)
             WHERE d.waiting AND d.verdict = queen.outcome_decided() AND d.target > d.committed) m ON true
     ORDER BY d.n;
END $$;


--
-- Name: ack_completed(uuid[], uuid[], text[], uuid[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.ack_completed(p_tenant uuid[], p_partition uuid[], p_group text[], p_lease uuid[], p_low bigint[], p_done bigint[]) RETURNS TABLE(ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    UPDATE queen.log_consumers k
       SET committed = g.done,
           batch_end = CASE WHEN k.batch_end > g.done THEN k.batch_end END,
           worker_id = CASE WHEN k.batch_end > g.done THEN k.worker_id END,
           lease_expires_at = CASE WHEN k.batch_end > g.done THEN k.lease_expires_at END,
           lease_acquired_at = CASE WHEN k.batch_end > g.done THEN k.lease_acquired_at END,
           batch_retry_count = 0,
           last_error = NULL,
           -- What is left of a batch that stays out begins at its first uncommitted message.
           attempt_offset = CASE WHEN k.batch_end > g.done THEN g.done + 1 END,
           total_consumed = k.total_consumed + g.done - k.committed
      FROM (SELECT g.n, p_done[g.n] AS done, l.ctid, l.committed AS before, p.queue_id, q.name AS queue, p.last_offset
              FROM unnest(p_partition) WITH ORDINALITY AS g(uid, n)
             CROSS JOIN LATERAL (
                    SELECT p.id, p.queue_id, p.last_offset FROM queen.log_partitions p
                     WHERE p.uid BETWEEN g.uid AND g.uid ORDER BY p.uid DESC LIMIT 1) p
             CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
             CROSS JOIN LATERAL (
                    SELECT l.ctid, l.consumer_group, l.committed FROM queen.log_consumers l
                     WHERE l.partition_id = p.id AND l.consumer_group BETWEEN p_group[g.n] AND p_group[g.n]
                     ORDER BY l.consumer_group DESC LIMIT 1) l
             WHERE q.tenant_id = p_tenant[g.n]
             ORDER BY p.id, l.consumer_group) g
     -- The clock is read again when a row had to be waited for and has changed.
     WHERE k.ctid = g.ctid AND k.worker_id = p_lease[g.n] AND k.lease_expires_at > clock_timestamp()
       AND k.committed = g.before AND k.committed < p_low[g.n] AND k.batch_end >= g.done
    RETURNING g.n, queen.outcome_decided(), k.partition_id, g.queue_id, g.queue, g.before, k.committed, g.last_offset,
              queen.act_none(), NULL::bigint,
              k.batch_end IS NULL, NULL::bigint[], CASE WHEN k.lease_conflated THEN k.committed - g.before - 1 END;
END $$;


--
-- Name: ack_spans(uuid[], uuid[], text[], boolean[], uuid[], bigint[], bigint[], bigint[], bigint[], integer[], integer[], integer[], bytea[], integer[], bigint, integer[], bigint[], uuid[], uuid[], text[], bytea[], text[], timestamp with time zone[], integer[], boolean[], bigint[], uuid[], text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.ack_spans(p_tenant uuid[], p_partition uuid[], p_group text[], p_named boolean[], p_lease uuid[], p_low bigint[], p_high bigint[], p_done bigint[], p_sig bigint[], p_kind integer[], p_first integer[], p_last integer[], p_hash bytea[], p_status integer[], p_width bigint, p_frame integer[], f_offset bigint[], f_id uuid[], f_message uuid[], f_txn text[], f_payload bytea[], f_error text[], f_created timestamp with time zone[], p_delay_ms integer[], p_undelivered boolean[], p_only bigint[], p_among uuid[], p_reports text[]) RETURNS TABLE(ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint, wait_ms integer)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    w         record; -- a cursor with its partition and queue, and the groups that name it
    d         record; -- a span with its highest completion and lowest signal
    k         queen.log_consumers;
    s         queen.log_spans;
    v_spans   queen.log_spans[];
    v_at      bigint[];
    v_status  integer[];
    i         bigint;
    v_now     timestamptz;
    v_full    boolean; -- a limit keeps the cursor from delivering
    v_keep    bigint;  -- the span's first message that no completion covers
    v_delays  integer[]; -- these five are by item, as are v_at and v_status
    v_holds   integer[];
    v_errors  text[];
    v_frames  integer[];
    v_acts    bigint[];
    v_loaded  boolean;
    v_changed boolean;
    v_cursors queen.log_consumers[]; -- for the last statement to write
    v_rows    tid[];                 -- their locked rows
BEGIN
    -- Lock the cursors in key order, and delete the spans of the groups that complete their whole lease. A span that has changed
    -- during the wait for its cursor is rechecked or left to the loop. IS TRUE keeps the planner on the index of leases.
    FOR w IN
        WITH cursors AS MATERIALIZED (
            SELECT g.*, l.*
              FROM (SELECT g.tenant, g.grp, g.groups, g.independent, p.*
                      FROM (SELECT p_tenant[g.n] AS tenant, g.uid, p_group[g.n] COLLATE "C" AS grp, array_agg(g.n ORDER BY g.n) AS groups,
                                   count(DISTINCT p_lease[g.n]) = count(*) AS independent -- each has a lease of its own, so their order does not matter
                              FROM unnest(p_partition) WITH ORDINALITY AS g (uid, n)
                             WHERE p_only IS NULL OR g.n = ANY (p_only) GROUP BY 1, 2, 3) g
                      LEFT JOIN LATERAL (
                            SELECT p.*, q.*
                              FROM (SELECT p.id, p.name, p.last_offset, p.txns_start, p.queue_id FROM queen.log_partitions p
                                     WHERE p.uid BETWEEN g.uid AND g.uid ORDER BY p.uid DESC LIMIT 1) p
                             CROSS JOIN LATERAL (
                                    SELECT q.name AS queue, q.retry_limit, q.retry_backoff_ms, q.retry_backoff_max_ms, q.tenant_id,
                                           q.dead_letter_queue OR q.dlq_after_max_retries AS has_dlq, nullif(q.max_leases, 0) AS max_leases
                                      FROM queen.queues q WHERE q.id BETWEEN p.queue_id AND p.queue_id ORDER BY q.id DESC LIMIT 1) q
                             WHERE q.tenant_id = g.tenant) p ON true
                     ORDER BY p.id, g.grp) g
              LEFT JOIN LATERAL (
                    SELECT l AS locked, l.ctid AS version FROM queen.log_consumers l
                     WHERE l.partition_id = g.id AND l.consumer_group BETWEEN g.grp AND g.grp
                     ORDER BY l.consumer_group DESC LIMIT 1 FOR NO KEY UPDATE) l ON true
        ), whole AS (
            DELETE FROM queen.log_spans x
             USING (SELECT c.id, c.grp, unnest(c.groups) AS n FROM cursors c WHERE c.independent AND c.version IS NOT NULL) g
             CROSS JOIN LATERAL (SELECT l.ctid FROM queen.log_spans l WHERE l.lease = p_lease[g.n] OFFSET 0) l
             WHERE x.ctid = l.ctid AND (p_sig[g.n] IS NULL AND x.partition_id = g.id AND x.consumer_group = g.grp AND x.due > clock_timestamp()
                   AND x.lease = p_lease[g.n] AND x.last_offset = p_done[g.n] AND x.leased_from <= p_low[g.n]) IS TRUE
            RETURNING g.n, x.last_offset - x.first_offset + 1 AS messages)
        SELECT c.*, ARRAY(SELECT x.n FROM whole x) AS whole, ARRAY(SELECT x.messages FROM whole x) AS sizes FROM cursors c
    LOOP
        k := w.locked; v_changed := false;
        v_now := clock_timestamp();
        v_full := k.leases >= w.max_leases OR k.unfinished >= queen.max_unfinished();
        partition_id := w.id; queue_id := w.queue_id; queue := w.queue; last_offset := w.last_offset;
        before := k.committed; committed := k.committed;

        FOREACH i IN ARRAY w.groups LOOP
            ordinal := i; outcome := queen.outcome_decided_spans(); act := queen.act_none();
            signal := NULL; released := false; offsets := NULL; skipped := 0; wait_ms := NULL; v_holds := NULL;
            <<decision>>
            BEGIN
                IF k.partition_id IS NULL THEN
                    outcome := CASE WHEN w.id IS NULL THEN queen.outcome_not_owned() ELSE queen.outcome_no_cursor() END;
                    EXIT decision;
                END IF;

                IF i = ANY (w.whole) THEN
                    released := true; skipped := w.sizes[array_position(w.whole, i)];
                    k.leases := k.leases - 1;
                    EXIT decision;
                END IF;

                IF p_named[i] OR p_among IS NOT NULL THEN
                    v_spans := ARRAY(SELECT x FROM queen.spans_of_leases(CASE WHEN p_named[i] THEN ARRAY[p_lease[i]] ELSE p_among END) x
                                      WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.due > v_now);
                    outcome := CASE WHEN cardinality(v_spans) = 0 THEN queen.outcome_stale_lease() ELSE queen.outcome_decided_spans() END;
                ELSIF k.leases::bigint * 256 > p_width THEN -- searching a span costs as much as many hashes
                    outcome := queen.outcome_wide_search();
                ELSE
                    v_spans := ARRAY(SELECT x FROM queen.leased_spans(w.id, w.grp, k.next_expiry) x);
                END IF;
                EXIT decision WHEN outcome <> queen.outcome_decided_spans();

                IF p_reports[i] IS NOT NULL THEN
                    SELECT array_agg(r.at), array_agg(r.status), array_agg(r.delay), array_agg(r.error), array_agg(p_frame[i] + r.frame),
                           array_agg(CASE WHEN r.hold THEN r.delay END)
                      INTO v_at, v_status, v_delays, v_errors, v_frames, v_holds
                      FROM json_to_recordset(p_reports[i]::json) AS r (at bigint, status integer, delay integer, error text, frame integer, hold boolean);
                END IF;
                IF p_low[i] IS NULL THEN
                    IF NOT queen.is_wide_search(p_width) AND EXISTS (SELECT FROM unnest(v_spans) x WHERE x.leased_from < w.txns_start) THEN
                        outcome := queen.outcome_wide_search(); -- see ack_purged.sql
                        EXIT decision;
                    END IF;
                    v_status := p_status[p_first[i]:p_last[i]];
                    v_at := queen.resolve_span_hashes(v_spans, p_hash[p_first[i]:p_last[i]], v_status);
                    offsets := v_at;
                    -- A signal that was not found may be for a message whose segment was not searched. No completion may pass it.
                    IF queen.offset_ambiguous() = ANY (v_at) OR -1 = ANY (v_at) AND NOT p_named[i] AND EXISTS (
                        SELECT FROM unnest(v_at, v_status) AS a (at, status), unnest(v_spans) x
                         WHERE a.at = -1 AND a.status > queen.status_completed() AND w.txns_start BETWEEN x.first_offset + 1 AND x.last_offset) THEN
                        outcome := queen.outcome_needs_lease();
                        EXIT decision;
                    END IF;
                ELSIF p_low[i] < (v_spans[1]).leased_from OR p_high[i] > (v_spans[1]).last_offset OR p_sig[i] < (v_spans[1]).first_offset
                   OR p_done[i] > p_sig[i] THEN -- only the items say which messages between those two have failed too
                    outcome := queen.outcome_resolve_ids();
                    EXIT decision;
                ELSIF p_reports[i] IS NULL THEN
                    v_status := ARRAY[queen.status_completed()];
                    v_at := ARRAY[p_done[i]];
                END IF;

                -- The span with a signal comes first, since it alone can refuse the group.
                FOR d IN
                    SELECT v_spans[x.n] AS span, x.top, x.at, count(x.at) OVER () AS signals
                      FROM (SELECT x.ordinality AS n, max(a.at) FILTER (WHERE a.status = queen.status_completed()) AS top,
                                   min(a.at) FILTER (WHERE a.status > queen.status_completed()) AS at
                              FROM unnest(v_spans) WITH ORDINALITY x
                              JOIN (SELECT a.at, max(a.status) AS status FROM unnest(v_at, v_status) AS a (at, status) GROUP BY 1) a
                                ON a.at BETWEEN x.first_offset AND x.last_offset
                             GROUP BY 1) x
                     ORDER BY x.at
                LOOP
                    s := d.span;
                    v_keep := greatest(s.first_offset, d.top + 1);
                    IF d.at IS NULL THEN
                        skipped := skipped + v_keep - s.first_offset;
                        IF v_keep <= s.last_offset THEN
                            UPDATE queen.log_spans x SET first_offset = v_keep
                             WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                            CONTINUE;
                        END IF;
                    ELSE
                        -- Of several items for one message, only the first of the strongest acts.
                        v_acts := ARRAY(
                            SELECT CASE WHEN a.at NOT BETWEEN s.first_offset AND s.last_offset OR a.status = queen.status_completed()
                                          OR row_number() OVER (PARTITION BY a.at ORDER BY a.status DESC, a.n) > 1 THEN queen.act_none()
                                        WHEN a.status = queen.status_retry() THEN queen.act_release()
                                        WHEN a.status = queen.status_failed() AND s.failures < w.retry_limit THEN queen.act_count_failure()
                                        WHEN a.status = queen.status_failed() AND NOT w.has_dlq THEN queen.act_drop()
                                        ELSE queen.act_dead_letter() END
                              FROM unnest(v_at, v_status) WITH ORDINALITY AS a (at, status, n) ORDER BY a.n);
                        SELECT d.at, max(a.act) FILTER (WHERE a.at = d.at),
                               bool_and(a.act <> queen.act_dead_letter() OR (f_offset[a.frame] = a.at) IS TRUE)
                          INTO signal, act, v_loaded FROM unnest(v_at, v_acts, v_frames) AS a (at, act, frame);
                        offsets := v_at || v_acts;
                        outcome := CASE WHEN d.signals > 1 THEN queen.outcome_needs_lease()
                                        WHEN NOT v_loaded THEN queen.outcome_load_dead_letter()
                                        ELSE queen.outcome_decided_spans() END;
                        EXIT decision WHEN outcome <> queen.outcome_decided_spans();
                    END IF;

                    DELETE FROM queen.log_spans x WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                    released := released OR s.due > v_now;
                    k.leases := k.leases - 1; v_changed := true;
                    CONTINUE WHEN d.at IS NULL;

                    IF queen.act_dead_letter() = ANY (v_acts) THEN
                        INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_,
                                                   message_id, transaction_id, payload, error, retry_count, created_at, failed_at)
                        SELECT f_id[a.frame], w.tenant, w.queue, w.id, w.name, w.grp, a.at, f_message[a.frame], f_txn[a.frame],
                               f_payload[a.frame], f_error[a.frame], s.failures, f_created[a.frame], v_now
                          FROM unnest(v_at, v_acts, v_frames) AS a (at, act, frame) WHERE a.act = queen.act_dead_letter();
                    END IF;
                    WITH signals AS (
                        SELECT * FROM unnest(v_at, v_acts, v_delays, v_errors) AS a (at, act, delay, error) WHERE a.act > queen.act_none()
                    ), ranges AS (
                        SELECT a.at AS first, a.at AS last, a.act = queen.act_count_failure() AS failed, a.delay, a.error
                          FROM signals a WHERE a.act < queen.act_dead_letter()
                         UNION ALL -- the unfinished messages between and after the signals
                        SELECT greatest(v_keep, lag(e.at) OVER (ORDER BY e.at) + 1), e.at - 1, false,
                               CASE WHEN p_undelivered[i] THEN p_delay_ms[i] END, NULL
                          FROM (SELECT a.at FROM signals a UNION ALL SELECT s.last_offset + 1) e
                    ), kept AS (
                        INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due,
                                                     deliveries, expiries, failures, last_error)
                        SELECT w.id, w.grp, r.first, r.last, s.leased_from,
                               v_now + interval '1 ms' * coalesce(r.delay, CASE WHEN r.failed AND w.retry_backoff_ms > 0
                                   THEN queen.retry_backoff_ms(w.retry_backoff_ms, w.retry_backoff_max_ms, s.failures) END, 0),
                               s.deliveries - ((act = queen.act_release() AND p_undelivered[i]) IS TRUE)::integer, s.expiries,
                               s.failures + r.failed::integer,
                               CASE WHEN r.failed THEN nullif(queen.cut_text(r.error, 256), '') ELSE s.last_error END
                          FROM ranges r WHERE r.first <= r.last
                        RETURNING due, last_offset - first_offset + 1 AS messages)
                    SELECT min(x.due), s.last_offset - s.first_offset + 1 - coalesce(sum(x.messages), 0) INTO s.due, skipped FROM kept x;
                    k.next_retry := least(k.next_retry, s.due);
                    IF 0 < ANY (v_holds) THEN
                        SELECT greatest(k.retry_at, v_now + max(a.ms) * interval '1 ms') INTO k.retry_at
                          FROM unnest(v_holds, v_acts) AS a (ms, act) WHERE a.act > queen.act_none();
                    END IF;
                    wait_ms := extract(epoch FROM s.due - v_now) * 1000;
                END LOOP;
            END decision;

            IF outcome = queen.outcome_decided_spans() AND (skipped > 0 OR released) THEN
                k.unfinished := k.unfinished - skipped;
                k.total_consumed := k.total_consumed + skipped;
                committed := CASE WHEN k.unfinished = 0 THEN k.handed_to ELSE k.committed END;
                v_changed := true;
                IF v_full THEN
                    wait_ms := 0;
                END IF;
            END IF;
            RETURN NEXT;
        END LOOP;
        CONTINUE WHEN NOT v_changed;
        IF k.next_cancelled IS NULL AND k.retry_at IS NULL THEN
            v_cursors := v_cursors || k; v_rows := v_rows || w.version;
        ELSE
            PERFORM queen.store_span_cursor(k);
        END IF;
    END LOOP;

    -- queen.store_span_cursor for all cursors without cancels or a hold. None is updated twice, which would lock its partition.
    UPDATE queen.log_consumers c
       SET committed = CASE WHEN n.unfinished = 0 THEN c.handed_to ELSE coalesce((
               SELECT x.first_offset - 1 FROM queen.log_spans x
                WHERE x.partition_id = c.partition_id AND x.consumer_group = c.consumer_group AND x.last_offset > c.committed
                ORDER BY x.last_offset LIMIT 1), c.handed_to) END,
           unfinished = n.unfinished, leases = n.leases, total_consumed = n.total_consumed,
           next_expiry = CASE WHEN n.leases > 0 THEN c.next_expiry END,
           next_retry = CASE WHEN n.unfinished > 0 THEN n.next_retry END
      FROM (SELECT u.version, (u.changed).* FROM (SELECT unnest(v_rows) AS version, unnest(v_cursors) AS changed) u) n
     WHERE c.ctid = n.version;
END $$;


--
-- Name: act_count_failure(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.act_count_failure() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 2 $$;


--
-- Name: act_dead_letter(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.act_dead_letter() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 3 $$;


--
-- Name: act_drop(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.act_drop() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 4 $$;


--
-- Name: act_none(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.act_none() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 0 $$;


--
-- Name: act_release(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.act_release() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 1 $$;


--
-- Name: activate_tenant(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.activate_tenant(p_tenant uuid, p_attempt bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_custom_plan'
    SET jit TO 'off'
    AS $$
DECLARE
    f     queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'ready', 'active');
    v_ids bigint[];
BEGIN
    IF f.state = 'ready' THEN
        DELETE FROM queen.closed_tenants WHERE tenant = p_tenant;
        PERFORM queen.unpark_rows(p_tenant, f.block, f.paused_at);
        v_ids := ARRAY(SELECT r.partition_id FROM queen.transfer_ranges r WHERE r.tenant = p_tenant AND r.round = 0); -- see accept_partitions
        INSERT INTO queen.dropped_partitions (partition_id, tenant_id)
        SELECT i.id, p_tenant FROM unnest(v_ids) AS i (id) WHERE NOT EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = i.id OFFSET 0);
        PERFORM queen.trim_surplus(v_ids);
        PERFORM queen.forget_transfer(p_tenant);
        UPDATE queen.fences SET arrived = p_attempt WHERE tenant = p_tenant;
        PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    END IF;
    RETURN (SELECT coalesce(greatest(extract(epoch FROM changed_at - paused_at) * 1000, 0), 0) FROM queen.fences WHERE tenant = p_tenant);
END $$;


--
-- Name: active_holders(bigint, text, bytea, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.active_holders(p_partition bigint, p_until text, p_hashes bytea, p_verified bigint, p_window bigint) RETURNS TABLE(frame integer, at_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    p         queen.log_partitions;
    v_state   text := CASE WHEN p_until = 'started' THEN 'waiting' END;
    v_count   integer := octet_length(p_hashes) / 16;
    v_cursors queen.log_consumers[];
    v_lows    bigint[];
    v_held    bigint[]; -- by frame: the newest offset in held_ids, or NULL
    v_from    bigint;   -- where the search of the window starts; NULL: there is none
    v_since   timestamptz;
    v_like    bytea[]; -- a pattern for each hash, with every byte escaped
BEGIN
    SELECT * INTO p FROM queen.partition_row(p_partition);
    v_from := greatest(p_verified + 1, p.log_start, p.txns_start);
    v_held := ARRAY(
        SELECT (SELECT h.offset_ FROM queen.held_ids h
                 WHERE h.partition_id = p_partition AND h.hash = substring(p_hashes FROM i FOR 16) ORDER BY h.offset_ DESC LIMIT 1)
          FROM generate_series(1, 16 * v_count, 16) i);
    IF (v_from <= p.last_offset) IS NOT TRUE AND num_nonnulls(VARIADIC v_held) = 0 THEN
        RETURN;
    END IF;
    SELECT array_agg(g.k), array_agg(g.low),
           CASE WHEN p_until <> 'started' THEN min(r.first) WHEN count(r.first) = count(*) THEN max(r.first) END
      INTO v_cursors, v_lows, v_from FROM queen.reader_cursors(p_partition) g CROSS JOIN LATERAL (
           SELECT min(r.first_offset) AS first FROM queen.job_ranges(g.k, greatest(g.low, v_from), p.last_offset, v_state, 1) r
            WHERE r.state <> 'cancelled') r;
    IF v_from IS NULL AND num_nonnulls(VARIADIC v_held) = 0 THEN
        RETURN;
    END IF;
    v_since := greatest(clock_timestamp(), p.last_created_at) - p_window * interval '1 microsecond';
    IF v_count BETWEEN 2 AND 16 THEN
        SELECT array_agg(decode('25' || regexp_replace(encode(substring(p_hashes FROM i FOR 16), 'hex'), '..', '5c\&', 'g') || '25', 'hex'))
          INTO v_like FROM generate_series(1, 16 * v_count, 16) i;
    END IF;

    RETURN QUERY
    WITH offered AS MATERIALIZED (
        SELECT f.frame, substring(p_hashes FROM 16 * f.frame + 1 FOR 16) AS hash FROM generate_series(0, v_count - 1) AS f (frame)
    ), newest AS MATERIALIZED (
        SELECT DISTINCT ON (o.frame) o.frame, n.at_offset, n.created_at
          FROM (SELECT r.base_offset + k.frame AS at_offset, r.created_at, substring(r.hashes FROM 16 * k.frame + 1 FOR 16) AS hash
                  FROM (SELECT t.base_offset, t.end_offset, t.created_at, t.hashes || ''::bytea AS hashes FROM queen.log_txns t
                         WHERE v_from IS NOT NULL AND t.partition_id = p_partition AND t.created_at >= v_since
                           AND (v_count > 1 OR position(p_hashes IN t.hashes) > 0)
                           AND (v_like IS NULL OR (t.hashes || ''::bytea) LIKE ANY (v_like))
                           AND t.base_offset >= coalesce((
                               SELECT c.base_offset FROM queen.log_txns c
                                WHERE c.partition_id = p_partition AND c.base_offset <= v_from ORDER BY c.base_offset DESC LIMIT 1), 0)
                         ORDER BY t.base_offset DESC LIMIT CASE WHEN v_count = 1 THEN 1 END) r
                 CROSS JOIN LATERAL generate_series(0, (r.end_offset - r.base_offset)::integer) AS k (frame) OFFSET 0) n
          JOIN offered o ON o.hash = n.hash
         ORDER BY o.frame, n.at_offset DESC
    ), found AS MATERIALIZED (
        SELECT f.frame, max(f.at_offset) AS at_offset FROM (
            SELECT n.frame, n.at_offset FROM newest n WHERE n.at_offset >= v_from
             UNION ALL
            SELECT h.n::integer - 1, h.at_offset FROM unnest(v_held) WITH ORDINALITY AS h (at_offset, n) WHERE h.at_offset >= p.log_start) f
         GROUP BY f.frame)
    SELECT f.frame, f.at_offset, (SELECT s.at FROM queen.pushed_at(p, f.at_offset) s) FROM found f
     WHERE (SELECT CASE WHEN p_until = 'started' THEN bool_and(g.holds) ELSE bool_or(g.holds) END FROM (
            SELECT EXISTS (SELECT FROM queen.job_ranges(v_cursors[i], greatest(v_lows[i], f.at_offset), f.at_offset, v_state) r
                            WHERE r.state <> 'cancelled') AS holds
              FROM generate_subscripts(v_lows, 1) i OFFSET 0) g)
     ORDER BY f.frame;
END $$;


--
-- Name: admit_suspect(bigint, bigint, text, bigint, timestamp with time zone, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.admit_suspect(p_queue bigint, p_partition bigint, p_group text, p_expiries bigint, p_due timestamp with time zone, p_lease uuid) RETURNS timestamp with time zone
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_own    record; -- the cursor's row, if it waits already
    v_turn   timestamptz;
    v_exempt boolean;
BEGIN
    PERFORM FROM queen.log_consumers k
      WHERE k.partition_id = p_partition AND k.consumer_group = p_group
        AND pg_try_advisory_xact_lock(hashtextextended('suspects ' || p_group, p_queue))
        AND pg_try_advisory_xact_lock_shared((SELECT queen.fence_lock(q.tenant_id) FROM queen.queue_row(p_queue) q))
        FOR KEY SHARE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN clock_timestamp() + interval '250 ms';
    END IF;
    -- IS TRUE keeps the planner on the index by cursor.
    SELECT s.ctid AS id, s.turn, s.expiries, s.offered_at INTO v_own FROM queen.crash_suspects s
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND (s.lease IS NULL) IS TRUE;
    v_turn := CASE WHEN v_own.expiries = p_expiries THEN v_own.turn ELSE queen.suspect_turn(p_expiries, p_due) END;

    IF queen.suspect_has_room(p_queue, p_group, p_expiries) THEN
        IF NOT queen.suspect_gives_way(p_queue, p_partition, p_group, p_expiries, v_turn) THEN
            IF p_lease IS NOT NULL THEN
                PERFORM queen.delete_suspect_rows(ARRAY[v_own.id]);
                -- queen.is_decisive_run relies on every expiry after the fourth being that of the only running suspect.
                v_exempt := queen.suspects_at_once(p_expiries) = 1
                    AND (queen.suspect_acks(p_queue, p_group, p_expiries) > 0 OR queen.cleared_suspect_may_run(p_queue, p_group));
                INSERT INTO queen.crash_suspects (queue_id, partition_id, consumer_group, expiries, turn, lease, kind)
                VALUES (p_queue, p_partition, p_group, p_expiries, now(), p_lease, CASE WHEN v_exempt THEN 'exempt' END) ON CONFLICT DO NOTHING;
            END IF;
            RETURN NULL;
        END IF;
    END IF;

    IF v_own.expiries IS DISTINCT FROM p_expiries OR v_own.offered_at IS NOT NULL THEN
        PERFORM queen.delete_suspect_rows(ARRAY[v_own.id]);
        INSERT INTO queen.crash_suspects (queue_id, partition_id, consumer_group, expiries, turn)
        VALUES (p_queue, p_partition, p_group, p_expiries, v_turn);
    END IF;
    -- The first 64 cursors, which may be next, ask every second. Those behind them ask less often.
    RETURN clock_timestamp() + interval '1 s' * (
        SELECT 1 + count(*) / 64 FROM (
            SELECT FROM queen.crash_suspects s
             WHERE s.queue_id = p_queue AND s.consumer_group = p_group AND s.lease IS NULL AND (s.turn, s.partition_id) < (v_turn, p_partition)
             LIMIT 64 * 29) s);
END $$;


--
-- Name: advance_ids(bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.advance_ids(p_blocks bigint, p_low bigint, OUT block bigint) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '200ms'
    AS $$
BEGIN
    ALTER SEQUENCE queen.queues_id_seq CACHE 1;
    ALTER SEQUENCE queen.log_partitions_id_seq CACHE 1;
    SELECT (greatest(q.last_value, p.last_value) >> 34) + p_blocks, greatest(p_low, queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0))
      INTO block, p_low FROM queen.queues_id_seq q, queen.log_partitions_id_seq p;
    PERFORM setval('queen.queues_id_seq', queen.renumber(p_low, block)), setval('queen.log_partitions_id_seq', queen.renumber(p_low, block));
END $$;


--
-- Name: advance_kafka_offsets(uuid[], text[], text[], text[], integer[], uuid[], bigint[], bytea[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.advance_kafka_offsets(p_tenant uuid[], p_group text[], p_member text[], p_instance text[], p_generation integer[], p_partition uuid[], p_offset bigint[], p_metadata bytea[]) RETURNS SETOF bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_current boolean[];
    v_stored  bigint[];
BEGIN
    v_current := ARRAY(
        SELECT (SELECT g.generation = w.generation AND g.state <> 'CompletingRebalance' FROM queen.kafka_groups g
                 WHERE g.tenant_id = w.tenant AND g.name = w.grp FOR SHARE SKIP LOCKED)
          FROM unnest(p_tenant, p_group, p_generation) AS w (tenant, grp, generation));
    -- A new snapshot: the members may have changed just before the lock was taken.
    WITH stored AS (UPDATE queen.log_consumers k SET
        committed = a.next - 1, kafka_metadata = nullif(a.metadata, ''), total_consumed = k.total_consumed + a.next - 1 - k.committed,
        batch_retry_count = 0, attempt_offset = NULL, retry_at = NULL, delivered_to = NULL, earlier_deliveries = NULL
      FROM (SELECT w.n, w.grp, w.next, w.metadata, c.partition_id
              FROM unnest(p_tenant, p_group, p_member, p_instance, p_generation, v_current, p_partition, p_offset, p_metadata)
                   WITH ORDINALITY AS w (tenant, grp, member, instance, generation, current, uid, next, metadata, n)
             CROSS JOIN LATERAL (
                    SELECT l.partition_id FROM queen.log_consumers l
                     WHERE l.consumer_group = w.grp AND l.committed < w.next AND l.worker_id IS NULL AND l.handed_to IS NULL AND l.partition_id = (
                            SELECT p.id FROM queen.log_partitions p WHERE p.uid = w.uid AND w.next <= p.last_offset + 1
                               AND (SELECT q.tenant_id FROM queen.queues q WHERE q.id = p.queue_id) = w.tenant)
                       AND queen.counted_metadata(w.metadata) <= queen.counted_metadata(l.kafka_metadata)
                       FOR NO KEY UPDATE SKIP LOCKED) c
             WHERE CASE WHEN w.generation < 0 THEN (SELECT true FROM queen.kafka_groups g WHERE g.tenant_id = w.tenant AND g.name = w.grp) IS NULL
                        ELSE w.current AND (
                            SELECT m.expires_at > now() AND m.protocols IS NOT NULL AND w.instance IN ('', m.instance_id)
                              FROM queen.kafka_members m WHERE m.tenant_id = w.tenant AND m.group_name = w.grp AND m.id = w.member) END
            OFFSET 0) a
     WHERE k.partition_id = a.partition_id AND k.consumer_group = a.grp
    RETURNING a.n)
    SELECT array_agg(s.n) INTO v_stored FROM stored s;
    PERFORM queen.record_group_use(array_agg(w.tenant), array_agg(w.grp), array_agg(p.queue_id))
       FROM (SELECT p_tenant[n], p_group[n], p_partition[n] FROM unnest(v_stored) AS n) AS w (tenant, grp, uid)
      CROSS JOIN LATERAL (SELECT x.queue_id FROM queen.log_partitions x WHERE x.uid = w.uid OFFSET 0) p;
    RETURN QUERY SELECT unnest(v_stored);
END $$;


--
-- Name: appended_offsets(bytea); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.appended_offsets(p_hash bytea) RETURNS SETOF bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT ('x' || encode(substring(p_hash FROM x FOR 8), 'hex'))::bit(64)::bigint FROM generate_series(17, octet_length(p_hash), 8) AS x
$$;


--
-- Name: apply_timers(uuid, bigint, text, text[], text[], bigint[], bigint[], text[], uuid[], bytea[], integer[], boolean[], timestamp with time zone[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.apply_timers(p_tenant uuid, p_max bigint, p_producer text, p_queues text[], p_keys text[], p_partitions bigint[], p_delays bigint[], p_txns text[], p_ids uuid[], p_payloads bytea[], p_raw_bytes integer[], p_sealed boolean[], p_times timestamp with time zone[], OUT refused text, OUT pending bigint, OUT applied_at timestamp with time zone, OUT old_txns text[]) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_cancelled tid[];
    v_added     bigint;
    v_bytes     bigint;
    v_stale     boolean;
    v_arrival   timestamptz;
BEGIN
    PERFORM queen.lock_timers(p_tenant);
    SELECT array_agg(coalesce(t.txn, '') ORDER BY o.n),
           array_agg(t.ctid) FILTER (WHERE o.partition_id = 0 AND t.txn IS NOT NULL),
           count(*) FILTER (WHERE o.partition_id <> 0) - count(t.txn),
           sum(o.raw_bytes - coalesce(t.raw_bytes, 0)),
           bool_or(o.partition_id <> 0
               AND (SELECT o.sealed OR NOT p.encrypted FROM queen.log_partitions p WHERE p.id = o.partition_id) IS NOT TRUE)
      INTO old_txns, v_cancelled, v_added, v_bytes, v_stale
      FROM unnest(p_queues, p_keys, p_partitions, p_raw_bytes, p_sealed) WITH ORDINALITY AS o (queue, key, partition_id, raw_bytes, sealed, n)
      LEFT JOIN LATERAL (
           SELECT x.ctid, x.txn, x.raw_bytes FROM queen.timers x
            WHERE x.tenant_id = p_tenant AND x.queue = o.queue AND x.timer_key = o.key FOR UPDATE) t ON true;

    SELECT coalesce(sum(c.timers), 0) INTO pending FROM queen.timer_counts c WHERE c.tenant_id = p_tenant;
    applied_at := clock_timestamp();
    refused := CASE WHEN v_stale THEN 'stale' WHEN v_added > 0 AND pending + v_added > p_max THEN 'limit' ELSE '' END;
    IF refused <> '' THEN
        RETURN;
    END IF;

    IF v_cancelled IS NOT NULL THEN
        DELETE FROM queen.timers t WHERE t.ctid = ANY (v_cancelled);
    END IF;
    SELECT greatest(applied_at, max(t.updated_at) + interval '1 microsecond') INTO v_arrival
      FROM (SELECT DISTINCT * FROM unnest(p_queues, p_times) AS o (queue, due) WHERE o.due IS NOT NULL) o
     CROSS JOIN LATERAL (
           SELECT x.updated_at FROM queen.timers x
            WHERE x.raw_bytes >= 0 AND x.tenant_id = p_tenant AND x.queue = o.queue AND x.deliver_at = o.due
            ORDER BY x.updated_at DESC LIMIT 1) t;
    INSERT INTO queen.timers (tenant_id, message_id, partition_id, deliver_at, created_at, updated_at, raw_bytes, shard,
                              queue, timer_key, txn, producer_sub, payload)
    SELECT p_tenant, o.id, o.partition_id, greatest(o.due, applied_at + o.delay * interval '1 microsecond'), applied_at,
           CASE WHEN o.due IS NULL THEN applied_at ELSE v_arrival + (o.n - 1) * interval '1 microsecond' END, o.raw_bytes,
           abs(uuid_hash(p_tenant) % queen.timer_shards()), o.queue, o.key, o.txn, p_producer, o.payload
      FROM unnest(p_queues, p_keys, p_partitions, p_delays, p_txns, p_ids, p_payloads, p_raw_bytes, p_times)
           WITH ORDINALITY AS o (queue, key, partition_id, delay, txn, id, payload, raw_bytes, due, n)
     WHERE o.partition_id <> 0
    ON CONFLICT (tenant_id, queue, timer_key) DO UPDATE
       SET message_id = excluded.message_id, partition_id = excluded.partition_id, deliver_at = excluded.deliver_at,
           updated_at = excluded.updated_at, raw_bytes = excluded.raw_bytes, txn = excluded.txn,
           producer_sub = excluded.producer_sub, payload = excluded.payload;
    IF NOT FOUND AND v_cancelled IS NULL THEN
        PERFORM queen.confirm_timers(p_tenant);
    END IF;
    PERFORM queen.account_timers(p_tenant, false, v_added, v_bytes);
END
$$;


--
-- Name: before_deadline(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.before_deadline(p_unix_ms bigint) RETURNS boolean
    LANGUAGE sql
    AS $$ SELECT p_unix_ms = 0 OR clock_timestamp() <= to_timestamp(p_unix_ms / 1000::float8) $$;


--
-- Name: before_skipped(bigint, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.before_skipped(p_partition bigint, p_group text, p_low bigint, p_high bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN coalesce((SELECT r.first_offset - 1 FROM queen.skipped_ranges(p_partition, p_group, p_low, p_high) r LIMIT 1), p_high);
END $$;


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: epochs; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.epochs (
    id integer NOT NULL,
    incarnation text NOT NULL,
    kind text NOT NULL,
    began_at timestamp with time zone NOT NULL,
    last_write_at timestamp with time zone,
    lost_until timestamp with time zone,
    rejoined_at timestamp with time zone,
    report_id uuid
);


--
-- Name: begin_epoch(text, text, timestamp with time zone, bigint, bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.begin_epoch(p_incarnation text, p_kind text, p_replayed timestamp with time zone, p_partition bigint, p_base bigint, p_seen timestamp with time zone) RETURNS queen.epochs
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    longest_session CONSTANT interval := '5 minutes';
    e        queen.epochs;
    v_rejoin boolean;
BEGIN
    LOCK queen.epochs IN SHARE ROW EXCLUSIVE MODE;
    SELECT * INTO e FROM queen.epochs ORDER BY id DESC LIMIT 1;
    IF e.incarnation IS DISTINCT FROM p_incarnation THEN
        -- A row of log_writes without partitions is no write: a migration after the restore may have added it.
        INSERT INTO queen.epochs (id, incarnation, kind, began_at, last_write_at, report_id)
        VALUES (queen.next_epoch(), p_incarnation, p_kind, clock_timestamp(),
                coalesce(p_replayed, greatest((SELECT written_at FROM queen.heartbeat), (SELECT max(written_at) FROM queen.log_writes WHERE partitions <> '{}'))),
                CASE WHEN p_kind NOT IN ('first', 'restart') THEN gen_random_uuid() END)
        RETURNING * INTO e;
        DELETE FROM queen.epochs WHERE id <= (SELECT id FROM queen.epochs ORDER BY id DESC OFFSET 1000 LIMIT 1);
        -- The sum is for a sequence that an import has raised above the clock. The second allows for versions that are drawn meanwhile.
        PERFORM setval('queen.kv_version', greatest(queen.epoch_clock(),
                    last_value + (extract(epoch FROM greatest(e.began_at - e.last_write_at, '1 second')) * 1e6)::bigint)) FROM queen.kv_version;
        v_rejoin := p_seen IS NULL AND (p_kind IN ('restore', 'switch') OR p_kind <> 'first' AND e.began_at - e.last_write_at > longest_session);
    END IF;
    -- The log of writes has a partition at most once a second.
    IF (p_seen <= e.lost_until) IS NOT TRUE AND queen.segment_lost(p_partition, p_base, p_seen, coalesce(p_replayed, e.last_write_at + '1 second')) THEN
        UPDATE queen.epochs SET lost_until = p_seen, report_id = CASE WHEN lost_until IS NULL THEN gen_random_uuid() ELSE report_id END
         WHERE id = e.id RETURNING * INTO e;
        v_rejoin := e.rejoined_at IS NULL AND clock_timestamp() - e.began_at < longest_session;
    END IF;
    IF v_rejoin THEN
        PERFORM queen.rejoin_kafka_groups(e.began_at);
        UPDATE queen.epochs SET rejoined_at = clock_timestamp() WHERE id = e.id;
    END IF;
    RETURN e;
END $$;


--
-- Name: begin_import_epoch(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.begin_import_epoch(p_tenant uuid) RETURNS void
    LANGUAGE sql
    AS $$
    UPDATE queen.tenants t SET (epoch_ids, epoch_starts) = (
        SELECT array_agg(e.id ORDER BY e.id) || greatest(queen.next_epoch(), max(e.id) + 2), array_agg(e.began_at ORDER BY e.id) || clock_timestamp()
          FROM (SELECT * FROM unnest(t.epoch_ids, t.epoch_starts) AS u (id, began_at)
                 WHERE u.id % 2 = 0 AND u.id BETWEEN 1 AND (SELECT queen.next_epoch()) AND u.began_at BETWEEN 'epoch' AND now() ORDER BY u.id DESC LIMIT 99) e)
     WHERE t.tenant_id = p_tenant
$$;


--
-- Name: begin_transfer(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.begin_transfer(p_tenant uuid, p_attempt bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.attempt = p_attempt THEN
        RETURN;
    ELSIF f.state NOT IN ('active', 'copying', 'paused', 'frozen') OR EXISTS (SELECT FROM queen.closed_tenants WHERE tenant = p_tenant) THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the cell does not hold the cluster: it was moved away or deleted';
    END IF;
    PERFORM queen.release_tenant(p_tenant, p_attempt);
    UPDATE queen.fences SET step = 0, server_start = pg_postmaster_start_time() WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'copying');
END $$;


--
-- Name: maintenance_leases; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.maintenance_leases (
    task text NOT NULL,
    period interval NOT NULL,
    next_due_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    lease_until timestamp with time zone,
    holder text,
    fence bigint DEFAULT 0 NOT NULL,
    enabled boolean DEFAULT true NOT NULL,
    last_run_at timestamp with time zone,
    last_run_ms bigint,
    last_error text,
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    last_run_stats jsonb
)
WITH (fillfactor='50', vacuum_truncate=off);


--
-- Name: behind_ms(queen.maintenance_leases); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.behind_ms(l queen.maintenance_leases) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT coalesce((l.last_run_stats->>'behindMs')::bigint, 0) $$;


--
-- Name: blamed_span(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.blamed_span() RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT -2::bigint $$;


--
-- Name: bump_config(uuid, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.bump_config(p_tenant uuid, p_fence boolean DEFAULT false) RETURNS void
    LANGUAGE plpgsql
    SET jit TO 'off'
    AS $$
BEGIN
    WITH bumped AS (
        UPDATE queen.config_version SET version = version + 1 WHERE shard = pg_backend_pid() % 16 RETURNING shard, version)
    INSERT INTO queen.config_changes (shard, slot, version, tenant, fence)
    SELECT b.shard, b.version % queen.config_slots(), b.version, p_tenant, p_fence FROM bumped b
    ON CONFLICT (shard, slot) DO UPDATE SET version = excluded.version, tenant = excluded.tenant, fence = excluded.fence;
END
$$;


--
-- Name: can_precopy(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.can_precopy() RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT count(*) = 4 FROM pg_trigger g
     WHERE g.tgrelid IN ('queen.log_partitions'::regclass, 'queen.log_consumers'::regclass)
       AND g.tgname IN ('track_changes', 'track_inserts') AND g.tgenabled IN ('O', 'A')
$$;


--
-- Name: cancel_job(uuid, text, text, text, bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cancel_job(p_tenant uuid, p_queue text, p_group text, p_partition text, p_offset bigint, p_named boolean DEFAULT true, OUT outcome text, OUT wakes boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    j record := queen.find_job(p_tenant, p_queue, p_group, p_partition, p_offset);
    k queen.log_consumers;
    s queen.log_spans;
BEGIN
    wakes := false;
    IF j.refusal IS NULL AND NOT j.has_cursor THEN
        PERFORM queen.lock_tenant(p_tenant);
        j := queen.find_job(p_tenant, p_queue, p_group, p_partition, p_offset); -- the group may have been deleted meanwhile
    END IF;
    outcome := CASE WHEN NOT j.unordered THEN 'ordered' WHEN j.refusal IS NOT NULL THEN j.refusal
                    WHEN NOT j.has_cursor AND NOT p_named AND NOT EXISTS (SELECT FROM queen.partition_readers(j.partition_id)) THEN 'no reader'
                    WHEN NOT j.has_cursor AND p_offset <= j.committed THEN 'finished' END;
    IF outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM FROM queen.log_partitions p WHERE p.id = j.partition_id FOR KEY SHARE;
    IF NOT j.has_cursor THEN
        INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) VALUES (j.partition_id, p_group, j.committed) ON CONFLICT DO NOTHING;
        PERFORM queen.register_default_group(p_tenant, ARRAY[p_queue]) WHERE p_group = '__QUEUE_MODE__';
    END IF;
    k := queen.lock_span_cursor(j.partition_id, p_group, true);
    outcome := CASE WHEN k.partition_id IS NULL THEN 'no group'
                    WHEN queen.is_cancelled(k, p_offset) THEN 'cancelled'
                    WHEN queen.is_finished(k, p_offset) THEN 'finished'
                    WHEN k.lease_expires_at > clock_timestamp() THEN 'switching' END;
    IF outcome IS NOT NULL THEN
        RETURN;
    END IF;

    IF k.handed_to IS NULL THEN -- as in catch_up_cursor
        k.committed := greatest(k.committed, j.log_start - 1);
        k.last_expiry := coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry);
        k := queen.convert_cursor(k);
    END IF;
    k.handed_to := greatest(k.handed_to, j.log_start - 1);
    IF p_offset > k.handed_to + 1 AND k.cancels >= queen.max_cancels() AND k.handed_to < (
        SELECT min(c.offset_) FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = p_group) THEN
        outcome := 'full';
        RETURN;
    END IF;

    s := queen.span_at(k, p_offset);
    INSERT INTO queen.cancelled_jobs (partition_id, consumer_group, offset_, lease) VALUES (k.partition_id, p_group, p_offset, s.lease);
    IF k.cancels >= queen.max_cancels() THEN -- no claim needs the lowest record
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = p_group AND c.offset_ = (
            SELECT min(x.offset_) FROM queen.cancelled_jobs x WHERE x.partition_id = k.partition_id AND x.consumer_group = p_group);
    ELSE
        k.cancels := coalesce(k.cancels, 0) + 1;
    END IF;

    outcome := 'waiting';
    IF p_offset > k.handed_to + 1 THEN
        k.next_cancelled := least(k.next_cancelled, p_offset);
    ELSIF p_offset = k.handed_to + 1 THEN
        k.handed_to := p_offset;
    ELSE
        outcome := queen.span_state(s, clock_timestamp());
        wakes := outcome = 'running' OR k.unfinished >= queen.max_unfinished();
        k := queen.split_span(k, s, p_offset);
    END IF;
    PERFORM queen.store_span_cursor(k);
    PERFORM queen.mark_wake(p_tenant, p_queue, p_group) WHERE wakes;
END $$;


--
-- Name: cancelled_offset(uuid, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cancelled_offset(p_tenant uuid, p_lease uuid) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN (SELECT min(c.offset_) FROM (SELECT * FROM queen.cancelled_jobs c WHERE c.lease = p_lease OFFSET 0) c
             WHERE p_tenant = (SELECT q.tenant_id FROM queen.partition_row(c.partition_id) p, queen.queue_row(p.queue_id) q));
END $$;


--
-- Name: cap_expiries(bigint[], bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cap_expiries(p_history bigint[], p_max bigint) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $$
BEGIN
    FOR i IN 3..cardinality(p_history) BY 3 LOOP
        p_history[i] := least(p_history[i], p_max);
        p_max := p_max - p_history[i];
    END LOOP;
    RETURN p_history;
END $$;


--
-- Name: log_consumers; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_consumers (
    partition_id bigint NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    committed bigint DEFAULT '-1'::integer NOT NULL,
    batch_end bigint,
    worker_id uuid,
    lease_expires_at timestamp with time zone,
    lease_acquired_at timestamp with time zone,
    batch_retry_count integer DEFAULT 0 NOT NULL,
    attempt_offset bigint,
    attempt_count integer DEFAULT 0 NOT NULL,
    total_consumed bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    lease_conflated boolean DEFAULT false NOT NULL,
    cycle_digest bigint,
    delivered_to bigint,
    earlier_deliveries bigint[],
    lease_alone boolean DEFAULT false NOT NULL,
    retry_offset bigint,
    retry_at timestamp with time zone,
    last_error text,
    kafka_metadata bytea,
    handed_to bigint,
    unfinished integer,
    leases integer,
    next_expiry timestamp with time zone,
    next_retry timestamp with time zone,
    last_expiry timestamp with time zone,
    busy_since timestamp with time zone,
    moving_tenant uuid,
    cancels integer,
    next_cancelled bigint,
    recent_deliveries bigint[],
    retried_last boolean,
    CONSTRAINT log_consumers_check1 CHECK ((((batch_end IS NULL) = (worker_id IS NULL)) AND ((batch_end IS NULL) = (lease_expires_at IS NULL))))
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500', autovacuum_vacuum_cost_delay='0', fillfactor='10');


--
-- Name: catch_up_cursor(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.catch_up_cursor(k queen.log_consumers, p_log_start bigint) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: caused_expiry(bigint, bigint, text, uuid, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.caused_expiry(p_queue bigint, p_partition bigint, p_group text, p_lease uuid, p_began timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_decisive boolean;
    v_waiting  boolean;
BEGIN
    SELECT bool_or(s.lease = p_lease AND queen.is_decisive_run(s.expiries) AND (s.kind IS NULL OR s.kind = 'decisive')),
           bool_or(s.lease IS NULL AND k.handed_to IS NULL)
      INTO v_decisive, v_waiting
      FROM queen.crash_suspects s JOIN queen.log_consumers k USING (partition_id, consumer_group)
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group;
    v_decisive := v_decisive AND NOT queen.cleared_suspect_may_run(p_queue, p_group);
    -- An ordered cursor keeps its expired lease while it waits. The first claim has already searched for it.
    IF v_decisive OR v_waiting OR p_began IS NULL THEN
        RETURN v_decisive IS TRUE;
    END IF;
    RETURN NOT EXISTS (SELECT FROM queen.log_partitions p WHERE p.queue_id = p_queue OFFSET 1000) AND NOT EXISTS (
        SELECT FROM queen.log_partitions p
         CROSS JOIN LATERAL (SELECT * FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = p_group LIMIT 1) k
         WHERE p.queue_id = p_queue
           AND (p.id <> p_partition AND greatest(k.lease_expires_at, k.last_expiry) >= p_began
                OR k.leases > 0 AND EXISTS (SELECT FROM queen.leased_spans(p.id, p_group, p_began) x WHERE x.lease <> p_lease)));
END $$;


--
-- Name: check_claim_deadline(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.check_claim_deadline(p_unix_ms bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF NOT queen.before_deadline(p_unix_ms) THEN
        RAISE EXCEPTION SQLSTATE 'QG007' USING MESSAGE = 'the claim started too long after the last heartbeat';
    END IF;
    RETURN true;
END $$;


--
-- Name: check_group_limit(uuid, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.check_group_limit(p_tenant uuid, p_group text, p_max bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_count bigint;
BEGIN
    IF p_max IS NULL OR p_group = '__QUEUE_MODE__' THEN
        RETURN NULL;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    IF EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = p_group)
       OR EXISTS (SELECT FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant AND u.consumer_group = p_group)
       OR EXISTS (SELECT FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant AND k.name = p_group)
       OR EXISTS (SELECT FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant AND s.consumer_group = p_group) THEN
        RETURN NULL;
    END IF;
    v_count := queen.count_groups(p_tenant);
    IF v_count < p_max THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN NOT queen.expire_kafka_groups(p_tenant, v_count - p_max + 1) THEN v_count END;
END $$;


--
-- Name: check_import(uuid, bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.check_import(p_tenant uuid, p_block bigint, p_max_id bigint, p_kv_version bigint, OUT last_id bigint, OUT retained bigint) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    PERFORM queen.unpark_rows(p_tenant, p_block, NULL);
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    PERFORM queen.check_import_rows(p_tenant, p_block);
    SELECT queen.renumber(coalesce(greatest(max(q.id), max(p.id)), 0), 0) INTO last_id
      FROM queen.queues q LEFT JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = p_tenant;
    IF last_id > (SELECT greatest(p_max_id, queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0))
                    FROM queen.queues_id_seq q, queen.log_partitions_id_seq p) THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format(
            'the file has the queue or partition id %s, which would use up ids that the cell shares; the limit is %s', last_id, p_max_id);
    END IF;
    retained := queen.recount_import(p_tenant);
    IF retained >= 1::bigint << 52 THEN -- a clamped total would turn negative when the rows are deleted
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the sizes in the file add up to more than any cell can store';
    END IF;
    PERFORM queen.begin_import_epoch(p_tenant);
    PERFORM queen.offset_kv_versions(p_tenant, greatest(p_kv_version, queen.epoch_clock())); -- also above those drawn after the export
    PERFORM queen.park_rows(p_tenant);
END $$;


--
-- Name: check_import_rows(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.check_import_rows(p_tenant uuid, p_block bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $_$
DECLARE
    t         record;
    v_problem text;
BEGIN
    FOR t IN
        SELECT l.name, string_agg(format('WHEN (%s) IS FALSE THEN %L', r.valid, r.problem), ' ' ORDER BY r.step) AS cases,
               (SELECT format(CASE c.name WHEN 'tenant_id' THEN 't.%I = $1' ELSE 't.%I BETWEEN $2 AND $3' END, c.name)
                  FROM queen.transfer_columns(l.name) c WHERE c.name IN ('tenant_id', 'queue_id', 'partition_id')
                 ORDER BY c.name DESC LIMIT 1) AS scope
          FROM queen.transfer_tables() l
         CROSS JOIN LATERAL (
                SELECT 1, * FROM queen.import_column_rules(l.name)
                UNION ALL SELECT 2, x.problem, x.valid FROM queen.import_table_rules() x WHERE x.name = l.name) AS r (step, problem, valid)
         WHERE l.method NOT IN ('local', 'cell') GROUP BY l.ordinal, l.name ORDER BY l.ordinal
    LOOP
        EXECUTE format('SELECT min(CASE %s END) FROM queen.%I t WHERE %s', t.cases, t.name, t.scope)
           INTO v_problem USING p_tenant, queen.renumber(0, p_block), queen.renumber(-1, p_block);
        IF v_problem IS NOT NULL THEN
            RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format('the file has an invalid row in table %s: %s', t.name, v_problem);
        END IF;
    END LOOP;
END $_$;


--
-- Name: claim_bundle(text[], uuid[], bigint[], bigint[], bigint[], boolean[], boolean[], integer[], bigint[], bigint[], bigint[], bigint[], bigint[], boolean, bigint[], bigint[], integer[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.claim_bundle(p_group text[], p_worker uuid[], p_budget bigint[], p_bytes bigint[], p_partitions bigint[], p_auto boolean[], p_conflate boolean[], p_wish integer[], p_candidate bigint[], p_lease_ms bigint[], p_delay_ms bigint[], p_window_ms bigint[], p_window_full bigint[], p_relaxed boolean, p_queue bigint[], p_memory bigint[], p_max_deliveries integer[], p_queue_uid uuid[]) RETURNS TABLE(candidate bigint, state integer, uid uuid, name text, after bigint, through bigint, attempt integer, until timestamp with time zone, visible_at timestamp with time zone, last_offset bigint, base_offset bigint, end_offset bigint, created_at timestamp with time zone, blob bytea, skipped bigint, history bigint[], exhausted boolean, failures integer, failed_offset bigint)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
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
        -- What the snapshot shows of each candidate. want is the first offset that can exist behind the cursor, and reach the last
        -- that a batch may have. passed is NULL unless the group skips replays at the cursor, and then the last of them.
        SELECT c.pos, c.wish, c.id, p_group[c.wish] AS grp, p_budget[c.wish] AS budget,
               p_conflate[c.wish] AS conflate, p.uid, p.name, p.last_offset, p.retained_bytes, p.sealed, k.committed, k.lease_expires_at,
               k.version, k.retry_at, k.history, k.expired, k.exhausted_at, p.queue_id,
               CASE WHEN queen.is_suspect(k.expired) AND k.exhausted_at IS NULL AND NOT p.paused AND (k.retry_at > v_now) IS NOT TRUE
                    THEN queen.admit_suspect(p.queue_id, c.id, p_group[c.wish], k.expired, coalesce(k.lease_expires_at, v_now), NULL)
               END AS held_until,
               coalesce(k.want, p.log_start) AS want, nullif(k.want, greatest(k.committed + 1, p.log_start)) - 1 AS passed,
               CASE WHEN (p.last_replay >= k.want) IS NOT TRUE THEN p.last_offset
                    WHEN p_conflate[c.wish] THEN queen.nearest_job(c.id, p_group[c.wish], p.last_offset, p_backward => true)
                    ELSE queen.before_skipped(c.id, p_group[c.wish], k.want, least(p.last_offset, k.want + p_budget[c.wish])) END AS reach,
               p.last_replay,
               CASE WHEN p_window_ms[c.pos] > 0
                     AND (p_window_full[c.pos] <= 0
                          OR p.last_offset - greatest(k.committed, p.log_start - 1) < p_window_full[c.pos])
                    THEN p_window_ms[c.pos] * interval '1 ms' END AS gather,
               CASE WHEN p_delay_ms[c.pos] > 0 THEN p_delay_ms[c.pos] * interval '1 ms' END AS delay,
               CASE WHEN p.uid IS NULL THEN queen.state_missing()
                    WHEN k.committed IS NULL THEN queen.state_unseeded()
                    WHEN p.paused THEN queen.state_empty()
                    WHEN k.lease_expires_at > v_now THEN queen.state_leased()
                    WHEN p.last_offset <= k.committed THEN queen.state_empty()
                    ELSE queen.state_chosen() END AS state
          FROM unnest(p_wish, p_candidate) WITH ORDINALITY AS c(wish, id, pos)
          LEFT JOIN LATERAL (
                -- Outside this LIMIT, the planner would copy the lookup of the pause to every use of state.
                SELECT p.id, p.uid, p.name, p.last_offset, p.log_start, p.retained_bytes, p.sealed, p.queue_id, p.last_replay,
                       EXISTS (SELECT FROM queen.paused_groups z
                                WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group[c.wish] OFFSET 0) AS paused
                  FROM queen.log_partitions p
                 WHERE p.id = c.id AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
                   AND (p_queue_uid[c.pos] IS NULL OR p_queue_uid[c.pos] = coalesce(p.queue_uid, queen.queue_uid(p.queue_id)))
                   AND p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id) LIMIT 1) p ON true
          LEFT JOIN LATERAL (
                SELECT k.*, e.expired,
                       CASE WHEN p_max_deliveries[c.pos] BETWEEN 1 AND e.expired AND k.alone_at IS NOT NULL
                             AND queen.caused_expiry(p.queue_id, c.id, p_group[c.wish], k.worker_id, least(k.lease_acquired_at, k.lease_expires_at))
                            THEN k.alone_at END AS exhausted_at
                  FROM (SELECT k.committed, k.xmin AS version, k.retry_at, k.worker_id, k.lease_acquired_at,
                               CASE WHEN p.last_replay > k.committed
                                    THEN queen.nearest_job(p.id, k.consumer_group, greatest(k.committed + 1, p.log_start))
                                    ELSE greatest(k.committed + 1, p.log_start) END AS want,
                               CASE WHEN k.handed_to IS NULL THEN k.lease_expires_at ELSE v_now + interval '1 s' END AS lease_expires_at,
                               CASE WHEN k.lease_alone THEN k.batch_end END AS alone_at,
                               CASE WHEN greatest(k.delivered_to, k.earlier_deliveries[1]) > k.committed
                                     AND (k.lease_expires_at > v_now) IS NOT TRUE
                                    THEN queen.past_deliveries(k.earlier_deliveries, k.delivered_to, k.batch_end IS NOT NULL, k.committed)
                               END AS history
                          FROM queen.log_consumers k
                         WHERE k.partition_id = p.id AND k.consumer_group = p_group[c.wish] LIMIT 1) k
                 CROSS JOIN LATERAL (
                        SELECT CASE WHEN k.history IS NOT NULL AND NOT p_auto[c.wish] THEN queen.expiries_against(p.queue_id, k.history,
                                    CASE WHEN NOT p_conflate[c.wish] THEN k.want WHEN p.last_replay > k.committed
                                         THEN queen.nearest_job(p.id, p_group[c.wish], p.last_offset, p_backward => true) ELSE p.last_offset END,
                                    p_max_deliveries[c.pos]) END AS expired) e
                 LIMIT 1) k ON true
    ), with_first_segment AS (
        -- The segment to begin with: the greatest base at or below want if it reaches want, else the next one, which
        -- steps over what retention removed. The test of its reach stays outside the LIMIT: inside, a miss would walk
        -- the dead head of the partition.
        SELECT s.*, coalesce(h.base_offset, f.base_offset) AS head,
               CASE WHEN h.base_offset IS NULL THEN f.base_offset ELSE s.want END AS start,
               coalesce(h.end_offset, f.end_offset) AS head_end,
               coalesce(h.created_at, f.created_at) AS head_at
          FROM candidates s
          LEFT JOIN LATERAL (
                SELECT * FROM (
                    SELECT g.base_offset, g.end_offset, g.created_at FROM queen.log_segments g
                     WHERE s.state = queen.state_chosen() AND g.partition_id = s.id AND g.base_offset <= s.want
                     ORDER BY g.base_offset DESC LIMIT 1) g
                 WHERE g.end_offset >= s.want) h ON true
          LEFT JOIN LATERAL (
                SELECT g.base_offset, g.end_offset, g.created_at FROM queen.log_segments g
                 WHERE s.state = queen.state_chosen() AND h.base_offset IS NULL AND g.partition_id = s.id AND g.base_offset > s.want
                 ORDER BY g.base_offset LIMIT 1) f ON true
    ), with_gates AS (
        -- sure is the number of messages this candidate is certain to yield: exact without a delay, else its first
        -- segment; one when it conflates. The running sum over earlier candidates says how much of the budget can be left.
        --
        -- A window gathers for so long from the oldest message that waits: counted from the newest one, a partition that
        -- is written without pause would never deliver. One in which enough has gathered has none.
        SELECT h.*, h.state = queen.state_chosen() AND h.head IS NULL AS hollow,
               h.state = queen.state_chosen() AND h.head IS NOT NULL AND (h.delay IS NULL OR h.head_at + h.delay <= v_now)
                   AND (h.gather IS NULL OR h.head_at + h.gather <= v_now) AND (h.retry_at > v_now) IS NOT TRUE
                   AND h.held_until IS NULL AS open,
               greatest(h.head_at + greatest(h.delay, h.gather), h.retry_at, h.held_until) AS ripe_at,
               queen.is_isolated(h.expired, p_max_deliveries[h.pos]) IS TRUE AS isolated
          FROM with_first_segment h
    ), with_earlier_counts AS (
        SELECT g.*,
               coalesce(sum(CASE WHEN NOT g.open THEN NULL WHEN g.conflate THEN 1
                                 ELSE least(g.reach, CASE WHEN g.delay IS NOT NULL THEN g.head_end END) - g.start + 1 END)
                   OVER earlier, 0) AS sure_before,
               count(*) FILTER (WHERE g.open) OVER earlier AS open_before,
               count(*) FILTER (WHERE g.open AND g.isolated) OVER earlier AS isolated_before
          FROM with_gates g
        WINDOW earlier AS (PARTITION BY g.wish ORDER BY g.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
    ), with_visible_end AS (
        -- How far a chosen candidate reaches. With a delay only the segments say; they are read up to the budget.
        SELECT r.*, CASE WHEN r.isolated AND NOT r.conflate THEN r.start
                         WHEN r.delay IS NULL THEN r.reach
                         WHEN NOT r.conflate THEN CASE WHEN d.ripe_end > r.reach THEN r.reach ELSE d.ripe_end END
                         WHEN NOT r.open OR r.sure_before >= r.budget THEN NULL
                         WHEN r.last_replay >= r.start THEN queen.nearest_job(
                             r.id, r.grp, queen.offset_before(r.id, v_now - r.delay + interval '1 microsecond'), p_backward => true)
                         ELSE queen.offset_before(r.id, v_now - r.delay + interval '1 microsecond') END AS tail
          FROM with_earlier_counts r
          LEFT JOIN LATERAL (
                SELECT max(g.end_offset) AS ripe_end FROM queen.log_segments g
                 WHERE r.delay IS NOT NULL AND NOT r.conflate AND r.open AND r.sure_before < r.budget
                   AND g.partition_id = r.id AND g.base_offset >= r.head
                   AND g.base_offset < r.start + r.budget - r.sure_before
                   AND g.created_at + r.delay <= v_now) d ON true
    ), within_batch AS (
        SELECT c.*, CASE WHEN c.conflate THEN c.tail ELSE least(c.tail, c.start + c.budget - c.taken_before - 1)::bigint END AS through,
               c.open AND c.taken_before < c.budget AND c.isolated_before = 0 AND (c.open_before = 0 OR NOT c.isolated)
                   AND (p_partitions[c.wish] <= 0 OR c.open_before < p_partitions[c.wish]) AS chosen
          FROM (SELECT r.*, coalesce(sum(CASE WHEN NOT r.open THEN NULL WHEN r.conflate THEN 1 ELSE r.tail - r.start + 1 END)
                                   OVER earlier, 0) AS taken_before
                  FROM with_visible_end r
                WINDOW earlier AS (PARTITION BY r.wish ORDER BY r.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)) c
    ), with_size_estimate AS (
        -- Segments are weighed only where all that the chosen partitions retain could be too much. first is where
        -- delivery begins, and its segment.
        SELECT c.*, c.chosen AND sum(c.retained_bytes) FILTER (WHERE c.chosen) OVER pop > p_bytes[c.wish] AS heavy,
               sum(c.retained_bytes) FILTER (WHERE c.chosen) OVER pop > nullif(p_memory[c.wish], 0) AS may_overflow,
               bool_or(c.state = queen.state_unseeded() AND c.last_offset >= c.want) OVER pop
                   AND sum(CASE WHEN c.conflate THEN 1 ELSE c.through - c.start + 1 END) FILTER (WHERE c.chosen) OVER pop < c.budget
                   AND (p_partitions[c.wish] <= 0 OR count(*) FILTER (WHERE c.chosen) OVER pop < p_partitions[c.wish]) AS seed_first,
               CASE WHEN c.conflate THEN c.through ELSE c.start END AS first,
               CASE WHEN c.conflate AND c.chosen THEN (
                    SELECT g.base_offset FROM queen.log_segments g
                     WHERE g.partition_id = c.id AND g.base_offset <= c.through
                     ORDER BY g.base_offset DESC LIMIT 1)
                    ELSE c.head END AS first_base
          FROM within_batch c
        WINDOW pop AS (PARTITION BY c.wish)
    ), with_bytes AS (
        -- A part of a segment weighs its share of it.
        SELECT s.*, b.bytes
          FROM with_size_estimate s
          LEFT JOIN LATERAL (
                SELECT sum(g.raw_bytes * (least(g.end_offset, s.through) - greatest(g.base_offset, s.first) + 1)
                           / (g.end_offset - g.base_offset + 1)) AS bytes
                  FROM queen.log_segments g
                 WHERE s.heavy AND g.partition_id = s.id AND g.base_offset >= s.first_base AND g.base_offset <= s.through) b ON true
    ), with_bytes_left AS (
        SELECT w.*, p_bytes[w.wish] - coalesce(sum(w.bytes) OVER earlier, 0) AS room,
               w.heavy AND coalesce(sum(w.bytes) OVER earlier, 0) = 0 AS foremost
          FROM with_bytes w
        WINDOW earlier AS (PARTITION BY w.wish ORDER BY w.pos ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
    ), within_bytes AS (
        -- What is too heavy ends with the last message that fits; the very first message of a pop always does.
        SELECT r.pos, r.wish, r.id, r.grp, r.conflate, r.uid, r.name, r.last_offset, r.committed, r.lease_expires_at, r.state,
               r.hollow, r.open, r.ripe_at, r.start, r.first, r.first_base, p_auto[r.wish] AND NOT r.sealed AS auto, r.may_overflow,
               r.version, r.history, r.expired, r.exhausted_at, r.queue_id, r.held_until, r.passed,
               CASE WHEN r.bytes > r.room AND NOT r.conflate THEN f.reach ELSE r.through END AS through,
               r.chosen AND NOT r.seed_first
                   AND (NOT r.heavy OR r.bytes <= r.room OR r.foremost OR (f.reach IS NOT NULL AND NOT r.conflate)) AS wanted
          FROM with_bytes_left r
          LEFT JOIN LATERAL (
                SELECT max(g.low + g.n - 1)::bigint AS reach
                  FROM (SELECT g.low,
                               CASE WHEN g.bytes <= g.room THEN g.high - g.low + 1
                                    ELSE greatest(floor(g.room * (g.high - g.low + 1) / greatest(g.bytes, 1)),
                                                  CASE WHEN r.foremost AND g.low = r.first THEN 1 ELSE 0 END) END AS n
                          FROM (SELECT g.low, g.high, g.bytes, r.room - coalesce(sum(g.bytes) OVER (
                                           ORDER BY g.low ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS room
                                  FROM (SELECT greatest(g.base_offset, r.first) AS low, least(g.end_offset, r.through) AS high,
                                               g.raw_bytes * (least(g.end_offset, r.through) - greatest(g.base_offset, r.first) + 1)
                                               / (g.end_offset - g.base_offset + 1) AS bytes
                                          FROM queen.log_segments g
                                         WHERE r.heavy AND r.bytes > r.room AND (r.room > 0 OR r.foremost)
                                           AND g.partition_id = r.id AND g.base_offset >= r.first_base AND g.base_offset <= r.through) g
                               ) g
                       ) g
                 WHERE g.n > 0) f ON true
    ), within_memory AS MATERIALIZED (
        SELECT t.*, t.wanted AND (t.memory > p_memory[t.wish]) IS NOT TRUE AS chosen
          FROM (SELECT t.*, sum(CASE WHEN t.wanted AND t.may_overflow THEN (
                            SELECT sum(g.raw_bytes) FROM queen.log_segments g
                             WHERE g.partition_id = t.id AND g.base_offset >= t.first_base AND g.base_offset <= t.through) END)
                            OVER (PARTITION BY t.wish)::bigint AS memory,
                       count(*) FILTER (WHERE t.wanted) OVER (PARTITION BY t.wish) AS partitions
                  FROM within_bytes t) t
    ), locked AS MATERIALIZED (
        SELECT c.pos, c.wish, c.id, c.grp, c.conflate, c.auto, c.uid, c.name, c.hollow, c.last_offset, c.start, c.passed,
               CASE WHEN c.conflate THEN c.through ELSE c.start END AS first, c.first_base,
               c.through, c.history, c.partitions, c.queue_id, c.expired, coalesce(c.lease_expires_at, v_now) AS due,
               k.batch_retry_count AS failures, k.retry_offset,
               (c.exhausted_at = c.through) IS TRUE AS exhausted
          FROM within_memory c
          JOIN queen.log_consumers k ON k.partition_id = c.id AND k.consumer_group = c.grp
         WHERE (c.chosen OR c.hollow) AND k.xmin = c.version
           AND k.committed = c.committed AND (k.lease_expires_at IS NULL OR k.lease_expires_at <= v_now)
         ORDER BY k.partition_id, k.consumer_group
           FOR NO KEY UPDATE OF k SKIP LOCKED
    ), admitted AS MATERIALIZED (
        -- Another pop of this call may have taken a suspect's turn. That looks like a lost lock, so the caller asks again.
        SELECT l.* FROM locked l
         WHERE CASE WHEN queen.is_suspect(l.expired) AND NOT l.exhausted AND NOT l.hollow
                    THEN queen.admit_suspect(l.queue_id, l.id, l.grp, l.expired, l.due, p_worker[l.wish]) END IS NULL
    ), leased AS (
        -- A hollow partition, emptied by retention or left with other groups' replays, is sealed: its cursor goes to the end, else
        -- it would look pending for ever.
        UPDATE queen.log_consumers k
           SET committed = CASE WHEN l.hollow THEN l.last_offset WHEN l.auto THEN l.through ELSE coalesce(l.passed, k.committed) END,
               batch_end = CASE WHEN l.hollow OR l.auto THEN NULL ELSE l.through END,
               worker_id = CASE WHEN l.hollow OR l.auto THEN NULL ELSE p_worker[l.wish] END,
               lease_expires_at = CASE WHEN l.hollow OR l.auto THEN NULL
                                       ELSE v_now + p_lease_ms[l.pos] * interval '1 ms' END,
               lease_acquired_at = CASE WHEN l.hollow OR l.auto THEN NULL ELSE v_now END,
               lease_conflated = l.conflate AND NOT l.hollow,
               batch_retry_count = CASE WHEN l.hollow OR l.auto THEN 0 ELSE k.batch_retry_count END,
               attempt_offset = CASE WHEN l.hollow OR l.auto THEN NULL ELSE l.start END,
               delivered_to = CASE WHEN NOT l.hollow THEN l.through END,
               earlier_deliveries = CASE WHEN queen.is_suspect(l.expired) IS NOT TRUE THEN l.history
                                         WHEN queen.is_exempt_lease(l.id, l.grp, p_worker[l.wish]) THEN queen.cap_expiries(l.history, l.expired - 1)
                                         ELSE l.history END,
               last_expiry = coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry),
               lease_alone = NOT l.hollow AND l.partitions = 1 AND l.first = l.through,
               total_consumed = k.total_consumed
                              + CASE WHEN NOT l.hollow AND l.auto THEN l.through - coalesce(l.passed, k.committed) ELSE 0 END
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
           CASE WHEN c.state = queen.state_chosen() AND NOT c.open AND NOT c.hollow THEN c.ripe_at END,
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
     WHERE NOT m.hollow;
END $$;


--
-- Name: claim_ready(text[], uuid[], bigint[], bigint[], bigint[], bigint[], boolean, bigint[], bigint[], integer[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.claim_ready(p_group text[], p_worker uuid[], p_lease_ms bigint[], p_budget bigint[], p_bytes bigint[], p_candidate bigint[], p_relaxed boolean, p_queue bigint[], p_cached bigint[], p_pop integer[], p_queue_uid uuid[]) RETURNS TABLE(candidate bigint, uid uuid, name text, after bigint, through bigint, attempt integer, until timestamp with time zone, last_offset bigint, base_offset bigint, end_offset bigint, created_at timestamp with time zone, blob bytea)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    IF p_relaxed THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    RETURN QUERY
    WITH locked AS (
        SELECT c.pos, c.id, coalesce(p_pop[c.pos], c.pos) AS pop, p.uid, p.name, p.last_offset, l.ctid, l.committed
          FROM unnest(p_candidate) WITH ORDINALITY AS c(id, pos)
         CROSS JOIN LATERAL (
                SELECT p.queue_id, p.uid, p.name, p.last_offset, p.log_start, p.last_replay FROM queen.log_partitions p
                 WHERE p.id BETWEEN c.id AND c.id AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
                   AND (p_queue_uid[c.pos] IS NULL OR p_queue_uid[c.pos] = coalesce(p.queue_uid, queen.queue_uid(p.queue_id)))
                 ORDER BY p.id DESC LIMIT 1) p
         CROSS JOIN LATERAL (
                SELECT l.ctid, l.committed FROM queen.log_consumers l
                 WHERE l.partition_id = c.id AND l.consumer_group BETWEEN p_group[c.pos] AND p_group[c.pos]
                   AND p.last_offset > l.committed AND p.log_start <= l.committed + 1 AND l.handed_to IS NULL
                   AND (p.last_replay > l.committed) IS NOT TRUE
                   AND (l.lease_expires_at IS NULL OR l.lease_expires_at <= v_now)
                   AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group[c.pos] OFFSET 0)
                   AND (greatest(l.delivered_to, l.earlier_deliveries[1]) > l.committed OR l.retry_at > v_now) IS NOT TRUE
                 ORDER BY l.consumer_group DESC LIMIT 1
                   FOR NO KEY UPDATE SKIP LOCKED) l
         WHERE p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
    ), cut AS (
        SELECT l.*, l.last_offset - greatest(0,
                    sum(l.last_offset - l.committed) OVER (PARTITION BY l.pop ORDER BY l.pos ROWS UNBOUNDED PRECEDING)::bigint
                    - p_budget[l.pos]) AS through
          FROM locked l
    ), weighed AS (
        SELECT c.*, h.base_offset, count(*) OVER pop AS ready,
               sum(CASE WHEN h.end_offset >= c.through THEN h.raw_bytes ELSE (
                    SELECT sum(g.raw_bytes) FROM queen.log_segments g
                     WHERE g.partition_id = c.id AND g.base_offset BETWEEN h.base_offset AND c.through) END) OVER pop AS bytes
          FROM cut c
         CROSS JOIN LATERAL (
                -- The segment that holds the first message.
                SELECT h.base_offset, h.end_offset, h.raw_bytes FROM queen.log_segments h
                 WHERE h.partition_id = c.id AND h.base_offset <= c.committed + 1
                 ORDER BY h.base_offset DESC LIMIT 1) h
        WINDOW pop AS (PARTITION BY c.pop)
    ), moved AS (
        UPDATE queen.log_consumers k
           SET batch_end = c.through,
               worker_id = p_worker[c.pos],
               lease_expires_at = v_now + p_lease_ms[c.pos] * interval '1 ms',
               lease_acquired_at = v_now,
               lease_conflated = false,
               attempt_offset = k.committed + 1,
               delivered_to = c.through,
               earlier_deliveries = NULL,
               lease_alone = c.through = k.committed + 1 AND (c.ready = 1 OR p_budget[c.pos] = 1)
          FROM weighed c
         WHERE k.ctid = c.ctid AND c.through > c.committed AND c.bytes <= p_bytes[c.pos]
           AND c.ready = coalesce(cardinality(array_positions(p_pop, c.pop::integer)), 1)
        RETURNING c.pos, c.id, c.uid, c.name, c.last_offset, c.base_offset, k.committed, k.batch_end, k.lease_expires_at
    )
    SELECT m.pos, m.uid, m.name, m.committed, m.batch_end, 1, m.lease_expires_at, m.last_offset,
           g.base_offset, g.end_offset, g.created_at, CASE WHEN g.base_offset = p_cached[m.pos] THEN NULL ELSE g.blob END
      FROM moved m
     CROSS JOIN LATERAL (
            SELECT g.base_offset, g.end_offset, g.created_at, g.blob FROM queen.log_segments g
             WHERE g.partition_id = m.id AND g.base_offset BETWEEN m.base_offset AND m.batch_end
             ORDER BY g.base_offset) g;
END $$;


--
-- Name: claim_spans(integer[], bigint[], bigint[], text[], uuid[], bigint[], bigint[], bigint[], bigint[], boolean[], bigint[], bigint[], boolean, text, uuid[], integer[], integer[], uuid[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.claim_spans(p_pop integer[], p_candidate bigint[], p_queue bigint[], p_group text[], p_worker uuid[], p_lease_ms bigint[], p_budget bigint[], p_bytes bigint[], p_memory bigint[], p_auto boolean[], p_window_full bigint[], p_cached bigint[], p_relaxed boolean, p_lock_timeout text, p_queue_uid uuid[], p_first integer[], p_last integer[], p_done uuid[], p_done_at bigint[]) RETURNS TABLE(candidate bigint, state integer, uid uuid, name text, last_offset bigint, until timestamp with time zone, amount bigint, max_batch integer, leased boolean, after bigint, through bigint, attempt integer, exhausted boolean, base_offset bigint, end_offset bigint, created_at timestamp with time zone, blob bytea, completed bigint[], failures integer, on_hold boolean)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    w        record;              -- a cursor and its candidates
    p        record;              -- its partition and queue
    k        queen.log_consumers;
    v_before queen.log_consumers;
    s        queen.log_spans;     -- the due span that is being claimed; NULLs for new messages
    g        queen.log_segments;  -- the segment of the first message
    v_served boolean[];
    i        bigint;
    v_pop    integer;             -- position in p_worker
    v_now    timestamptz;
    v_first  bigint;
    v_last   bigint;              -- the last message that may be delivered with v_first
    v_memory bigint;
BEGIN
    IF p_relaxed THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    IF p_lock_timeout IS NOT NULL THEN
        p_lock_timeout := set_config('lock_timeout', p_lock_timeout, true);
    END IF;
    FOR w IN
        SELECT c.id, p_group[c.n] COLLATE "C" AS grp, array_agg(c.n ORDER BY c.n) AS candidates, min(c.n) FILTER (WHERE p_budget[c.n] = 0) AS done
          FROM unnest(p_candidate) WITH ORDINALITY AS c (id, n) GROUP BY 1, 2, p_queue[c.n], p_queue_uid[c.n] ORDER BY 1, 2
    LOOP
    DECLARE
        v_new   queen.log_spans[];
        v_done  bigint[];
        v_sent  bigint;           -- base offset of the previous row's blob
        v_ripe  timestamptz;      -- when the next new message may be delivered, if that is later
        v_due   record;           -- of queen.next_due_span, as are the next three
        v_held  timestamptz;
        v_level integer;
        v_other timestamptz;
        v_rate  record;           -- of queen.rate_window
        v_quota bigint;           -- deliveries that the rate limit still allows; NULL: there is none
        v_yield boolean;          -- retries may be due, but it is the turn of new messages
        v_retries_only boolean := false; -- new messages had their turn, and none could be delivered
    BEGIN
        FOREACH i IN ARRAY w.candidates LOOP
            EXIT WHEN v_served[p_pop[i]] IS NULL;
        END LOOP;
        CONTINUE WHEN v_served[p_pop[i]];

        -- Lock the cursor, and check that it can deliver.
        k := queen.lock_span_cursor(w.id, w.grp, p_lock_timeout IS NOT NULL);
        v_before := k; v_now := clock_timestamp(); g := NULL;
        SELECT p.uid, p.name, p.last_offset, p.log_start, p.last_replay, p.sealed, p.queue_id, q.max_deliveries,
               greatest(q.max_batch, 1) AS max_batch, nullif(q.max_leases, 0) AS max_leases, q.rate_limit,
               q.delayed_processing AS delay, q.window_buffer AS gather,
               EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = w.grp OFFSET 0) AS paused
          INTO p FROM queen.partition_row(w.id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
         WHERE q.unordered AND p_queue[i] IN (0, p.queue_id) AND (q.uid = p_queue_uid[i]) IS NOT FALSE;
        uid := p.uid; name := p.name; last_offset := p.last_offset; max_batch := p.max_batch; completed := NULL; on_hold := false;
        IF p.paused THEN
            candidate := w.candidates[1]; state := queen.state_remainder(); amount := 0; leased := false; until := NULL; attempt := 0;
            RETURN NEXT;
            CONTINUE;
        ELSIF uid IS NULL OR k.partition_id IS NULL OR k.lease_expires_at > v_now THEN
            state := CASE WHEN uid IS NULL THEN queen.state_missing()
                          WHEN EXISTS (SELECT FROM queen.log_consumers c WHERE c.partition_id = w.id AND c.consumer_group = w.grp) THEN queen.state_leased()
                          ELSE queen.state_unseeded() END;
            until := coalesce(k.lease_expires_at, v_now + interval '250 ms');
            FOREACH candidate IN ARRAY w.candidates LOOP
                RETURN NEXT;
            END LOOP;
            CONTINUE;
        END IF;

        -- Complete leases. Those of a full cursor are left to ack_spans, which wakes other workers. IS TRUE keeps the planner on the index of leases.
        IF w.done IS NOT NULL AND k.unfinished < queen.max_unfinished() AND (k.leases >= p.max_leases) IS NOT TRUE THEN
            WITH done AS (
                DELETE FROM queen.log_spans x
                 WHERE x.lease = ANY (p_done[p_first[w.done]:p_last[w.done]]) AND (x.partition_id = w.id AND x.consumer_group = w.grp AND x.due > v_now
                   AND x.first_offset = x.leased_from AND x.last_offset = p_done_at[array_position(p_done, x.lease, p_first[w.done])]) IS TRUE
                RETURNING array_position(p_done, x.lease, p_first[w.done])::bigint AS n, (x.last_offset - x.first_offset + 1)::integer AS messages)
            SELECT array_agg(x.n), k.leases - count(*), CASE WHEN k.leases > count(*) THEN k.next_expiry END,
                   k.unfinished - coalesce(sum(x.messages), 0), k.total_consumed + coalesce(sum(x.messages), 0)
              INTO v_done, k.leases, k.next_expiry, k.unfinished, k.total_consumed FROM done x;
        END IF;

        -- Bring the cursor up to date.
        IF k.handed_to IS NULL OR p.log_start > k.committed + 1 THEN
            k := queen.catch_up_cursor(k, p.log_start);
            v_now := clock_timestamp();
        END IF;
        IF k.next_expiry <= v_now THEN
            k := queen.end_expired_leases(k, p.queue_id, p.max_deliveries, v_now);
        END IF;
        on_hold := (k.retry_at > v_now) IS TRUE;
        IF p.rate_limit <> '' THEN
            v_rate := queen.rate_window(p.rate_limit, k.recent_deliveries, v_now, 0);
            v_quota := v_rate.allowed;
        END IF;

        <<candidates>>
        FOREACH i IN ARRAY w.candidates LOOP
            EXIT WHEN on_hold;
            CONTINUE WHEN v_served[p_pop[i]] OR i = w.done;
            candidate := i; v_pop := p_first[i];
            WHILE v_pop <= p_last[i] LOOP
                EXIT candidates WHEN k.leases >= p.max_leases OR v_quota = 0;

                -- Find the first message. What retention has removed counts as finished.
                s := NULL; v_yield := false;
                IF k.next_retry <= v_now AND k.retried_last AND NOT v_retries_only THEN
                    v_yield := true;
                ELSIF k.next_retry <= v_now THEN
                    v_due := queen.next_due_span(k, p.queue_id, p.log_start, p.max_deliveries, p_worker[v_pop], p_auto[i], v_now, v_held, v_level, v_other);
                    s := v_due.s; k.next_retry := v_due.next_retry; v_held := v_due.held; v_level := v_due.level; v_other := v_due.other;
                END IF;
                IF s.due IS NULL THEN
                    IF k.next_cancelled <= k.handed_to + 1 THEN
                        k := queen.skip_cancelled(k);
                    END IF;
                    v_first := k.handed_to + 1; v_last := least(p.last_offset, k.next_cancelled - 1);
                    IF p.last_replay >= v_first THEN
                        k.handed_to := queen.nearest_job(w.id, w.grp, v_first) - 1;
                        CONTINUE WHEN k.handed_to >= v_first;
                        v_last := queen.before_skipped(w.id, w.grp, v_first, least(v_last, v_first + queen.max_unfinished()));
                    END IF;
                    IF v_first > p.last_offset OR k.unfinished >= queen.max_unfinished() THEN
                        EXIT candidates WHEN NOT v_yield;
                        v_retries_only := true;
                        CONTINUE;
                    END IF;
                ELSE
                    v_first := greatest(s.first_offset, p.log_start); v_last := s.last_offset;
                END IF;
                IF (v_first BETWEEN g.base_offset AND g.end_offset) IS NOT TRUE THEN
                    SELECT * INTO g FROM queen.log_segments x WHERE x.partition_id = w.id AND x.base_offset <= v_first ORDER BY x.base_offset DESC LIMIT 1;
                    IF (g.end_offset >= v_first) IS NOT TRUE THEN
                        SELECT * INTO g FROM queen.log_segments x WHERE x.partition_id = w.id AND x.base_offset > v_first ORDER BY x.base_offset LIMIT 1;
                        v_first := g.base_offset;
                    END IF;
                END IF;
                IF (v_first <= v_last) IS NOT TRUE THEN
                    k.handed_to := greatest(k.handed_to, v_last);
                    k.unfinished := k.unfinished - CASE WHEN s.due IS NULL THEN 0 ELSE queen.cut_span(s, v_last) END;
                    CONTINUE;
                END IF;

                -- Find the end of the batch. Isolation and windows follow the rules of claim_bundle.
                IF s.due IS NULL AND greatest(p.delay, p.gather) > 0 THEN
                    v_ripe := nullif(greatest(v_now, g.created_at + interval '1 s' * greatest(p.delay,
                        CASE WHEN p_window_full[i] <= 0 OR p.last_offset - v_first + 1 < p_window_full[i] THEN p.gather END)), v_now);
                    IF v_ripe IS NOT NULL THEN
                        EXIT candidates WHEN NOT v_yield;
                        v_retries_only := true;
                        CONTINUE;
                    END IF;
                END IF;
                after := v_first - 1;
                v_last := least(v_last, after + least(v_quota, CASE WHEN s.due IS NULL THEN queen.max_unfinished() - k.unfinished
                                                                    WHEN queen.is_isolated(s.expiries, p.max_deliveries) AND NOT p_auto[i] THEN 1 END));
                through := least(v_last, after + least(p_budget[i], p.max_batch)); v_memory := g.raw_bytes;
                IF through > g.end_offset OR through > v_first AND g.raw_bytes > p_bytes[i] THEN
                    SELECT f.last, coalesce(f.memory, v_memory) INTO through, v_memory FROM queen.fit_batch(w.id, g.base_offset, v_first, through,
                        p_bytes[i], CASE WHEN s.due IS NULL THEN v_now - interval '1 s' * nullif(p.delay, 0) END) f;
                END IF;
                v_served[p_pop[i]] := true;
                IF v_memory > nullif(p_memory[i], 0) THEN
                    IF queen.is_suspect(s.expiries) THEN -- it was admitted in vain, and must not look acknowledged
                        PERFORM queen.delete_suspect_rows(ARRAY(SELECT x.id FROM queen.suspect_records(p.queue_id, w.grp) x WHERE x.lease = p_worker[v_pop]));
                    END IF;
                    state := queen.state_too_large(); amount := v_memory; blob := NULL;
                    RETURN NEXT;
                    CONTINUE candidates;
                END IF;

                -- Lease the batch. New messages of one segment serve as many pops of the run as they can.
                IF s.due IS NULL THEN
                    amount := greatest(1, least((least(v_last, g.end_offset) - after) / (through - after), p_last[i] - v_pop + 1,
                                                p.max_leases - k.leases, CASE WHEN p.gather > 0 OR v_yield THEN 1 END));
                    v_last := after + amount * (through - after); attempt := 1; exhausted := false;
                    k.handed_to := v_last; k.retried_last := NULL;
                ELSE
                    amount := 1; v_last := through; attempt := s.deliveries + 1; k.retried_last := true;
                    exhausted := (NOT p_auto[i] AND queen.span_is_exhausted(s.leased_from, s.expiries, p.max_deliveries)) IS TRUE;
                    k.unfinished := k.unfinished - queen.cut_span(s, through);
                    IF queen.is_suspect(s.expiries) THEN
                        s.expiries := s.expiries - queen.is_exempt_lease(w.id, w.grp, p_worker[v_pop])::integer;
                    END IF;
                END IF;
                IF v_quota > 0 AND NOT exhausted THEN -- no worker gets an exhausted message
                    v_quota := v_quota - (v_last - after);
                END IF;
                IF p_auto[i] AND NOT p.sealed THEN
                    until := NULL; k.total_consumed := k.total_consumed + v_last - after;
                ELSE
                    until := v_now + p_lease_ms[i] * interval '1 ms';
                    FOR n IN v_pop..v_pop + amount - 1 LOOP
                        v_new := v_new || ROW(w.id, v_first, v_first + through - after - 1, v_first, until, attempt, coalesce(s.expiries, 0),
                                              coalesce(s.failures, 0), p_worker[n], w.grp, s.last_error)::queen.log_spans;
                        v_first := v_first + through - after;
                    END LOOP;
                    IF k.leases = 0 AND p.max_deliveries > 0 THEN
                        k.busy_since := v_now;
                    END IF;
                    k.leases := k.leases + amount; k.unfinished := k.unfinished + v_last - after;
                    k.next_expiry := least(k.next_expiry, until); k.lease_acquired_at := v_now;
                END IF;
                v_pop := v_pop + amount; failures := coalesce(s.failures, 0);

                -- Return its segments.
                state := queen.state_took(); base_offset := g.base_offset; end_offset := g.end_offset; created_at := g.created_at; blob := NULL;
                IF g.base_offset IS DISTINCT FROM p_cached[i] AND g.base_offset IS DISTINCT FROM v_sent THEN
                    blob := g.blob; v_sent := g.base_offset;
                END IF;
                RETURN NEXT;
                CONTINUE WHEN through <= g.end_offset;
                FOR amount, base_offset, end_offset, created_at, blob IN
                    SELECT 0, x.base_offset, x.end_offset, x.created_at, x.blob FROM queen.log_segments x
                     WHERE x.partition_id = w.id AND x.base_offset > g.base_offset AND x.base_offset <= through ORDER BY x.base_offset
                LOOP
                    RETURN NEXT;
                    v_sent := base_offset;
                END LOOP;
            END LOOP;
        END LOOP;
        IF v_new IS NOT NULL THEN
            INSERT INTO queen.log_spans SELECT * FROM unnest(v_new);
        END IF;

        -- Report what is left. An estimate that is too high costs an empty claim, and one that is too low the wait for the next claim.
        amount := greatest(least(p.last_offset - k.handed_to, queen.max_unfinished() - k.unfinished), 0);
        IF greatest(p.delay, p.gather) > 0 THEN
            amount := CASE WHEN v_ripe IS NULL THEN least(amount, greatest(g.end_offset - k.handed_to, 1)) ELSE 0 END;
        END IF;
        IF v_other <= v_now THEN
            amount := amount + 64::bigint * p.max_batch; -- the pops ran out before the search did
        ELSIF k.next_retry <= v_now AND v_held IS NULL THEN
            SELECT amount + d.spans * p.max_batch, d.next_retry INTO amount, k.next_retry FROM queen.count_due_spans(w.id, w.grp, k.next_retry, v_now) d;
        END IF;
        amount := greatest(least(amount, (p.max_leases - k.leases)::bigint * p.max_batch), 0);
        leased := k.leases > 0;
        attempt := CASE WHEN v_held IS NULL THEN 0 ELSE v_level END;
        until := least(CASE WHEN leased THEN k.next_expiry END, CASE WHEN k.next_retry > v_now THEN k.next_retry END, v_ripe,
                       v_held, CASE WHEN v_other > v_now THEN v_other END);
        k.recent_deliveries := NULL;
        IF v_quota IS NOT NULL THEN
            v_rate := queen.rate_window(p.rate_limit, v_rate.recent, v_now, v_rate.allowed - v_quota);
            k.recent_deliveries := v_rate.recent;
            IF amount > v_quota THEN
                amount := v_quota; leased := leased AND v_quota > 0; until := least(v_rate.renews, CASE WHEN v_quota > 0 THEN until END);
            END IF;
        END IF;
        IF on_hold THEN
            amount := 0; leased := false; until := k.retry_at;
        END IF;
        IF k IS DISTINCT FROM v_before THEN
            PERFORM queen.store_span_cursor(k);
        END IF;
        candidate := w.candidates[1]; state := queen.state_remainder(); blob := NULL; completed := v_done;
        RETURN NEXT;
    END;
    END LOOP;
END $$;


--
-- Name: claim_stream(uuid, uuid[], text, uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.claim_stream(p_tenant uuid, p_partitions uuid[], p_group text, p_lease uuid, p_seconds integer) RETURNS TABLE(partition_id uuid, partition text, queue text, status text)
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    v_ids bigint[] := ARRAY(SELECT p.id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
                             WHERE p.uid = ANY (p_partitions) AND q.tenant_id = p_tenant);
    v_now timestamptz;
BEGIN
    PERFORM queen.seed_cursors(array_agg(w.id), array_agg(p_group)) FROM unnest(v_ids) AS w (id)
      WHERE NOT EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = w.id AND k.consumer_group = p_group);
    v_now := clock_timestamp();
    UPDATE queen.log_consumers k
       SET batch_end = k.committed, worker_id = p_lease, lease_conflated = false,
           lease_acquired_at = v_now, lease_expires_at = v_now + make_interval(secs => p_seconds)
     WHERE k.consumer_group = p_group AND k.partition_id = ANY (ARRAY(
            SELECT c.partition_id FROM queen.log_consumers c JOIN queen.log_partitions p ON p.id = c.partition_id
             WHERE c.partition_id = ANY (v_ids) AND c.consumer_group = p_group AND (c.lease_expires_at > v_now) IS NOT TRUE
               AND p.last_offset <= greatest(c.committed, p.log_start - 1) AND c.handed_to IS NULL
               FOR NO KEY UPDATE OF c SKIP LOCKED));
    RETURN QUERY
    SELECT w.uid, coalesce(p.name, ''), coalesce(q.name, ''),
           CASE WHEN k.worker_id = p_lease THEN 'claimed'
                WHEN k.lease_expires_at > v_now THEN 'busy'
                WHEN p.last_offset > greatest(k.committed, p.log_start - 1) THEN 'backlog'
                WHEN k.committed IS NULL THEN 'missing'
                ELSE 'busy' END
      FROM unnest(p_partitions) WITH ORDINALITY AS w (uid, n)
      LEFT JOIN (queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id AND q.tenant_id = p_tenant) ON p.uid = w.uid
      LEFT JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = p_group
     ORDER BY w.n;
END $$;


--
-- Name: claim_tasks(text, interval, text[], interval[], interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.claim_tasks(p_holder text, p_lease interval, p_tasks text[], p_periods interval[], p_idle interval) RETURNS TABLE(task text, fence bigint, until timestamp with time zone)
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
    v_row record;
BEGIN
    -- Nothing here needs to survive a crash: a claim that is lost is made again by somebody.
    PERFORM set_config('synchronous_commit', 'off', true);
    FOR v_row IN
        SELECT l.task, l.updated_at, w.period FROM queen.maintenance_leases l
          JOIN unnest(p_tasks, p_periods) AS w (task, period) ON w.task = l.task
         WHERE l.enabled AND (l.lease_until IS NULL OR l.lease_until <= v_now)
           -- A due time beyond the longest pause is an older configuration's, or a clock's that ran ahead.
           AND (l.next_due_at <= v_now OR l.next_due_at > v_now + queen.longest_pause(w.period))
         ORDER BY l.task
           FOR NO KEY UPDATE OF l SKIP LOCKED
    LOOP
        IF v_row.task IN ('retention', 'sidecar') THEN
            IF v_row.updated_at < date_trunc('hour', v_now) THEN -- once an hour, unless a run spans the hour's start
                PERFORM queen.repair_trim_schedule(v_row.task, v_now);
            END IF;
            PERFORM queen.reschedule_trims(v_row.task, v_now);
        END IF;
        IF queen.task_due(v_row.task, p_idle) THEN
            RETURN QUERY UPDATE queen.maintenance_leases l
               SET fence = l.fence + 1, holder = p_holder, lease_until = v_now + p_lease, period = v_row.period, updated_at = v_now
             WHERE l.task = v_row.task
            RETURNING l.task, l.fence, l.lease_until;
        ELSE
            UPDATE queen.maintenance_leases l
               SET next_due_at = queen.next_turn(l.next_due_at, v_row.period, v_now), period = v_row.period, holder = NULL,
                   lease_until = NULL, last_run_at = v_now, last_run_ms = 0, last_error = NULL, last_run_stats = NULL, updated_at = v_now
             WHERE l.task = v_row.task;
        END IF;
    END LOOP;
END $$;


--
-- Name: clamp_count(numeric); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clamp_count(p_count numeric) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN p_count > 9007199254740991 THEN 9007199254740991 WHEN p_count < -9007199254740991 THEN -9007199254740991
                ELSE p_count::bigint END
$$;


--
-- Name: clamp_time(timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clamp_time(p_time timestamp with time zone) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN p_time > '9999-12-31 23:59:59.999999+00' THEN '9999-12-31 23:59:59.999999+00'
                WHEN p_time < '0001-01-01 00:00:00+00 BC' THEN '0001-01-01 00:00:00+00 BC' ELSE p_time END
$$;


--
-- Name: clear_partitions(uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clear_partitions(p_tenant uuid, p_limit integer) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_ids     bigint[] := ARRAY(SELECT r.partition_id FROM queen.transfer_ranges r WHERE r.tenant = p_tenant ORDER BY 1 LIMIT p_limit);
    v_removed bigint;
BEGIN
    IF v_ids = '{}' THEN
        RETURN true;
    END IF;
    DISCARD PLANS; -- as in park_rows
    DELETE FROM queen.log_consumers WHERE ctid = ANY (ARRAY(SELECT k.ctid FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) LIMIT p_limit));
    GET DIAGNOSTICS v_removed = ROW_COUNT;
    IF v_removed = p_limit THEN
        RETURN false;
    END IF;
    DELETE FROM queen.log_partitions WHERE id = ANY (v_ids);
    DELETE FROM queen.transfer_ranges WHERE tenant = p_tenant AND partition_id <= v_ids[cardinality(v_ids)];
    INSERT INTO queen.dropped_partitions (partition_id, tenant_id) SELECT unnest(v_ids), p_tenant ON CONFLICT DO NOTHING;
    RETURN cardinality(v_ids) < p_limit;
END $$;


--
-- Name: clear_stream(uuid, uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clear_stream(p_tenant uuid, p_query uuid, p_limit integer) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT pg_advisory_xact_lock(queen.stream_lock_key(p_query));
    WITH gone AS (
        DELETE FROM queen.stream_state s WHERE s.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.stream_state x WHERE x.query_id = p_query LIMIT p_limit))
        RETURNING CASE WHEN s.tenant_id = p_tenant THEN s.bytes ELSE 0 END AS bytes
    ), credited AS (
        INSERT INTO queen.retained_ledger (tenant_id, bytes) SELECT p_tenant, -sum(bytes) FROM gone HAVING count(*) > 0
    )
    SELECT count(*) FROM gone
$$;


--
-- Name: clear_suspects(queen.log_consumers, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clear_suspects(k queen.log_consumers, p_from bigint, p_to bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    p       queen.log_partitions;
    s       queen.log_spans;
    v_count bigint := 0;
BEGIN
    SELECT * INTO p FROM queen.partition_row(k.partition_id);
    IF k.handed_to IS NOT NULL THEN
        FOR s IN SELECT * FROM queen.log_spans x
                  WHERE x.partition_id = p.id AND x.consumer_group = k.consumer_group AND x.last_offset BETWEEN p_from AND p_to
                    AND queen.waits_as_suspect(k, x.last_offset, x.expiries, x.lease, x.due)
        LOOP
            IF s.lease IS NOT NULL THEN
                PERFORM queen.note_suspect_expiry(p.id, k.consumer_group, s.lease);
                k.leases := k.leases - 1;
                k.last_expiry := greatest(k.last_expiry, s.due);
            END IF;
            UPDATE queen.log_spans x SET expiries = 1, lease = NULL, leased_from = -1, due = least(x.due, now())
             WHERE x.partition_id = p.id AND x.consumer_group = k.consumer_group AND x.last_offset = s.last_offset;
            k.next_retry := least(k.next_retry, s.due, now());
            v_count := v_count + s.last_offset - s.first_offset + 1;
        END LOOP;
        PERFORM queen.store_span_cursor(k) WHERE v_count > 0;
    ELSIF p_from <= queen.last_delivered(k) AND queen.waits_as_suspect(k, greatest(k.committed + 1, p.log_start), NULL, NULL, NULL) THEN
        PERFORM queen.note_suspect_expiry(p.id, k.consumer_group, k.worker_id);
        UPDATE queen.log_consumers c
           SET earlier_deliveries = queen.cap_expiries(queen.past_deliveries(k.earlier_deliveries, k.delivered_to, k.batch_end IS NOT NULL, k.committed), 1),
               last_expiry = coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry), retry_at = NULL,
               delivered_to = NULL, batch_end = NULL, worker_id = NULL, lease_expires_at = NULL, lease_acquired_at = NULL
         WHERE c.partition_id = p.id AND c.consumer_group = k.consumer_group;
        v_count := 1;
    END IF;
    IF v_count = 0 THEN
        RETURN 0;
    END IF;

    -- The cursor no longer waits for a turn, and the group has one note of its latest retry.
    PERFORM queen.delete_suspect_rows(ARRAY(
        SELECT x.ctid FROM queen.crash_suspects x WHERE x.partition_id = p.id AND x.consumer_group = k.consumer_group AND (x.lease IS NULL) IS TRUE
        UNION ALL SELECT x.id FROM queen.suspect_records(p.queue_id, k.consumer_group) x WHERE x.kind = 'retry' AND x.turn <> now()));
    INSERT INTO queen.crash_suspects (queue_id, partition_id, consumer_group, expiries, turn, lease, kind)
    SELECT p.queue_id, p.id, k.consumer_group, 0, now(), gen_random_uuid(), 'retry'
     WHERE NOT EXISTS (SELECT FROM queen.suspect_records(p.queue_id, k.consumer_group) x WHERE x.kind = 'retry' AND x.turn = now());
    RETURN v_count;
END $$;


--
-- Name: clear_tenant(uuid, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.clear_tenant(p_tenant uuid, p_attempt bigint, p_limit integer) RETURNS boolean
    LANGUAGE plpgsql
    SET jit TO 'off'
    AS $_$
DECLARE
    f         queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'clearing', 'gone', 'active');
    t         record;
    v_removed bigint;
BEGIN
    IF f.state = 'gone' THEN
        RETURN true;
    ELSIF f.state = 'active' THEN
        RETURN queen.unmark_partitions(p_tenant);
    ELSIF NOT queen.clear_partitions(p_tenant, p_limit) THEN
        RETURN false;
    END IF;
    FOR t IN SELECT * FROM queen.transfer_tables() l WHERE l.method IN ('keyed', 'history', 'local') ORDER BY l.ordinal LOOP
        EXECUTE format('DELETE FROM queen.%1$I WHERE ctid = ANY (ARRAY(SELECT t.ctid FROM queen.%1$I t WHERE %2$s LIMIT $2))', t.name, t.scope)
        USING p_tenant, p_limit;
        GET DIAGNOSTICS v_removed = ROW_COUNT;
        IF v_removed = p_limit THEN
            DELETE FROM queen.retained_ledger WHERE tenant_id = p_tenant;
            RETURN false;
        END IF;
    END LOOP;
    PERFORM queen.sweep_dropped(p_limit, p_tenant);
    IF EXISTS (SELECT FROM queen.dropped_partitions WHERE tenant_id = p_tenant) THEN
        RETURN false;
    END IF;
    -- State whose query never arrived is outside the table's scope. No index leads to it, so this runs last.
    DELETE FROM queen.stream_state WHERE ctid = ANY (ARRAY(SELECT s.ctid FROM queen.stream_state s WHERE s.tenant_id = p_tenant LIMIT p_limit));
    IF FOUND THEN
        RETURN false;
    END IF;
    PERFORM queen.forget_transfer(p_tenant);
    PERFORM queen.set_fence(p_tenant, p_attempt, 'gone');
    RETURN true;
END $_$;


--
-- Name: cleared_suspect_may_run(bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cleared_suspect_may_run(p_queue bigint, p_group text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.suspect_records(p_queue, p_group) s WHERE s.kind = 'retry');
END $$;


--
-- Name: close_tenant(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.close_tenant(p_tenant uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    INSERT INTO queen.closed_tenants (tenant) VALUES (p_tenant) ON CONFLICT DO NOTHING;
END
$$;


--
-- Name: commit_kafka_offsets(uuid, text, text, text, integer, bigint, uuid[], bigint[], bytea[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.commit_kafka_offsets(p_tenant uuid, p_group text, p_member text, p_instance text, p_generation integer, p_max bigint, p_partitions uuid[], p_offsets bigint[], p_metadata bytea[], OUT code smallint, OUT existing bigint, OUT in_range boolean[], OUT rewound text[]) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    max_metadata_bytes           CONSTANT bigint := 4 * 1024 * 1024;
    offset_metadata_too_large    CONSTANT smallint := 12;
    coordinator_load_in_progress CONSTANT smallint := 14; -- retriable: a partition or cursor was deleted meanwhile
    illegal_generation           CONSTANT smallint := 22;
    unknown_member_id            CONSTANT smallint := 25;
    rebalance_in_progress        CONSTANT smallint := 27;
    fenced_instance_id           CONSTANT smallint := 82;
    g        record;
    v_ids    bigint[]; -- NULL where the offset is out of range
    v_new    boolean;
    v_growth bigint;   -- of the counted metadata
    v_locked boolean := false;
    v_count  bigint;
    v_moved  bigint[];
BEGIN
    LOOP
        SELECT array_agg(CASE WHEN p.fits THEN p.id END), array_agg(p.fits), count(*), bool_or(p.fits AND p.metadata IS NULL),
               coalesce(sum(queen.counted_metadata(w.metadata) - coalesce(p.metadata, 0)) FILTER (WHERE p.fits), 0)
          INTO v_ids, in_range, v_count, v_new, v_growth
          FROM unnest(p_partitions, p_offsets, p_metadata) AS w (uid, next, metadata) -- in the order of the arrays
         CROSS JOIN LATERAL (
                SELECT x.id, w.next <= x.last_offset + 1 AS fits,
                       (SELECT queen.counted_metadata(k.kafka_metadata) FROM queen.log_consumers k
                         WHERE k.partition_id = x.id AND k.consumer_group = p_group) AS metadata -- NULL without a cursor
                  FROM queen.log_partitions x
                 WHERE x.uid = w.uid AND (SELECT q.tenant_id FROM queen.queues q WHERE q.id = x.queue_id) = p_tenant OFFSET 0) p;
        IF v_count < cardinality(p_partitions) THEN
            code := coordinator_load_in_progress;
            RETURN;
        END IF;
        EXIT WHEN v_locked OR NOT v_new AND v_growth <= 0;
        PERFORM queen.lock_tenant(p_tenant); -- and look again: partitions cannot be deleted from here on
        v_locked := true;
    END LOOP;

    SELECT k.generation, k.state INTO g FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant AND k.name = p_group FOR SHARE;
    IF NOT FOUND THEN
        code := CASE WHEN p_generation < 0 THEN 0 ELSE unknown_member_id END;
    ELSE
        SELECT CASE
                   WHEN p_generation < 0 AND count(*) = 0 THEN 0
                   WHEN bool_or(p_instance <> '' AND m.instance_id = p_instance AND m.id <> p_member) THEN fenced_instance_id
                   WHEN bool_or(m.id = p_member) IS NOT TRUE THEN unknown_member_id
                   WHEN p_generation <> g.generation THEN illegal_generation
                   WHEN g.state = 'CompletingRebalance' THEN rebalance_in_progress
                   ELSE 0
               END INTO code
          FROM queen.kafka_members m
         WHERE m.tenant_id = p_tenant AND m.group_name = p_group AND m.expires_at > now() AND m.protocols IS NOT NULL;
    END IF;
    IF code = 0 AND v_growth > 0 THEN
        SELECT CASE WHEN coalesce(sum(queen.counted_metadata(k.kafka_metadata)), 0) + v_growth > max_metadata_bytes
                    THEN offset_metadata_too_large ELSE 0 END INTO code
          FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
         WHERE q.tenant_id = p_tenant AND queen.is_kafka_partition(q.kafka_partitions, p.name);
    END IF;
    IF code = 0 AND v_new THEN -- the last check, because it may delete other groups
        existing := queen.check_group_limit(p_tenant, p_group, p_max);
    END IF;
    IF code <> 0 OR existing IS NOT NULL THEN
        RETURN;
    END IF;

    IF v_new THEN
        INSERT INTO queen.log_consumers (partition_id, consumer_group)
        SELECT w.id, p_group FROM unnest(v_ids) AS w (id) WHERE w.id IS NOT NULL ORDER BY w.id
        ON CONFLICT DO NOTHING;
        INSERT INTO queen.unregistered_groups (tenant_id, consumer_group, queue_id, last_poll_at)
        SELECT DISTINCT p_tenant, p_group, q.id, date_trunc('second', now()) FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
         WHERE p.id = ANY (v_ids) AND NOT EXISTS (
                SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = q.name AND r.consumer_group = p_group)
        ON CONFLICT DO NOTHING;
    END IF;
    WITH moved AS (
        UPDATE queen.log_consumers k SET
            committed = greatest(w.next, 0) - 1, kafka_metadata = nullif(w.metadata, ''),
            total_consumed = k.total_consumed + greatest(w.next - 1 - k.committed, 0),
            batch_end = NULL, worker_id = NULL, lease_expires_at = NULL, lease_acquired_at = NULL, lease_conflated = false,
            batch_retry_count = 0, attempt_offset = NULL, retry_at = NULL, delivered_to = NULL, earlier_deliveries = NULL,
            handed_to = NULL, unfinished = NULL, leases = NULL, next_expiry = NULL, next_retry = NULL,
            cancels = NULL, next_cancelled = NULL -- a trigger deletes the spans and the cancelled jobs
          FROM (SELECT u.*, l.committed >= u.next OR l.worker_id IS NOT NULL OR l.handed_to IS NOT NULL AS rewinds
                  FROM (SELECT * FROM unnest(v_ids, p_offsets, p_metadata) AS a (id, next, metadata) ORDER BY a.id) u
                 CROSS JOIN LATERAL (SELECT c.committed, c.worker_id, c.handed_to FROM queen.log_consumers c
                                      WHERE c.partition_id = u.id AND c.consumer_group = p_group FOR NO KEY UPDATE) l OFFSET 0) w
         WHERE k.partition_id = w.id AND k.consumer_group = p_group
        RETURNING w.id, w.rewinds)
    SELECT count(*), array_agg(m.id) FILTER (WHERE m.rewinds) INTO v_count, v_moved FROM moved m;
    IF 0 > ANY (p_offsets) THEN
        DELETE FROM queen.log_consumers k USING unnest(v_ids, p_offsets) AS w (id, next)
         WHERE w.next < 0 AND k.partition_id = w.id AND k.consumer_group = p_group;
    END IF;
    PERFORM queen.record_group_use(array_agg(p_tenant), array_agg(p_group), array_agg(p.queue_id))
       FROM queen.log_partitions p WHERE p.id = ANY (v_ids);
    IF v_count < cardinality(array_remove(v_ids, NULL)) THEN
        code := coordinator_load_in_progress;
    END IF;
    IF v_moved IS NOT NULL THEN
        rewound := ARRAY(SELECT DISTINCT q.name FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = ANY (v_moved));
        PERFORM queen.mark_move(p_tenant, u.queue, p_group) FROM unnest(rewound) AS u (queue);
    END IF;
END $$;


--
-- Name: completed_upto(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.completed_upto(p_partition bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN (SELECT r.committed FROM queen.partition_row(p_partition) p, queen.slowest_reader(queen.queue_readers(p.queue_id), p) r);
END $$;


--
-- Name: config_since(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.config_since(p_versions bigint[], OUT versions bigint[], OUT complete boolean, OUT tenants uuid[], OUT fences boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    SELECT array_agg(v.version ORDER BY v.shard), bool_and((v.version - p_versions[v.shard + 1] BETWEEN 0 AND queen.config_slots()) IS TRUE), false
      INTO versions, complete, fences FROM queen.config_version v;
    IF complete THEN
        SELECT count(c.tenant) = count(*), array_remove(array_agg(DISTINCT c.tenant), NULL), bool_or(c.fence) IS TRUE
          INTO complete, tenants, fences
          FROM generate_subscripts(versions, 1) AS i
         CROSS JOIN LATERAL generate_series(p_versions[i] + 1, versions[i]) AS n
          LEFT JOIN LATERAL (
                SELECT l.tenant, l.fence FROM queen.config_changes l
                 WHERE l.shard = i - 1 AND l.slot = n % queen.config_slots() AND l.version = n LIMIT 1) c ON true;
    END IF;
END
$$;


--
-- Name: config_slots(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.config_slots() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$SELECT 8192$$;


--
-- Name: confirm_matches(bigint, integer, bigint, bytea, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.confirm_matches(p_partition bigint, p_count integer, p_window bigint, p_hashes bytea, p_now timestamp with time zone) RETURNS TABLE(frame integer, at_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT m.frame, m.at_offset, t.created_at
    FROM queen.partition_row(p_partition) p
    CROSS JOIN (
        SELECT queen.int4_at(p_hashes, i - 1) AS frame,
            ('x' || encode(substring(p_hashes FROM i + 4 FOR 8), 'hex'))::bit(64)::bigint AS at_offset
        FROM generate_series(16 * p_count + 2, octet_length(p_hashes), 12) i OFFSET 0) m
    CROSS JOIN LATERAL (
        SELECT t.created_at, substring(t.hashes FROM 16 * (least(m.at_offset, t.end_offset + 1) - t.base_offset)::integer + 1 FOR 16) AS hash
        FROM queen.log_txns t WHERE t.partition_id = p_partition AND t.base_offset <= m.at_offset ORDER BY t.base_offset DESC LIMIT 1) t
    WHERE t.hash = substring(p_hashes FROM 16 * m.frame + 1 FOR 16) AND m.at_offset >= p.txns_start
      AND t.created_at >= greatest(p_now, p.last_created_at) - p_window * interval '1 microsecond';
END
$$;


--
-- Name: confirm_timers(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.confirm_timers(p_tenant uuid) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    PERFORM FROM queen.timer_counts c WHERE c.tenant_id = p_tenant AND NOT c.firing FOR KEY SHARE;
END
$$;


--
-- Name: convert_cursor(queen.log_consumers); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.convert_cursor(k queen.log_consumers) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: count_delayed_jobs(uuid, text, text, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_delayed_jobs(p_tenant uuid, p_queue text, p_partition text, p_most integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_custom_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_partition bigint := CASE WHEN p_partition IS NOT NULL THEN queen.partition_named(p_tenant, p_queue, p_partition) END;
BEGIN
    RETURN (SELECT count(*) FROM (
        SELECT FROM queen.timers x
         WHERE CASE WHEN v_partition IS NOT NULL THEN x.partition_id = v_partition
                    ELSE x.raw_bytes >= 0 AND x.tenant_id = p_tenant AND (p_queue IS NULL OR x.queue = p_queue) END LIMIT p_most) t);
END $$;


--
-- Name: count_deliveries(bigint[], bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_deliveries(p_history bigint[], p_offset bigint, p_expired boolean) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $$
DECLARE
    v_count bigint := 0;
BEGIN
    FOR i IN 1..cardinality(p_history) BY 3 LOOP
        EXIT WHEN p_history[i] < p_offset;
        v_count := v_count + p_history[i + 1 + p_expired::integer];
    END LOOP;
    RETURN v_count;
END $$;


--
-- Name: count_due_spans(bigint, text, timestamp with time zone, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_due_spans(p_partition bigint, p_group text, p_from timestamp with time zone, p_now timestamp with time zone) RETURNS TABLE(spans bigint, next_retry timestamp with time zone)
    LANGUAGE sql STABLE
    AS $$
    SELECT count(*) FILTER (WHERE x.due <= p_now), min(x.due)
      FROM (SELECT x.due FROM queen.log_spans x
             WHERE x.partition_id = p_partition AND x.consumer_group = p_group AND x.lease IS NULL AND x.due >= p_from ORDER BY x.due LIMIT 64) x
$$;


--
-- Name: count_groups(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_groups(p_tenant uuid) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (WITH RECURSIVE registered (name) AS (
        SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant
        UNION ALL
        SELECT (SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group > g.name)
          FROM registered g WHERE g.name IS NOT NULL)
    SELECT count(n.name) FROM (
        SELECT g.name FROM registered g
        UNION SELECT s.consumer_group FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant
        UNION SELECT k.name FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant
        UNION SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant) n
     WHERE n.name <> '__QUEUE_MODE__');
END $$;


--
-- Name: count_idle_rows(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_idle_rows(p_tenant uuid) RETURNS bigint
    LANGUAGE sql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
    SELECT coalesce(sum(1 + k.cursors), 0)::bigint
      FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
     CROSS JOIN LATERAL (SELECT count(*) AS cursors, bool_or(c.lease_expires_at > now() OR c.unfinished > 0 OR c.cancels > 0) AS busy
                           FROM queen.log_consumers c WHERE c.partition_id = p.id) k
     WHERE q.tenant_id = p_tenant AND (p.last_write_at > now() - interval '10 seconds' OR k.busy) IS NOT TRUE
$$;


--
-- Name: count_rows(uuid, text[], bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_rows(p_tenant uuid, p_methods text[], p_most bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET jit TO 'off'
    AS $_$
DECLARE
    t     record;
    v_one bigint;
    v_all bigint := 0;
BEGIN
    FOR t IN SELECT * FROM queen.transfer_tables() l WHERE l.method = ANY (p_methods) LOOP
        EXECUTE format('SELECT count(*) FROM (SELECT FROM queen.%I t WHERE %s LIMIT $2) c', t.name, t.scope) INTO v_one USING p_tenant, p_most;
        v_all := v_all + v_one;
    END LOOP;
    RETURN v_all;
END $_$;


--
-- Name: count_skipped(bigint, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_skipped(p_partition bigint, p_group text, p_low bigint, p_high bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN (SELECT coalesce(sum(r.last_offset - r.first_offset + 1), 0) FROM queen.skipped_ranges(p_partition, p_group, p_low, p_high) r);
END $$;


--
-- Name: count_suspect_acks(bigint, text, tid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_suspect_acks(p_queue bigint, p_group text, p_acked tid[]) RETURNS void
    LANGUAGE plpgsql STRICT
    AS $$
DECLARE
    r record;
BEGIN
    p_acked := p_acked || ARRAY(SELECT s.id FROM queen.suspect_records(p_queue, p_group) s WHERE s.kind = 'acks');
    FOR r IN
        SELECT queen.suspect_level(s.expiries) AS level, array_agg(s.id) AS ids, sum(greatest(s.acks, 1)) AS acks
          FROM (SELECT s.ctid AS id, s.* FROM queen.crash_suspects s WHERE s.ctid = ANY (p_acked) FOR UPDATE SKIP LOCKED) s
         GROUP BY 1 HAVING bool_or(s.acks IS NULL)
    LOOP
        UPDATE queen.crash_suspects s SET kind = 'acks', lease = gen_random_uuid(), expiries = r.level, acks = least(r.acks, queen.max_suspects_at_once())
         WHERE s.ctid = r.ids[1];
        PERFORM queen.delete_suspect_rows(r.ids[2:]);
    END LOOP;
END $$;


--
-- Name: count_suspect_expiries(bigint, text, tid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_suspect_expiries(p_queue bigint, p_group text, p_expired tid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_began timestamptz := (SELECT max(s.turn) FROM queen.crash_suspects s WHERE s.ctid = ANY (p_expired));
BEGIN
    IF NOT queen.cleared_suspect_may_run(p_queue, p_group) THEN
        UPDATE queen.crash_suspects s SET kind = 'decisive' WHERE s.ctid = ANY (ARRAY(
            SELECT e.ctid FROM queen.crash_suspects e
             WHERE e.ctid = ANY (p_expired) AND e.kind IS NULL AND queen.is_decisive_run(e.expiries) FOR UPDATE SKIP LOCKED));
    END IF;
    PERFORM queen.delete_suspect_rows(ARRAY(
        SELECT s.id FROM queen.suspect_records(p_queue, p_group) s
         WHERE s.id = ANY (p_expired) OR s.kind = 'acks'
            OR s.kind = 'retry' AND s.turn NOT BETWEEN v_began AND clock_timestamp())); -- the clock may have gone back
END $$;


--
-- Name: count_unfinished(bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.count_unfinished(p_partition bigint, p_from bigint, p_below bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE STRICT
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN (SELECT coalesce(sum(greatest(u.last_offset - greatest(u.first_offset - 1, u.counted), 0)), 0) FROM ( -- readers' ranges may overlap
        SELECT r.first_offset, r.last_offset, max(r.last_offset) OVER (ORDER BY r.first_offset ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS counted
          FROM queen.reader_cursors(p_partition) g, queen.job_ranges(g.k, greatest(p_from, g.committed + 1), p_below - 1) r
         WHERE coalesce(g.committed, -1) < p_below - 1 AND r.state <> 'cancelled') u);
END $$;


--
-- Name: counted_metadata(bytea); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.counted_metadata(p_metadata bytea) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN octet_length(p_metadata) > 128 THEN octet_length(p_metadata) ELSE 0 END
$$;


--
-- Name: current_epoch(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.current_epoch(p_tenant uuid) RETURNS integer
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_cell    integer := (SELECT max(e.id) FROM queen.epochs e);
    v_brought integer := (SELECT t.epoch_ids[cardinality(t.epoch_ids)] FROM queen.tenants t WHERE t.tenant_id = p_tenant);
BEGIN
    IF v_brought < v_cell THEN
        v_cell := nullif(v_cell, (SELECT f.arrival_epoch FROM queen.fences f WHERE f.tenant = p_tenant));
    END IF;
    RETURN greatest(v_cell, v_brought, 0);
END $$;


--
-- Name: cursor_positions(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cursor_positions(p_id bigint) RETURNS TABLE(consumer_group text, committed bigint, in_order boolean)
    LANGUAGE sql STABLE
    AS $$
    WITH RECURSIVE found AS (
        (SELECT k.consumer_group, k.committed, k.handed_to, k.cancels FROM queen.log_consumers k
          WHERE k.partition_id = p_id ORDER BY k.consumer_group DESC LIMIT 1)
        UNION ALL
        SELECT k.* FROM found f CROSS JOIN LATERAL (
            SELECT k.consumer_group, k.committed, k.handed_to, k.cancels FROM queen.log_consumers k
             WHERE k.partition_id = p_id AND k.consumer_group < f.consumer_group ORDER BY k.consumer_group DESC LIMIT 1) k)
    SELECT f.consumer_group, f.committed, (f.handed_to > f.committed OR f.cancels > 0) IS NOT TRUE FROM found f
$$;


--
-- Name: log_partitions; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_partitions (
    id bigint NOT NULL,
    uid uuid DEFAULT gen_random_uuid() NOT NULL,
    queue_id bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    last_offset bigint DEFAULT '-1'::integer NOT NULL,
    log_start bigint DEFAULT 0 NOT NULL,
    txns_start bigint DEFAULT 0 NOT NULL,
    oldest_live_at timestamp with time zone,
    oldest_txn_at timestamp with time zone,
    last_write_at timestamp with time zone,
    last_created_at timestamp with time zone,
    retained_bytes bigint DEFAULT 0 NOT NULL,
    segments bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    encrypted boolean DEFAULT false NOT NULL,
    sealed boolean DEFAULT false NOT NULL,
    idle_since timestamp with time zone,
    moving_tenant uuid,
    queue_uid uuid,
    last_replay bigint
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500', autovacuum_vacuum_cost_delay='0', fillfactor='10');


--
-- Name: cursor_summary(queen.log_consumers, queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cursor_summary(k queen.log_consumers, p queen.log_partitions) RETURNS TABLE(unordered boolean, worker uuid, leased_at timestamp with time zone, leased_until timestamp with time zone, last_leased bigint, retry_at timestamp with time zone, blocked_at bigint, claimable_since timestamp with time zone, worst_failure text[])
    LANGUAGE sql STABLE
    AS $$
    SELECT k.handed_to IS NOT NULL,
           CASE WHEN n.leased THEN k.worker_id END, CASE WHEN n.leased THEN k.lease_acquired_at END, CASE WHEN n.leased THEN k.lease_expires_at END,
           k.batch_end, CASE WHEN k.retry_at > now() THEN k.retry_at END,
           CASE WHEN n.next > p.last_offset THEN NULL
                WHEN k.batch_retry_count > 0 AND k.retry_offset >= n.next THEN k.retry_offset
                WHEN k.handed_to IS NULL AND k.retry_at > now() OR k.earlier_deliveries[1] >= n.next OR k.unfinished >= queen.max_unfinished() THEN n.next END,
           least(CASE WHEN k.handed_to < p.last_offset THEN queen.pending_since(p.id, CASE WHEN p.last_replay > k.handed_to
                     THEN queen.nearest_job(p.id, k.consumer_group, greatest(k.handed_to + 1, p.log_start)) - 1
                     ELSE greatest(k.handed_to, p.log_start - 1) END) END,
                 CASE WHEN least(k.next_retry, k.next_expiry) < now() THEN least(k.next_retry, k.next_expiry) END),
           CASE WHEN k.unfinished > 0 OR k.batch_retry_count > 0 OR NOT n.leased OR k.earlier_deliveries[1] > k.committed
                THEN queen.worst_failure(k, p.log_start) END
      FROM (SELECT greatest(k.committed + 1, p.log_start) AS next, k.lease_expires_at > now() AS leased) n
$$;


--
-- Name: cursor_throttle(queen.log_consumers, bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cursor_throttle(k queen.log_consumers, p_last_offset bigint, p_limit text) RETURNS TABLE(has_due_jobs boolean, limited_until timestamp with time zone, held_until timestamp with time zone)
    LANGUAGE sql STABLE
    AS $$
    SELECT d.due, CASE WHEN p_limit <> '' AND d.due THEN queen.limited_until(p_limit, k.recent_deliveries) END,
           CASE WHEN k.handed_to IS NOT NULL AND k.retry_at > now() THEN k.retry_at END
      FROM (SELECT p_last_offset > k.handed_to OR least(k.next_retry, k.next_expiry) <= now()) AS d (due)
$$;


--
-- Name: cut_error(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cut_error() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF octet_length(NEW.error) > 4096 AND current_setting('queen.transfer', true) IS DISTINCT FROM NEW.tenant_id::text THEN
        NEW.error := queen.cut_text(NEW.error, 4096);
    END IF;
    RETURN NEW;
END $$;


--
-- Name: log_spans; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_spans (
    partition_id bigint NOT NULL,
    first_offset bigint NOT NULL,
    last_offset bigint NOT NULL,
    leased_from bigint NOT NULL,
    due timestamp with time zone NOT NULL,
    deliveries integer NOT NULL,
    expiries integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    lease uuid,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    last_error text,
    CONSTRAINT log_spans_check CHECK ((first_offset <= last_offset))
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='10000', vacuum_truncate='false');


--
-- Name: cut_span(queen.log_spans, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cut_span(s queen.log_spans, p_through bigint) RETURNS integer
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF p_through < s.last_offset THEN
        UPDATE queen.log_spans x SET first_offset = p_through + 1
         WHERE x.partition_id = s.partition_id AND x.consumer_group = s.consumer_group AND x.last_offset = s.last_offset;
    ELSE
        DELETE FROM queen.log_spans x WHERE x.partition_id = s.partition_id AND x.consumer_group = s.consumer_group AND x.last_offset = s.last_offset;
    END IF;
    RETURN p_through - s.first_offset + 1;
END $$;


--
-- Name: cut_text(text, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.cut_text(p_text text, p_length integer) RETURNS text
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $$
DECLARE
    v_bytes bytea;
    v_start integer;
    v_end   integer := 0;
BEGIN
    IF octet_length(p_text) <= p_length OR getdatabaseencoding() <> 'SQL_ASCII' THEN
        RETURN left(p_text, p_length);
    END IF;
    v_bytes := convert_to(left(p_text, 4 * p_length), 'SQL_ASCII');
    -- Each step takes one byte for each missing character, and then the rest of the last character.
    WHILE p_length > 0 AND v_end < length(v_bytes) LOOP
        v_start := v_end;
        v_end := least(v_end + p_length, length(v_bytes));
        WHILE v_end < length(v_bytes) LOOP
            EXIT WHEN get_byte(v_bytes, v_end) & 192 <> 128;
            v_end := v_end + 1;
        END LOOP;
        p_length := p_length - length(substr(v_bytes, v_start + 1, v_end - v_start), 'UTF8');
    END LOOP;
    RETURN left(p_text, v_end);
END $$;


--
-- Name: dead_letter_bytes(bytea, text, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.dead_letter_bytes(p_payload bytea, p_id text, p_error text, p_names text) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT coalesce(octet_length(p_payload), 0)::bigint + coalesce(octet_length(p_id), 0) + octet_length(p_error) + octet_length(p_names)
$$;


--
-- Name: dead_letter_head(uuid, uuid, text, bigint, uuid, uuid, text, bytea, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.dead_letter_head(p_tenant uuid, p_partition uuid, p_group text, p_offset bigint, p_id uuid, p_message uuid, p_txn text, p_payload bytea, p_error text, p_created timestamp with time zone, OUT outcome integer, OUT partition_id bigint, OUT queue text, OUT head bigint, OUT committed bigint, OUT last_offset bigint, OUT until timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    p record;
    k queen.log_consumers;
    v_failures integer;
BEGIN
    SELECT p.id, p.name, p.log_start, p.last_offset, q.name AS queue INTO p
      FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.uid = p_partition AND q.tenant_id = p_tenant;
    IF NOT FOUND THEN
        outcome := 1;
        RETURN;
    END IF;
    partition_id := p.id;
    queue := p.queue;
    last_offset := p.last_offset;

    SELECT * INTO k FROM queen.log_consumers c WHERE c.partition_id = p.id AND c.consumer_group = p_group FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        outcome := 2;
        RETURN;
    END IF;
    committed := k.committed;
    head := queen.nearest_job(p.id, p_group, greatest(k.committed + 1, p.log_start));
    v_failures := CASE WHEN k.retry_offset <> p_offset THEN 0 ELSE k.batch_retry_count END;
    IF k.handed_to IS NOT NULL THEN
        SELECT * INTO outcome, head, until, v_failures FROM queen.take_out_of_spans(k, p.log_start, p_offset);
    ELSIF p_offset < head THEN
        outcome := 3;
    ELSIF k.lease_expires_at > clock_timestamp() THEN
        outcome := 4;
        until := k.lease_expires_at;
    ELSIF p_offset > head THEN
        outcome := 5;
    ELSE
        outcome := 0;
        committed := p_offset;
        UPDATE queen.log_consumers c
           SET committed = p_offset, batch_end = NULL, worker_id = NULL, lease_expires_at = NULL, lease_acquired_at = NULL,
               batch_retry_count = 0, last_error = NULL, attempt_offset = NULL, retry_at = NULL, total_consumed = c.total_consumed + 1
         WHERE c.partition_id = p.id AND c.consumer_group = p_group;
        IF k.retry_at > clock_timestamp() THEN
            PERFORM queen.mark_move(p_tenant, p.queue, p_group); -- brokers would otherwise wait until retry_at
        END IF;
    END IF;
    IF outcome = 0 THEN
        INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_,
                                   message_id, transaction_id, payload, error, retry_count, created_at)
        VALUES (p_id, p_tenant, p.queue, p.id, p.name, p_group, p_offset, p_message, p_txn, p_payload, p_error, v_failures, p_created);
    END IF;
END
$$;


--
-- Name: delayed_by_queue(uuid, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delayed_by_queue(p_tenant uuid, p_queue text) RETURNS TABLE(queue text, jobs bigint)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_custom_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT q.name::text, n.jobs FROM queen.queues q
     CROSS JOIN LATERAL (SELECT count(*) AS jobs FROM (
            SELECT FROM queen.timers t WHERE t.raw_bytes >= 0 AND t.tenant_id = p_tenant AND t.queue = q.name LIMIT 1000000) t) n
     WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue) AND n.jobs > 0;
END $$;


--
-- Name: delayed_jobs(uuid, text, text, text, timestamp with time zone, timestamp with time zone, text, integer, bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delayed_jobs(p_tenant uuid, p_queue text, p_partition text, p_after_queue text, p_after_time timestamp with time zone, p_after_arrival timestamp with time zone, p_after_key text, p_limit integer, p_bytes bigint, p_payloads boolean) RETURNS TABLE(queue text, deliver_at timestamp with time zone, timer_key text, partition text, partition_id bigint, partition_uid uuid, message_id uuid, txn text, created_at timestamp with time zone, payload bytea, encrypted boolean, more boolean, arrival timestamp with time zone)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_custom_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_partition bigint := CASE WHEN p_partition IS NOT NULL THEN queen.partition_named(p_tenant, p_queue, p_partition) END;
    v_small     boolean := p_partition IS NOT NULL AND queen.count_delayed_jobs(p_tenant, p_queue, p_partition, 1000) < 1000;
BEGIN
    p_after_arrival := coalesce(p_after_arrival, '-infinity'); -- NULL for the first page
    RETURN QUERY
    SELECT t.queue, t.deliver_at, t.timer_key, p.name, p.id, p.uid, t.message_id, t.txn, t.created_at,
           CASE WHEN p_payloads THEN t.payload END, octet_length(t.payload) > t.raw_bytes, t.more, t.updated_at
      FROM (SELECT t.*, row_number() OVER page AS n, lead(true, 1, false) OVER page AS more,
                   sum(octet_length(t.txn) + CASE WHEN p_payloads THEN t.raw_bytes ELSE 0 END)
                       OVER (page ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
              FROM (SELECT * FROM (SELECT * FROM queen.timers x WHERE v_small AND x.partition_id = v_partition OFFSET 0) x
                     WHERE (x.deliver_at, x.updated_at, x.timer_key) > (p_after_time, p_after_arrival, p_after_key)
                     UNION ALL
                   (SELECT * FROM queen.timers x
                     WHERE NOT v_small AND x.raw_bytes >= 0 AND x.tenant_id = p_tenant AND (v_partition IS NULL OR x.partition_id = v_partition)
                       AND CASE WHEN p_queue IS NULL
                                THEN (x.queue, x.deliver_at, x.updated_at, x.timer_key) > (p_after_queue, p_after_time, p_after_arrival, p_after_key)
                                ELSE x.queue = p_queue AND (x.deliver_at, x.updated_at, x.timer_key) > (p_after_time, p_after_arrival, p_after_key) END
                     ORDER BY x.queue, x.deliver_at, x.updated_at, x.timer_key LIMIT p_limit + 1)) t
            WINDOW page AS (ORDER BY t.queue, t.deliver_at, t.updated_at, t.timer_key)) t
     CROSS JOIN LATERAL queen.partition_row(t.partition_id) p
     WHERE t.n <= p_limit AND coalesce(t.bytes_before, 0) < p_bytes
     ORDER BY t.n;
END $$;


--
-- Name: delete_group(uuid, text, text, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_group(p_tenant uuid, p_group text, p_queue text, p_registrations boolean, OUT cursors bigint, OUT registrations bigint, OUT queues text[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_ids    bigint[];
    v_polled text[];
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    IF p_registrations AND p_group = '__QUEUE_MODE__' THEN
        v_polled := queen.end_default_polls(p_tenant, p_queue);
    END IF;
    SELECT array_agg(k.partition_id), array_agg(DISTINCT k.name) INTO v_ids, queues
    FROM (
        SELECT k.partition_id, q.name
        FROM queen.queues q
        JOIN queen.log_partitions p ON p.queue_id = q.id
        JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = p_group
        WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue)
        ORDER BY k.partition_id
        FOR UPDATE OF k
    ) k;
    DELETE FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) AND k.consumer_group = p_group;
    GET DIAGNOSTICS cursors = ROW_COUNT;
    PERFORM queen.forget_unregistered_groups(p_tenant, p_group);
    queues := queues || v_polled || queen.forget_kafka_subscriptions(p_tenant, p_group, p_queue);

    registrations := 0;
    IF p_registrations THEN
        WITH gone AS (
            DELETE FROM queen.group_registrations r
            WHERE r.tenant_id = p_tenant AND r.consumer_group = p_group AND (p_queue IS NULL OR r.queue = p_queue)
            RETURNING r.queue
        )
        SELECT count(*), queues || array_agg(g.queue) INTO registrations, queues FROM gone g;
        WITH resumed AS (
            DELETE FROM queen.paused_groups z USING queen.queues q
            WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue) AND z.queue_id = q.id AND z.consumer_group = p_group
            RETURNING q.name
        )
        SELECT queues || array_agg(g.name) INTO queues FROM resumed g;
        IF p_queue IS NULL THEN
            DELETE FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant AND s.consumer_group = p_group;
        END IF;
    END IF;
    SELECT coalesce(array_agg(DISTINCT u.queue), '{}') INTO queues FROM unnest(queues) AS u (queue);
    PERFORM queen.mark_move(p_tenant, u.queue, p_group) FROM unnest(queues) AS u (queue);
END
$$;


--
-- Name: delete_kafka_groups(uuid, text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_kafka_groups(p_tenant uuid, p_names text[]) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_count bigint;
BEGIN
    PERFORM FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant AND g.name = ANY (p_names) ORDER BY g.name FOR UPDATE;
    DELETE FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = ANY (p_names);
    DELETE FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant AND g.name = ANY (p_names);
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_count;
END $$;


--
-- Name: delete_kafka_offsets(uuid, text, text, integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_kafka_offsets(p_tenant uuid, p_group text, p_queue text, p_partitions integer[]) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_queue bigint;
    v_ids   bigint[];
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT q.id INTO v_queue FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    v_ids := ARRAY(SELECT p.id FROM queen.log_partitions p
                    WHERE p.queue_id = v_queue AND p.name = ANY (ARRAY(SELECT queen.kafka_partition_name(n) FROM unnest(p_partitions) AS n)));
    PERFORM FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) AND k.consumer_group = p_group ORDER BY k.partition_id FOR UPDATE;
    DELETE FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) AND k.consumer_group = p_group;
    PERFORM queen.forget_unregistered_groups(p_tenant, p_group);
    PERFORM queen.forget_kafka_subscriptions(p_tenant, p_group, p_queue);
    PERFORM queen.mark_move(p_tenant, p_queue, p_group);
    RETURN true;
END $$;


--
-- Name: delete_kafka_records(uuid, text, integer, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_kafka_records(p_tenant uuid, p_queue text, p_number integer, p_offset bigint, OUT log_start bigint, OUT code smallint) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    offset_out_of_range        CONSTANT smallint := 1;
    unknown_topic_or_partition CONSTANT smallint := 3;
    v       record;
    v_ends  bigint[]; -- of ranges that one sweep can delete
    v_rows  bigint[];
    v_bytes bigint;
    v_below bigint;
BEGIN
    LOOP
        SELECT p.id, coalesce(p.log_start, 0) AS first, coalesce(p.last_offset + 1, 0) AS next INTO v
          FROM queen.queues q LEFT JOIN queen.log_partitions p ON p.queue_id = q.id AND p.name = queen.kafka_partition_name(p_number)
         WHERE q.tenant_id = p_tenant AND q.name = p_queue AND p_number >= 0 AND p_number < coalesce(q.kafka_partitions, 1);
        code := CASE WHEN NOT FOUND THEN unknown_topic_or_partition WHEN p_offset NOT BETWEEN -1 AND v.next THEN offset_out_of_range ELSE 0 END;
        IF code <> 0 THEN
            log_start := -1;
            RETURN;
        END IF;
        v_below := CASE WHEN p_offset = -1 THEN v.next ELSE p_offset END;
        SELECT array_agg(r.below ORDER BY r.below), array_agg(r.n ORDER BY r.below), sum(r.bytes), coalesce(max(r.below), v.first)
          INTO v_ends, v_rows, v_bytes, v_below
          FROM (SELECT max(s.end_offset) + 1 AS below, count(*) AS n, sum(s.raw_bytes) AS bytes FROM queen.log_segments s
                 WHERE s.partition_id = v.id AND s.base_offset >= v.first AND s.base_offset < v_below AND s.end_offset < v_below
                 GROUP BY s.base_offset / 10000) r;
        log_start := v_below;
        IF v_ends IS NULL THEN
            RETURN;
        END IF;
        PERFORM FROM queen.log_partitions p WHERE p.id = v.id AND p.log_start = v.first FOR NO KEY UPDATE;
        EXIT WHEN FOUND; -- otherwise retention was first
    END LOOP;
    UPDATE queen.log_partitions p
       SET log_start = v_below, retained_bytes = p.retained_bytes - v_bytes, idle_since = p.last_write_at,
           segments = p.segments - (SELECT sum(n) FROM unnest(v_rows) AS n),
           oldest_live_at = (SELECT s.created_at FROM queen.log_segments s
                              WHERE s.partition_id = p.id AND s.base_offset >= v_below ORDER BY s.base_offset LIMIT 1)
     WHERE p.id = v.id;
    PERFORM queen.end_removed_waits(ARRAY[v.id]);
    PERFORM queen.forget_removed_cancels(ARRAY[v.id]);
    PERFORM queen.forget_removed_jobs(ARRAY[v.id]);
    INSERT INTO queen.log_trims (partition_id, segments_from, segments_below, txns_from, txns_below, log_rows)
    SELECT v.id, coalesce(v_ends[i - 1], v.first), v_ends[i], 0, 0, v_rows[i] FROM generate_subscripts(v_ends, 1) AS i;
    INSERT INTO queen.retained_ledger (tenant_id, bytes) VALUES (p_tenant, -v_bytes);
    INSERT INTO queen.retention_history (tenant_id, queue, partition_id, kind, messages, raw_bytes)
    VALUES (p_tenant, p_queue, v.id, 'retention', v_below - v.first, v_bytes);
END $$;


--
-- Name: delete_partitions(uuid, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_partitions(p_tenant uuid, p_partitions bigint[]) RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_ids   bigint[];
    v_bytes numeric;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    PERFORM queen.lock_timers(p_tenant);

    SELECT coalesce(array_agg(l.id), '{}'), coalesce(sum(l.retained_bytes), 0) INTO v_ids, v_bytes
    FROM (
        SELECT p.id, p.retained_bytes
        FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
        WHERE p.id = ANY (p_partitions) AND q.tenant_id = p_tenant
        ORDER BY p.id
        FOR UPDATE OF p
    ) l;
    IF cardinality(v_ids) = 0 THEN
        RETURN v_ids;
    END IF;

    PERFORM queen.delete_timers(p_tenant, ARRAY(SELECT t.ctid FROM queen.timers t WHERE t.partition_id = ANY (v_ids)));
    PERFORM 1 FROM queen.log_consumers c WHERE c.partition_id = ANY (v_ids) ORDER BY c.partition_id, c.consumer_group FOR UPDATE;
    DELETE FROM queen.log_consumers c WHERE c.partition_id = ANY (v_ids);
    PERFORM queen.forget_unregistered_groups(p_tenant, NULL);
    DELETE FROM queen.log_dlq d WHERE d.partition_id = ANY (v_ids);
    DELETE FROM queen.replays r WHERE r.partition_id = ANY (v_ids);
    DELETE FROM queen.replay_targets t WHERE t.partition_id = ANY (v_ids);
    DELETE FROM queen.held_ids h WHERE h.partition_id = ANY (v_ids);
    WITH gone AS (
        DELETE FROM queen.stream_state s
        WHERE s.partition_uid = ANY (ARRAY(SELECT p.uid FROM queen.log_partitions p WHERE p.id = ANY (v_ids))) RETURNING s.bytes
    )
    SELECT v_bytes + coalesce(sum(g.bytes), 0) INTO v_bytes FROM gone g;
    -- From here on their whole log is the business of sweep_dropped: two sweeps of the same rows could wait for each other.
    DELETE FROM queen.log_trims t WHERE t.partition_id = ANY (v_ids);

    UPDATE queen.queues q SET partition_count = greatest(q.partition_count, g.gone) - g.gone
    FROM (SELECT p.queue_id, count(*) AS gone FROM queen.log_partitions p WHERE p.id = ANY (v_ids) AND p.name <> 'Default' GROUP BY p.queue_id) g
    WHERE q.id = g.queue_id;

    INSERT INTO queen.dropped_partitions (partition_id, tenant_id) SELECT unnest(v_ids), p_tenant;
    DELETE FROM queen.log_partitions p WHERE p.id = ANY (v_ids);
    IF v_bytes <> 0 THEN
        INSERT INTO queen.retained_ledger (tenant_id, bytes) VALUES (p_tenant, queen.clamp_count(-v_bytes));
    END IF;
    PERFORM queen.bump_config(p_tenant);
    RETURN v_ids;
END
$$;


--
-- Name: delete_queue(uuid, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_queue(p_tenant uuid, p_queue text, OUT existed boolean, OUT partitions bigint[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_queue bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    partitions := '{}';
    SELECT q.id INTO v_queue FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    existed := FOUND;
    IF NOT existed THEN
        RETURN;
    END IF;

    -- Trace events go first, because delete_partitions locks a row of config_version that other tenants need. Those that are added
    -- meanwhile go with the queue's row.
    PERFORM queen.delete_traces(ARRAY(SELECT t.id FROM queen.message_traces t WHERE t.tenant_id = p_tenant AND t.queue = p_queue));
    PERFORM queen.mark_move(p_tenant, p_queue, NULL); -- who waits on the queue registers anew
    partitions := queen.delete_partitions(p_tenant, ARRAY(SELECT p.id FROM queen.log_partitions p WHERE p.queue_id = v_queue));
    -- After the partitions, under whose locks seed_cursors registers the default group.
    DELETE FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue;
    PERFORM queen.forget_kafka_subscriptions(p_tenant, NULL, p_queue);
    DELETE FROM queen.queues q WHERE q.id = v_queue;
    PERFORM queen.delete_traces(ARRAY(SELECT t.id FROM queen.message_traces t WHERE t.tenant_id = p_tenant AND t.queue = p_queue));
    UPDATE queen.tenants t SET queue_count = t.queue_count - 1 WHERE t.tenant_id = p_tenant;
    IF cardinality(partitions) = 0 THEN
        PERFORM queen.bump_config(p_tenant); -- delete_partitions had nothing to announce
    END IF;
END
$$;


--
-- Name: delete_spans(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_spans() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    IF coalesce(current_setting('queen.parking', true), '') = '' THEN
        DELETE FROM queen.log_spans s WHERE s.partition_id = OLD.partition_id AND s.consumer_group = OLD.consumer_group;
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = OLD.partition_id AND c.consumer_group = OLD.consumer_group;
    END IF;
    RETURN NULL;
END $$;


--
-- Name: delete_stream(uuid, text, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_stream(p_tenant uuid, p_name text, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_query uuid;
    v_rows  bigint;
BEGIN
    PERFORM FROM queen.tenants t WHERE t.tenant_id = p_tenant FOR NO KEY UPDATE;
    SELECT q.id INTO v_query FROM queen.stream_queries q WHERE q.tenant_id = p_tenant AND q.name = p_name;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    v_rows := queen.clear_stream(p_tenant, v_query, p_limit);
    IF v_rows = p_limit THEN
        RETURN v_rows;
    END IF;
    DELETE FROM queen.stream_queries q WHERE q.id = v_query;
    RETURN v_rows + 1;
END $$;


--
-- Name: delete_suspect_rows(tid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_suspect_rows(p_ids tid[]) RETURNS void
    LANGUAGE plpgsql STRICT
    AS $$
BEGIN
    DELETE FROM queen.crash_suspects s
     WHERE s.ctid = ANY (ARRAY(SELECT e.ctid FROM queen.crash_suspects e WHERE e.ctid = ANY (p_ids) FOR UPDATE SKIP LOCKED));
END $$;


--
-- Name: delete_timers(uuid, tid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_timers(p_tenant uuid, p_rows tid[]) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_indexscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
DECLARE
    v_count bigint;
    v_bytes bigint;
BEGIN
    WITH gone AS (DELETE FROM queen.timers t WHERE t.ctid = ANY (p_rows) AND t.tenant_id = p_tenant RETURNING t.raw_bytes)
    SELECT count(*), sum(g.raw_bytes) INTO v_count, v_bytes FROM gone g;
    PERFORM queen.account_timers(p_tenant, false, -v_count, -v_bytes);
    RETURN v_count;
END
$$;


--
-- Name: delete_traces(uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delete_traces(p_ids uuid[]) RETURNS bigint
    LANGUAGE sql
    AS $$
    WITH gone AS (
        DELETE FROM queen.message_traces t WHERE t.id = ANY (p_ids) RETURNING t.id, t.tenant_id, t.names, t.created_at
    ), unnamed AS (
        DELETE FROM queen.message_trace_names n USING gone g CROSS JOIN LATERAL unnest(g.names) AS w (name)
         WHERE n.tenant_id = g.tenant_id AND n.name = w.name AND n.created_at = g.created_at AND n.trace_id = g.id
    )
    SELECT count(*) FROM gone
$$;


--
-- Name: delivery_waits(bigint, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.delivery_waits(p_queue bigint, p_group text, p_partition text) RETURNS TABLE(reason text, setting text, partitions bigint, until timestamp with time zone)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_custom_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT w.reason, w.setting, count(DISTINCT p.id), min(w.until)
      FROM queen.queue_row(p_queue) q
      JOIN queen.log_partitions p ON p.queue_id = q.id AND (p_partition IS NULL OR p.name = p_partition)
     CROSS JOIN LATERAL (
            SELECT t.*, k.leases, k.next_expiry FROM queen.log_consumers k, queen.cursor_throttle(k, p.last_offset, q.rate_limit) t
             WHERE k.partition_id = p.id AND (p_group = '' OR k.consumer_group = p_group) OFFSET 0) k
     CROSS JOIN LATERAL (
            SELECT 'rateLimit', q.rate_limit, k.limited_until WHERE k.limited_until IS NOT NULL
             UNION ALL
            SELECT 'maxLeases', q.max_leases::text, NULL WHERE k.has_due_jobs AND k.leases >= nullif(q.max_leases, 0) AND k.next_expiry > now()
             UNION ALL
            SELECT 'hold', '', k.held_until WHERE k.held_until IS NOT NULL
           ) AS w (reason, setting, until)
     GROUP BY 1, 2 ORDER BY 1 DESC;
END $$;


--
-- Name: discard_transfer(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.discard_transfer(p_tenant uuid, p_attempt bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('copying', 'paused', 'frozen') OR f.state = 'active' AND queen.count_rows(p_tenant, '{live,keyed}', 1) > 0 THEN
        RETURN false;
    ELSIF f.attempt < p_attempt THEN
        PERFORM queen.start_clearing(p_tenant, p_attempt);
    END IF;
    RETURN true;
END $$;


--
-- Name: due_queues(text, timestamp with time zone, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.due_queues(p_task text, p_now timestamp with time zone, p_firm boolean DEFAULT false) RETURNS TABLE(queue_id bigint, oldest timestamp with time zone, due_at timestamp with time zone, firm_at timestamp with time zone, entries tid[])
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_indexscan TO 'off'
    SET enable_bitmapscan TO 'on'
    SET enable_sort TO 'on'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT s.queue_id, min(s.oldest), min(s.due_at), min(s.firm_at), array_agg(s.ctid) FROM queen.trim_schedule s
     WHERE s.task = p_task AND s.due_at <= p_now AND (s.firm_at <= p_now OR NOT p_firm) GROUP BY s.queue_id ORDER BY s.queue_id;
END $$;


--
-- Name: due_timers(integer[], bigint[], integer, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.due_timers(p_shards integer[], p_skip bigint[], p_limit integer, p_bytes bigint) RETURNS TABLE(address tid, tenant_id uuid, queue text, queue_id bigint, partition_id bigint, encrypted boolean, message_id uuid, txn text, producer_sub text, payload bytea, raw_bytes integer, deliver_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_fenced uuid[] := queen.fenced_tenants();
    v_limit  bigint := p_limit::bigint * cardinality(p_shards);
    v_bytes  float8 := p_bytes::float8 * cardinality(p_shards);
BEGIN
    RETURN QUERY
    WITH oldest AS (
        SELECT s.shard, t.tenant_id, t.queue, count(*) AS timers FROM unnest(p_shards) AS s (shard) CROSS JOIN LATERAL (
            SELECT x.tenant_id, x.queue FROM queen.timers x WHERE x.shard = s.shard AND x.deliver_at <= now() ORDER BY x.deliver_at LIMIT p_limit) t
         GROUP BY 1, 2, 3
    ), due_queues AS ( -- a shard that has reached its limit may have more of them
        SELECT q.tenant_id, q.queue, sum(q.timers)::bigint AS timers, count(*) OVER (PARTITION BY q.tenant_id) AS of_tenant, random() AS tiebreak
          FROM (SELECT o.tenant_id, o.queue, o.timers FROM oldest o WHERE o.tenant_id <> ALL (v_fenced)
                 UNION ALL
                SELECT h.tenant_id, h.queue, 0 FROM queen.queues_with_timers(
                    ARRAY(SELECT o.shard FROM oldest o GROUP BY 1 HAVING sum(o.timers) = p_limit), v_limit, now()) h) q
         GROUP BY 1, 2
    ), candidates AS ( -- cost is the part of the round that a timer takes, times v_limit * v_bytes
        SELECT q.tenant_id, q.queue, q.tiebreak, t.address, t.partition_id, t.place, greatest(t.bytes::float8 * v_limit, v_bytes) AS cost
          FROM due_queues q, queen.first_timers(q.tenant_id, q.queue, p_skip, now(),
                   greatest(q.timers, 1 + v_limit / (SELECT count(DISTINCT d.tenant_id) FROM due_queues d) / q.of_tenant)) t
    ), by_queue AS (
        SELECT c.*, sum(c.cost) OVER (PARTITION BY c.tenant_id, c.queue ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.cost AS queue_used
          FROM candidates c
    ), by_tenant AS (
        SELECT c.*, sum(c.cost) OVER (PARTITION BY c.tenant_id ORDER BY c.queue_used, c.tiebreak ROWS UNBOUNDED PRECEDING) - c.cost AS tenant_used
          FROM by_queue c
    ), chosen AS (
        SELECT c.*, sum(c.cost) OVER (ORDER BY c.tenant_used, c.tiebreak ROWS UNBOUNDED PRECEDING) - c.cost AS round_used FROM by_tenant c
    ), batches AS MATERIALIZED (
        SELECT b.addresses, p.queue_id, p.encrypted
          FROM (SELECT c.partition_id, array_agg(c.address ORDER BY c.place) AS addresses FROM chosen c
                 WHERE c.round_used < v_limit * v_bytes GROUP BY 1) b
          LEFT JOIN LATERAL (SELECT y.queue_id, y.encrypted FROM queen.log_partitions y WHERE y.id = b.partition_id LIMIT 1) p ON true
    )
    SELECT c.address, t.tenant_id, t.queue, coalesce(b.queue_id, 0), t.partition_id, coalesce(b.encrypted, false),
           t.message_id, t.txn, t.producer_sub, t.payload, t.raw_bytes, queen.clamp_time(t.deliver_at)
      FROM batches b
     CROSS JOIN LATERAL unnest(b.addresses) WITH ORDINALITY AS c (address, place)
     CROSS JOIN LATERAL (SELECT * FROM queen.timers x WHERE x.ctid = c.address LIMIT 1) t
     ORDER BY t.partition_id, c.place;
END
$$;


--
-- Name: empty_cursor(bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.empty_cursor(p_partition bigint, p_group text) RETURNS queen.log_consumers
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    k queen.log_consumers;
BEGIN
    k.partition_id := p_partition;
    k.consumer_group := p_group;
    RETURN k;
END $$;


--
-- Name: empty_queue(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.empty_queue(p_tenant uuid, p_queue text, p_partition text, OUT existed boolean, OUT partitions bigint[], OUT messages bigint, OUT delayed bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_queue bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT q.id INTO v_queue FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    existed := FOUND;
    PERFORM queen.delete_traces(ARRAY(SELECT t.id FROM queen.message_traces t
        WHERE t.tenant_id = p_tenant AND t.queue = p_queue AND (p_partition IS NULL OR t.partition_name = p_partition)));
    -- No push can land between the count and the deletion: the rows are locked as delete_partitions locks them.
    PERFORM queen.lock_timers(p_tenant);
    SELECT coalesce(array_agg(l.id), '{}'), coalesce(sum(l.retained), 0) INTO partitions, messages
    FROM (
        SELECT p.id, greatest(p.last_offset - p.log_start + 1, 0) AS retained
        FROM queen.log_partitions p
        WHERE p.queue_id = v_queue AND (p_partition IS NULL OR p.name = p_partition)
        ORDER BY p.id
        FOR UPDATE
    ) l;
    SELECT count(*) INTO delayed FROM queen.timers t WHERE t.partition_id = ANY (partitions);
    IF cardinality(partitions) = 0 THEN
        RETURN;
    END IF;
    PERFORM queen.mark_move(p_tenant, p_queue, NULL);
    PERFORM queen.delete_partitions(p_tenant, partitions);
END
$$;


--
-- Name: end_default_polls(uuid, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.end_default_polls(p_tenant uuid, p_queue text) RETURNS text[]
    LANGUAGE sql
    AS $$
    WITH ended AS (
        UPDATE queen.queues q SET default_deleted_at = greatest(clock_timestamp(), q.default_poll_at)
         WHERE q.tenant_id = p_tenant AND (p_queue IS NULL OR q.name = p_queue)
           AND EXISTS (SELECT FROM unnest(queen.queue_readers(q.id)) r WHERE r.consumer_group = '__QUEUE_MODE__')
        RETURNING q.name)
    SELECT array_agg(e.name) FROM ended e
$$;


--
-- Name: end_delay(uuid, text, text, text, text, text, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.end_delay(p_tenant uuid, p_queue text, p_group text, p_key text, p_partition text, p_txn text, p_cancel boolean, OUT outcome text, OUT wakes boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_row       tid;
    -- As wire.DelayedPushKey.
    v_push_key  text := 'push:' || left(encode(sha256(convert_to(p_partition, 'UTF8') || '\x00'::bytea || convert_to(p_txn, 'UTF8')), 'hex'), 32);
    -- After a miss of that key the broker goes on to the log, so only other misses are responses.
    v_final     boolean := (p_key = v_push_key) IS NOT TRUE;
BEGIN
    outcome := 'no timer'; wakes := false;
    PERFORM queen.pass_fence(p_tenant);
    IF p_key IS NULL THEN
        p_key := coalesce(queen.timer_with_id(queen.partition_named(p_tenant, p_queue, p_partition), p_txn), v_push_key);
    END IF;
    IF NOT EXISTS (SELECT FROM queen.timers t WHERE t.tenant_id = p_tenant AND t.queue = p_queue AND t.timer_key = p_key) THEN
        IF v_final THEN
            PERFORM queen.confirm_timers(p_tenant);
        END IF;
        RETURN;
    ELSIF EXISTS (SELECT FROM queen.queues q, unnest(queen.queue_readers(q.id)) r
                   WHERE q.tenant_id = p_tenant AND q.name = p_queue AND r.consumer_group <> p_group) THEN
        outcome := 'shared';
        RETURN;
    END IF;
    PERFORM queen.lock_timers(p_tenant);
    SELECT t.ctid, NOT p_cancel AND t.deliver_at > now() INTO v_row, wakes FROM queen.timers t
     WHERE t.tenant_id = p_tenant AND t.queue = p_queue AND t.timer_key = p_key FOR UPDATE;
    IF NOT FOUND THEN
        wakes := false;
        PERFORM queen.confirm_timers(p_tenant);
        RETURN;
    END IF;
    outcome := 'delayed';
    IF p_cancel THEN
        PERFORM queen.delete_timers(p_tenant, ARRAY[v_row]);
    ELSIF wakes THEN
        UPDATE queen.timers t SET deliver_at = now(), updated_at = now() WHERE t.ctid = v_row;
    END IF;
END $$;


--
-- Name: end_expired_leases(queen.log_consumers, bigint, integer, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.end_expired_leases(k queen.log_consumers, p_queue bigint, p_max_deliveries integer, p_now timestamp with time zone) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: end_removed_waits(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.end_removed_waits(p_partitions bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    g     record;
BEGIN
    FOR g IN
        WITH ended AS (
            UPDATE queen.log_consumers c SET retry_at = CASE WHEN c.handed_to IS NOT NULL THEN c.retry_at END, -- a hold stays
                   next_retry = CASE WHEN c.next_retry IS NOT NULL THEN v_now END
              FROM unnest(p_partitions) AS w (id)
             CROSS JOIN LATERAL queen.partition_row(w.id) p
             CROSS JOIN LATERAL (
                    SELECT k.consumer_group FROM queen.log_consumers k
                     WHERE k.partition_id = p.id AND k.committed + 1 < p.log_start
                       AND (k.handed_to IS NULL AND k.retry_at > v_now AND greatest(k.retry_offset, k.attempt_offset, 0) < p.log_start
                            OR k.next_retry > v_now AND k.unfinished >= queen.max_unfinished())
                       FOR NO KEY UPDATE SKIP LOCKED) k
             WHERE c.partition_id = p.id AND c.consumer_group = k.consumer_group
            RETURNING p.queue_id, c.consumer_group)
        SELECT DISTINCT q.tenant_id, q.name, e.consumer_group FROM ended e CROSS JOIN LATERAL queen.queue_row(e.queue_id) q
    LOOP
        PERFORM queen.mark_move(g.tenant_id, g.name, g.consumer_group);
    END LOOP;
END $$;


--
-- Name: end_waits(queen.log_consumers, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.end_waits(k queen.log_consumers, p_from bigint, p_to bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now   timestamptz := clock_timestamp();
    v_count bigint;
BEGIN
    IF k.handed_to IS NULL THEN
        UPDATE queen.log_consumers c SET retry_at = NULL
         WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.retry_at > v_now
           AND p_from <= greatest(c.committed + 1, c.retry_offset, c.delivered_to, c.earlier_deliveries[1]);
        RETURN FOUND::integer;
    END IF;
    WITH due AS (
        UPDATE queen.log_spans s SET due = v_now
         WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset BETWEEN p_from AND p_to
           AND (s.lease IS NULL AND s.due > v_now) IS TRUE -- keeps the planner on the primary key
        RETURNING s.last_offset - s.first_offset + 1 AS messages)
    SELECT coalesce(sum(d.messages), 0) INTO v_count FROM due d;
    IF v_count > 0 THEN
        k.next_retry := least(k.next_retry, v_now);
        PERFORM queen.store_span_cursor(k);
    END IF;
    RETURN v_count;
END $$;


--
-- Name: fences; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.fences (
    tenant uuid NOT NULL,
    attempt bigint NOT NULL,
    state text NOT NULL,
    step bigint DEFAULT 0 NOT NULL,
    block bigint,
    server_start timestamp with time zone,
    paused_at timestamp with time zone,
    retained_bytes bigint,
    changed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    arrived bigint DEFAULT 0 NOT NULL,
    precopy boolean DEFAULT false NOT NULL,
    sealed boolean DEFAULT false NOT NULL,
    marked_above bigint,
    arrival_epoch integer,
    CONSTRAINT fences_state_check CHECK ((state = ANY (ARRAY['active'::text, 'copying'::text, 'paused'::text, 'frozen'::text, 'incoming'::text, 'ready'::text, 'clearing'::text, 'gone'::text])))
);


--
-- Name: enter_transfer(uuid, bigint, text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.enter_transfer(p_tenant uuid, p_attempt bigint, VARIADIC p_states text[]) RETURNS queen.fences
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences;
BEGIN
    SELECT * INTO f FROM queen.fences WHERE tenant = p_tenant FOR UPDATE;
    IF (f.attempt = p_attempt AND f.state = ANY (p_states)) IS NOT TRUE THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('the step belongs to attempt %s in state %s, but the cell is at attempt %s in state %s',
            p_attempt, array_to_string(p_states, ' or '), coalesce(f.attempt, 0), coalesce(f.state, 'active'));
    ELSIF f.state IN ('copying', 'paused', 'frozen') AND f.server_start <> pg_postmaster_start_time() THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = 'the source database restarted or failed over';
    END IF;
    PERFORM set_config('queen.transfer', p_tenant::text, true);
    RETURN f;
END $$;


--
-- Name: epoch_clock(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.epoch_clock() RETURNS bigint
    LANGUAGE sql
    AS $$ SELECT (extract(epoch FROM clock_timestamp() - timestamptz '2026-01-01Z') * 1e6)::bigint $$;


--
-- Name: epoch_end(uuid, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.epoch_end(p_tenant uuid, p_partition bigint, p_epoch integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce(1 + queen.offset_before(p_partition,
        (SELECT coalesce(min(e.began_at), 'infinity') FROM queen.tenant_epochs(p_tenant) e WHERE e.id > p_epoch AND p_epoch > 0)), 0);
END $$;


--
-- Name: error_signature(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.error_signature(p_error text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT regexp_replace(regexp_replace(queen.cut_text(p_error, 512) COLLATE "C",
        '\y(?:[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|0x[0-9a-fA-F]+|[0-9a-fA-F]{16,})\y', '<id>', 'g'), '[0-9]+', '<n>', 'g')
$$;


--
-- Name: error_signature_with_codes(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.error_signature_with_codes(p_error text) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    AS $_$
DECLARE
    v_text text COLLATE "C" := queen.cut_text(p_error, 512);
BEGIN
    v_text := regexp_replace(v_text, '\y(?:[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|0x[0-9a-fA-F]+|[0-9a-fA-F]{16,})\y|\u0002', '<id>', 'g');
    v_text := regexp_replace(v_text,
        '\y((?:https?(?:/[0-9.]{1,3}| ?error)?|(?:http_?)?status|(?:status|error|exit|response)?_?code|errno|sqlstate)[ :="''#(]{0,4})([0-9]+)\y'
        '|\y((?:returned|responded(?: with)?) )([0-9]+(?:$|[:;)]))', '\1\3' || chr(2) || '\2\4', 'gi');
    v_text := regexp_replace(v_text,
        '\y([0-9]+:? \(?(?:bad request|unauthorized|payment required|forbidden|not found|method not allowed|'
        'request timeout|conflict|gone|unprocessable|too many requests|client error|(?:internal )?server error|not implemented|bad gateway|'
        'service unavailable|gateway time-?out))\y', chr(2) || '\1', 'gi');
    v_text := regexp_replace(v_text, '\u0002+[0-9]{6,}', '<id>', 'g');
    RETURN replace(regexp_replace(v_text, '(?<![0-9\u0002])[0-9]+', '<n>', 'g'), chr(2), '');
END
$_$;


--
-- Name: expire_cancels(integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expire_cancels(p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r         record;
    v_passed  bigint;
    v_deleted integer;
    v_handled bigint := 0;
BEGIN
    FOR r IN
        SELECT e.partition_id AS id, e.consumer_group AS grp, array_agg(e.offset_) AS offsets FROM (
            SELECT c.* FROM queen.cancelled_jobs c
             WHERE c.expires_at < now() AND (
                 SELECT q.tenant_id FROM queen.partition_row(c.partition_id) p, queen.queue_row(p.queue_id) q) <> ALL ((SELECT queen.fenced_tenants())::uuid[])
             ORDER BY c.expires_at LIMIT p_limit) e GROUP BY 1, 2
    LOOP
        SELECT k.handed_to INTO v_passed FROM queen.log_consumers k WHERE k.partition_id = r.id AND k.consumer_group = r.grp FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = r.id AND c.consumer_group = r.grp AND c.offset_ = ANY (r.offsets) AND c.offset_ <= v_passed;
        GET DIAGNOSTICS v_deleted = ROW_COUNT;
        UPDATE queen.log_consumers k SET cancels = nullif(k.cancels - v_deleted, 0) WHERE k.partition_id = r.id AND k.consumer_group = r.grp AND v_deleted > 0;
        UPDATE queen.cancelled_jobs c SET expires_at = DEFAULT WHERE c.partition_id = r.id AND c.consumer_group = r.grp AND c.offset_ = ANY (r.offsets);
        v_handled := v_handled + cardinality(r.offsets);
    END LOOP;
    RETURN v_handled;
END $$;


--
-- Name: expire_kafka_groups(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expire_kafka_groups(p_tenant uuid, p_count bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_names  text[];
    v_locked text[] := '{}';
BEGIN
    LOOP
        v_names := ARRAY(
            SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant GROUP BY u.consumer_group
            HAVING count(u.last_poll_at) = count(*) AND max(u.last_poll_at) < now() - interval '7 days'
               AND NOT EXISTS (SELECT FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant AND k.name = u.consumer_group)
               AND NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = u.consumer_group)
               AND NOT EXISTS (SELECT FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant AND s.consumer_group = u.consumer_group)
             ORDER BY max(u.last_poll_at) LIMIT p_count);
        IF cardinality(v_names) < p_count THEN
            RETURN false;
        END IF;
        EXIT WHEN v_names <@ v_locked;
        -- A commit does not take the tenant's row, so wait for those in progress and choose again.
        PERFORM FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
          WHERE q.tenant_id = p_tenant AND k.consumer_group = ANY (v_names) ORDER BY k.partition_id, k.consumer_group FOR UPDATE OF k;
        v_locked := v_locked || v_names;
    END LOOP;
    DELETE FROM queen.expired_groups e WHERE e.id IN ( -- a cell without a gateway collects none
        SELECT o.id FROM queen.expired_groups o WHERE o.expired_at < now() - interval '30 days' FOR UPDATE SKIP LOCKED);
    INSERT INTO queen.expired_groups (tenant, consumer_group, last_used_at)
    SELECT p_tenant, u.consumer_group, max(u.last_poll_at) FROM queen.unregistered_groups u
     WHERE u.tenant_id = p_tenant AND u.consumer_group = ANY (v_names) GROUP BY u.consumer_group;
    PERFORM queen.delete_group(p_tenant, n, NULL, false) FROM unnest(v_names) AS n;
    RETURN true;
END $$;


--
-- Name: expire_markers(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expire_markers() RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    DELETE FROM queen.cursor_moves m WHERE m.id = ANY (ARRAY(
        SELECT o.id FROM queen.cursor_moves o WHERE o.moved_at < now() - interval '1 hour'
        ORDER BY o.moved_at LIMIT 1000 FOR UPDATE SKIP LOCKED));
END $$;


--
-- Name: expire_registrations(timestamp with time zone, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expire_registrations(p_before timestamp with time zone, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET jit TO 'off'
    AS $$
DECLARE
    r      record;
    v_gone bigint := 0;
BEGIN
    FOR r IN
        SELECT g.tenant_id, g.queue, g.consumer_group FROM queen.group_registrations g
         WHERE greatest(g.created_at, g.last_poll_at) < p_before
           AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = g.tenant_id AND q.name = g.queue)
           AND NOT EXISTS (SELECT FROM queen.fences f WHERE f.tenant = g.tenant_id AND f.state <> 'active')
         LIMIT p_limit FOR UPDATE SKIP LOCKED
    LOOP
        PERFORM FROM queen.tenants t WHERE t.tenant_id = r.tenant_id FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND AND EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = r.tenant_id);
        CONTINUE WHEN EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = r.tenant_id AND q.name = r.queue);
        DELETE FROM queen.group_registrations g WHERE g.tenant_id = r.tenant_id AND g.queue = r.queue AND g.consumer_group = r.consumer_group;
        PERFORM queen.mark_move(r.tenant_id, r.queue, r.consumer_group); -- a poll that has just begun registers again
        v_gone := v_gone + 1;
    END LOOP;
    RETURN v_gone;
END $$;


--
-- Name: expire_span(uuid, uuid, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expire_span(p_tenant uuid, p_partition uuid, p_group text, p_offset bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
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


--
-- Name: expired_hashes(bigint, bigint, timestamp with time zone, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expired_hashes(p_id bigint, p_from bigint, p_keep_from timestamp with time zone, p_limit integer) RETURNS TABLE(below bigint, n bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce(max(t.end_offset) + 1, p_from), count(*)
      FROM (SELECT t.end_offset, count(*) FILTER (WHERE t.young) OVER (ORDER BY t.base_offset ROWS UNBOUNDED PRECEDING) AS kept
              FROM (SELECT t.base_offset, t.end_offset, t.created_at >= p_keep_from AS young FROM queen.log_txns t
                     WHERE t.partition_id = p_id AND t.base_offset >= p_from ORDER BY t.base_offset LIMIT p_limit) t) t
     WHERE t.kept < 1
$$;


--
-- Name: expiries_against(bigint, bigint[], bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expiries_against(p_queue bigint, p_history bigint[], p_offset bigint, p_max_deliveries integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_expiries bigint := queen.count_deliveries(p_history, p_offset, true);
BEGIN
    IF p_max_deliveries > 0 OR NOT queen.is_suspect(v_expiries) THEN
        RETURN v_expiries;
    END IF;
    PERFORM FROM queen.queue_row(p_queue) q JOIN queen.stream_queries s ON s.tenant_id = q.tenant_id AND s.source_queue = q.name LIMIT 1;
    RETURN CASE WHEN FOUND THEN 0 ELSE v_expiries END;
END $$;


--
-- Name: expiry_after_outage(timestamp with time zone, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.expiry_after_outage(p_expiry timestamp with time zone, p_began timestamp with time zone) RETURNS timestamp with time zone
    LANGUAGE sql
    AS $$
    SELECT least(greatest(p_expiry + (clock_timestamp() - p_began), clock_timestamp() + interval '5 s'),
                 greatest(p_expiry, clock_timestamp()) + interval '5 min')
$$;


--
-- Name: extend_cursor_leases(bigint, text, timestamp with time zone, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.extend_cursor_leases(p_partition bigint, p_group text, p_began timestamp with time zone, p_until timestamp with time zone) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '50ms'
    AS $$
DECLARE
    k        queen.log_consumers := queen.lock_span_cursor(p_partition, p_group, false);
    v_leases bigint;
BEGIN
    IF k.partition_id IS NULL THEN
        RETURN NULL;
    ELSIF k.moving_tenant IS NOT NULL THEN
        BEGIN
            PERFORM queen.pass_fence(k.moving_tenant);
        EXCEPTION
            WHEN SQLSTATE 'QG003' THEN RETURN 0; -- the move adds its own pause
            WHEN lock_not_available THEN RETURN NULL;
        END;
    END IF;
    IF k.handed_to IS NULL THEN
        UPDATE queen.log_consumers c SET lease_expires_at = queen.expiry_after_outage(c.lease_expires_at, p_began)
         WHERE c.partition_id = p_partition AND c.consumer_group = p_group AND c.lease_expires_at > p_began AND c.lease_expires_at <= p_until;
    ELSE
        UPDATE queen.log_spans s SET due = queen.expiry_after_outage(s.due, p_began)
         WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND num_nonnulls(s.lease) = 1 AND s.due > p_began AND s.due <= p_until;
    END IF;
    GET DIAGNOSTICS v_leases = ROW_COUNT;
    RETURN v_leases;
END $$;


--
-- Name: extend_live_leases(timestamp with time zone, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.extend_live_leases(p_began timestamp with time zone, p_until timestamp with time zone, OUT extended bigint, OUT skipped bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_stop   timestamptz := clock_timestamp() + least(nullif(current_setting('statement_timeout')::interval, '0'), '30 s') / 3;
    v_todo   queen.log_consumers[] := ARRAY(SELECT c FROM queen.log_consumers c WHERE c.lease_expires_at > p_began OR c.leases > 0);
    v_left   queen.log_consumers[];
    v_leases bigint;
    k        queen.log_consumers;
BEGIN
    extended := 0;
    FOR attempt IN 1..20 LOOP
        v_left := '{}';
        FOREACH k IN ARRAY v_todo LOOP
            v_leases := CASE WHEN clock_timestamp() < v_stop THEN queen.extend_cursor_leases(k.partition_id, k.consumer_group, p_began, p_until) END;
            IF v_leases IS NULL THEN
                v_left := array_append(v_left, k);
            ELSE
                extended := extended + v_leases;
            END IF;
        END LOOP;
        v_todo := v_left;
        skipped := cardinality(v_left);
        EXIT WHEN skipped = 0 OR clock_timestamp() >= v_stop;
        PERFORM pg_sleep(0.05);
    END LOOP;

    -- Only the time to reconnect: a client that has given up its session joins as a new member, and waits for the old one to expire.
    UPDATE queen.kafka_members m SET expires_at = greatest(m.expires_at, clock_timestamp() + least(m.session_ms, 10000) * interval '1 ms')
     WHERE m.ctid = ANY (ARRAY(SELECT x.ctid FROM queen.kafka_members x WHERE x.expires_at > p_began AND x.expires_at <= p_until
                                  FOR NO KEY UPDATE SKIP LOCKED));
END $$;


--
-- Name: extend_span(uuid, uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.extend_span(p_tenant uuid, p_lease uuid, p_seconds integer) RETURNS timestamp with time zone
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    s queen.log_spans;
BEGIN
    SELECT * INTO s FROM queen.live_spans(p_tenant, ARRAY[p_lease]);
    IF NOT FOUND OR (queen.lock_span_cursor(s.partition_id, s.consumer_group, true)).partition_id IS NULL THEN
        RETURN NULL;
    END IF;
    UPDATE queen.log_spans x
       SET due = greatest(x.due, clock_timestamp() + make_interval(secs => CASE WHEN p_seconds > 0 THEN p_seconds ELSE (
               SELECT greatest(60, q.lease_time) FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
                WHERE p.id = s.partition_id) END))
     WHERE x.partition_id = s.partition_id AND x.consumer_group = s.consumer_group AND x.last_offset = s.last_offset
       AND (x.lease = p_lease AND x.due > clock_timestamp()) IS TRUE
    RETURNING x.due INTO s.due;
    RETURN s.due;
END $$;


--
-- Name: fence_lock(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fence_lock(p_tenant uuid) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT uuid_hash_extended(p_tenant, 38) $$;


--
-- Name: fence_writes(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fence_writes() RETURNS trigger
    LANGUAGE plpgsql
    AS $_$
DECLARE
    v_tenant uuid;
    v_round  bigint;
    v_tenants uuid[];
BEGIN
    IF TG_LEVEL = 'ROW' THEN
        v_tenants := ARRAY[NEW.tenant_id];
    ELSE
        v_tenants := ARRAY(SELECT DISTINCT c.tenant_id FROM changed c);
    END IF;
    FOREACH v_tenant IN ARRAY v_tenants LOOP
        v_round := queen.pass_fence(v_tenant);
        CONTINUE WHEN v_round IS NULL OR TG_NARGS = 0;
        EXECUTE format(
            'INSERT INTO queen.transfer_changes SELECT $1, $2, %L, sha256(textsend(k.key::text)), k.key
               FROM (SELECT jsonb_build_object(%s) AS key FROM %s c WHERE c.tenant_id = $1) k ON CONFLICT DO NOTHING',
            TG_TABLE_NAME, (SELECT string_agg(format('%1$L, c.%1$I', a), ', ') FROM unnest(TG_ARGV) a),
            CASE TG_LEVEL WHEN 'ROW' THEN '(SELECT ($3).*)' ELSE 'changed' END) USING v_tenant, v_round, NEW;
    END LOOP;
    RETURN NULL;
END $_$;


--
-- Name: fenced_tenants(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fenced_tenants() RETURNS uuid[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT f.tenant FROM queen.fences f WHERE f.state NOT IN ('active', 'copying', 'gone'));
END $$;


--
-- Name: fetch_ranges(uuid, text[], text[], bigint[], bigint[], bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fetch_ranges(p_tenant uuid, p_queue text[], p_partition text[], p_offset bigint[], p_bytes bigint[], p_records bigint, p_total bigint) RETURNS TABLE(entry integer, known boolean, partition_id bigint, log_start bigint, last_offset bigint, base_offset bigint, end_offset bigint, created_at timestamp with time zone, share bigint)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    part  record;
    seg   record;
    bytes bigint;
    first bigint;
    total bigint := 0;
BEGIN
    FOR i IN 1 .. cardinality(p_queue) LOOP
        entry := i;
        known := false;
        partition_id := NULL;
        log_start := 0;
        last_offset := -1;
        base_offset := NULL;
        SELECT q.id AS queue_id, p.id, p.log_start, p.last_offset INTO part
          FROM queen.queues q LEFT JOIN queen.log_partitions p ON p.queue_id = q.id AND p.name = p_partition[i] COLLATE "C"
         WHERE q.tenant_id = p_tenant AND q.name = p_queue[i] COLLATE "C";
        IF part.queue_id IS NOT NULL THEN
            known := true;
            IF part.id IS NOT NULL THEN
                partition_id := part.id;
                log_start := part.log_start;
                last_offset := part.last_offset;
            END IF;
        END IF;
        bytes := 0;
        IF partition_id IS NOT NULL AND p_offset[i] >= log_start AND p_offset[i] <= last_offset AND total < p_total THEN
            FOR seg IN
                SELECT g.base_offset, g.end_offset, g.created_at, g.raw_bytes FROM queen.log_segments g
                 WHERE g.partition_id = part.id AND g.end_offset >= p_offset[i]
                   AND g.base_offset >= coalesce((
                        SELECT h.base_offset FROM queen.log_segments h
                         WHERE h.partition_id = part.id AND h.base_offset <= p_offset[i]
                         ORDER BY h.base_offset DESC LIMIT 1), p_offset[i])
                   AND g.base_offset < p_offset[i] + p_records
                 ORDER BY g.base_offset
            LOOP
                first := greatest(seg.base_offset, p_offset[i]);
                base_offset := seg.base_offset;
                end_offset := seg.end_offset;
                created_at := seg.created_at;
                share := seg.raw_bytes * (seg.end_offset - first + 1) / (seg.end_offset - seg.base_offset + 1);
                RETURN NEXT;
                bytes := bytes + share;
                total := total + share;
                EXIT WHEN bytes >= p_bytes[i] OR total >= p_total;
            END LOOP;
        END IF;
        IF base_offset IS NULL THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;


--
-- Name: find_job(uuid, text, text, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.find_job(p_tenant uuid, p_queue text, p_group text, p_partition text, p_offset bigint, OUT refusal text, OUT unordered boolean, OUT partition_id bigint, OUT log_start bigint, OUT committed bigint, OUT has_cursor boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_queue bigint;
    p       queen.log_partitions;
BEGIN
    PERFORM queen.pass_fence(p_tenant);
    SELECT q.id, q.unordered INTO v_queue, unordered FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    SELECT * INTO p FROM queen.log_partitions x WHERE x.queue_id = v_queue AND x.name = p_partition;
    partition_id := p.id;
    log_start := p.log_start;
    SELECT k.committed INTO committed FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = p_group;
    has_cursor := FOUND;
    IF NOT has_cursor THEN
        SELECT CASE WHEN count(*) = 0 AND p_group = '__QUEUE_MODE__' THEN p.log_start - 1
                    ELSE min(r.committed) FILTER (WHERE r.consumer_group = p_group) END
          INTO committed FROM queen.partition_readers(p.id) r;
    END IF;
    refusal := CASE
        WHEN v_queue IS NULL THEN 'no queue'
        WHEN p.id IS NULL THEN 'no partition'
        WHEN p_offset NOT BETWEEN p.log_start AND p.last_offset THEN 'no job'
        WHEN committed IS NULL THEN 'no group'
        WHEN EXISTS (SELECT FROM unnest(queen.queue_readers(v_queue)) r WHERE r.consumer_group = p_group AND r.kafka_partitions IS NOT NULL) THEN 'kafka' END;
END $$;


--
-- Name: find_leases(uuid[], uuid[], bigint[], text[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.find_leases(p_tenant uuid[], p_lease uuid[], p_partition bigint[], p_group text[], p_age_ms bigint[]) RETURNS TABLE(ordinal bigint, partition_id bigint, uid uuid, consumer_group text, first_offset bigint, last_offset bigint, due timestamp with time zone, expiries bigint)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT r.n, l.*
      FROM unnest(p_tenant, p_lease, p_partition, p_group, p_age_ms) WITH ORDINALITY AS r (tenant, lease, id, grp, age_ms, n)
     CROSS JOIN LATERAL (
           SELECT l.partition_id, p.uid, l.consumer_group, l.first_offset, l.last_offset,
                  least(l.due, '9999-01-01'), l.expiries -- an import may have stored infinity
             FROM (SELECT s.partition_id, s.consumer_group, s.first_offset, s.last_offset, s.due, s.expiries::bigint
                     FROM queen.spans_of_leases(ARRAY[r.lease]) s WHERE r.id = 0
                    UNION ALL
                   SELECT k.partition_id, k.consumer_group, k.committed + 1, k.batch_end, k.lease_expires_at,
                          coalesce(queen.count_deliveries(k.earlier_deliveries, k.batch_end, true), 0)
                     FROM queen.log_consumers k WHERE k.partition_id = r.id AND k.consumer_group = r.grp AND k.worker_id = r.lease) l
            CROSS JOIN LATERAL (SELECT p.uid, p.queue_id FROM queen.log_partitions p WHERE p.id = l.partition_id OFFSET 0) p
            WHERE l.due > statement_timestamp() - r.age_ms * interval '1 ms'
              AND r.tenant = (SELECT q.tenant_id FROM queen.queues q WHERE q.id = p.queue_id)
            LIMIT 1) l;
END $$;


--
-- Name: finish_transfer(uuid, bigint, bigint, bigint, bigint, bigint, timestamp with time zone, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.finish_transfer(p_tenant uuid, p_attempt bigint, p_chunks bigint, p_last_id bigint, p_kv_version bigint, p_retained_bytes bigint, p_paused_at timestamp with time zone, p_rehearse boolean) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '200ms'
    SET jit TO 'off'
    AS $$
DECLARE
    f queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'incoming', 'ready');
BEGIN
    IF f.state = 'ready' THEN
        RETURN;
    ELSIF f.step <> p_chunks THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('the target has %s of %s chunks', f.step, p_chunks);
    END IF;
    PERFORM queen.verify_logs(p_tenant, f.block,
                k.data[array_position(k.columns, 'id')]::bigint[], k.data[array_position(k.columns, 'last_offset')]::bigint[],
                k.data[array_position(k.columns, 'log_start')]::bigint[], k.data[array_position(k.columns, 'txns_start')]::bigint[])
       FROM queen.parked_rows k WHERE k.tenant = p_tenant AND k.table_name = 'log_partitions';
    IF p_rehearse THEN
        SELECT * INTO p_last_id, p_retained_bytes FROM queen.check_import(p_tenant, f.block, p_last_id, p_kv_version);
    ELSIF (SELECT last_value FROM queen.kv_version) <= p_kv_version THEN -- versions are fencing tokens, so they must keep rising
        ALTER SEQUENCE queen.kv_version CACHE 1;
        PERFORM setval('queen.kv_version', greatest(last_value, p_kv_version)) FROM queen.kv_version;
    END IF;
    PERFORM queen.advance_ids(greatest(f.block + 1 - queen.advance_ids(0, 0), 0), p_last_id);
    UPDATE queen.fences SET paused_at = p_paused_at, retained_bytes = p_retained_bytes, arrival_epoch = (SELECT max(id) FROM queen.epochs)
     WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'ready');
END $$;


--
-- Name: fire_timers(boolean, bigint[], integer[], bigint[], uuid[], bytea[], bytea[], boolean[], integer[], tid[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fire_timers(p_wait boolean, p_partitions bigint[], p_counts integer[], p_raw_bytes bigint[], p_tenants uuid[], p_blobs bytea[], p_hashes bytea[], p_sealed boolean[], t_segments integer[], t_rows tid[], t_ids uuid[]) RETURNS TABLE(ordinal integer, status smallint, last_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '100ms'
    SET jit TO 'off'
    AS $$
DECLARE
    v_zeros  bigint[] := array_fill(0, ARRAY[cardinality(p_partitions)]);
    v_fired  record;
    v_bases  bigint[]; -- by segment: its first offset, if it was stored
BEGIN
    IF p_wait THEN
        PERFORM FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) ORDER BY p.id FOR NO KEY UPDATE;
    END IF;
    FOR ordinal IN
        SELECT DISTINCT w.segment FROM unnest(t_segments, t_rows, t_ids) AS w (segment, address, id)
          LEFT JOIN LATERAL (SELECT x.message_id, x.deliver_at FROM queen.timers x WHERE x.ctid = w.address FOR UPDATE SKIP LOCKED) t ON true
         WHERE (t.message_id = w.id AND t.deliver_at <= now()) IS NOT TRUE
    LOOP
        p_partitions[ordinal] := 0; -- no such partition, so push_bundle leaves the segment out
    END LOOP;

    FOR ordinal, status, last_offset, created_at IN
        SELECT b.ordinal, b.status, coalesce(b.last_offset, -1), coalesce(b.created_at, now())
          FROM queen.push_bundle(false, p_partitions, p_counts, p_raw_bytes, v_zeros, v_zeros, p_tenants, p_blobs, p_hashes, p_sealed, NULL) b
    LOOP
        v_bases[ordinal] := CASE WHEN status = 0 THEN last_offset - p_counts[ordinal] + 1 END;
        RETURN NEXT;
    END LOOP;

    -- A timer's own raw_bytes are credited here, and its id by a trigger.
    FOR v_fired IN
        WITH gone AS (
            DELETE FROM queen.timers t WHERE t.ctid = ANY (ARRAY(
                SELECT w.address FROM unnest(t_segments, t_rows) AS w (segment, address) WHERE v_bases[w.segment] IS NOT NULL))
            RETURNING t.tenant_id, t.raw_bytes, t.message_id, t.holds_id)
        SELECT g.tenant_id, count(*) AS timers, sum(g.raw_bytes) AS bytes, array_agg(g.message_id) FILTER (WHERE g.holds_id) AS holders
          FROM gone g GROUP BY 1 ORDER BY 1
    LOOP
        IF v_fired.holders IS NOT NULL THEN
            PERFORM queen.hold_ids(v_fired.tenant_id, p_partitions[w.segment], array_agg(v_bases[w.segment] + w.frame ORDER BY w.frame),
                                   array_agg(substring(p_hashes[w.segment] FROM 16 * w.frame + 1 FOR 16) ORDER BY w.frame))
               FROM (SELECT w.segment, w.id, row_number() OVER (PARTITION BY w.segment ORDER BY w.n)::integer - 1 AS frame
                       FROM unnest(t_segments, t_ids) WITH ORDINALITY AS w (segment, id, n)
                      WHERE p_tenants[w.segment] = v_fired.tenant_id AND v_bases[w.segment] IS NOT NULL) w
              WHERE w.id IN (SELECT unnest(v_fired.holders)) GROUP BY w.segment;
        END IF;
        PERFORM queen.account_timers(v_fired.tenant_id, true, -v_fired.timers, -v_fired.bytes);
    END LOOP;
END
$$;


--
-- Name: first_timers(uuid, text, bigint[], timestamp with time zone, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.first_timers(p_tenant uuid, p_queue text, p_skip bigint[], p_until timestamp with time zone, p_limit bigint) RETURNS TABLE(address tid, partition_id bigint, deliver_at timestamp with time zone, bytes bigint, place bigint)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT t.ctid, t.partition_id, t.deliver_at, t.bytes, t.place
      FROM (SELECT x.ctid, x.partition_id, x.deliver_at,
                   octet_length(x.payload)::bigint + octet_length(x.txn) + octet_length(x.producer_sub) AS bytes,
                   row_number() OVER (ORDER BY x.deliver_at, x.updated_at ROWS UNBOUNDED PRECEDING) AS place
              FROM queen.timers x
             WHERE x.raw_bytes >= 0 AND x.tenant_id = p_tenant AND x.queue = p_queue COLLATE "C" AND x.deliver_at <= p_until
             ORDER BY x.deliver_at, x.updated_at LIMIT p_limit + 5000) t
     WHERE t.partition_id <> ALL (p_skip) LIMIT p_limit;
END
$$;


--
-- Name: fit_batch(bigint, bigint, bigint, bigint, bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fit_batch(p_partition bigint, p_base bigint, p_first bigint, p_last bigint, p_bytes bigint, p_created timestamp with time zone) RETURNS TABLE(last bigint, memory bigint)
    LANGUAGE sql STABLE
    AS $$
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


--
-- Name: fold_retention_history(text, text, bigint, interval, interval, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fold_retention_history(p_task text, p_holder text, p_fence bigint, p_fold interval, p_keep interval, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now    timestamptz := clock_timestamp();
    v_folded bigint;
    v_gone   bigint;
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN NULL;
    END IF;
    WITH taken AS (
        DELETE FROM queen.retention_history h WHERE h.ctid = ANY (ARRAY(
            SELECT o.ctid FROM queen.retention_history o
             WHERE o.partition_id IS NOT NULL AND o.at < date_trunc('hour', v_now - p_fold)
             ORDER BY o.at LIMIT p_limit FOR UPDATE SKIP LOCKED))
        RETURNING h.*
    ), earlier AS ( -- the sums of previous steps, since an hour of a large cell takes many
        DELETE FROM queen.retention_history h WHERE h.ctid = ANY (ARRAY(
            SELECT o.ctid FROM (SELECT DISTINCT t.tenant_id, date_trunc('hour', t.at) AS hour FROM taken t) t
             CROSS JOIN LATERAL (SELECT x.ctid FROM queen.retention_history x -- IS NULL would allow the index without tenants
                                  WHERE x.tenant_id = t.tenant_id AND x.at = t.hour AND num_nulls(x.partition_id) = 1
                                    FOR UPDATE SKIP LOCKED) o))
        RETURNING h.*
    ), folded AS (
        INSERT INTO queen.retention_history (tenant_id, queue, kind, messages, raw_bytes, events, at, unfinished)
        SELECT t.tenant_id, t.queue, t.kind, queen.clamp_count(sum(t.messages)), queen.clamp_count(sum(t.raw_bytes)),
               queen.clamp_count(sum(t.events)), date_trunc('hour', t.at), queen.clamp_count(sum(t.unfinished))
          FROM (TABLE taken UNION ALL TABLE earlier) t GROUP BY 1, 2, 3, 7
    )
    SELECT count(*) INTO v_folded FROM taken;
    DELETE FROM queen.retention_history h WHERE h.ctid = ANY (ARRAY(
        SELECT o.ctid FROM queen.retention_history o WHERE o.partition_id IS NULL AND o.at < v_now - p_keep
         ORDER BY o.at LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS v_gone = ROW_COUNT;
    RETURN v_folded + v_gone;
END $$;


--
-- Name: fold_usage(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.fold_usage() RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_tenants uuid[];
    v_moved   bigint;
BEGIN
    SELECT array_agg(l.tenant_id) INTO v_tenants
    FROM (
        SELECT t.tenant_id FROM queen.tenants t
        WHERE t.tenant_id IN (SELECT r.tenant_id FROM queen.retained_ledger r)
        ORDER BY t.tenant_id
        FOR NO KEY UPDATE SKIP LOCKED
    ) l;
    IF v_tenants IS NULL THEN
        RETURN 0;
    END IF;

    WITH moved AS (
        DELETE FROM queen.retained_ledger r WHERE r.tenant_id = ANY (v_tenants) RETURNING r.tenant_id, r.bytes
    ), total AS (
        SELECT m.tenant_id, sum(m.bytes) AS bytes, count(*) AS moved FROM moved m GROUP BY m.tenant_id
    ), folded AS (
        UPDATE queen.tenants t SET retained_bytes = queen.clamp_count(t.retained_bytes + f.bytes)
        FROM total f WHERE t.tenant_id = f.tenant_id
    )
    SELECT coalesce(sum(f.moved), 0)::bigint INTO v_moved FROM total f;
    RETURN v_moved;
END
$$;


--
-- Name: force_dead_letter_head(uuid, uuid, text, bigint, uuid, uuid, text, bytea, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.force_dead_letter_head(p_tenant uuid, p_partition uuid, p_group text, p_offset bigint, p_id uuid, p_message uuid, p_txn text, p_payload bytea, p_error text, p_created timestamp with time zone, OUT outcome integer, OUT partition_id bigint, OUT queue text, OUT head bigint, OUT committed bigint, OUT last_offset bigint, OUT until timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    v_leased boolean;
BEGIN
    PERFORM FROM queen.log_partitions p WHERE p.uid = p_partition FOR KEY SHARE;
    UPDATE queen.log_consumers k SET lease_expires_at = '-infinity'
      FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.uid = p_partition AND q.tenant_id = p_tenant AND k.partition_id = p.id AND k.consumer_group = p_group
       AND k.lease_expires_at IS NOT NULL AND p_offset = greatest(k.committed + 1, p.log_start);
    v_leased := FOUND OR queen.expire_span(p_tenant, p_partition, p_group, p_offset);
    SELECT * INTO outcome, partition_id, queue, head, committed, last_offset, until
      FROM queen.dead_letter_head(p_tenant, p_partition, p_group, p_offset, p_id, p_message, p_txn, p_payload, p_error, p_created);
    IF v_leased THEN
        PERFORM queen.mark_move(p_tenant, queue, p_group); -- brokers would otherwise wait for the lease to expire
    END IF;
END
$$;


--
-- Name: forget_kafka_subscriptions(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.forget_kafka_subscriptions(p_tenant uuid, p_group text, p_queue text) RETURNS text[]
    LANGUAGE sql
    AS $$
    WITH gone AS (
        DELETE FROM queen.kafka_subscriptions d WHERE d.ctid = ANY (ARRAY(
            SELECT s.ctid FROM queen.kafka_subscriptions s
             WHERE s.tenant_id = p_tenant AND (p_group IS NULL OR s.consumer_group = p_group) AND (p_queue IS NULL OR s.queue = p_queue)
               AND (s.expires_at IS NOT NULL OR NOT EXISTS (
                    SELECT FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = s.consumer_group AND m.expires_at > now()))
               FOR UPDATE SKIP LOCKED))
        RETURNING d.queue)
    SELECT array_agg(g.queue) FROM gone g
$$;


--
-- Name: forget_removed_cancels(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.forget_removed_cancels(p_partitions bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    k         queen.log_consumers;
    v_start   bigint;
    v_deleted integer;
BEGIN
    FOR k IN
        SELECT c.* FROM unnest(p_partitions) AS w (id) CROSS JOIN LATERAL (
            SELECT * FROM queen.log_consumers c WHERE c.partition_id = w.id AND c.cancels IS NOT NULL FOR NO KEY UPDATE SKIP LOCKED) c
    LOOP
        SELECT p.log_start INTO v_start FROM queen.partition_row(k.partition_id) p;
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ < v_start;
        GET DIAGNOSTICS v_deleted = ROW_COUNT;
        IF v_deleted > 0 OR k.next_cancelled = v_start THEN
            k.cancels := nullif(k.cancels - v_deleted, 0);
            k.handed_to := greatest(k.handed_to, v_start - 1);
            PERFORM queen.store_span_cursor(k);
        END IF;
    END LOOP;
END $$;


--
-- Name: forget_removed_jobs(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.forget_removed_jobs(p_partitions bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT p.id, p.uid, p.log_start, q.tenant_id
          FROM unnest(p_partitions) AS w (id), queen.partition_row(w.id) p, queen.queue_row(p.queue_id) q
         WHERE q.tenant_id <> ALL ((SELECT queen.fenced_tenants())::uuid[])
    LOOP
        DELETE FROM queen.replay_targets t WHERE t.partition_id = r.id AND t.first_offset < r.log_start AND t.last_offset < r.log_start;
        DELETE FROM queen.held_ids h WHERE h.tenant_id = r.tenant_id AND h.partition_uid = r.uid AND h.offset_ < r.log_start;
    END LOOP;
END $$;


--
-- Name: forget_transfer(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.forget_transfer(p_tenant uuid) RETURNS void
    LANGUAGE sql
    AS $$
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_ranges WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_changes WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_partitions WHERE tenant = p_tenant;
$$;


--
-- Name: forget_unregistered_groups(uuid, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.forget_unregistered_groups(p_tenant uuid, p_group text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM queen.unregistered_groups u
     WHERE u.tenant_id = p_tenant AND (p_group IS NULL OR u.consumer_group = p_group) AND NOT EXISTS (
            SELECT FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE p.queue_id = u.queue_id AND k.consumer_group = u.consumer_group OFFSET 0);
END $$;


--
-- Name: freeze_tenant(uuid, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.freeze_tenant(p_tenant uuid, p_attempt bigint, p_round bigint, OUT last_id bigint, OUT kv_version bigint, OUT retained_bytes bigint, OUT encrypted boolean, OUT paused_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'paused', 'frozen')).state = 'paused' THEN
        PERFORM queen.park_tenant(p_tenant, p_round);
        PERFORM queen.set_fence(p_tenant, p_attempt, 'frozen');
    END IF;
    SELECT greatest(queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0)), v.last_value, coalesce(f.retained_bytes, 0), f.paused_at,
           f.precopy AND f.sealed OR EXISTS (SELECT FROM queen.parked_rows r WHERE r.tenant = p_tenant AND 'true' = ANY (
               r.data[array_position(r.columns, CASE r.table_name WHEN 'queues' THEN 'encryption_enabled' ELSE 'sealed' END)]::text[])
               AND r.table_name IN ('queues', 'log_partitions'))
      INTO last_id, kv_version, retained_bytes, paused_at, encrypted
      FROM queen.queues_id_seq q, queen.log_partitions_id_seq p, queen.kv_version v, queen.fences f WHERE f.tenant = p_tenant;
END $$;


--
-- Name: group_counts(queen.reader[], queen.log_consumers, queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.group_counts(p_readers queen.reader[], k queen.log_consumers, p queen.log_partitions) RETURNS TABLE(first_pending bigint, pending bigint, running bigint, retrying bigint, leases bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT c.* FROM (SELECT greatest(p.log_start, 1 + coalesce(
               k.committed, (SELECT min(s.committed) FROM queen.reader_starts(p_readers, p) s), p.last_offset)) AS low OFFSET 0) s,
           queen.own_job_counts(k, p, coalesce(k.consumer_group, p_readers[1].consumer_group), s.low) c
$$;


--
-- Name: has_unfinished_job(uuid, text, text, text, text, text, bytea); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.has_unfinished_job(p_tenant uuid, p_queue text, p_partition text, p_group text, p_txn text, p_key text, p_hash bytea) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    c_reach CONSTANT integer := 2000;
    p       queen.log_partitions;
BEGIN
    SELECT * INTO p FROM queen.partition_row(queen.partition_named(p_tenant, p_queue, p_partition));
    RETURN EXISTS (SELECT FROM queen.timers t WHERE t.tenant_id = p_tenant AND t.queue = p_queue AND t.timer_key = p_key)
        OR queen.timer_with_id(p.id, p_txn) IS NOT NULL
        OR EXISTS (
        WITH readers AS MATERIALIZED (
            SELECT * FROM queen.reader_cursors(p.id) g WHERE p_group IS NULL OR g.consumer_group = p_group
        ), matches AS MATERIALIZED (
            SELECT DISTINCT t.base_offset + f.frame AS n
              FROM (SELECT p.last_offset UNION SELECT max(greatest(queen.last_delivered(g.k), g.low, p.log_start)) FROM readers g) AS a (middle)
             CROSS JOIN LATERAL (
                   SELECT t.base_offset, t.end_offset, t.hashes || ''::bytea AS hashes FROM queen.log_txns t
                    WHERE t.partition_id = p.id AND position(p_hash IN t.hashes) > 0 AND t.base_offset BETWEEN coalesce((
                          SELECT c.base_offset FROM queen.log_txns c
                           WHERE c.partition_id = p.id AND c.base_offset <= a.middle - c_reach ORDER BY c.base_offset DESC LIMIT 1), 0)
                          AND a.middle + c_reach OFFSET 0) t
             CROSS JOIN LATERAL generate_series(0, (t.end_offset - t.base_offset)::integer) AS f (frame)
             WHERE substring(t.hashes FROM 16 * f.frame + 1 FOR 16) = p_hash ORDER BY 1 DESC LIMIT 100)
        SELECT FROM matches m, readers g, queen.job_ranges(g.k, greatest(g.low, p.log_start, m.n), m.n) r WHERE r.state <> 'cancelled');
END $$;


--
-- Name: hidden_from_kafka(bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.hidden_from_kafka(p_partition bigint, p_low bigint, p_high bigint) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = p_partition AND p.last_replay >= p_low) THEN
        RETURN NULL;
    END IF;
    RETURN ARRAY(
        SELECT generate_series(greatest(t.first_offset, p_low), least(t.last_offset, p_high)) FROM queen.replay_targets t
         WHERE t.partition_id = p_partition AND t.first_offset <= p_high AND t.last_offset >= p_low
           AND NOT EXISTS (SELECT FROM queen.kafka_groups g WHERE g.tenant_id = t.tenant_id AND g.name = t.consumer_group)
         ORDER BY 1);
END $$;


--
-- Name: hold_ids(uuid, bigint, bigint[], bytea[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.hold_ids(p_tenant uuid, p_partition bigint, p_offsets bigint[], p_hashes bytea[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_uid      uuid := (SELECT p.uid FROM queen.partition_row(p_partition) p);
    v_finished bigint;
BEGIN
    IF p_offsets[1] / 64 > (SELECT h.offset_ / 64 FROM queen.held_ids h
                             WHERE h.tenant_id = p_tenant AND h.partition_uid = v_uid ORDER BY h.offset_ DESC LIMIT 1)
       OR p_offsets[1] / 64 < p_offsets[cardinality(p_offsets)] / 64 THEN
        v_finished := queen.completed_upto(p_partition);
        DELETE FROM queen.held_ids h WHERE h.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.held_ids x WHERE x.tenant_id = p_tenant AND x.partition_uid = v_uid AND x.offset_ <= v_finished
             ORDER BY x.offset_ DESC LIMIT 1000 + cardinality(p_offsets) FOR UPDATE SKIP LOCKED));
    END IF;
    INSERT INTO queen.held_ids SELECT p_tenant, v_uid, p_partition, j.* FROM unnest(p_offsets, p_hashes) j;
END $$;


--
-- Name: holds_task(text, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.holds_task(p_task text, p_holder text, p_fence bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM 1 FROM queen.maintenance_leases l
      WHERE l.task = p_task AND l.holder = p_holder AND l.fence = p_fence AND l.lease_until > clock_timestamp()
        FOR SHARE;
    RETURN FOUND;
END $$;


--
-- Name: id_bytes(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.id_bytes(p_id text) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT greatest(octet_length(p_id) - 64, 0)::bigint $$;


--
-- Name: id_holders(uuid, boolean, bigint[], text[], text[], bytea[], text[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.id_holders(p_tenant uuid, p_timers boolean, p_partitions bigint[], p_queues text[], p_keys text[], p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[]) RETURNS TABLE(ordinal bigint, at_offset bigint, created_at timestamp with time zone, cancelled boolean, message_id uuid)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_duplicates bigint[];
BEGIN
    PERFORM queen.lock_job_ids(p_tenant, p_timers, p_partitions);
    FOR ordinal, at_offset, created_at, cancelled, message_id IN
    SELECT DISTINCT ON (1) * FROM (
        SELECT o.n, -1::bigint, t.created_at, false, t.message_id
          FROM unnest(p_queues, p_keys, p_until) WITH ORDINALITY AS o (queue, key, until, n)
         CROSS JOIN LATERAL (
               SELECT x.message_id, x.created_at FROM queen.timers x
                WHERE x.tenant_id = p_tenant AND x.queue = o.queue AND x.timer_key = o.key LIMIT 1) t
         WHERE o.until <> ''
         UNION ALL
        SELECT h.*, NULL FROM queen.log_holders(p_partitions, p_hashes, p_until, p_verified, p_windows) h) h
     ORDER BY 1, 2
    LOOP
        v_duplicates := v_duplicates || ordinal;
        RETURN NEXT;
    END LOOP;
    PERFORM queen.hold_ids(p_tenant, j.id, array_agg(p.last_offset + j.place ORDER BY j.place), array_agg(j.hash ORDER BY j.place))
       FROM (SELECT o.id, o.hash, o.until, row_number() OVER (PARTITION BY o.id ORDER BY o.n) AS place
               FROM unnest(p_partitions, p_hashes, p_until) WITH ORDINALITY AS o (id, hash, until, n)
              WHERE o.n NOT IN (SELECT unnest(v_duplicates))) j
      CROSS JOIN LATERAL queen.partition_row(j.id) p
      WHERE j.until <> '' GROUP BY j.id;
END $$;


--
-- Name: id_ranges_of(bytea, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.id_ranges_of(p_hashes bytea, p_count integer) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN substring(p_hashes FROM 16 * p_count + 1 FOR 1) = 'r' THEN substring(p_hashes FROM 16 * p_count + 2) END
$$;


--
-- Name: id_warnings(bigint[], bytea[], text[], bigint[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.id_warnings(p_partitions bigint[], p_hashes bytea[], p_until text[], p_windows bigint[], p_ordinals bigint[], p_offsets bigint[], OUT lagging text, OUT overdue text) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    w record;
BEGIN
    FOR w IN
        SELECT p_partitions[d.n] AS id, array_agg(d.at_offset ORDER BY d.at_offset) AS held
          FROM unnest(p_ordinals, p_offsets) AS d (n, at_offset) WHERE p_until[d.n] = 'finished' AND d.at_offset >= 0 GROUP BY 1
    LOOP
        WITH readers AS MATERIALIZED (SELECT * FROM queen.reader_cursors(w.id))
        SELECT min(h.consumer_group) FILTER (WHERE h.holds) INTO lagging FROM (
            SELECT n, g.consumer_group, EXISTS (
                       SELECT FROM queen.job_ranges(g.k, greatest(g.low, n), n) r WHERE r.state <> 'cancelled') AS holds
              FROM readers g, unnest(w.held[:100]) n WHERE (SELECT count(*) FROM readers) > 1 OFFSET 0) h
         GROUP BY h.n HAVING NOT bool_and(h.holds) ORDER BY 1 LIMIT 1;
        EXIT WHEN lagging IS NOT NULL;
    END LOOP;
END $$;


--
-- Name: idle_partitions(interval, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.idle_partitions(p_idle interval, p_limit integer) RETURNS TABLE(tenant_id uuid, partition_id bigint)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_since timestamptz := clock_timestamp() - p_idle;
BEGIN
    RETURN QUERY
    SELECT q.tenant_id, p.id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.oldest_live_at IS NULL AND greatest(p.created_at, p.idle_since) < v_since AND greatest(p.created_at, p.last_write_at) < v_since
       AND NOT queen.is_kafka_partition(q.kafka_partitions, p.name)
       AND NOT EXISTS (SELECT FROM queen.timers t WHERE t.partition_id = p.id)
       AND NOT EXISTS (SELECT FROM queen.log_dlq d WHERE d.partition_id = p.id)
       AND NOT EXISTS (SELECT FROM queen.stream_state s WHERE s.partition_uid = p.uid)
       AND NOT EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p.id
                          AND (greatest(k.created_at, k.lease_acquired_at, k.lease_expires_at) >= v_since
                               OR k.leases > 0 AND (queen.running_spans(k)).leases > 0))
     ORDER BY greatest(p.created_at, p.idle_since) LIMIT p_limit;
END $$;


--
-- Name: import_column_rules(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.import_column_rules(p_table text) RETURNS TABLE(problem text, valid text)
    LANGUAGE sql STABLE
    AS $_$
    SELECT c.name || ' is out of range', format(r.valid, format('t.%I', c.name))
      FROM queen.transfer_columns(p_table) c
     CROSS JOIN LATERAL (SELECT CASE
               WHEN c.renumbered THEN '%s BETWEEN $2 AND $3'
               WHEN c.name = 'cycle_digest' THEN NULL -- a hash
               WHEN c.type = 'bigint' THEN '%s BETWEEN -9007199254740991 AND 9007199254740991'
               WHEN c.type <> 'timestamp with time zone' THEN NULL
               -- A row from the future would never expire. The day allows for a wrong clock.
               WHEN c.name ~ '^((created|updated|failed|finished|last_.*)_at|at|bucket|idle_since)$' THEN '%s BETWEEN ''epoch'' AND now() + ''1 day'''
               WHEN c.name IN ('seed_from', 'failed_from', 'failed_before') THEN '%1$s > ''0100-01-01 BC'' AND isfinite(%1$s)' -- chosen by clients
               WHEN c.name = 'lease_expires_at' THEN '%s < ''9999-01-01''' -- -infinity ends a lease
               ELSE '%s BETWEEN ''epoch'' AND ''9999-01-01''' END) AS r (valid)
     WHERE r.valid IS NOT NULL
$_$;


--
-- Name: import_table_rules(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.import_table_rules() RETURNS TABLE(name text, problem text, valid text)
    LANGUAGE sql IMMUTABLE
    AS $_$
    VALUES
    ('queues', 'the name is empty or too long', 'octet_length(t.name) BETWEEN 1 AND 512'),
    ('queues', 'an option is out of range', $$
        least(t.lease_time, t.retry_limit, t.retry_delay, t.max_size, t.ttl, t.delayed_processing, t.window_buffer, t.retention_seconds,
              t.completed_retention_seconds, t.max_wait_time_seconds, t.min_pop_wait_time, t.dedup_window_seconds,
              t.retention_sink_hold_max_seconds, t.retry_backoff_ms, t.retry_backoff_max_ms, t.max_deliveries, t.max_batch, t.max_leases) >= 0
        AND t.min_pop_wait_time <= 60000 AND t.unordered = (t.max_batch > 0) AND (t.unordered OR t.rate_limit = '')$$),
    ('queues', 'kafka_partitions is out of range', 't.kafka_partitions BETWEEN 1 AND 1024'),

    ('log_partitions', 'the name is empty or too long', 'octet_length(t.name) BETWEEN 1 AND 512'),
    ('log_partitions', 'the queue is not in the file', 'EXISTS (SELECT FROM queen.queues q WHERE q.id = t.queue_id AND q.tenant_id = $1 OFFSET 0)'),
    ('log_partitions', 'log_start or txns_start is out of range', 'least(t.log_start, t.txns_start) >= 0 AND greatest(t.log_start, t.txns_start) <= t.last_offset + 1'),
    ('log_partitions', 'the segments have a gap or overlap', $$
        (SELECT bool_and(s.base_offset = s.expected) AND max(s.end_offset) = t.last_offset
           FROM (SELECT l.base_offset, l.end_offset, lag(l.end_offset, 1, t.log_start - 1) OVER (ORDER BY l.base_offset) + 1 AS expected
                   FROM queen.log_segments l WHERE l.partition_id = t.id AND l.end_offset >= t.log_start) s)$$),
    ('log_partitions', 'the rows of log_txns have a gap or overlap', $$
        (SELECT bool_and(s.base_offset = s.expected) AND max(s.end_offset) = t.last_offset
           FROM (SELECT l.base_offset, l.end_offset, lag(l.end_offset, 1, t.txns_start - 1) OVER (ORDER BY l.base_offset) + 1 AS expected
                   FROM queen.log_txns l WHERE l.partition_id = t.id AND l.end_offset >= t.txns_start) s)$$),
    ('log_segments', 'an offset or raw_bytes is out of range', 't.base_offset BETWEEN 0 AND t.end_offset AND t.raw_bytes >= 0'),
    ('log_txns', 'the hashes do not match the offsets', $$
        t.base_offset BETWEEN 0 AND t.end_offset AND octet_length(t.hashes) = 16 * (t.end_offset - t.base_offset + 1)$$),

    ('log_consumers', 'the cursor is outside its partition', $$
        t.committed >= -1 AND greatest(t.committed, t.batch_end, t.delivered_to, t.handed_to) <= (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)$$),
    ('log_consumers', 'a count of attempts is out of range', 't.batch_retry_count BETWEEN 0 AND 2e9 AND t.attempt_count BETWEEN 0 AND 2e9'),
    ('log_consumers', 'earlier_deliveries is not a delivery history', $$
        t.earlier_deliveries IS NULL OR (array_dims(t.earlier_deliveries) = format('[1:%s]', cardinality(t.earlier_deliveries) / 3 * 3)
            AND cardinality(t.earlier_deliveries) <= 3 * 64 AND (
                SELECT count(*) = count(h.value) AND min(h.value) >= 0 AND sum(h.value) FILTER (WHERE h.n % 3 <> 1) <= 2e9
                   AND max(h.value) FILTER (WHERE h.n % 3 = 1) <= (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)
                  FROM unnest(t.earlier_deliveries) WITH ORDINALITY AS h (value, n))) IS TRUE$$),
    ('log_consumers', 'recent_deliveries is not a list of times and counts', $$
        t.recent_deliveries IS NULL OR (array_dims(t.recent_deliveries) = format('[1:%s]', cardinality(t.recent_deliveries) / 2 * 2)
            AND cardinality(t.recent_deliveries) <= 2 * 64 AND 0 < ALL (t.recent_deliveries) AND 9007199254740991 >= ALL (t.recent_deliveries)) IS TRUE$$),
    ('log_consumers', 'the cursor does not match its spans', $$
        CASE WHEN t.handed_to IS NULL THEN num_nonnulls(t.unfinished, t.leases, t.next_expiry, t.next_retry) = 0 ELSE (
            SELECT t.handed_to >= t.committed AND t.batch_end IS NULL AND count(*) <= 2 * queen.max_unfinished()
               AND t.unfinished = coalesce(sum(s.last_offset - s.first_offset + 1), 0) AND t.leases = count(s.lease)
               AND coalesce(bool_and((s.due >= CASE WHEN s.lease IS NULL THEN t.next_retry ELSE t.next_expiry END) IS TRUE), true)
               AND (SELECT q.unordered FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = t.partition_id)
              FROM queen.log_spans s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group) IS TRUE END$$),
    ('log_spans', 'the span overlaps another or is outside its cursor', $$
        EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = t.partition_id AND k.consumer_group = t.consumer_group
                   AND t.first_offset > k.committed AND t.last_offset <= k.handed_to OFFSET 0)
        AND NOT EXISTS (SELECT FROM queen.log_spans s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group
                           AND s.last_offset >= t.first_offset AND s.last_offset < t.last_offset OFFSET 0)$$),
    ('log_spans', 'a count or the error is out of range', $$
        least(t.deliveries, t.expiries, t.failures) >= 0 AND greatest(t.deliveries, t.expiries, t.failures) <= 2e9
        AND (t.lease IS NULL OR t.first_offset - t.leased_from BETWEEN 0 AND queen.max_unfinished()) AND octet_length(t.last_error) <= 1024$$),

    ('log_consumers', 'the cursor does not match its cancelled jobs', $$
        CASE WHEN t.cancels IS NULL THEN t.next_cancelled IS NULL ELSE (
            SELECT t.handed_to IS NOT NULL AND t.cancels = count(*) AND count(*) BETWEEN 1 AND queen.max_cancels()
               AND t.next_cancelled IS NOT DISTINCT FROM min(c.offset_) FILTER (WHERE c.offset_ > t.handed_to)
              FROM queen.cancelled_jobs c WHERE c.partition_id = t.partition_id AND c.consumer_group = t.consumer_group) END$$),
    ('cancelled_jobs', 'the job has no cursor or is outside its partition', $$
        EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = t.partition_id AND k.consumer_group = t.consumer_group AND k.cancels > 0 OFFSET 0)
        AND t.offset_ BETWEEN 0 AND (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)$$),

    ('crash_suspects', 'the partition is not in the queue', 't.queue_id = (SELECT p.queue_id FROM queen.log_partitions p WHERE p.id = t.partition_id)'),
    ('crash_suspects', 'the cursor has too many rows', $$
        NOT EXISTS (SELECT FROM queen.crash_suspects s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group OFFSET 256)$$),

    ('paused_groups', 'the group is not in the file', $$
        t.consumer_group = '__QUEUE_MODE__' OR EXISTS (
            SELECT FROM queen.queues q JOIN queen.group_registrations r ON r.tenant_id = q.tenant_id AND r.queue = q.name
             WHERE q.id = t.queue_id AND r.consumer_group = t.consumer_group OFFSET 0)$$),

    -- Encryption adds 49 bytes to a payload, which no limit counts.
    ('timers', 'raw_bytes does not match the payload', 't.raw_bytes >= 0 AND octet_length(t.payload) - t.raw_bytes IN (0, 49)'),
    ('timers', 'txn or producer_sub is too long', 'greatest(octet_length(t.txn), octet_length(t.producer_sub)) <= 65535'),
    ('timers', 'the queue and partition are not in the file', $$
        EXISTS (SELECT FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = t.partition_id AND q.name = t.queue OFFSET 0)$$),

    ('stream_state', 'bytes does not match the key and value', 't.bytes >= 0 AND octet_length(t.key) + octet_length(t.value) - t.bytes IN (0, 49)'),
    ('stream_state', 'the query is not in the file', 'EXISTS (SELECT FROM queen.stream_queries q WHERE q.id = t.query_id AND q.tenant_id = $1 OFFSET 0)'),
    ('stream_state', 'the partition is not in the file', $$
        EXISTS (SELECT FROM queen.log_partitions p WHERE p.uid = t.partition_uid AND p.id BETWEEN $2 AND $3 OFFSET 0)$$),

    ('kv', 'version is out of range', 't.version > 0'),
    ('message_trace_names', 'the trace event is not in the file', $$
        EXISTS (SELECT FROM queen.message_traces e WHERE e.id = t.trace_id AND e.tenant_id = $1 OFFSET 0)$$),

    ('replays', 'a text is too long', 'greatest(octet_length(t.consumer_group), octet_length(t.transaction_id)) <= 512 AND octet_length(t.error) <= 1024'),
    ('replays', 'there are too many', '(SELECT count(*) FROM queen.replays r WHERE r.tenant_id = $1) <= 2 * queen.max_replays()'),
    ('replay_targets', 'the range overlaps another or is outside its partition', $$
        EXISTS (SELECT FROM queen.log_partitions p
                 WHERE p.id = t.partition_id AND p.uid = t.partition_uid AND t.first_offset >= 0
                   AND t.last_offset <= p.last_replay AND p.last_replay <= p.last_offset OFFSET 0)
        AND NOT EXISTS (SELECT FROM queen.replay_targets x
                         WHERE x.partition_id = t.partition_id AND x.first_offset > t.first_offset AND x.first_offset <= t.last_offset OFFSET 0)$$),
    ('replay_targets', 'the group''s name is too long', 'octet_length(t.consumer_group) <= 512'),
    ('held_ids', 'the job is outside its partition', $$
        EXISTS (SELECT FROM queen.log_partitions p
                 WHERE p.id = t.partition_id AND p.uid = t.partition_uid AND t.offset_ BETWEEN 0 AND p.last_offset OFFSET 0)$$),

    ('redrives', 'rate is out of range', 't.rate <= 10000'),
    ('redrives', 'a count is negative', 'least(t.matched, t.moved, t.duplicate, t.failed, t.billed) >= 0'),
    ('redrives', 'producer is too long', 'octet_length(t.producer) <= 65535'),
    ('redrives', 'transaction_ids is not a list of texts', 'array_ndims(t.transaction_ids) = 1 AND num_nulls(VARIADIC t.transaction_ids) = 0'),
    ('redrives', 'more than 4 are running', $$(SELECT count(*) FROM queen.redrives r WHERE r.tenant_id = $1 AND r.state = 'running') <= 4$$),

    ('kafka_members', 'the group is not in the file', 'EXISTS (SELECT FROM queen.kafka_groups g WHERE g.tenant_id = $1 AND g.name = t.group_name OFFSET 0)'),
    ('kafka_members', 'protocols and metadata do not match', $$
        coalesce(cardinality(t.protocols), 0) = coalesce(cardinality(t.metadata), 0)
        AND greatest(array_ndims(t.protocols), array_ndims(t.metadata)) = 1 AND num_nulls(VARIADIC t.protocols) = 0$$),
    ('kafka_subscriptions', 'a name is too long', 'greatest(octet_length(t.queue), octet_length(t.consumer_group)) <= 512'),
    ('ephemeral_queues', 'options is not an object', $$jsonb_typeof(t.options) = 'object'$$),

    ('queue_metrics', 'a count is negative', $$
        least(t.push_requests, t.push_messages, t.pop_requests, t.pop_messages, t.pop_empty, t.ack_requests, t.ack_success, t.ack_failed,
              t.dead_letters, t.transactions) >= 0$$),
    ('retention_history', 'a count is negative', 'least(t.messages, t.raw_bytes, t.events, t.unfinished) >= 0')
$_$;


--
-- Name: insert_split(bigint, integer, bigint, bytea, bytea); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.insert_split(p_partition bigint, p_count integer, p_raw_bytes bigint, p_blob bytea, p_hashes bytea) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    v_base      bigint;
    v_created   timestamptz;
    v_id_ranges bytea := queen.id_ranges_of(p_hashes, p_count);
    v_entry     integer := 8; -- the entry's position in p_blob
    v_count     integer;
    v_raw_bytes integer;
    v_length    integer;
    v_all_count integer := 0; -- of the earlier entries
    v_all_bytes bigint := 0;
BEGIN
    SELECT p.last_offset - p_count + 1, p.last_created_at INTO v_base, v_created FROM queen.partition_row(p_partition) p;
    FOR i IN 1 .. queen.int4_at(p_blob, 4) LOOP
        v_count := queen.int4_at(p_blob, v_entry);
        v_raw_bytes := queen.int4_at(p_blob, v_entry + 4);
        v_length := queen.int4_at(p_blob, v_entry + 8);
        INSERT INTO queen.log_segments (partition_id, base_offset, end_offset, created_at, raw_bytes, blob)
        VALUES (p_partition, v_base, v_base + v_count - 1, v_created, v_raw_bytes, substring(p_blob FROM v_entry + 13 FOR v_length));
        INSERT INTO queen.log_txns (partition_id, base_offset, end_offset, created_at, hashes, id_ranges)
        VALUES (p_partition, v_base, v_base + v_count - 1, v_created,
                substring(p_hashes FROM 16 * v_all_count + 1 FOR 16 * v_count), v_id_ranges);
        v_entry := v_entry + 12 + v_length;
        v_base := v_base + v_count;
        v_all_count := v_all_count + v_count;
        v_all_bytes := v_all_bytes + v_raw_bytes;
    END LOOP;
    IF (v_all_count, v_all_bytes, v_entry) <> (p_count, p_raw_bytes, octet_length(p_blob)) THEN
        RAISE EXCEPTION 'insert_split: the entries do not add up to % messages of % bytes', p_count, p_raw_bytes;
    END IF;
END
$$;


--
-- Name: int4_at(bytea, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.int4_at(p_bytes bytea, p_offset integer) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT ('x' || encode(substring(p_bytes FROM p_offset + 1 FOR 4), 'hex'))::bit(32)::integer $$;


--
-- Name: is_cancelled(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_cancelled(k queen.log_consumers, p_offset bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN k.cancels IS NOT NULL AND EXISTS (
        SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ = p_offset);
END $$;


--
-- Name: is_decisive_run(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_decisive_run(p_expiries bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT p_expiries >= 6 $$;


--
-- Name: is_exempt_lease(bigint, text, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_exempt_lease(p_partition bigint, p_group text, p_lease uuid) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.crash_suspects s
                    WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND (s.lease = p_lease AND s.kind = 'exempt') IS TRUE);
END $$;


--
-- Name: is_finished(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_finished(k queen.log_consumers, p_offset bigint) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$ SELECT NOT EXISTS (SELECT FROM queen.job_ranges(k, p_offset, p_offset) r WHERE r.state <> 'cancelled') $$;


--
-- Name: is_frozen(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_frozen(p_tenant uuid) RETURNS boolean
    LANGUAGE plpgsql STRICT
    AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(queen.fence_lock(p_tenant));
    RETURN EXISTS (SELECT FROM queen.fences f WHERE f.tenant = p_tenant AND f.state NOT IN ('active', 'copying', 'paused'));
END $$;


--
-- Name: is_isolated(bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_isolated(p_expiries bigint, p_max_deliveries integer) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT p_expiries >= CASE WHEN p_max_deliveries IN (1, 2) THEN 1 ELSE 2 END $$;


--
-- Name: is_kafka_partition(integer, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_kafka_partition(p_count integer, p_name text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $_$
    SELECT CASE WHEN p_count IS NULL THEN false WHEN p_name ~ '^[1-9][0-9]{0,8}$' THEN p_name::integer < p_count ELSE p_name = 'Default' END
$_$;


--
-- Name: is_suspect(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_suspect(p_expiries bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT p_expiries >= 2 $$;


--
-- Name: is_wide_search(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.is_wide_search(p_width bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT p_width >= (1::bigint << 62) - 1 $$;


--
-- Name: job_counts(queen.log_consumers, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.job_counts(k queen.log_consumers, p_low bigint, p_last bigint) RETURNS TABLE(first_pending bigint, pending bigint, running bigint, retrying bigint, leases bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT done + 1, greatest(p_last - done, 0) - coalesce((u).finished, 0), coalesce((u).running, greatest(leased_to - done, 0)),
           coalesce((u).retrying, greatest(queen.last_delivered(k) - greatest(leased_to, done), 0)), coalesce((u).leases, num_nonnulls(leased_to))
      FROM (SELECT greatest(k.committed, p_low - 1) AS done, CASE WHEN k.lease_expires_at > now() THEN k.batch_end END AS leased_to) ordered,
           -- OFFSET 0 makes this one call for all columns. A NULL argument skips it.
           (SELECT queen.unordered_counts(CASE WHEN k.unfinished > 0 OR k.next_cancelled IS NOT NULL THEN k END, p_low) AS u OFFSET 0) unordered
$$;


--
-- Name: job_delivery(queen.log_consumers, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.job_delivery(k queen.log_consumers, p_log_start bigint, p_offset bigint) RETURNS TABLE(attempts bigint, failures integer, last_error text, retry_at timestamp with time zone, leased_until timestamp with time zone, is_next boolean, suspect boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce(r.attempts, 0), coalesce(r.failures, 0), r.last_error,
           CASE WHEN k.handed_to IS NULL AND k.retry_at > now() THEN k.retry_at ELSE r.retry_at END,
           r.leased_until, r.state IS NOT NULL AND p_offset <= queen.nearest_job(
               k.partition_id, k.consumer_group, greatest(coalesce(k.handed_to, k.committed) + 1, p_log_start)), r.suspect IS TRUE
      FROM (SELECT) one LEFT JOIN queen.job_ranges(k, p_offset, p_offset) r ON true
$$;


--
-- Name: job_offsets(queen.log_consumers, text, bigint, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.job_offsets(k queen.log_consumers, p_state text, p_low bigint, p_high bigint, p_limit integer) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN -- in a select list, a series stops at the limit
    RETURN ARRAY(SELECT generate_series(r.first_offset, r.last_offset) FROM queen.job_ranges(k, p_low, p_high, p_state, p_limit) r LIMIT p_limit);
END $$;


--
-- Name: job_ranges(queen.log_consumers, bigint, bigint, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.job_ranges(k queen.log_consumers, p_low bigint, p_high bigint, p_state text DEFAULT NULL::text, p_limit bigint DEFAULT NULL::bigint) RETURNS TABLE(first_offset bigint, last_offset bigint, state text, attempts bigint, failures integer, last_error text, retry_at timestamp with time zone, leased_until timestamp with time zone, suspect boolean)
    LANGUAGE plpgsql STABLE ROWS 3
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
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


--
-- Name: kafka_partition_name(integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kafka_partition_name(p_number integer) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN p_number = 0 THEN 'Default' ELSE p_number::text END
$$;


--
-- Name: kv_account(uuid, bigint, bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_account(p_tenant uuid, p_keys bigint, p_bytes bigint, p_max_keys bigint, p_max_bytes bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_limited boolean := p_max_keys IS NOT NULL OR p_max_bytes IS NOT NULL;
BEGIN
    INSERT INTO queen.kv_usage AS u (tenant_id, slot, keys, bytes)
    VALUES (p_tenant, CASE WHEN v_limited THEN 0 ELSE pg_backend_pid() % 16 END, p_keys, p_bytes)
    ON CONFLICT (tenant_id, slot) DO UPDATE SET keys = u.keys + p_keys, bytes = u.bytes + p_bytes;
    IF v_limited AND (SELECT sum(u.keys) > p_max_keys OR sum(u.bytes) > p_max_bytes FROM queen.kv_usage u WHERE u.tenant_id = p_tenant) THEN
        RAISE serialization_failure USING MESSAGE = 'a concurrent write used the remaining key-value quota';
    END IF;
END
$$;


--
-- Name: kv_apply(uuid, bigint[], text[], bytea[], bytea[], bigint[], bigint[], bigint, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_apply(p_tenant uuid, p_locks bigint[], p_namespaces text[], p_keys bytea[], p_values bytea[], p_deltas bigint[], p_ttls bigint[], p_growth bigint, p_limits bigint[]) RETURNS TABLE(ordinal bigint, counter bytea, version bigint, created_at timestamp with time zone, updated_at timestamp with time zone, expires_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    -- One lock is cheaper than many, if nobody else is using the tenant's keys.
    v_alone boolean := CASE WHEN cardinality(p_locks) >= 16 THEN pg_try_advisory_xact_lock(queen.kv_tenant_lock(p_tenant)) END;
    v_state record := queen.kv_lock(p_tenant, CASE WHEN v_alone THEN NULL ELSE nullif(p_locks, '{}') END, 0);
    v_now   timestamptz := v_state.locked_at;
    v_shift bigint := (SELECT coalesce(max(u.version_offset), 0) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant);
    v_keys  bigint;
    v_bytes bigint;
BEGIN
    IF v_state.closed OR v_state.used_keys + cardinality(p_keys) > p_limits[1] OR v_state.used_bytes + p_growth > p_limits[2] THEN
        RETURN;
    END IF;
    updated_at := v_now;
    FOR ordinal, counter, version, created_at, expires_at, v_keys, v_bytes IN
        WITH changed AS MATERIALIZED (
            SELECT w.n, w.namespace, w.key, w.delta, r.place, r.size AS old_size, nextval('queen.kv_version') + v_shift AS version,
                   octet_length(w.namespace) + octet_length(w.key) AS name_size,
                   coalesce(w.value, textsend((w.delta + CASE WHEN r.live THEN encode(r.value, 'escape')::bigint ELSE 0 END)::text)) AS value,
                   CASE WHEN r.live THEN r.created_at ELSE v_now END AS created_at,
                   CASE WHEN r.live AND w.delta IS NOT NULL THEN r.expires_at ELSE v_now + w.ttl * interval '1 microsecond' END AS expires_at
            FROM unnest(p_namespaces, p_keys, p_values, p_deltas, p_ttls) WITH ORDINALITY AS w (namespace, key, value, delta, ttl, n)
            LEFT JOIN LATERAL (
                SELECT k.ctid AS place, k.size, k.value, k.created_at, k.expires_at, (k.expires_at <= v_now) IS NOT TRUE AS live
                FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = w.namespace AND k.key = w.key OFFSET 0) r ON true
            -- Values are JSON, so one made of these characters is an integer.
            WHERE w.delta IS NULL OR r.live IS NOT TRUE OR (octet_length(r.value) <= 18 AND btrim(r.value, '-0123456789') = '')
        ), updated AS (
            UPDATE queen.kv k
            SET value = c.value, size = c.name_size + octet_length(c.value), version = c.version, created_at = c.created_at,
                updated_at = v_now, expires_at = c.expires_at, sweep_at = date_bin('1 minute', c.expires_at, timestamptz 'epoch')
            FROM changed c WHERE k.ctid = c.place
        ), inserted AS (
            INSERT INTO queen.kv (tenant_id, namespace, key, value, size, version, created_at, updated_at, expires_at, sweep_at)
            SELECT p_tenant, c.namespace, c.key, c.value, c.name_size + octet_length(c.value), c.version, c.created_at, v_now,
                   c.expires_at, date_bin('1 minute', c.expires_at, timestamptz 'epoch')
            FROM changed c WHERE c.place IS NULL
        )
        SELECT c.n, CASE WHEN c.delta IS NOT NULL THEN c.value END, c.version, c.created_at, c.expires_at,
               count(*) FILTER (WHERE c.place IS NULL) OVER (), sum(c.name_size + octet_length(c.value) - coalesce(c.old_size, 0)) OVER ()
        FROM changed c
    LOOP
        RETURN NEXT;
    END LOOP;
    IF v_keys <> 0 OR v_bytes <> 0 THEN
        PERFORM queen.kv_account(p_tenant, v_keys, v_bytes, CASE WHEN v_keys > 0 THEN p_limits[1] END, CASE WHEN v_bytes > 0 THEN p_limits[2] END);
    END IF;
END
$$;


--
-- Name: kv_lock(uuid, bigint[], integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_lock(p_tenant uuid, p_locks bigint[], p_versions integer, OUT locked_at timestamp with time zone, OUT closed boolean, OUT used_keys bigint, OUT used_bytes bigint, OUT versions bigint[]) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    IF p_locks IS NULL THEN
        PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    ELSE
        PERFORM pg_advisory_xact_lock_shared(queen.kv_tenant_lock(p_tenant));
        PERFORM pg_advisory_xact_lock(l) FROM unnest(p_locks) l;
    END IF;
    SELECT clock_timestamp(), EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant),
           coalesce(sum(u.keys), 0), coalesce(sum(u.bytes), 0),
           ARRAY(SELECT nextval('queen.kv_version') + coalesce(max(u.version_offset), 0) FROM generate_series(1, p_versions))
    INTO locked_at, closed, used_keys, used_bytes, versions
    FROM queen.kv_usage u WHERE u.tenant_id = p_tenant;
END
$$;


--
-- Name: kv_read(uuid, text[], bytea[], integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_read(p_tenant uuid, p_namespaces text[], p_keys bytea[], p_value_bytes integer[]) RETURNS TABLE(ordinal bigint, size integer, value bytea, version bigint, created_at timestamp with time zone, updated_at timestamp with time zone, expires_at timestamp with time zone)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT w.n, r.size, CASE WHEN octet_length(r.value) <= w.value_bytes THEN r.value END,
           r.version, r.created_at, r.updated_at, r.expires_at
    FROM unnest(p_namespaces, p_keys, p_value_bytes) WITH ORDINALITY AS w (namespace, key, value_bytes, n)
    CROSS JOIN LATERAL (
        SELECT * FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = w.namespace AND k.key = w.key OFFSET 0) r;
END
$$;


--
-- Name: kv; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kv (
    tenant_id uuid NOT NULL,
    version bigint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone,
    sweep_at timestamp with time zone,
    size integer NOT NULL,
    namespace text NOT NULL COLLATE pg_catalog."C",
    key bytea NOT NULL,
    value bytea NOT NULL
)
WITH (fillfactor='80', autovacuum_vacuum_scale_factor='0.05');


--
-- Name: kv_rows(uuid, text, bytea[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_rows(p_tenant uuid, p_namespace text, p_keys bytea[]) RETURNS SETOF queen.kv
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT r.* FROM (SELECT DISTINCT unnest(p_keys)) AS w (key)
    CROSS JOIN LATERAL (SELECT * FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = p_namespace AND k.key = w.key OFFSET 0) r;
END
$$;


--
-- Name: kv_sweep(uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_sweep(p_tenant uuid, p_limit integer, OUT removed bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_custom_plan'
    AS $$
DECLARE
    v_bytes bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    WITH gone AS (
        DELETE FROM queen.kv k WHERE k.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.kv x WHERE x.tenant_id = p_tenant AND x.sweep_at <= now() AND x.expires_at <= now()
            ORDER BY x.sweep_at LIMIT p_limit))
        RETURNING k.size)
    SELECT count(*), sum(gone.size) INTO removed, v_bytes FROM gone;
    IF removed > 0 THEN
        PERFORM queen.kv_account(p_tenant, -removed, -v_bytes, NULL, NULL);
    END IF;
END
$$;


--
-- Name: kv_tenant_lock(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_tenant_lock(p_tenant uuid) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT uuid_hash_extended(p_tenant, 26) $$;


--
-- Name: kv_wipe(uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_wipe(p_tenant uuid, p_limit integer, OUT removed bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(queen.kv_tenant_lock(p_tenant));
    DELETE FROM queen.kv k WHERE k.ctid = ANY (ARRAY(SELECT x.ctid FROM queen.kv x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed < p_limit THEN
        DELETE FROM queen.kv_usage u WHERE u.tenant_id = p_tenant;
    END IF;
END
$$;


--
-- Name: kv_write(uuid, timestamp with time zone, text[], bytea[], bytea[], integer[], bigint[], timestamp with time zone[], timestamp with time zone[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.kv_write(p_tenant uuid, p_now timestamp with time zone, p_namespaces text[], p_keys bytea[], p_values bytea[], p_sizes integer[], p_versions bigint[], p_created timestamp with time zone[], p_expires timestamp with time zone[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    i integer;
BEGIN
    FOREACH i IN ARRAY array_positions(p_versions, 0::bigint) LOOP
        DELETE FROM queen.kv k WHERE k.tenant_id = p_tenant AND k.namespace = p_namespaces[i] AND k.key = p_keys[i];
    END LOOP;
    INSERT INTO queen.kv (tenant_id, updated_at, namespace, key, value, size, version, created_at, expires_at, sweep_at)
    SELECT p_tenant, p_now, w.*, date_bin('1 minute', w.expires_at, timestamptz 'epoch')
    FROM unnest(p_namespaces, p_keys, p_values, p_sizes, p_versions, p_created, p_expires)
         AS w (namespace, key, value, size, version, created_at, expires_at)
    WHERE w.version <> 0
    ON CONFLICT (tenant_id, namespace, key) DO UPDATE
    SET value = excluded.value, size = excluded.size, version = excluded.version, created_at = excluded.created_at,
        updated_at = excluded.updated_at, expires_at = excluded.expires_at, sweep_at = excluded.sweep_at;
END
$$;


--
-- Name: last_delivered(queen.log_consumers); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.last_delivered(k queen.log_consumers) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT greatest(k.committed, k.handed_to, k.batch_end, k.delivered_to, k.earlier_deliveries[1]) $$;


--
-- Name: last_partition(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.last_partition() RETURNS bigint
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    SELECT coalesce(max(p.id), 0) FROM queen.log_partitions p WHERE p.id <= (SELECT s.last_value FROM queen.log_partitions_id_seq s)
$$;


--
-- Name: lease_pushed(text[], uuid[], bigint[], bigint[], bigint[], bigint[], integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lease_pushed(p_group text[], p_worker uuid[], p_lease_ms bigint[], p_budget bigint[], p_candidate bigint[], p_queue bigint[], p_count integer[]) RETURNS TABLE(candidate bigint, uid uuid, name text, after bigint, through bigint, until timestamp with time zone, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    UPDATE queen.log_consumers k
       SET batch_end = l.through,
           worker_id = p_worker[c.pos],
           lease_expires_at = v_now + p_lease_ms[c.pos] * interval '1 ms',
           lease_acquired_at = v_now,
           lease_conflated = false,
           attempt_offset = k.committed + 1,
           delivered_to = l.through,
           earlier_deliveries = NULL,
           lease_alone = l.through = k.committed + 1
      FROM unnest(p_candidate) WITH ORDINALITY AS c(id, pos)
     CROSS JOIN LATERAL (
            SELECT p.xmin, p.queue_id, p.uid, p.name, p.last_offset, p.last_created_at FROM queen.log_partitions p
             WHERE p.id BETWEEN c.id AND c.id ORDER BY p.id DESC LIMIT 1) p
     CROSS JOIN LATERAL (
            SELECT l.ctid, l.committed + least(p_count[c.pos], p_budget[c.pos]) AS through FROM queen.log_consumers l
             WHERE l.partition_id = c.id AND l.consumer_group BETWEEN p_group[c.pos] AND p_group[c.pos]
               AND l.committed = p.last_offset - p_count[c.pos] AND l.handed_to IS NULL
               AND (l.lease_expires_at IS NULL OR l.lease_expires_at <= v_now)
               AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = p_group[c.pos] OFFSET 0)
               AND (greatest(l.delivered_to, l.earlier_deliveries[1]) > l.committed OR l.retry_at > v_now) IS NOT TRUE
             ORDER BY l.consumer_group DESC LIMIT 1
               FOR NO KEY UPDATE SKIP LOCKED) l
     WHERE k.ctid = l.ctid AND p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
       -- The time excludes an old row whose transaction id has come round again.
       AND p.xmin = pg_current_xact_id_if_assigned()::xid AND p.last_created_at >= now()
    RETURNING c.pos, p.uid, p.name, k.committed, k.batch_end, k.lease_expires_at, p.last_created_at;
END $$;


--
-- Name: lease_pushed_jobs(text[], uuid[], bigint[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lease_pushed_jobs(p_group text[], p_worker uuid[], p_lease_ms bigint[], p_candidate bigint[], p_queue bigint[]) RETURNS TABLE(candidate bigint, uid uuid, name text, job bigint, until timestamp with time zone, created_at timestamp with time zone, max_batch integer, next_due timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    WITH leased AS (
        UPDATE queen.log_consumers k
           SET handed_to = p.last_offset,
               unfinished = k.unfinished + 1,
               leases = k.leases + 1,
               next_expiry = least(k.next_expiry, c.until),
               lease_acquired_at = v_now,
               busy_since = CASE WHEN k.leases = 0 AND q.max_deliveries > 0 THEN v_now ELSE k.busy_since END
          FROM (SELECT c.id, c.pos, p_group[c.pos] AS grp, v_now + p_lease_ms[c.pos] * interval '1 ms' AS until
                  FROM unnest(p_candidate) WITH ORDINALITY AS c (id, pos) OFFSET 0) c
         CROSS JOIN LATERAL (
                SELECT p.xmin, p.queue_id, p.uid, p.name, p.last_offset, p.log_start, p.last_created_at FROM queen.log_partitions p
                 WHERE p.id BETWEEN c.id AND c.id ORDER BY p.id DESC LIMIT 1) p
         CROSS JOIN LATERAL (
                SELECT q.max_batch, q.max_leases, q.max_deliveries FROM queen.queues q
                 WHERE q.id BETWEEN p.queue_id AND p.queue_id AND q.rate_limit = '' AND greatest(q.delayed_processing, q.window_buffer) <= 0
                 ORDER BY q.id DESC LIMIT 1) q
         CROSS JOIN LATERAL (
                SELECT l.ctid FROM queen.log_consumers l
                 WHERE l.partition_id = c.id AND l.consumer_group BETWEEN c.grp AND c.grp
                   AND l.handed_to = p.last_offset - 1 AND p.log_start <= l.committed + 1
                   AND l.unfinished < queen.max_unfinished() AND (q.max_leases = 0 OR l.leases < q.max_leases)
                   AND (least(l.next_expiry, l.next_retry) <= v_now) IS NOT TRUE
                   AND l.retry_at IS NULL AND l.next_cancelled IS NULL AND l.recent_deliveries IS NULL
                   AND NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = c.grp OFFSET 0)
                 ORDER BY l.consumer_group DESC LIMIT 1
                   FOR NO KEY UPDATE SKIP LOCKED) l
         WHERE k.ctid = l.ctid AND p.queue_id = coalesce(nullif(p_queue[c.pos], 0), p.queue_id)
           AND p.xmin = pg_current_xact_id_if_assigned()::xid AND p.last_created_at >= now()
        RETURNING c.*, p.uid, p.name, p.last_offset AS job, p.last_created_at, q.max_batch, least(k.next_expiry, k.next_retry) AS next_due
    ), spans AS (
        INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries, lease)
        SELECT l.id, l.grp, l.job, l.job, l.job, l.until, 1, p_worker[l.pos] FROM leased l
    )
    SELECT l.pos, l.uid, l.name, l.job, l.until, l.last_created_at, greatest(l.max_batch, 1), l.next_due FROM leased l;
END $$;


--
-- Name: leased_spans(bigint, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.leased_spans(p_partition bigint, p_group text, p_from timestamp with time zone) RETURNS SETOF queen.log_spans
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.log_spans s
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND num_nonnulls(s.lease) = 1 AND s.due >= p_from ORDER BY s.due
$$;


--
-- Name: leave_cell(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.leave_cell(p_tenant uuid, p_attempt bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('clearing', 'gone') AND f.attempt = p_attempt THEN
        RETURN;
    ELSIF f.state <> 'frozen' THEN -- a failover or restore has undone the freeze
        UPDATE queen.fences SET precopy = false WHERE tenant = p_tenant; -- and perhaps the marking
        PERFORM queen.park_tenant(p_tenant, f.step + 1);
    END IF;
    PERFORM queen.start_clearing(p_tenant, p_attempt);
END $$;


--
-- Name: limited_until(text, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.limited_until(p_limit text, p_recent bigint[]) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE STRICT
    AS $$
DECLARE
    v_rate       record := queen.rate_window(p_limit, p_recent, now(), 0);
    v_delivering boolean := p_recent[cardinality(p_recent) - 1] > (extract(epoch FROM now()) - 1) * 1000000;
BEGIN
    IF v_rate.allowed = 0 THEN
        RETURN v_rate.renews;
    END IF;
    v_rate := queen.rate_window(p_limit, p_recent, now() - interval '100 ms', 0);
    RETURN CASE WHEN v_rate.allowed = 0 OR v_delivering AND v_rate.allowed * 10 <= split_part(p_limit, '/', 1)::bigint THEN now() END;
END $$;


--
-- Name: list_jobs(uuid, text, text, text, text, text, text, timestamp with time zone, timestamp with time zone, text, text, text, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.list_jobs(p_tenant uuid, p_state text, p_queue text, p_partition text, p_group text, p_namespace text, p_task text, p_from timestamp with time zone, p_before timestamp with time zone, a_queue text, a_partition text, a_group text, a_offset bigint, p_limit integer) RETURNS TABLE(partition_id bigint, consumer_group text, at bigint)
    LANGUAGE plpgsql STABLE ROWS 100
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    w         record;
    c         record;
    v_offsets bigint[];
BEGIN
    FOR w IN
        SELECT q.id, q.name, CASE WHEN q.name = a_queue THEN a_partition ELSE '' END AS first_partition,
               ARRAY(SELECT r FROM unnest(queen.queue_readers(q.id)) r WHERE p_state = 'waiting' AND r.consumer_group = p_group) AS readers
          FROM queen.queues q
         WHERE q.tenant_id = p_tenant AND q.name >= a_queue AND (p_queue IS NULL OR q.name = p_queue)
           AND (p_namespace IS NULL OR q.namespace = p_namespace) AND (p_task IS NULL OR q.task = p_task)
         ORDER BY q.name
    LOOP
        FOR c IN
            SELECT p.id, p.name, p.last_offset, k.cur, coalesce(k.consumer_group, p_group) AS grp, greatest(p.log_start, n.committed + 1) AS low
              FROM queen.log_partitions p
              LEFT JOIN LATERAL (
                    SELECT k AS cur, k.consumer_group, k.committed, queen.last_delivered(k) AS delivered FROM queen.log_consumers k
                     WHERE k.partition_id = p.id AND (p_group IS NULL OR k.consumer_group = p_group) OFFSET 0) k ON true
             CROSS JOIN LATERAL (SELECT coalesce(k.committed, CASE WHEN cardinality(w.readers) = 0 THEN -1 END,
                    (SELECT min(s.committed) FROM queen.reader_starts(w.readers, p) s), p.last_offset) AS committed OFFSET 0) n
             WHERE p.queue_id = w.id AND p.name >= w.first_partition AND (p_partition IS NULL OR p.name = p_partition)
               AND CASE p_state WHEN 'waiting' THEN p.last_offset ELSE k.delivered END > n.committed
             ORDER BY p.name, k.consumer_group
        LOOP
            IF w.name = a_queue AND c.name = a_partition THEN
                CONTINUE WHEN c.grp COLLATE "C" < a_group OR c.grp = a_group AND a_offset >= c.last_offset;
                IF c.grp = a_group THEN
                    c.low := greatest(c.low, a_offset + 1);
                END IF;
            END IF;
            v_offsets := queen.job_offsets(coalesce(c.cur, queen.empty_cursor(c.id, c.grp)), p_state,
                greatest(c.low, CASE WHEN p_from IS NOT NULL THEN queen.offset_before(c.id, p_from) + 1 END),
                CASE WHEN p_before IS NULL THEN c.last_offset ELSE queen.offset_before(c.id, p_before) END, p_limit);
            RETURN QUERY SELECT c.id, c.grp, unnest(v_offsets);
            p_limit := p_limit - cardinality(v_offsets);
            IF p_limit = 0 THEN
                RETURN;
            END IF;
        END LOOP;
    END LOOP;
END $$;


--
-- Name: list_ranges(uuid, bigint, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.list_ranges(p_tenant uuid, p_round bigint, p_ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
BEGIN
    INSERT INTO queen.transfer_ranges AS r
    SELECT p_tenant, p.id, p_round, p.log_start, p.last_offset + 1, p.txns_start, p.last_offset + 1
      FROM queen.log_partitions p
     WHERE p.id = ANY (p_ids) AND p.last_offset >= coalesce(
           (SELECT o.segments_below FROM queen.transfer_ranges o WHERE o.tenant = p_tenant AND o.partition_id = p.id), -1)
    ON CONFLICT (tenant, partition_id) DO UPDATE SET round = p_round, segments_below = excluded.segments_below, txns_below = excluded.txns_below,
        segments_from = greatest(CASE r.round WHEN p_round THEN r.segments_from ELSE r.segments_below END, excluded.segments_from),
        txns_from = greatest(CASE r.round WHEN p_round THEN r.txns_from ELSE r.txns_below END, excluded.txns_from);
END $$;


--
-- Name: live_spans(uuid, uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.live_spans(p_tenant uuid, p_leases uuid[]) RETURNS SETOF queen.log_spans
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT s.* FROM queen.spans_of_leases(p_leases) s
     WHERE s.due > clock_timestamp() AND p_tenant = (
           SELECT q.tenant_id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = s.partition_id);
END $$;


--
-- Name: lock_dedup_index(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_dedup_index(p_partition bigint) RETURNS boolean
    LANGUAGE sql
    AS $$ SELECT pg_try_advisory_xact_lock(hashtextextended('queen.dedup_runs ' || p_partition, 0)) $$;


--
-- Name: lock_job_ids(uuid, boolean, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_job_ids(p_tenant uuid, p_timers boolean, p_partitions bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    PERFORM queen.pass_fence(p_tenant);
    IF p_timers THEN
        PERFORM queen.lock_timers(p_tenant);
    ELSE
        PERFORM pg_advisory_xact_lock_shared(hashtextextended('queen.timers ' || p_tenant, 0));
    END IF;
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) ORDER BY p.id FOR NO KEY UPDATE;
END $$;


--
-- Name: lock_kafka_group(uuid, text, boolean, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_kafka_group(p_tenant uuid, p_group text, p_create boolean, p_max bigint, OUT locked boolean, OUT existing bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant AND g.name = p_group FOR UPDATE;
    locked := FOUND;
    IF locked OR NOT p_create THEN
        RETURN;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    IF EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) THEN
        RAISE EXCEPTION SQLSTATE 'QG002' USING MESSAGE = 'the tenant was removed';
    END IF;
    PERFORM queen.purge_kafka_groups(p_tenant, 10); -- abandoned groups must not use up the limits
    existing := queen.check_group_limit(p_tenant, p_group, p_max);
    locked := existing IS NULL;
    IF locked THEN
        INSERT INTO queen.kafka_groups AS g (tenant_id, name) VALUES (p_tenant, p_group)
        ON CONFLICT (tenant_id, name) DO UPDATE SET state = g.state; -- locks a row that another session has just created
        PERFORM queen.record_group_use(ARRAY[p_tenant], ARRAY[p_group], NULL);
    END IF;
END $$;


--
-- Name: lock_span_cursor(bigint, text, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_span_cursor(p_partition bigint, p_group text, p_wait boolean) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: lock_tenant(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_tenant(p_tenant uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM 1 FROM queen.tenants t WHERE t.tenant_id = p_tenant FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        -- The insert's trigger checks the fence too, but only after waiting for a move that is restoring the row.
        PERFORM queen.pass_fence(p_tenant) WHERE NOT EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant);
        INSERT INTO queen.tenants (tenant_id) SELECT p_tenant
        WHERE NOT EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) ON CONFLICT DO NOTHING;
        PERFORM 1 FROM queen.tenants t WHERE t.tenant_id = p_tenant FOR NO KEY UPDATE;
    END IF;
END
$$;


--
-- Name: lock_timers(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.lock_timers(p_tenant uuid) RETURNS void
    LANGUAGE sql
    AS $$
    SELECT pg_advisory_xact_lock(hashtextextended('queen.timers ' || p_tenant, 0))
$$;


--
-- Name: log_holders(bigint[], bytea[], text[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.log_holders(p_partitions bigint[], p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[]) RETURNS TABLE(ordinal bigint, at_offset bigint, created_at timestamp with time zone, cancelled boolean)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT o.id, o.until, array_agg(o.n ORDER BY o.n) AS ordinals, string_agg(o.hash, '' ORDER BY o.n) AS hashes,
               min(o.verified) AS verified, max(o.span) AS span
          FROM unnest(p_partitions, p_hashes, p_until, p_verified, p_windows) WITH ORDINALITY AS o (id, hash, until, verified, span, n)
         WHERE o.hash IS NOT NULL AND o.span > 0 GROUP BY o.id, o.until
    LOOP
        IF r.until <> '' THEN
            RETURN QUERY SELECT r.ordinals[d.frame + 1], d.at_offset, d.created_at, false
                           FROM queen.active_holders(r.id, r.until, r.hashes, r.verified, r.span) d;
        ELSE
            RETURN QUERY SELECT r.ordinals[d.frame + 1], d.at_offset, d.created_at, queen.was_cancelled(r.id, d.at_offset) FROM queen.push_probe(
                ARRAY[r.id], ARRAY[cardinality(r.ordinals)], ARRAY[r.verified], ARRAY[r.span], ARRAY[r.hashes], '{1}', clock_timestamp()) d;
        END IF;
    END LOOP;
END $$;


--
-- Name: logged_since(timestamp with time zone, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.logged_since(p_since timestamp with time zone, p_rows bigint DEFAULT NULL::bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_most bigint := p_rows / 8 + 64; -- of few, either is cheap
BEGIN
    RETURN p_since >= clock_timestamp() - queen.writes_keep() + interval '1 minute'
       AND NOT EXISTS (SELECT FROM queen.log_writes w WHERE w.written_at >= p_since AND w.partitions = '{}')
       AND (p_rows IS NULL OR (
            -- A row names one partition at least, so more rows than v_most need no counting.
            SELECT coalesce(sum(l.named), 0) <= v_most FROM (
                SELECT cardinality(w.partitions) AS named FROM queen.log_writes w WHERE w.written_at >= p_since LIMIT v_most + 1) l));
END
$$;


--
-- Name: longest_pause(interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.longest_pause(p_period interval) RETURNS interval
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT greatest(p_period, least(12 * p_period, interval '1 minute'))
$$;


--
-- Name: mark_broker_features(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.mark_broker_features(p_broker uuid) RETURNS void
    LANGUAGE sql
    AS $$ UPDATE queen.brokers SET serves_unordered = true, reads_idle_polls = true WHERE id = p_broker AND NOT reads_idle_polls $$;


--
-- Name: mark_move(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.mark_move(p_tenant uuid, p_queue text, p_group text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM queen.expire_markers();
    INSERT INTO queen.cursor_moves (tenant_id, queue, consumer_group) VALUES (p_tenant, p_queue, p_group);
END
$$;


--
-- Name: mark_partitions(bigint[], uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.mark_partitions(p_ids bigint[], p_mark uuid) RETURNS bigint[]
    LANGUAGE plpgsql
    SET lock_timeout TO '200ms'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    p_ids := ARRAY(
        SELECT s.id FROM (
            SELECT i.id, sum(k.size) OVER (ORDER BY i.id) - k.size AS before
              FROM unnest(p_ids) AS i (id), LATERAL (SELECT 1 + count(*) AS size FROM queen.log_consumers c WHERE c.partition_id = i.id) k) s
         WHERE s.before < 1000 ORDER BY s.id);
    PERFORM FROM queen.log_partitions WHERE id = ANY (p_ids) AND moving_tenant IS DISTINCT FROM p_mark ORDER BY id FOR NO KEY UPDATE;
    PERFORM FROM queen.log_consumers WHERE partition_id = ANY (p_ids) AND moving_tenant IS DISTINCT FROM p_mark
      ORDER BY partition_id, consumer_group FOR NO KEY UPDATE;
    UPDATE queen.log_partitions SET moving_tenant = p_mark WHERE id = ANY (p_ids) AND moving_tenant IS DISTINCT FROM p_mark;
    UPDATE queen.log_consumers SET moving_tenant = p_mark WHERE partition_id = ANY (p_ids) AND moving_tenant IS DISTINCT FROM p_mark;
    RETURN p_ids;
END $$;


--
-- Name: mark_wake(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.mark_wake(p_tenant uuid, p_queue text, p_group text) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    PERFORM queen.expire_markers();
    DELETE FROM queen.cursor_moves m WHERE m.id = ANY (ARRAY(
        SELECT o.id FROM queen.cursor_moves o
         WHERE o.wake_only AND o.tenant_id = p_tenant AND o.queue = p_queue AND o.consumer_group = p_group FOR UPDATE SKIP LOCKED));
    INSERT INTO queen.cursor_moves (tenant_id, queue, consumer_group, wake_only) VALUES (p_tenant, p_queue, p_group, true);
END $$;


--
-- Name: max_cancels(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.max_cancels() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 10000 $$;


--
-- Name: max_replays(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.max_replays() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 100000 $$;


--
-- Name: max_suspects_at_once(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.max_suspects_at_once() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 128 $$;


--
-- Name: max_unfinished(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.max_unfinished() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 10000 $$;


--
-- Name: move_letters(uuid, uuid, bigint, bigint, uuid[], bigint, bigint, bigint, bigint, bytea, bytea, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.move_letters(p_tenant uuid, p_redrive uuid, p_fence bigint, p_lease_ms bigint, p_ids uuid[], p_partition bigint, p_raw_bytes bigint, p_verified bigint, p_window bigint, p_blob bytea, p_hashes bytea, p_sealed boolean DEFAULT false) RETURNS TABLE(outcome integer, frame integer, at_offset bigint, last_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    v_count  integer := cardinality(p_ids);
    v_held   integer;
    v_gone   uuid[]; -- letters that are in the log after this call
    v_copies bigint[]; -- their offsets there
    v_moved  integer := 0;
    r        record;
BEGIN
    IF p_redrive IS NOT NULL THEN
        PERFORM 1 FROM queen.redrives d
          WHERE d.id = p_redrive AND d.tenant_id = p_tenant AND d.fence = p_fence AND d.state = 'running' FOR NO KEY UPDATE;
        IF NOT FOUND THEN
            RETURN QUERY SELECT 4, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
            RETURN;
        END IF;
    END IF;

    PERFORM 1 FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
      WHERE p.id = p_partition AND q.tenant_id = p_tenant FOR NO KEY UPDATE OF p;
    IF NOT FOUND THEN
        RETURN QUERY SELECT 3, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    IF v_count = 1 THEN
        PERFORM 1 FROM queen.log_dlq d WHERE d.id = p_ids[1] AND (d.tenant_id = p_tenant) IS TRUE FOR UPDATE;
        GET DIAGNOSTICS v_held = ROW_COUNT;
    ELSE
        SELECT count(*) INTO v_held FROM (
            SELECT 1 FROM queen.log_dlq d WHERE d.id = ANY (p_ids) AND (d.tenant_id = p_tenant) IS TRUE FOR UPDATE SKIP LOCKED) l;
    END IF;
    IF v_held <> v_count THEN
        RETURN QUERY SELECT 2, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    IF EXISTS (SELECT d.consumer_group FROM queen.log_dlq d WHERE d.id = ANY (p_ids) AND (d.partition_id = p_partition) IS TRUE
               EXCEPT SELECT g.consumer_group FROM queen.partition_readers(p_partition) g) THEN
        RETURN QUERY SELECT 6, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    FOR r IN
        SELECT b.status, b.frame, b.at_offset, b.last_offset, b.created_at
        FROM queen.push_bundle(true, ARRAY[p_partition], ARRAY[v_count], ARRAY[p_raw_bytes], ARRAY[p_verified],
                               ARRAY[p_window], ARRAY[p_tenant], ARRAY[p_blob], ARRAY[p_hashes], ARRAY[p_sealed], NULL) b
    LOOP
        CASE r.status
            WHEN 0 THEN
                v_gone := p_ids;
                v_copies := ARRAY(SELECT generate_series(r.at_offset, r.at_offset + v_count - 1));
                v_moved := v_count;
                PERFORM queen.target_replays(p_tenant, p_ids, p_partition, r.at_offset);
            WHEN 1 THEN
                v_gone := v_gone || p_ids[r.frame + 1];
                v_copies := v_copies || r.at_offset;
            WHEN 4 THEN
                RETURN QUERY SELECT 5, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
                RETURN;
            ELSE
                RAISE EXCEPTION 'move_letters: push_bundle answers % for a locked partition', r.status;
        END CASE;
        RETURN QUERY SELECT r.status::integer, r.frame, r.at_offset, r.last_offset, r.created_at;
    END LOOP;

    PERFORM queen.record_replays(p_tenant, v_gone, p_partition, v_copies);
    DELETE FROM queen.log_dlq d WHERE d.id = ANY (v_gone) AND (d.tenant_id = p_tenant) IS TRUE;
    IF p_redrive IS NOT NULL THEN
        UPDATE queen.redrives d
           SET moved = d.moved + v_moved, duplicate = d.duplicate + cardinality(v_gone) - v_moved,
               lease_until = clock_timestamp() + p_lease_ms * interval '1 ms'
         WHERE d.id = p_redrive;
    END IF;
END
$$;


--
-- Name: nearest_job(bigint, text, bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.nearest_job(p_partition bigint, p_group text, p_offset bigint, p_backward boolean DEFAULT false) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    t queen.replay_targets;
BEGIN
    LOOP
        SELECT * INTO t FROM queen.replay_targets x
         WHERE x.partition_id = p_partition AND x.first_offset <= p_offset ORDER BY x.first_offset DESC LIMIT 1;
        IF (t.last_offset >= p_offset AND t.consumer_group <> p_group) IS NOT TRUE THEN
            RETURN p_offset;
        END IF;
        p_offset := CASE WHEN p_backward THEN t.first_offset - 1 ELSE t.last_offset + 1 END;
    END LOOP;
END $$;


--
-- Name: needs_long_search(bigint[], bytea[], text[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.needs_long_search(p_partitions bigint[], p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[]) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT o.id, o.until, p.last_offset - o.allowed AS bound
          FROM (SELECT o.id, o.until, min(o.verified) AS verified, queen.shared_search_limit(count(*)) AS allowed
                  FROM unnest(p_partitions, p_hashes, p_until, p_verified, p_windows) AS o (id, hash, until, verified, span)
                 WHERE o.hash IS NOT NULL AND o.span > 0 GROUP BY 1, 2) o
         CROSS JOIN LATERAL queen.partition_row(o.id) p
         WHERE p.last_offset - greatest(o.verified, p.txns_start - 1) > o.allowed
    LOOP
        -- With dedupUntil, only the backlog is read.
        IF r.until = '' OR EXISTS (SELECT FROM queen.reader_cursors(r.id) g WHERE coalesce(g.committed, -1) < r.bound) THEN
            RETURN true;
        END IF;
    END LOOP;
    RETURN false;
END $$;


--
-- Name: next_dedup_entry(bigint, bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_dedup_entry(p_partition bigint, p_base bigint, p_end bigint, p_entry bigint) RETURNS TABLE(entry bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT g.entries[width_bucket(p_entry - 1, g.entries) + 1] FROM queen.dedup_pages g -- a binary search
     WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry >= p_entry ORDER BY g.last_entry LIMIT 1
$$;


--
-- Name: next_due_span(queen.log_consumers, bigint, bigint, integer, uuid, boolean, timestamp with time zone, timestamp with time zone, integer, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_due_span(k queen.log_consumers, p_queue bigint, p_log_start bigint, p_max_deliveries integer, p_lease uuid, p_auto boolean, p_now timestamp with time zone, OUT s queen.log_spans, OUT next_retry timestamp with time zone, INOUT held timestamp with time zone, INOUT level integer, INOUT other timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: next_epoch(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_epoch() RETURNS integer
    LANGUAGE sql
    AS $$ SELECT greatest(queen.epoch_clock() / 2000000 * 2, max(e.id) + 2, 2)::integer FROM queen.epochs e $$;


--
-- Name: next_round(uuid, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_round(p_tenant uuid, p_attempt bigint, p_round bigint) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '200ms'
    AS $$
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'copying')).step < p_round THEN
        PERFORM queen.open_round(p_tenant, p_round);
    END IF;
END $$;


--
-- Name: next_timers(bigint[], interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_timers(p_skip bigint[], p_max_wait interval, OUT shards integer[], OUT wait interval) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_fenced uuid[] := queen.fenced_tenants();
    v_until  timestamptz := now() + p_max_wait;
BEGIN
    SELECT array_agg(s.shard) FILTER (WHERE t.deliver_at <= now()), least(min(greatest(t.deliver_at, 'epoch')) - now(), p_max_wait)
      INTO shards, wait
      FROM generate_series(0, queen.timer_shards() - 1) AS s (shard)
     CROSS JOIN LATERAL (
           SELECT CASE WHEN e.eligible THEN e.deliver_at ELSE (
                      SELECT min(f.deliver_at) FROM queen.queues_with_timers(ARRAY[s.shard], NULL, v_until) q,
                                                    queen.first_timers(q.tenant_id, q.queue, p_skip, v_until, 1) f) END AS deliver_at
             FROM (SELECT x.deliver_at, x.raw_bytes >= 0 AND x.partition_id <> ALL (p_skip) AND x.tenant_id <> ALL (v_fenced) AS eligible,
                          row_number() OVER (ORDER BY x.deliver_at ROWS UNBOUNDED PRECEDING) AS place
                     FROM queen.timers x WHERE x.shard = s.shard AND x.deliver_at <= v_until ORDER BY x.deliver_at LIMIT 1000) e
            WHERE e.eligible OR e.place = 1000 LIMIT 1) t
     WHERE t.deliver_at IS NOT NULL;
END
$$;


--
-- Name: next_turn(timestamp with time zone, interval, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.next_turn(p_due timestamp with time zone, p_period interval, p_now timestamp with time zone) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN p_due + p_period > p_now AND p_due <= p_now THEN p_due + p_period ELSE p_now + p_period END
$$;


--
-- Name: note_suspect_expiry(bigint, text, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.note_suspect_expiry(p_partition bigint, p_group text, p_lease uuid) RETURNS void
    LANGUAGE plpgsql STRICT
    AS $$
BEGIN
    UPDATE queen.crash_suspects s SET kind = 'expired' WHERE s.ctid = (
        SELECT e.ctid FROM queen.crash_suspects e
         WHERE e.partition_id = p_partition AND e.consumer_group = p_group AND (e.lease = p_lease AND e.kind IS DISTINCT FROM 'decisive') IS TRUE
           FOR UPDATE SKIP LOCKED);
END $$;


--
-- Name: offset_ambiguous(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.offset_ambiguous() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT -2 $$;


--
-- Name: offset_before(bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.offset_before(p_partition bigint, p_at timestamp with time zone) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    low  bigint;
    high bigint; -- the answer lies in [low, high]
    mid  bigint;
    seg  record;
BEGIN
    SELECT log_start, last_offset + 1 INTO low, high FROM queen.log_partitions WHERE id = p_partition;
    WHILE low < high LOOP
        mid := low + (high - low) / 2;
        SELECT base_offset, end_offset, created_at INTO seg FROM queen.log_segments
         WHERE partition_id = p_partition AND base_offset <= mid
         ORDER BY base_offset DESC LIMIT 1;
        IF NOT FOUND OR seg.end_offset < low THEN
            low := mid + 1; -- retention left nothing up to mid
        ELSIF seg.created_at >= p_at THEN
            high := greatest(low, seg.base_offset);
        ELSE
            low := seg.end_offset + 1;
        END IF;
    END LOOP;
    RETURN low - 1;
END $$;


--
-- Name: offset_kv_versions(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.offset_kv_versions(p_tenant uuid, p_exported bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_highest bigint := greatest(
        greatest(p_exported, 0) + (SELECT greatest(max(u.version_offset), 0) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant),
        (SELECT max(k.version) FROM queen.kv k WHERE k.tenant_id = p_tenant));
    v_offset bigint := v_highest - nextval('queen.kv_version');
BEGIN
    IF v_highest >= 7::bigint << 50 THEN -- versions must stay below 2^53 to be exact in JSON
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the file has a KV version that is out of range';
    END IF;
    UPDATE queen.kv_usage SET version_offset = 0 WHERE tenant_id = p_tenant AND version_offset <> 0;
    IF v_offset > 0 THEN
        INSERT INTO queen.kv_usage (tenant_id, slot, keys, bytes, version_offset) VALUES (p_tenant, 0, 0, 0, v_offset)
        ON CONFLICT (tenant_id, slot) DO UPDATE SET version_offset = v_offset;
    END IF;
END $$;


--
-- Name: open_round(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.open_round(p_tenant uuid, p_round bigint) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_custom_plan'
    SET jit TO 'off'
    AS $$
BEGIN
    IF (SELECT step + 1 FROM queen.fences WHERE tenant = p_tenant) < p_round THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = 'the source database has lost a round of the copy';
    END IF;
    DELETE FROM queen.transfer_changes WHERE tenant = p_tenant AND round < p_round;
    DELETE FROM queen.transfer_partitions WHERE tenant = p_tenant AND round < p_round;
    PERFORM queen.list_ranges(p_tenant, p_round, queen.round_partitions(p_tenant, p_round)) FROM queen.fences WHERE tenant = p_tenant AND NOT precopy;
    PERFORM pg_advisory_xact_lock(queen.fence_lock(p_tenant));
    UPDATE queen.fences SET step = p_round WHERE tenant = p_tenant;
END $$;


--
-- Name: outcome_decided(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_decided() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 0 $$;


--
-- Name: outcome_decided_spans(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_decided_spans() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 8 $$;


--
-- Name: outcome_load_dead_letter(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_load_dead_letter() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 6 $$;


--
-- Name: outcome_needs_lease(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_needs_lease() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 9 $$;


--
-- Name: outcome_no_cursor(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_no_cursor() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 2 $$;


--
-- Name: outcome_not_owned(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_not_owned() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 1 $$;


--
-- Name: outcome_resolve_ids(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_resolve_ids() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 4 $$;


--
-- Name: outcome_stale_lease(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_stale_lease() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 3 $$;


--
-- Name: outcome_unordered(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_unordered() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 7 $$;


--
-- Name: outcome_wide_search(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.outcome_wide_search() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 5 $$;


--
-- Name: own_job_counts(queen.log_consumers, queen.log_partitions, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.own_job_counts(k queen.log_consumers, p queen.log_partitions, p_group text, p_low bigint) RETURNS TABLE(first_pending bigint, pending bigint, running bigint, retrying bigint, leases bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN p.last_replay >= c.first_pending THEN queen.nearest_job(p.id, p_group, c.first_pending) ELSE c.first_pending END,
           c.pending - CASE WHEN p.last_replay >= c.first_pending
               THEN queen.count_skipped(p.id, p_group, greatest(c.first_pending, queen.last_delivered(k) + 1), p.last_replay) ELSE 0 END,
           c.running, c.retrying, c.leases
      FROM queen.job_counts(k, p_low, p.last_offset) c
$$;


--
-- Name: own_partition(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.own_partition(p_tenant uuid, p_id bigint) RETURNS bigint
    LANGUAGE sql STABLE
    SET enable_sort TO 'off'
    AS $$
    SELECT coalesce((SELECT r.partition_id FROM queen.transfer_ranges r
                      WHERE r.tenant = p_tenant AND r.partition_id <= p_id
                        AND EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = r.partition_id OFFSET 0)
                      ORDER BY r.partition_id DESC LIMIT 1), 0)
$$;


--
-- Name: owned_partitions(uuid, bigint[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.owned_partitions(p_tenant uuid, p_ids bigint[], p_uids uuid[] DEFAULT NULL::uuid[]) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_positions bigint[];
    i           bigint;
BEGIN
    FOR v_positions IN
        SELECT w.positions
          FROM (SELECT u.id, u.uid, array_agg(u.n) AS positions FROM unnest(p_ids, p_uids) WITH ORDINALITY AS u (id, uid, n)
                 WHERE u.id <> 0 GROUP BY 1, 2) w
          LEFT JOIN LATERAL queen.partition_row(w.id) p ON true
         WHERE NOT coalesce(p.uid = w.uid, queen.owns_queue(p_tenant, p.queue_id))
    LOOP
        FOREACH i IN ARRAY v_positions LOOP
            p_ids[i] := -1;
        END LOOP;
    END LOOP;
    RETURN p_ids;
END $$;


--
-- Name: owns_partition(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.owns_partition(p_tenant uuid, p_partition bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN queen.owns_queue(p_tenant, (SELECT p.queue_id FROM queen.partition_row(p_partition) p));
END $$;


--
-- Name: owns_queue(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.owns_queue(p_tenant uuid, p_queue bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN p_tenant IS NULL OR EXISTS (SELECT FROM queen.queue_row(p_queue) q WHERE q.tenant_id = p_tenant);
END $$;


--
-- Name: pack_epochs(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.pack_epochs(p_tenant uuid) RETURNS void
    LANGUAGE sql
    AS $$
    UPDATE queen.tenants SET (epoch_ids, epoch_starts) = (
        SELECT array_agg(e.id ORDER BY e.id), array_agg(e.began_at ORDER BY e.id)
          FROM (SELECT * FROM queen.tenant_epochs(p_tenant) ORDER BY 1 DESC LIMIT 100) e)
     WHERE tenant_id = p_tenant
$$;


--
-- Name: park_rows(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.park_rows(p_tenant uuid) RETURNS void
    LANGUAGE plpgsql
    SET jit TO 'off'
    AS $_$
DECLARE
    t     record;
    v_ids bigint[] := (SELECT queen.round_partitions(p_tenant, f.step) FROM queen.fences f WHERE f.tenant = p_tenant AND f.precopy);
BEGIN
    DISCARD PLANS; -- a foreign key check that was planned for an empty table would scan it for every row
    PERFORM set_config('queen.parking', 'on', true); -- see queen.delete_spans
    FOR t IN
        SELECT l.name, l.scope, array_agg(c.name ORDER BY c.name COLLATE "C") AS columns,
               string_agg(format('array_agg(g.%I::text)::text', c.name), ', ' ORDER BY c.name COLLATE "C") AS data
          FROM queen.transfer_tables() l CROSS JOIN LATERAL queen.transfer_columns(l.name) c
         WHERE l.method = 'live' GROUP BY l.ordinal, l.name, l.scope ORDER BY l.ordinal DESC
    LOOP
        t.scope := CASE WHEN v_ids IS NULL THEN t.scope
                        WHEN t.name = 'log_partitions' THEN 't.id = ANY ($3)'
                        WHEN t.name IN ('log_consumers', 'log_spans', 'cancelled_jobs') THEN 't.partition_id = ANY ($3)'
                        WHEN t.name = 'crash_suspects' THEN 't.queue_id IN (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1)'
                        ELSE t.scope END;
        EXECUTE format(
            'WITH gone AS (DELETE FROM queen.%1$I t WHERE %2$s RETURNING t.*)
             INSERT INTO queen.parked_rows SELECT $1, %1$L, g.parked_part, $2, ARRAY[%3$s]
               FROM (SELECT *, row_number() OVER () / 1000 AS parked_part FROM gone) g GROUP BY g.parked_part',
            t.name, t.scope, t.data) USING p_tenant, t.columns, v_ids;
    END LOOP;
    PERFORM set_config('queen.parking', '', true);
END $_$;


--
-- Name: park_tenant(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.park_tenant(p_tenant uuid, p_round bigint) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '500ms'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    f       queen.fences := (SELECT x FROM queen.fences x WHERE x.tenant = p_tenant);
    v_ids   bigint[];
    v_bytes bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    v_ids := queen.round_partitions(p_tenant, p_round);
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (v_ids) ORDER BY p.id FOR UPDATE;
    IF f.marked_above IS NOT NULL THEN -- the writer of a marked cursor needs the fence lock to finish
        PERFORM FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) ORDER BY k.partition_id, k.consumer_group FOR UPDATE;
    END IF;
    PERFORM queen.open_round(p_tenant, p_round);
    IF f.precopy THEN -- the list could grow until the round was opened
        PERFORM queen.list_ranges(p_tenant, p_round, queen.round_partitions(p_tenant, p_round));
    END IF;

    -- last_partition may be the id of another tenant's partition, which would lose its order when renumbered.
    UPDATE queen.group_registrations SET last_partition = queen.own_partition(p_tenant, last_partition)
     WHERE tenant_id = p_tenant AND last_partition IS NOT NULL;
    UPDATE queen.scope_registrations SET last_partition = queen.own_partition(p_tenant, last_partition)
     WHERE tenant_id = p_tenant AND last_partition IS NOT NULL;

    WITH folded AS (DELETE FROM queen.retained_ledger WHERE tenant_id = p_tenant RETURNING bytes)
    UPDATE queen.tenants SET retained_bytes = retained_bytes + (SELECT coalesce(sum(bytes), 0) FROM folded)
     WHERE tenant_id = p_tenant RETURNING retained_bytes INTO v_bytes;
    UPDATE queen.fences SET retained_bytes = v_bytes WHERE tenant = p_tenant;
    PERFORM queen.pack_epochs(p_tenant);
    PERFORM queen.park_rows(p_tenant);
END $$;


--
-- Name: partition_cursors(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_cursors(p_id bigint) RETURNS TABLE(consumer_group text, committed bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT k.consumer_group, k.committed FROM queen.cursor_positions(p_id) k
$$;


--
-- Name: partition_factor(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_factor() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$SELECT 10$$;


--
-- Name: partition_level(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_level(p_tenant uuid) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_queue record;
    v_most  bigint := 0;
BEGIN
    FOR v_queue IN SELECT q.id, q.kafka_partitions, q.partition_count FROM queen.queues q WHERE q.tenant_id = p_tenant ORDER BY q.partition_count DESC LOOP
        EXIT WHEN v_queue.partition_count <= v_most;
        v_most := greatest(v_most, queen.partitions_in_use(v_queue.id, v_queue.kafka_partitions), v_queue.partition_count / queen.partition_factor());
    END LOOP;
    RETURN v_most;
END $$;


--
-- Name: partition_named(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_named(p_tenant uuid, p_queue text, p_partition text) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce((SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
                      WHERE q.tenant_id = p_tenant AND q.name = p_queue AND p.name = p_partition), 0)
$$;


--
-- Name: partition_readers(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_readers(p_id bigint) RETURNS TABLE(consumer_group text, committed bigint)
    LANGUAGE sql STABLE
    AS $$
    WITH cursors AS MATERIALIZED (SELECT * FROM queen.partition_cursors(p_id))
    SELECT * FROM cursors
    UNION ALL
    SELECT s.* FROM queen.partition_row(p_id) p CROSS JOIN LATERAL queen.reader_starts(queen.queue_readers(p.queue_id), p) s
     WHERE s.consumer_group NOT IN (SELECT k.consumer_group FROM cursors k)
$$;


--
-- Name: partition_row(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_row(p_id bigint) RETURNS SETOF queen.log_partitions
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.log_partitions p WHERE p.id BETWEEN p_id AND p_id ORDER BY p.id DESC LIMIT 1
$$;


--
-- Name: partition_totals(queen.reader[], queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_totals(p_readers queen.reader[], p queen.log_partitions) RETURNS TABLE(total bigint, first_pending bigint, pending bigint, slowest_running bigint, slowest_retrying bigint, processing bigint, most_retrying bigint, has_cursors boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT n.total, greatest(least(c.first_pending, c.unread[1]), p.log_start), n.pending,
           CASE WHEN n.cursor_is_slowest THEN -c.slowest[2] ELSE 0 END, CASE WHEN n.cursor_is_slowest THEN c.slowest[3] ELSE 0 END,
           least(c.running, n.pending), coalesce(c.retrying, 0), c.pending IS NOT NULL
      FROM (SELECT min(c.first_pending) AS first_pending, max(c.pending) AS pending, coalesce(sum(c.running), 0)::bigint AS running,
                   max(c.retrying) AS retrying, max(ARRAY[c.pending, -c.running, c.retrying]) AS slowest,
                   (SELECT ARRAY[min(s.committed) + 1, max(p.last_offset - s.committed - CASE WHEN p.last_replay > s.committed
                                     THEN queen.count_skipped(p.id, s.consumer_group, s.committed + 1, p.last_replay) ELSE 0 END)]
                      FROM queen.reader_starts(p_readers, p) s -- first_pending and pending of the readers without a cursor
                     WHERE s.consumer_group <> ALL (coalesce(array_agg(k.consumer_group), '{}'))) AS unread
              FROM queen.log_consumers k, queen.own_job_counts(k, p, k.consumer_group, p.log_start) c WHERE k.partition_id = p.id) c,
           LATERAL (SELECT greatest(p.last_offset - p.log_start + 1, 0) AS total,
                           greatest(coalesce(greatest(c.pending, c.unread[2]), p.last_offset - p.log_start + 1), 0) AS pending,
                           c.pending > coalesce(c.unread[2], 0) AS cursor_is_slowest) n
$$;


--
-- Name: partition_uid(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partition_uid(p_queue text) RETURNS uuid
    LANGUAGE sql
    AS $$
    SELECT (overlay(substr(gen_random_uuid()::text, 1, 32) PLACING '8' FROM 15 FOR 1)
            || encode(substr(sha256(convert_to(p_queue, 'UTF8')), 1, 2), 'hex'))::uuid
$$;


--
-- Name: partitions_by_queue(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partitions_by_queue(p_ids bigint[]) RETURNS TABLE(queue_id bigint, partitions queen.log_partitions[])
    LANGUAGE sql STABLE
    AS $$
    SELECT p.queue_id, array_agg(p) FROM unnest(p_ids) AS w (id) CROSS JOIN LATERAL queen.partition_row(w.id) p GROUP BY 1
$$;


--
-- Name: partitions_in_use(bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.partitions_in_use(p_queue bigint, p_kafka_partitions integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN coalesce(p_kafka_partitions - 1, 0) + (
        WITH unwritten AS MATERIALIZED (
            SELECT p.queue_id, p.name FROM queen.log_partitions p
             WHERE p.oldest_live_at IS NULL AND greatest(p.created_at, p.idle_since) > now() - interval '1 minute' AND p.last_offset < 0)
        SELECT count(*) FROM (
            (SELECT p.name FROM queen.log_partitions p WHERE p.queue_id = p_queue AND p.oldest_live_at IS NOT NULL ORDER BY p.oldest_live_at)
            UNION ALL
            SELECT u.name FROM unwritten u WHERE u.queue_id = p_queue) p
         WHERE p.name <> 'Default' AND NOT queen.is_kafka_partition(p_kafka_partitions, p.name));
END $$;


--
-- Name: pass_fence(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.pass_fence(p_tenant uuid) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_state text;
    v_round bigint;
BEGIN
    IF current_setting('queen.transfer', true) = p_tenant::text THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock_shared(queen.fence_lock(p_tenant));
    SELECT f.state, f.step + 1 INTO v_state, v_round FROM queen.fences f WHERE f.tenant = p_tenant AND f.state <> 'active';
    IF v_state NOT IN ('copying', 'paused') THEN
        RAISE EXCEPTION SQLSTATE 'QG003' USING MESSAGE = 'the tenant is moving or has moved to another cell';
    END IF;
    RETURN v_round;
END $$;


--
-- Name: passed_hash(bigint, bigint, bytea[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.passed_hash(p_partition bigint, p_upto bigint, p_hash bytea[]) RETURNS SETOF bigint
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_upto bigint := p_upto;
    v_low  bigint;
    v_hits bigint[];
    v_all  bigint[] := '{}';
BEGIN
    LOOP
        WITH slice AS MATERIALIZED (
            SELECT t.base_offset, t.end_offset, t.hashes || ''::bytea AS hashes
              FROM queen.log_txns t
             WHERE t.partition_id = p_partition AND t.base_offset <= v_upto
             ORDER BY t.base_offset DESC LIMIT 256
        ), seen AS (
            SELECT DISTINCT w.n
              FROM slice s
             CROSS JOIN LATERAL generate_series(0, least(s.end_offset, p_upto) - s.base_offset) AS x
              JOIN unnest(p_hash) WITH ORDINALITY AS w(hash, n)
                ON w.hash = substring(s.hashes FROM x::integer * 16 + 1 FOR 16)
             WHERE w.n <> ALL (v_all)
        )
        SELECT (SELECT min(base_offset) FROM slice), (SELECT array_agg(n) FROM seen) INTO v_low, v_hits;
        v_all := v_all || v_hits;
        EXIT WHEN v_low IS NULL OR cardinality(v_all) = cardinality(p_hash);
        v_upto := v_low - 1;
    END LOOP;
    RETURN QUERY SELECT unnest(v_all);
END $$;


--
-- Name: past_deliveries(bigint[], bigint, boolean, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.past_deliveries(p_earlier bigint[], p_last bigint, p_expired boolean, p_committed bigint) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    IF p_earlier IS NULL THEN
        RETURN CASE WHEN p_last > p_committed THEN ARRAY[p_last, 1, p_expired::integer] END;
    END IF;
    RETURN (
        SELECT array_agg(v.value ORDER BY m.last DESC, v.n)
          FROM (SELECT min(s.last) AS last, sum(s.leases)::bigint AS leases, sum(s.expired)::bigint AS expired
                  FROM (SELECT s.*, dense_rank() OVER (ORDER BY s.last DESC) AS rank
                          FROM (SELECT p_earlier[i] AS last, p_earlier[i + 1] AS leases, p_earlier[i + 2] AS expired
                                  FROM generate_series(1, cardinality(p_earlier), 3) AS i
                                 UNION ALL
                                SELECT p_last, 1, p_expired::integer) s
                         WHERE s.last > p_committed) s
                 GROUP BY least(s.rank, 64)) m
         CROSS JOIN LATERAL unnest(ARRAY[m.last, m.leases, m.expired]) WITH ORDINALITY AS v (value, n));
END $$;


--
-- Name: pause_tenant(uuid, bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.pause_tenant(p_tenant uuid, p_attempt bigint, p_paused boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF ((queen.enter_transfer(p_tenant, p_attempt, 'copying', 'paused')).state = 'paused') <> p_paused THEN
        PERFORM queen.set_fence(p_tenant, p_attempt, CASE WHEN p_paused THEN 'paused' ELSE 'copying' END);
    END IF;
END $$;


--
-- Name: pending_since(bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.pending_since(p_partition bigint, p_done bigint) RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce(
        (SELECT h.created_at FROM (
            SELECT g.created_at, g.end_offset FROM queen.log_segments g
            WHERE g.partition_id = p_partition AND g.base_offset <= p_done + 1
            ORDER BY g.base_offset DESC LIMIT 1) h
         WHERE h.end_offset > p_done),
        (SELECT g.created_at FROM queen.log_segments g
         WHERE g.partition_id = p_partition AND g.base_offset > p_done + 1
         ORDER BY g.base_offset LIMIT 1))
$$;


--
-- Name: previous_dedup_entry(bigint, bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.previous_dedup_entry(p_partition bigint, p_base bigint, p_end bigint, p_entry bigint) RETURNS TABLE(entry bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce(
        (SELECT g.entries[width_bucket(p_entry, g.entries)] FROM queen.dedup_pages g
          WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry >= p_entry ORDER BY g.last_entry LIMIT 1),
        (SELECT g.last_entry FROM queen.dedup_pages g
          WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry < p_entry ORDER BY g.last_entry DESC LIMIT 1))
$$;


--
-- Name: provision(uuid, text[], text[], bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.provision(uuid, text[], text[], bigint, bigint) RETURNS TABLE(refused text, refused_queue text, used bigint, queues_created bigint, partitions_created bigint)
    LANGUAGE plpgsql
    AS $$ BEGIN PERFORM queen.refuse_old_broker(); END $$;


--
-- Name: provision(uuid, text[], text[], bigint, bigint, integer, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.provision(uuid, text[], text[], bigint, bigint, integer, boolean) RETURNS TABLE(refused text, refused_queue text, used bigint, queues_created bigint, partitions_created bigint)
    LANGUAGE plpgsql
    AS $$ BEGIN PERFORM queen.refuse_old_broker(); END $$;


--
-- Name: provision(uuid, text[], text[], bigint, bigint, integer, boolean, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.provision(p_tenant uuid, p_queues text[], p_partitions text[], p_max_queues bigint, p_max_partitions bigint, p_retention_ceiling integer, p_refuse_unbounded boolean, p_completed_retention integer, OUT refused text, OUT refused_queue text, OUT used bigint, OUT queues_created bigint, OUT partitions_created bigint) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_over   record;
    v_in_use bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    IF EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) THEN
        RAISE EXCEPTION SQLSTATE 'QG002' USING MESSAGE = 'the tenant was removed';
    END IF;

    SELECT count(DISTINCT w.queue) INTO queues_created
    FROM unnest(p_queues) AS w (queue)
    WHERE NOT EXISTS (SELECT 1 FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = w.queue);

    IF queues_created > 0 AND p_max_queues IS NOT NULL THEN
        SELECT 'queues', t.queue_count INTO refused, used
        FROM queen.tenants t WHERE t.tenant_id = p_tenant AND t.queue_count + queues_created > p_max_queues;
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;

    IF p_max_partitions IS NOT NULL THEN
        FOR v_over IN
            SELECT w.queue, q.id, q.kafka_partitions, coalesce(q.partition_count, 0) AS existing, count(*) AS added
            FROM (SELECT DISTINCT u.queue, u.name FROM unnest(p_queues, p_partitions) AS u (queue, name) WHERE u.name <> 'Default') w
            LEFT JOIN queen.queues q ON q.tenant_id = p_tenant AND q.name = w.queue
            WHERE NOT EXISTS (SELECT 1 FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name = w.name OFFSET 0)
            GROUP BY w.queue, q.id, q.kafka_partitions, q.partition_count
            HAVING coalesce(q.partition_count, 0) + count(*) > p_max_partitions
            ORDER BY w.queue
        LOOP
            v_in_use := queen.partitions_in_use(v_over.id, v_over.kafka_partitions);
            IF v_in_use + v_over.added > p_max_partitions THEN
                SELECT 'partitions', v_over.queue, v_in_use INTO refused, refused_queue, used;
                RETURN;
            ELSIF v_over.existing + v_over.added > p_max_partitions * queen.partition_factor() THEN
                SELECT 'idle_partitions', v_over.queue, v_over.existing INTO refused, refused_queue, used;
                RETURN;
            END IF;
        END LOOP;
    END IF;

    IF queues_created > 0 AND p_refuse_unbounded AND p_retention_ceiling IS NOT NULL THEN
        SELECT 'retention', min(w.queue) INTO refused, refused_queue
        FROM unnest(p_queues) AS w (queue)
        WHERE NOT EXISTS (SELECT 1 FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = w.queue);
        RETURN;
    END IF;

    IF queues_created > 0 THEN
        INSERT INTO queen.queues (tenant_id, name, namespace, task, lease_time, retention_enabled, retention_seconds, completed_retention_seconds)
        SELECT DISTINCT p_tenant, w.queue,
            CASE WHEN strpos(w.queue, '.') > 0 THEN split_part(w.queue, '.', 1) ELSE '' END,
            CASE WHEN strpos(w.queue, '.') > 0 THEN split_part(w.queue, '.', 2) ELSE '' END,
            60, p_retention_ceiling IS NOT NULL OR p_completed_retention > 0, coalesce(p_retention_ceiling, 0), p_completed_retention
        FROM unnest(p_queues) AS w (queue)
        WHERE NOT EXISTS (SELECT 1 FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = w.queue);
        UPDATE queen.tenants SET queue_count = queue_count + queues_created WHERE tenant_id = p_tenant;
    END IF;

    WITH born AS (
        -- The flag of encryption cannot change meanwhile: it is set under the tenant's lock too.
        INSERT INTO queen.log_partitions (queue_id, queue_uid, name, uid, encrypted, sealed)
        SELECT q.id, q.uid, w.name, queen.partition_uid(q.name), q.encryption_enabled, q.encryption_enabled
        FROM (SELECT DISTINCT u.queue, u.name FROM unnest(p_queues, p_partitions) AS u (queue, name)) w
        JOIN queen.queues q ON q.tenant_id = p_tenant AND q.name = w.queue
        WHERE NOT EXISTS (SELECT 1 FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name = w.name OFFSET 0)
        RETURNING queue_id, name
    ), counted AS (
        UPDATE queen.queues q SET partition_count = q.partition_count + c.born
        FROM (SELECT b.queue_id, count(*) AS born FROM born b WHERE b.name <> 'Default' GROUP BY b.queue_id) c
        WHERE q.id = c.queue_id
    )
    SELECT count(*) INTO partitions_created FROM born;

    IF queues_created > 0 THEN -- brokers cache that a queue is missing, but never that a partition is
        PERFORM queen.bump_config(p_tenant);
    END IF;
END
$$;


--
-- Name: purge_dedup_index(bigint[], integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_dedup_index(p_partitions bigint[], p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r         record;
    v_count   bigint;
    v_removed bigint := 0;
BEGIN
    IF p_partitions IS NULL THEN
        p_partitions := ARRAY(SELECT DISTINCT x.partition_id FROM queen.dedup_runs x);
    END IF;
    FOR r IN
        SELECT x.partition_id, x.base_offset, x.end_offset FROM unnest(p_partitions) AS i (id)
         CROSS JOIN LATERAL (SELECT * FROM queen.dedup_runs x WHERE x.partition_id = i.id OFFSET 0) x
         WHERE x.state = 'obsolete' OR NOT EXISTS (SELECT FROM queen.partition_row(i.id) p WHERE p.txns_start <= x.end_offset)
         LIMIT 100
    LOOP
        CONTINUE WHEN NOT queen.lock_dedup_index(r.partition_id);
        DELETE FROM queen.dedup_pages g WHERE g.ctid = ANY (ARRAY(
            SELECT y.ctid FROM queen.dedup_pages y WHERE y.partition_id = r.partition_id AND y.run_end = r.end_offset AND y.run_base = r.base_offset
             LIMIT p_limit - v_removed));
        GET DIAGNOSTICS v_count = ROW_COUNT;
        v_removed := v_removed + v_count;
        IF v_removed >= p_limit THEN -- it may have more pages
            UPDATE queen.dedup_runs x SET state = 'obsolete'
             WHERE x.partition_id = r.partition_id AND x.end_offset = r.end_offset AND x.base_offset = r.base_offset AND x.state <> 'obsolete';
            EXIT;
        END IF;
        DELETE FROM queen.dedup_runs x WHERE x.partition_id = r.partition_id AND x.end_offset = r.end_offset AND x.base_offset = r.base_offset;
        v_removed := v_removed + 1;
    END LOOP;
    RETURN v_removed;
END $$;


--
-- Name: purge_delays(interval, interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_delays(p_history interval, p_traces interval) RETURNS TABLE(name text, seconds bigint)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT t.name, coalesce(max(extract(epoch FROM now() - t.keep - greatest(t.oldest, 'epoch'))) FILTER (WHERE t.oldest < now() - t.keep), 0)::bigint
      FROM (VALUES
                ('queue_metrics', p_history, (SELECT min(bucket) FROM queen.queue_metrics)),
                ('broker_metrics', p_history, (SELECT min(bucket) FROM queen.broker_metrics)),
                ('backlog_history', p_history, (SELECT min(bucket) FROM queen.backlog_history)),
                ('retention_history', p_history, (SELECT min(at) FROM queen.retention_history WHERE partition_id IS NULL)),
                ('retention_history', '25 hours', (SELECT min(at) FROM queen.retention_history WHERE partition_id IS NOT NULL)),
                ('message_traces', p_traces, (SELECT min(created_at) FROM queen.message_traces)),
                ('log_writes', queen.writes_keep(), (SELECT min(written_at) FROM queen.log_writes)),
                ('log_txns', '0', NULL), -- listed even if no queue is due
                ('log_segments', '0', (SELECT min(dropped_at) FROM queen.dropped_partitions))
            UNION ALL
            SELECT 'log_segments', r.firm, (SELECT min(p.oldest_live_at) FROM queen.log_partitions p WHERE p.queue_id = d.queue_id AND p.oldest_live_at >= d.oldest)
              FROM queen.due_queues('retention', now(), p_firm => true) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
            UNION ALL
            SELECT 'log_txns', r.keep_txn, (SELECT min(p.oldest_txn_at) FROM queen.log_partitions p WHERE p.queue_id = d.queue_id AND p.oldest_txn_at >= d.oldest)
              FROM queen.due_queues('sidecar', now()) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r) t (name, keep, oldest)
     GROUP BY t.name;
END $$;


--
-- Name: purge_history(timestamp with time zone, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_history(p_before timestamp with time zone, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_removed bigint := 0;
    v_count   bigint;
BEGIN
    DELETE FROM queen.queue_metrics m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.queue_metrics x WHERE x.bucket < p_before ORDER BY x.bucket LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS v_count = ROW_COUNT;
    v_removed := v_removed + v_count;
    DELETE FROM queen.broker_metrics m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.broker_metrics x WHERE x.bucket < p_before ORDER BY x.bucket LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS v_count = ROW_COUNT;
    v_removed := v_removed + v_count;
    DELETE FROM queen.backlog_history h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.backlog_history x WHERE x.bucket < p_before ORDER BY x.bucket LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS v_count = ROW_COUNT;
    v_removed := v_removed + v_count;
    DELETE FROM queen.brokers b WHERE b.seen_at < p_before;
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_removed + v_count;
END
$$;


--
-- Name: purge_kafka_groups(uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_kafka_groups(p_tenant uuid, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    g       record;
    v_count bigint := 0;
BEGIN
    FOR g IN
        SELECT k.tenant_id, k.name FROM queen.kafka_groups k
         WHERE k.tenant_id BETWEEN coalesce(p_tenant, '00000000-0000-0000-0000-000000000000') AND coalesce(p_tenant, 'ffffffff-ffff-ffff-ffff-ffffffffffff')
           AND NOT EXISTS (SELECT FROM queen.kafka_members m WHERE m.tenant_id = k.tenant_id AND m.group_name = k.name AND m.expires_at > now())
         LIMIT p_limit FOR UPDATE SKIP LOCKED
    LOOP
        -- A new snapshot: a member may have joined just before the lock was taken.
        CONTINUE WHEN EXISTS (SELECT FROM queen.kafka_members m WHERE m.tenant_id = g.tenant_id AND m.group_name = g.name AND m.expires_at > now());
        PERFORM queen.delete_kafka_groups(g.tenant_id, ARRAY[g.name]);
        v_count := v_count + 1;
    END LOOP;
    RETURN v_count;
END $$;


--
-- Name: purge_kafka_producers(integer, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_kafka_producers(p_keep integer, p_limit integer) RETURNS bigint
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
    WITH RECURSIVE tenant (id) AS (
        (SELECT k.tenant_id FROM queen.kafka_producers k ORDER BY 1 LIMIT 1)
        UNION ALL
        SELECT (SELECT k.tenant_id FROM queen.kafka_producers k WHERE k.tenant_id > t.id ORDER BY 1 LIMIT 1) FROM tenant t WHERE t.id IS NOT NULL
    ), due (version) AS (
        SELECT expired.ctid FROM tenant t CROSS JOIN LATERAL (
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.tenant_id = t.id AND k.written_at < now() - interval '1 day' LIMIT p_limit) expired
        UNION ALL
        SELECT excess.ctid FROM tenant t CROSS JOIN LATERAL (
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.tenant_id = t.id ORDER BY k.written_at DESC OFFSET p_keep LIMIT p_limit) excess
        LIMIT p_limit
    ), deleted AS (
        DELETE FROM queen.kafka_producers WHERE ctid = ANY (ARRAY(
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.ctid = ANY (ARRAY(SELECT d.version FROM due d)) FOR UPDATE SKIP LOCKED))
        RETURNING 1
    )
    SELECT count(*) FROM deleted
$$;


--
-- Name: purge_traces(timestamp with time zone, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_traces(p_before timestamp with time zone, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN queen.delete_traces(ARRAY(
        SELECT t.id FROM queen.message_traces t WHERE t.created_at < p_before AND t.tenant_id <> ALL ((SELECT queen.fenced_tenants())::uuid[])
         ORDER BY t.created_at LIMIT p_limit FOR UPDATE SKIP LOCKED));
END
$$;


--
-- Name: purge_writes(text, text, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.purge_writes(p_task text, p_holder text, p_fence bigint, p_limit integer) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_before timestamptz := clock_timestamp() - queen.writes_keep();
    v_gone   bigint;
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN NULL;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true);
    DELETE FROM queen.log_writes w WHERE w.ctid = ANY (ARRAY(
        SELECT o.ctid FROM queen.log_writes o WHERE o.written_at < v_before ORDER BY o.written_at LIMIT p_limit));
    GET DIAGNOSTICS v_gone = ROW_COUNT;
    RETURN v_gone;
END $$;


--
-- Name: push_bundle(boolean, bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.push_bundle(boolean, bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[]) RETURNS TABLE(ordinal integer, status smallint, frame integer, at_offset bigint, last_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    AS $$ BEGIN PERFORM queen.refuse_old_broker(); END $$;


--
-- Name: push_bundle(boolean, bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.push_bundle(p_wait boolean, p_partitions bigint[], p_counts integer[], p_raw_bytes bigint[], p_verified bigint[], p_windows bigint[], p_tenants uuid[], p_blobs bytea[], p_hashes bytea[], p_sealed boolean[], p_uids uuid[]) RETURNS TABLE(ordinal integer, status smallint, frame integer, at_offset bigint, last_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_locked integer[]; -- ordinals whose partition is locked
    v_rows   tid[];     -- and those rows
    v_split  integer[]; -- locked ordinals with a split blob
    v_parts  integer[]; -- by ordinal: the number of its entries, else NULL
    v_probe  integer[]; -- ordinals with rows nobody vouches for
    v_match  integer[]; -- those of them with matches
    v_refuse integer[]; -- those that get no full probe, and so cannot be stored
    v_plain  integer[]; -- ordinals that would store plaintext where none may be
    v_dirty  integer[]; -- ordinals with a duplicate, once per duplicate; its frame, original offset and stamp follow
    v_frames integer[];
    v_firsts bigint[];
    v_stamps timestamptz[];
    v_starts timestamptz[]; -- by ordinal: the earliest stamp allowed, if any
    v_now    timestamptz;
    v_i      integer;
BEGIN
    IF p_wait THEN
        PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) AND (p.uid = ANY (p_uids)) IS NOT FALSE
        ORDER BY p.id FOR NO KEY UPDATE;
    END IF;

    SELECT array_agg(i.ordinal), array_agg(l.ctid), array_agg(i.ordinal) FILTER (WHERE l.unvouched AND NOT l.plain),
        array_agg(i.ordinal) FILTER (WHERE l.plain), array_agg(i.ordinal) FILTER (WHERE substring(p_blobs[i.ordinal] FOR 4) = 'QSPL')
    INTO v_locked, v_rows, v_probe, v_plain, v_split
    FROM generate_series(1, cardinality(p_partitions)) AS i (ordinal)
    CROSS JOIN LATERAL (
        SELECT p.ctid, p_windows[i.ordinal] > 0 AND p.last_offset > p_verified[i.ordinal] AS unvouched,
            p.encrypted AND p_sealed[i.ordinal] IS NOT TRUE AS plain
        FROM queen.log_partitions p
        WHERE p.id BETWEEN p_partitions[i.ordinal] AND p_partitions[i.ordinal] AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
          AND coalesce(p.uid = p_uids[i.ordinal], queen.owns_queue(p_tenants[i.ordinal], p.queue_id))
        ORDER BY p.id DESC LIMIT 1
        FOR NO KEY UPDATE OF p SKIP LOCKED
    ) l;
    v_now := clock_timestamp();

    IF cardinality(v_locked) IS DISTINCT FROM cardinality(p_partitions) THEN
        RETURN QUERY
        SELECT i.ordinal::integer, (CASE WHEN p.id IS NULL THEN 3 ELSE 2 END)::smallint, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz
        FROM unnest(p_partitions) WITH ORDINALITY AS i (id, ordinal)
        LEFT JOIN queen.log_partitions p ON p.id = i.id AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
              AND coalesce(p.uid = p_uids[i.ordinal], queen.owns_queue(p_tenants[i.ordinal], p.queue_id))
        WHERE i.ordinal <> ALL (coalesce(v_locked, '{}'));
        IF v_locked IS NULL THEN
            RETURN;
        END IF;
    END IF;

    IF v_probe IS NOT NULL THEN
        SELECT array_agg(s.n) FILTER (WHERE NOT s.refuse), array_agg(s.n) FILTER (WHERE s.refuse), array_agg(s.n) FILTER (WHERE s.kind = 'm')
        INTO v_probe, v_refuse, v_match
        FROM (SELECT i.n, k.kind, k.kind = 'm' OR k.kind = 'r' AND NOT p_wait
                     AND p.last_offset - greatest(p_verified[i.n], p.txns_start - 1) > queen.shared_search_limit(p_counts[i.n]) AS refuse
              FROM unnest(v_probe) AS i (n) CROSS JOIN LATERAL queen.partition_row(p_partitions[i.n]) p
              CROSS JOIN LATERAL (SELECT substring(p_hashes[i.n] FROM 16 * p_counts[i.n] + 1 FOR 1) AS kind) k) s;

        SELECT array_agg(d.ordinal), array_agg(d.frame), array_agg(d.at_offset), array_agg(d.created_at)
        INTO v_dirty, v_frames, v_firsts, v_stamps
        FROM (SELECT * FROM queen.push_probe(p_partitions, p_counts, p_verified, p_windows, p_hashes, v_probe, v_now)
              UNION ALL
              SELECT i.n, m.* FROM unnest(v_match) AS i (n)
              CROSS JOIN LATERAL queen.confirm_matches(p_partitions[i.n], p_counts[i.n], p_windows[i.n], p_hashes[i.n], v_now) m) d;

        IF v_dirty IS NOT NULL THEN
            RETURN QUERY
            SELECT d.ordinal, 1::smallint, d.frame, d.at_offset, p.last_offset, d.created_at
            FROM unnest(v_dirty, v_frames, v_firsts, v_stamps) AS d (ordinal, frame, at_offset, created_at)
            JOIN queen.log_partitions p ON p.id = p_partitions[d.ordinal]
            ORDER BY d.ordinal, d.frame;
        END IF;

        IF v_refuse IS NOT NULL THEN
            RETURN QUERY
            SELECT i.n, 6::smallint, NULL::integer, NULL::bigint, p.last_offset, NULL::timestamptz
            FROM unnest(v_refuse) AS i (n) CROSS JOIN LATERAL queen.partition_row(p_partitions[i.n]) p
            WHERE i.n <> ALL (coalesce(v_dirty, '{}'));
            v_dirty := v_dirty || v_refuse;
        END IF;
    END IF;

    IF v_plain IS NOT NULL THEN
        RETURN QUERY
        SELECT i.ordinal, 4::smallint, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz FROM unnest(v_plain) AS i (ordinal);
        v_dirty := v_dirty || v_plain;
    END IF;

    -- A "new" group that still lacks cursors starts by time (queen.start_offset). It would skip a push with an earlier stamp,
    -- after the clock has jumped back. Index: group_registrations_unseeded, which is nearly always empty.
    IF EXISTS (SELECT FROM queen.group_registrations r WHERE r.seeded_to IS NOT NULL) THEN
        v_starts := ARRAY(
            SELECT (SELECT (SELECT max(r.seed_from) FROM queen.group_registrations r
                             WHERE r.tenant_id = q.tenant_id AND r.queue = q.name AND r.seeded_to IS NOT NULL AND r.mode = 'new'
                               AND r.seed_from < v_now + interval '1 day') -- an import accepts no later stamp
                      FROM queen.partition_row(i.id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q)
              FROM unnest(p_partitions) WITH ORDINALITY AS i (id, ordinal) ORDER BY i.ordinal);
    END IF;

    IF v_split IS NOT NULL THEN
        FOREACH v_i IN ARRAY v_split LOOP
            v_parts[v_i] := queen.int4_at(p_blobs[v_i], 4);
        END LOOP;
    END IF;

    RETURN QUERY
    WITH stored AS (
        UPDATE queen.log_partitions p
        SET last_offset     = p.last_offset + i.count,
            last_created_at = greatest(v_now, p.last_created_at, v_starts[i.ordinal]),
            last_write_at   = CASE WHEN p.last_write_at > v_now - interval '1 second' THEN p.last_write_at ELSE v_now END,
            oldest_live_at  = coalesce(p.oldest_live_at, greatest(v_now, p.last_created_at, v_starts[i.ordinal])),
            oldest_txn_at   = coalesce(p.oldest_txn_at, greatest(v_now, p.last_created_at, v_starts[i.ordinal])),
            retained_bytes  = p.retained_bytes + i.raw_bytes,
            queue_uid       = coalesce(p.queue_uid, queen.queue_uid(p.queue_id)),
            segments        = p.segments + coalesce(v_parts[i.ordinal], 1),
            sealed          = p.sealed OR i.sealed IS TRUE
        FROM (SELECT l.*, p_counts[l.ordinal] AS count, p_raw_bytes[l.ordinal] AS raw_bytes, p_sealed[l.ordinal] AS sealed
              FROM (SELECT unnest(v_locked) AS ordinal, unnest(v_rows) AS version) l) i
        WHERE p.ctid = i.version AND (v_dirty IS NULL OR i.ordinal <> ALL (v_dirty))
        RETURNING i.ordinal, p.id, p.last_offset - i.count + 1 AS base_offset, p.last_offset, p.last_created_at,
            p.last_write_at, i.raw_bytes, i.count
    ), written AS (
        INSERT INTO queen.log_writes (written_at, partitions)
        SELECT v_now, array_agg(s.id) FROM stored s WHERE s.last_write_at = v_now HAVING count(*) > 0
    ), segment AS (
        INSERT INTO queen.log_segments (partition_id, base_offset, end_offset, created_at, raw_bytes, blob)
        SELECT s.id, s.base_offset, s.last_offset, s.last_created_at, s.raw_bytes, p_blobs[s.ordinal] FROM stored s
        WHERE v_parts[s.ordinal] IS NULL
    ), sidecar AS (
        INSERT INTO queen.log_txns (partition_id, base_offset, end_offset, created_at, hashes, id_ranges)
        SELECT s.id, s.base_offset, s.last_offset, s.last_created_at, substring(p_hashes[s.ordinal] FOR 16 * s.count),
            queen.id_ranges_of(p_hashes[s.ordinal], s.count)
        FROM stored s WHERE v_parts[s.ordinal] IS NULL
    ), ledger AS (
        INSERT INTO queen.retained_ledger (tenant_id, bytes)
        SELECT p_tenants[s.ordinal], sum(s.raw_bytes) FROM stored s GROUP BY 1
    )
    SELECT s.ordinal, 0::smallint, NULL::integer, s.base_offset, s.last_offset, s.last_created_at FROM stored s;

    IF v_split IS NOT NULL THEN
        FOREACH v_i IN ARRAY v_split LOOP
            CONTINUE WHEN v_i = ANY (v_dirty);
            PERFORM queen.insert_split(p_partitions[v_i], p_counts[v_i], p_raw_bytes[v_i], p_blobs[v_i], p_hashes[v_i]);
        END LOOP;
    END IF;
END
$$;


--
-- Name: push_delayed(uuid, bigint, text, text[], text[], bigint[], bigint[], text[], uuid[], bytea[], integer[], boolean[], timestamp with time zone[], bytea[], bigint[], bigint[], text[], integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.push_delayed(p_tenant uuid, p_max bigint, p_producer text, p_queues text[], p_keys text[], p_partitions bigint[], p_delays bigint[], p_txns text[], p_ids uuid[], p_payloads bytea[], p_raw_bytes integer[], p_sealed boolean[], p_times timestamp with time zone[], p_hashes bytea[], p_verified bigint[], p_windows bigint[], p_until text[], p_replace integer[], OUT refused text, OUT pending bigint, OUT applied_at timestamp with time zone, OUT old_txns text[], OUT duplicates bigint[], OUT pending_ids uuid[], OUT pending_times timestamp with time zone[], OUT of_cancelled boolean, OUT lagging text, OUT overdue text) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    i          bigint;
    v_ordinals bigint[];
    v_offsets  bigint[];
BEGIN
    PERFORM queen.lock_timers(p_tenant);
    FOREACH i IN ARRAY coalesce(p_replace, '{}') LOOP -- the lock keeps the timer from firing before it is overwritten
        PERFORM FROM queen.timers x WHERE x.tenant_id = p_tenant AND x.queue = p_queues[i] AND x.timer_key = p_keys[i] FOR UPDATE;
        IF FOUND THEN
            p_hashes[i] := NULL;
        END IF;
    END LOOP;
    SELECT coalesce(array_agg(o.n), '{}'), array_agg(t.message_id), array_agg(t.deliver_at) INTO duplicates, pending_ids, pending_times
      FROM unnest(p_queues, p_keys, p_hashes) WITH ORDINALITY AS o (queue, key, hash, n)
     CROSS JOIN LATERAL (
           SELECT x.message_id, x.deliver_at FROM queen.timers x
            WHERE x.tenant_id = p_tenant AND x.queue = o.queue AND x.timer_key = o.key LIMIT 1) t
     WHERE o.hash IS NOT NULL;
    FOREACH i IN ARRAY duplicates LOOP
        p_hashes[i] := NULL;
    END LOOP;
    SELECT array_agg(h.ordinal), array_agg(h.at_offset), bool_or(h.cancelled) IS TRUE INTO v_ordinals, v_offsets, of_cancelled
      FROM queen.log_holders(p_partitions, p_hashes, p_until, p_verified, p_windows) h;
    duplicates := duplicates || v_ordinals;
    IF '' <> ANY (p_until) THEN
        SELECT * INTO lagging, overdue FROM queen.id_warnings(p_partitions, p_hashes, p_until, p_windows, v_ordinals, v_offsets);
    END IF;
    FOREACH i IN ARRAY duplicates LOOP -- becomes the cancel of a key that no timer has
        p_partitions[i] := 0; p_keys[i] := ''; p_raw_bytes[i] := 0;
    END LOOP;
    SELECT * INTO refused, pending, applied_at, old_txns FROM queen.apply_timers(
        p_tenant, p_max, p_producer, p_queues, p_keys, p_partitions, p_delays, p_txns, p_ids, p_payloads, p_raw_bytes, p_sealed, p_times);
    IF refused = '' AND '' <> ANY (p_until) THEN
        UPDATE queen.timers t SET holds_id = true WHERE t.ctid = ANY (ARRAY(
            SELECT x.ctid FROM unnest(p_queues, p_keys, p_until) AS o (queue, key, until) CROSS JOIN LATERAL (
                SELECT x.ctid, x.holds_id FROM queen.timers x
                 WHERE x.tenant_id = p_tenant AND x.queue = o.queue AND x.timer_key = o.key LIMIT 1) x
             WHERE o.until <> '' AND NOT x.holds_id));
    END IF;
    IF refused = '' AND pending = 0 THEN -- the original may be an ordinary push, and then queen.confirm_timers may have found no row
        INSERT INTO queen.timer_counts VALUES (p_tenant, false, 0) ON CONFLICT DO NOTHING;
    END IF;
END $$;


--
-- Name: push_kafka_bundle(boolean, bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[], uuid[], integer[], bigint[], integer[], integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.push_kafka_bundle(p_wait boolean, p_partitions bigint[], p_counts integer[], p_raw_bytes bigint[], p_verified bigint[], p_windows bigint[], p_tenants uuid[], p_blobs bytea[], p_hashes bytea[], p_sealed boolean[], p_uids uuid[], k_ordinals integer[], k_producers bigint[], k_epochs integer[], k_next integer[]) RETURNS TABLE(ordinal integer, status smallint, frame integer, at_offset bigint, last_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_offered bigint[] := p_partitions; -- 0 for a segment that has its result, so that push_bundle leaves it out
BEGIN
    IF p_wait THEN
        PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) AND (p.uid = ANY (p_uids)) IS NOT FALSE
        ORDER BY p.id FOR NO KEY UPDATE;
    END IF;

    -- A row that is busy now must be left out, because push_bundle could still get it and would store its batches unchecked.
    FOR ordinal, status IN
        SELECT i.ordinal, CASE WHEN own.id IS NULL THEN 3 ELSE 2 END
        FROM (SELECT DISTINCT unnest(k_ordinals)) AS i (ordinal)
        LEFT JOIN LATERAL (
            SELECT p.id FROM queen.log_partitions p
            WHERE p.id BETWEEN p_partitions[i.ordinal] AND p_partitions[i.ordinal] AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
              AND coalesce(p.uid = p_uids[i.ordinal], queen.owns_queue(p_tenants[i.ordinal], p.queue_id))
            ORDER BY p.id DESC LIMIT 1) own ON true
        WHERE (SELECT p.id FROM queen.log_partitions p WHERE p.id BETWEEN own.id AND own.id
               ORDER BY p.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) IS NULL
    LOOP
        v_offered[ordinal] := 0;
        RETURN NEXT;
    END LOOP;

    -- A new snapshot, which sees what the previous holders of the locks have committed.
    FOR ordinal, status, at_offset IN
        SELECT b.ordinal, 5, b.producer FROM unnest(k_ordinals, k_producers, k_epochs) AS b (ordinal, producer, epoch)
        WHERE b.epoch < (SELECT k.epoch FROM queen.kafka_producers k WHERE k.partition_id = v_offered[b.ordinal] AND k.producer_id = b.producer)
    LOOP
        v_offered[ordinal] := 0;
        RETURN NEXT;
    END LOOP;

    RETURN QUERY
    WITH pushed AS MATERIALIZED (
        SELECT * FROM queen.push_bundle(p_wait, v_offered, p_counts, p_raw_bytes, p_verified, p_windows, p_tenants, p_blobs, p_hashes, p_sealed, p_uids)
    ), advanced AS (
        INSERT INTO queen.kafka_producers AS k (partition_id, producer_id, tenant_id, written_at, next_sequence, epoch)
        SELECT p_partitions[b.ordinal], b.producer, p_tenants[b.ordinal], now(), b.next, b.epoch
        FROM unnest(k_ordinals, k_producers, k_epochs, k_next) AS b (ordinal, producer, epoch, next)
        WHERE b.ordinal = ANY (ARRAY(SELECT s.ordinal FROM pushed s WHERE s.status = 0))
        ON CONFLICT (partition_id, producer_id) DO UPDATE
        SET epoch         = excluded.epoch,
            next_sequence = CASE WHEN k.epoch = excluded.epoch AND queen.sequence_after(k.next_sequence, excluded.next_sequence)
                                 THEN k.next_sequence ELSE excluded.next_sequence END,
            written_at    = CASE WHEN k.written_at > now() - interval '1 minute' THEN k.written_at ELSE now() END
    )
    SELECT * FROM pushed s WHERE v_offered[s.ordinal] = p_partitions[s.ordinal];
END
$$;


--
-- Name: push_probe(bigint[], integer[], bigint[], bigint[], bytea[], integer[], timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.push_probe(p_partitions bigint[], p_counts integer[], p_verified bigint[], p_windows bigint[], p_hashes bytea[], p_ordinals integer[], p_now timestamp with time zone) RETURNS TABLE(ordinal integer, frame integer, at_offset bigint, created_at timestamp with time zone)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_mergejoin TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_from  bigint := 0; -- a step reads the rows that start after v_from and up to v_to, counted from each segment's bound
    v_to    bigint := 1024;
    v_left  integer[] := p_counts; -- frames not found, by ordinal
    v_found bigint[] := '{}';      -- ordinal << 32 | frame
BEGIN
    WHILE p_ordinals IS NOT NULL LOOP
        FOR ordinal, frame, at_offset, created_at IN
            WITH segment AS (
                SELECT i.ordinal::integer AS ordinal, i.id, i.count, p_hashes[i.ordinal] AS hashes,
                    greatest(i.verified, p.txns_start - 1) AS above,
                    greatest(p_now, p.last_created_at) - i.time_window * interval '1 microsecond' AS since
                FROM unnest(p_partitions, p_counts, p_verified, p_windows) WITH ORDINALITY AS i (id, count, verified, time_window, ordinal)
                JOIN queen.log_partitions p ON p.id = i.id
                WHERE i.ordinal = ANY (p_ordinals)
            ), offered AS MATERIALIZED (
                SELECT s.ordinal, f.frame, substring(s.hashes FROM 16 * f.frame + 1 FOR 16) AS hash
                FROM segment s CROSS JOIN generate_series(0, s.count - 1) AS f (frame)
                WHERE (s.ordinal::bigint << 32 | f.frame) NOT IN (SELECT unnest(v_found))
            )
            SELECT DISTINCT ON (o.ordinal, o.frame) o.ordinal, o.frame, n.at_offset, n.created_at
            FROM (
                SELECT s.ordinal, r.base_offset + k.frame AS at_offset, r.created_at,
                    substring(r.hashes FROM 16 * k.frame + 1 FOR 16) AS hash
                FROM segment s
                CROSS JOIN LATERAL (
                    SELECT t.base_offset, t.end_offset, t.created_at,
                        t.hashes || ''::bytea AS hashes -- fetches a large value once, not once per slice
                    FROM queen.log_txns t
                    WHERE t.partition_id = s.id AND t.end_offset > s.above AND t.created_at >= s.since AND t.base_offset <= s.above + v_to
                      -- From the row that covers the bound, else the first: ranges are disjoint and ascend.
                      AND t.base_offset >= CASE WHEN v_from > 0 THEN s.above + v_from + 1 ELSE coalesce((
                          SELECT c.base_offset FROM queen.log_txns c
                          WHERE c.partition_id = s.id AND c.base_offset <= s.above ORDER BY c.base_offset DESC LIMIT 1), 0) END
                    OFFSET 0
                ) r
                CROSS JOIN LATERAL generate_series(0, (r.end_offset - r.base_offset)::integer) AS k (frame)
                OFFSET 0
            ) n
            JOIN offered o ON o.ordinal = n.ordinal AND o.hash = n.hash
            ORDER BY o.ordinal, o.frame, n.at_offset
        LOOP
            v_left[ordinal] := v_left[ordinal] - 1;
            v_found := v_found || (ordinal::bigint << 32 | frame);
            RETURN NEXT;
        END LOOP;
        SELECT array_agg(i.n) INTO p_ordinals FROM unnest(p_ordinals) AS i (n) CROSS JOIN LATERAL queen.partition_row(p_partitions[i.n]) p
        WHERE v_left[i.n] > 0 AND p.last_offset > greatest(p_verified[i.n], p.txns_start - 1) + v_to;
        v_from := v_to;
        v_to := 2 * v_to;
    END LOOP;
END
$$;


--
-- Name: pushed_at(queen.log_partitions, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.pushed_at(p queen.log_partitions, p_offset bigint) RETURNS TABLE(at timestamp with time zone)
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN p_offset > p.last_offset THEN NULL WHEN p_offset <= p.log_start THEN p.oldest_live_at ELSE (
        SELECT g.created_at FROM queen.log_segments g WHERE g.partition_id = p.id AND g.base_offset <= p_offset ORDER BY g.base_offset DESC LIMIT 1) END
$$;


--
-- Name: queue_readers(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.queue_readers(p_queue bigint) RETURNS queen.reader[]
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    q queen.queues;
BEGIN
    SELECT * INTO q FROM queen.queue_row(p_queue);
    RETURN ARRAY(
        WITH registered AS MATERIALIZED (
            SELECT r.consumer_group, r.mode, r.seed_from, r.last_partition, NULL::integer FROM queen.group_registrations r
             WHERE r.tenant_id = q.tenant_id AND r.queue = q.name
        ), others AS (
            SELECT s.consumer_group, s.mode, s.seed_from, s.last_partition, NULL::integer FROM queen.scope_registrations s
             WHERE q.namespace || q.task <> '' AND s.tenant_id = q.tenant_id AND s.namespace IN ('', q.namespace) AND s.task IN ('', q.task)
               AND (s.consumer_group <> '__QUEUE_MODE__' OR q.default_deleted_at IS NULL)
            UNION ALL -- some Kafka clients commit only in the partitions from which they have received something
            SELECT u.consumer_group, NULL, NULL, NULL, q.kafka_partitions FROM queen.unregistered_groups u
             WHERE q.kafka_partitions IS NOT NULL AND u.queue_id = q.id
            UNION ALL
            SELECT s.consumer_group, NULL, NULL, NULL, coalesce(q.kafka_partitions, 1) FROM queen.kafka_subscriptions s
             WHERE s.tenant_id = q.tenant_id AND s.queue = q.name AND (s.expires_at IS NULL OR s.expires_at > now())
            UNION ALL -- older brokers record only the time of an empty poll, and the default group can be paused before any
            SELECT '__QUEUE_MODE__', NULL, NULL, NULL, NULL
             WHERE q.default_poll_at > coalesce(q.default_deleted_at, '-infinity')
                OR EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = q.id AND z.consumer_group = '__QUEUE_MODE__')
        )
        SELECT ROW(r.*)::queen.reader FROM registered r
        UNION ALL
        SELECT ROW(o.*)::queen.reader FROM others o WHERE o.consumer_group NOT IN (SELECT r.consumer_group FROM registered r));
END $$;


--
-- Name: queues; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.queues (
    id bigint NOT NULL,
    uid uuid DEFAULT gen_random_uuid() NOT NULL,
    tenant_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    namespace text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    task text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    lease_time integer DEFAULT 300 NOT NULL,
    retry_limit integer DEFAULT 3 NOT NULL,
    retry_delay integer DEFAULT 1000 NOT NULL,
    priority integer DEFAULT 0 NOT NULL,
    max_size integer DEFAULT 0 NOT NULL,
    ttl integer DEFAULT 3600 NOT NULL,
    dead_letter_queue boolean DEFAULT true NOT NULL,
    dlq_after_max_retries boolean DEFAULT true NOT NULL,
    delayed_processing integer DEFAULT 0 NOT NULL,
    window_buffer integer DEFAULT 0 NOT NULL,
    retention_enabled boolean DEFAULT false NOT NULL,
    retention_seconds integer DEFAULT 0 NOT NULL,
    completed_retention_seconds integer DEFAULT 0 NOT NULL,
    max_wait_time_seconds integer DEFAULT 0 NOT NULL,
    min_pop_wait_time integer DEFAULT 0 NOT NULL,
    encryption_enabled boolean DEFAULT false NOT NULL,
    dedup_window_seconds integer DEFAULT 3600 NOT NULL,
    retention_sink_hold text DEFAULT ''::text NOT NULL,
    retention_sink_hold_max_seconds integer DEFAULT 604800 NOT NULL,
    partition_count bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    retry_backoff_ms integer DEFAULT 0 NOT NULL,
    retry_backoff_max_ms integer DEFAULT 0 NOT NULL,
    max_deliveries integer DEFAULT 0 NOT NULL,
    default_poll_at timestamp with time zone,
    default_ack_at timestamp with time zone,
    kafka_partitions integer,
    unordered boolean DEFAULT false NOT NULL,
    max_batch integer DEFAULT 0 NOT NULL,
    max_leases integer DEFAULT 0 NOT NULL,
    default_deleted_at timestamp with time zone,
    rate_limit text DEFAULT ''::text NOT NULL,
    cleanup_policy text,
    CONSTRAINT queues_cleanup_policy_check CHECK ((cleanup_policy = ANY (ARRAY['compact'::text, 'compact,delete'::text]))),
    CONSTRAINT queues_compact_keeps_all CHECK (((cleanup_policy <> 'compact'::text) OR ((max_wait_time_seconds = 0) AND (NOT (retention_enabled AND (GREATEST(retention_seconds, completed_retention_seconds) > 0)))))),
    CONSTRAINT queues_rate_limit_check CHECK ((rate_limit ~ '^([1-9][0-9]{0,5}/(([1-9][0-9]{0,4})?[smhd]|([1-9][0-9]{0,7})?ms))?$'::text))
)
WITH (fillfactor='10');


--
-- Name: queue_row(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.queue_row(p_id bigint) RETURNS SETOF queen.queues
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.queues q WHERE q.id BETWEEN p_id AND p_id ORDER BY q.id DESC LIMIT 1
$$;


--
-- Name: retention_rules; Type: VIEW; Schema: queen; Owner: -
--

CREATE VIEW queen.retention_rules AS
 SELECT r.queue_id,
    r.tenant_id,
    r.queue,
    r.sink,
    r.sink_max,
    r.keep_all,
    r.keep_done,
    r.keep_wait,
    r.keep_txn,
    r.retained,
    LEAST(r.keep_wait,
        CASE
            WHEN ((r.sink = ''::text) OR (r.keep_all >= r.sink_max)) THEN r.keep_all
            WHEN (r.keep_all < r.sink_max) THEN r.sink_max
            ELSE NULL::interval
        END) AS firm,
    LEAST(r.keep_done,
        CASE
            WHEN (r.sink <> ''::text) THEN r.keep_all
            ELSE NULL::interval
        END) AS soft
   FROM ( SELECT q.id AS queue_id,
            q.tenant_id,
            q.name AS queue,
            q.retention_sink_hold AS sink,
            ((q.retention_sink_hold_max_seconds)::double precision * '00:00:01'::interval) AS sink_max,
                CASE
                    WHEN (q.retention_enabled AND (q.retention_seconds > 0)) THEN ((q.retention_seconds)::double precision * '00:00:01'::interval)
                    ELSE NULL::interval
                END AS keep_all,
                CASE
                    WHEN (q.retention_enabled AND (q.completed_retention_seconds > 0)) THEN ((q.completed_retention_seconds)::double precision * '00:00:01'::interval)
                    ELSE NULL::interval
                END AS keep_done,
                CASE
                    WHEN (q.max_wait_time_seconds > 0) THEN ((q.max_wait_time_seconds)::double precision * '00:00:01'::interval)
                    ELSE NULL::interval
                END AS keep_wait,
            ((GREATEST(q.dedup_window_seconds, q.completed_retention_seconds, 900))::double precision * '00:00:01'::interval) AS keep_txn,
            (q.retention_enabled OR (q.max_wait_time_seconds > 0)) AS retained
           FROM queen.queues q) r;


--
-- Name: queue_rules(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.queue_rules(p_id bigint) RETURNS SETOF queen.retention_rules
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.retention_rules r WHERE r.queue_id BETWEEN p_id AND p_id ORDER BY r.queue_id DESC LIMIT 1
$$;


--
-- Name: queue_uid(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.queue_uid(p_queue bigint) RETURNS uuid
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN (SELECT q.uid FROM queen.queue_row(p_queue) q);
END $$;


--
-- Name: queues_with_timers(integer[], bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.queues_with_timers(p_shards integer[], p_tenants bigint, p_until timestamp with time zone) RETURNS TABLE(tenant_id uuid, queue text)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_fenced uuid[];
BEGIN
    IF cardinality(p_shards) = 0 THEN
        RETURN;
    END IF;
    v_fenced := queen.fenced_tenants();
    RETURN QUERY
    WITH RECURSIVE head (tenant_id, queue, deliver_at) AS (
        (SELECT c.tenant_id, '' COLLATE "C", NULL::timestamptz FROM queen.timer_counts c
          WHERE abs(uuid_hash(c.tenant_id) % queen.timer_shards()) = ANY (p_shards) AND c.tenant_id <> ALL (v_fenced)
          GROUP BY c.tenant_id HAVING sum(c.timers) > 0 ORDER BY random() LIMIT p_tenants)
        UNION ALL
        SELECT h.tenant_id, t.queue, t.deliver_at FROM head h CROSS JOIN LATERAL (
            SELECT x.queue, x.deliver_at FROM queen.timers x WHERE x.raw_bytes >= 0 AND x.tenant_id = h.tenant_id AND x.queue > h.queue
             ORDER BY x.queue, x.deliver_at, x.updated_at LIMIT 1) t)
    SELECT h.tenant_id, h.queue FROM head h WHERE h.deliver_at <= p_until;
END
$$;


--
-- Name: rate_window(text, bigint[], timestamp with time zone, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.rate_window(p_limit text, p_recent bigint[], p_now timestamp with time zone, p_delivered bigint, OUT recent bigint[], OUT allowed bigint, OUT renews timestamp with time zone) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_length interval := regexp_replace(split_part(p_limit, '/', 2), '^(?=\D)', '1');
    v_period bigint := extract(epoch FROM v_length) * 1000000;
    v_now    bigint := extract(epoch FROM p_now) * 1000000;
    v_at     bigint;
BEGIN
    allowed := split_part(p_limit, '/', 1);
    IF p_delivered > 0 THEN
        p_recent := p_recent || ARRAY[v_now, p_delivered];
    END IF;
    FOR i IN REVERSE coalesce(cardinality(p_recent), 0)..2 BY 2 LOOP
        v_at := least(p_recent[i - 1], v_now); -- the clock may have gone back, or the cursor may come from another cell
        EXIT WHEN v_at <= v_now - v_period;
        IF allowed > 0 THEN
            renews := p_now + (v_at + v_period - v_now) * interval '1 microsecond';
        END IF;
        allowed := greatest(allowed - p_recent[i], 0);
        IF v_at / (v_period / 50) = recent[1] / (v_period / 50) THEN
            recent[2] := recent[2] + p_recent[i];
        ELSE
            recent := ARRAY[v_at, p_recent[i]] || recent;
        END IF;
    END LOOP;
END $$;


--
-- Name: reader_cursors(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.reader_cursors(p_partition bigint) RETURNS TABLE(consumer_group text, committed bigint, k queen.log_consumers, low bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT r.*, coalesce(c.k, queen.empty_cursor(p_partition, r.consumer_group)),
           CASE WHEN c.committed IS NULL THEN coalesce(r.committed + 1, 0) ELSE 0 END FROM (SELECT) one
      LEFT JOIN (SELECT r.consumer_group, min(r.committed) AS committed FROM queen.partition_readers(p_partition) r GROUP BY 1) r ON true
      LEFT JOIN LATERAL (
        SELECT k, k.committed FROM queen.log_consumers k
         WHERE k.partition_id = p_partition AND k.consumer_group BETWEEN r.consumer_group AND r.consumer_group
         ORDER BY k.consumer_group DESC LIMIT 1) c ON true
$$;


--
-- Name: reader_starts(queen.reader[], queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.reader_starts(p_readers queen.reader[], p queen.log_partitions) RETURNS TABLE(consumer_group text, committed bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT r.consumer_group, queen.start_offset(r.mode, r.seed_from, r.last_partition, p) FROM unnest(p_readers) r
     WHERE r.kafka_partitions IS NULL OR queen.is_kafka_partition(r.kafka_partitions, p.name)
$$;


--
-- Name: receive_tenant(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.receive_tenant(p_tenant uuid, p_attempt bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_block bigint;
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'gone', 'incoming')).state = 'gone' THEN
        v_block := queen.advance_ids(0, 0); -- its locks serialize the reservations
        UPDATE queen.fences SET step = 0, block = greatest(v_block, (SELECT max(block) + 1 FROM queen.fences)) + 1 WHERE tenant = p_tenant;
        PERFORM queen.set_fence(p_tenant, p_attempt, 'incoming');
    END IF;
END $$;


--
-- Name: reclaim_partitions(text, text, bigint, uuid, bigint[], interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.reclaim_partitions(p_task text, p_holder text, p_fence bigint, p_tenant uuid, p_partitions bigint[], p_idle interval) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_since timestamptz := clock_timestamp() - p_idle;
    v_ids   bigint[];
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN NULL;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    PERFORM queen.lock_timers(p_tenant);
    PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) ORDER BY p.id FOR UPDATE SKIP LOCKED;
    -- A statement of its own: it sees what the last holders of the rows committed.
    SELECT array_agg(l.id) INTO v_ids FROM (
        SELECT p.id FROM queen.log_partitions p
         WHERE p.id = ANY (p_partitions) AND p.oldest_live_at IS NULL AND greatest(p.created_at, p.last_write_at) < v_since
           AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.id = p.queue_id AND queen.is_kafka_partition(q.kafka_partitions, p.name))
           AND NOT EXISTS (SELECT FROM queen.timers t WHERE t.partition_id = p.id)
           AND NOT EXISTS (SELECT FROM queen.log_dlq d WHERE d.partition_id = p.id)
           AND NOT EXISTS (SELECT FROM queen.stream_state s WHERE s.partition_uid = p.uid)
           AND NOT EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p.id
                              AND (greatest(k.created_at, k.lease_acquired_at, k.lease_expires_at) >= v_since
                               OR k.leases > 0 AND (queen.running_spans(k)).leases > 0))
         ORDER BY p.id FOR UPDATE SKIP LOCKED) l;
    IF v_ids IS NULL THEN
        RETURN 0;
    END IF;
    INSERT INTO queen.retention_history (tenant_id, queue, partition_id, kind, messages, raw_bytes, events)
    SELECT p_tenant, q.name, min(p.id), 'partition_deleted', 0, 0, count(*)
      FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.id = ANY (v_ids) AND q.tenant_id = p_tenant GROUP BY q.name;
    RETURN cardinality(queen.delete_partitions(p_tenant, v_ids));
END $$;


--
-- Name: record_default_poll(uuid, text, text, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.record_default_poll(p_tenant uuid, p_queue text, p_namespace text, p_task text, p_limit bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = '__QUEUE_MODE__')
       OR EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) THEN
        RETURN;
    ELSIF p_queue IS NULL THEN
        INSERT INTO queen.scope_registrations (tenant_id, namespace, task, consumer_group, mode, seed_from, conflation)
        SELECT p_tenant, p_namespace, p_task, '__QUEUE_MODE__', 'all', now(), false FROM queen.scope_registrations s
         WHERE s.tenant_id = p_tenant AND s.consumer_group = '__QUEUE_MODE__'
        HAVING count(*) < p_limit AND bool_or(s.namespace = p_namespace AND s.task = p_task) IS NOT TRUE
        ON CONFLICT DO NOTHING;
        PERFORM queen.register_default_group(p_tenant, ARRAY(SELECT s.queue FROM queen.scope_queues(ARRAY[p_tenant], ARRAY[p_namespace], ARRAY[p_task]) s));
    ELSIF EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue)
       OR (SELECT count(*) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = '__QUEUE_MODE__'
              AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = r.queue)) < p_limit THEN
        PERFORM queen.register_default_group(p_tenant, ARRAY[p_queue]);
    END IF;
END $$;


--
-- Name: record_group_use(uuid[], text[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.record_group_use(p_tenant uuid[], p_group text[], p_queue bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    UPDATE queen.unregistered_groups u SET last_poll_at = date_trunc('second', now()) WHERE u.ctid = ANY (ARRAY(
        SELECT stale.ctid FROM (SELECT DISTINCT * FROM unnest(p_tenant, p_group, p_queue)) AS w (tenant, grp, queue)
         CROSS JOIN LATERAL (
                SELECT x.ctid FROM queen.unregistered_groups x
                 WHERE x.tenant_id = w.tenant AND x.consumer_group = w.grp
                   AND x.queue_id BETWEEN coalesce(w.queue, 0) AND coalesce(w.queue, 9223372036854775807)
                   AND x.last_poll_at < now() - interval '5 minutes' FOR NO KEY UPDATE SKIP LOCKED) stale));
END $$;


--
-- Name: kafka_members; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kafka_members (
    tenant_id uuid NOT NULL,
    group_name text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    instance_id text NOT NULL COLLATE pg_catalog."C",
    client_id text NOT NULL,
    client_host text NOT NULL,
    session_ms integer NOT NULL,
    rebalance_ms integer NOT NULL,
    protocols text[],
    metadata bytea[],
    joined_for integer NOT NULL,
    assigned_in integer NOT NULL,
    assignment bytea,
    expires_at timestamp with time zone NOT NULL
)
WITH (fillfactor='50');


--
-- Name: record_kafka_subscriptions(queen.kafka_members); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.record_kafka_subscriptions(m queen.kafka_members) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    max_subscriptions CONSTANT integer := 10000;
BEGIN
    INSERT INTO queen.kafka_subscriptions AS s (tenant_id, queue, consumer_group, generation)
    SELECT DISTINCT m.tenant_id, t.name, m.group_name, m.joined_for
      FROM queen.kafka_groups g, unnest(queen.subscribed_topics(m.metadata[1], max_subscriptions)) AS t (name)
     WHERE g.tenant_id = m.tenant_id AND g.name = m.group_name AND g.protocol_type = 'consumer'
    ON CONFLICT (tenant_id, queue, consumer_group) DO UPDATE SET generation = excluded.generation, expires_at = NULL
     WHERE s.generation < excluded.generation OR s.expires_at IS NOT NULL;
    IF FOUND AND (SELECT count(*) FROM queen.kafka_subscriptions s WHERE s.tenant_id = m.tenant_id) > max_subscriptions THEN
        DELETE FROM queen.kafka_subscriptions d WHERE d.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.kafka_subscriptions x WHERE x.ctid = ANY (ARRAY(
                SELECT s.ctid FROM queen.kafka_subscriptions s
                  LEFT JOIN LATERAL (SELECT q.id FROM queen.queues q WHERE q.tenant_id = s.tenant_id AND q.name = s.queue OFFSET 0) q ON true
                 WHERE s.tenant_id = m.tenant_id
                 ORDER BY (s.expires_at <= now()) IS TRUE, q.id IS NULL,
                          EXISTS (SELECT FROM queen.unregistered_groups u WHERE u.queue_id = q.id AND u.consumer_group = s.consumer_group OFFSET 0),
                          s.expires_at DESC
                OFFSET max_subscriptions))
               FOR UPDATE SKIP LOCKED));
    END IF;
END $$;


--
-- Name: record_replays(uuid, uuid[], bigint, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.record_replays(p_tenant uuid, p_ids uuid[], p_partition bigint, p_offsets bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_last bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('replays ' || p_tenant, 0));
    v_last := coalesce((SELECT r.seq FROM queen.replays r WHERE r.tenant_id = p_tenant ORDER BY r.seq DESC LIMIT 1), 0);
    INSERT INTO queen.replays (tenant_id, seq, partition_id, offset_, copy_partition, copy_offset, dead_letter_id, message_id,
                               created_at, failed_at, retry_count, consumer_group, transaction_id, error)
    SELECT p_tenant, v_last + m.n, d.partition_id, d.offset_, (SELECT p.uid FROM queen.log_partitions p WHERE p.id = p_partition), m.at,
           d.id, d.message_id, d.created_at, d.failed_at, d.retry_count, d.consumer_group,
           CASE WHEN octet_length(d.transaction_id) <= 512 THEN d.transaction_id END, queen.cut_text(d.error, 256)
      FROM unnest(p_ids, p_offsets) WITH ORDINALITY AS m (id, at, n)
     CROSS JOIN LATERAL (SELECT * FROM queen.log_dlq d WHERE d.id = m.id OFFSET 0) d;
    DELETE FROM queen.replays r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.replays x WHERE x.tenant_id = p_tenant AND x.seq <= v_last + cardinality(p_ids) - queen.max_replays()
         ORDER BY x.seq FOR UPDATE SKIP LOCKED));
END $$;


--
-- Name: records_before(uuid, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.records_before(p_partition uuid, p_group text, p_next bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN greatest(0, (
        SELECT p_next - greatest(p.log_start, (
                   SELECT k.committed + 1 FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = p_group))
          FROM queen.log_partitions p WHERE p.uid = p_partition));
END $$;


--
-- Name: recount_import(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.recount_import(p_tenant uuid, OUT retained bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_custom_plan'
    SET jit TO 'off'
    AS $$
DECLARE
    v_shard integer := abs(uuid_hash(p_tenant) % queen.timer_shards());
    v_count bigint;
    v_bytes bigint;
BEGIN
    UPDATE queen.log_partitions p SET
           (segments, retained_bytes, oldest_live_at) = (
               SELECT count(*), queen.clamp_count(coalesce(sum(s.raw_bytes), 0)), min(s.created_at) FILTER (WHERE s.base_offset = p.log_start)
                 FROM queen.log_segments s WHERE s.partition_id = p.id AND s.base_offset >= p.log_start),
           oldest_txn_at = (SELECT x.created_at FROM queen.log_txns x WHERE x.partition_id = p.id AND x.base_offset = p.txns_start),
           encrypted = q.encryption_enabled, sealed = p.sealed OR q.encryption_enabled
      FROM queen.queues q WHERE q.tenant_id = p_tenant AND p.queue_id = q.id;
    UPDATE queen.queues q SET partition_count = (SELECT count(*) FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name <> 'Default')
     WHERE q.tenant_id = p_tenant;

    -- Older releases did not register the default group.
    PERFORM queen.register_default_group(p_tenant, ARRAY(
        SELECT q.name FROM queen.queues q WHERE q.tenant_id = p_tenant AND EXISTS (
            SELECT FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE p.queue_id = q.id AND k.consumer_group = '__QUEUE_MODE__' OFFSET 0)));

    -- The limit on groups does not look at cursors.
    INSERT INTO queen.unregistered_groups (tenant_id, consumer_group, queue_id)
    SELECT p_tenant, c.consumer_group, c.queue_id
      FROM (SELECT DISTINCT k.consumer_group, p.queue_id
              FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE q.tenant_id = p_tenant) c
     WHERE c.consumer_group <> '__QUEUE_MODE__'
       AND NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = c.consumer_group OFFSET 0)
    ON CONFLICT DO NOTHING;
    UPDATE queen.kafka_groups g SET bytes = greatest(g.bytes, (
               SELECT coalesce(sum(coalesce(octet_length(m.assignment), 0) + (SELECT coalesce(sum(octet_length(d)), 0) FROM unnest(m.metadata) d)), 0)
                 FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = g.name))
     WHERE g.tenant_id = p_tenant;

    UPDATE queen.kv k SET size = octet_length(k.namespace) + octet_length(k.key) + octet_length(k.value),
           sweep_at = date_bin('1 minute', k.expires_at, timestamptz 'epoch')
     WHERE k.tenant_id = p_tenant AND (k.size, k.sweep_at) IS DISTINCT FROM
           (octet_length(k.namespace) + octet_length(k.key) + octet_length(k.value), date_bin('1 minute', k.expires_at, timestamptz 'epoch'));
    SELECT count(*), coalesce(sum(k.size), 0) INTO v_count, v_bytes FROM queen.kv k WHERE k.tenant_id = p_tenant;
    IF (SELECT (coalesce(sum(u.keys), 0), coalesce(sum(u.bytes), 0)) <> (v_count, v_bytes) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant) THEN
        UPDATE queen.kv_usage SET keys = 0, bytes = 0 WHERE tenant_id = p_tenant;
        PERFORM queen.kv_account(p_tenant, v_count, v_bytes, NULL, NULL);
    END IF;

    UPDATE queen.timers SET shard = v_shard WHERE tenant_id = p_tenant AND shard <> v_shard;
    SELECT count(*), coalesce(sum(t.raw_bytes + queen.id_bytes(t.txn)), 0) INTO v_count, v_bytes FROM queen.timers t WHERE t.tenant_id = p_tenant;
    IF (SELECT coalesce(sum(c.timers), 0) FROM queen.timer_counts c WHERE c.tenant_id = p_tenant) <> v_count THEN
        DELETE FROM queen.timer_counts WHERE tenant_id = p_tenant;
        PERFORM queen.account_timers(p_tenant, false, v_count, 0);
    END IF;

    retained := queen.clamp_count(v_bytes
        + (SELECT coalesce(sum(p.retained_bytes), 0) FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = p_tenant)
        + (SELECT coalesce(sum(queen.dead_letter_bytes(d.payload, d.transaction_id, d.error, d.queue || d.partition_name || d.consumer_group)), 0)
             FROM queen.log_dlq d WHERE d.tenant_id = p_tenant)
        + (SELECT coalesce(sum(queen.trace_bytes(e.data, e.transaction_id, e.consumer_group, e.event_type, e.names)), 0)
             FROM queen.message_traces e WHERE e.tenant_id = p_tenant)
        + (SELECT coalesce(sum(s.bytes), 0) FROM queen.stream_queries q JOIN queen.stream_state s ON s.query_id = q.id WHERE q.tenant_id = p_tenant));
    INSERT INTO queen.tenants (tenant_id, queue_count, retained_bytes)
    SELECT p_tenant, count(*), retained FROM queen.queues q WHERE q.tenant_id = p_tenant
    ON CONFLICT (tenant_id) DO UPDATE SET queue_count = excluded.queue_count, retained_bytes = excluded.retained_bytes;
END $$;


--
-- Name: refuse_old_broker(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.refuse_old_broker() RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    RAISE EXCEPTION 'this program is too old for the database: install the release that migrated it' USING ERRCODE = 'cannot_connect_now';
END
$$;


--
-- Name: register_default_group(uuid, text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_default_group(p_tenant uuid, p_queues text[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    INSERT INTO queen.group_registrations (tenant_id, queue, consumer_group, mode, seed_from)
    SELECT p_tenant, n.queue, '__QUEUE_MODE__', 'all', now() FROM unnest(p_queues) AS n (queue)
     WHERE NOT EXISTS (SELECT FROM queen.group_registrations r -- ON CONFLICT would wait for a deletion
                        WHERE r.tenant_id = p_tenant AND r.queue = n.queue AND r.consumer_group = '__QUEUE_MODE__' OFFSET 0)
     ORDER BY n.queue COLLATE "C"
    ON CONFLICT DO NOTHING;
END $$;


--
-- Name: register_group(uuid, text, text, text, timestamp with time zone, boolean, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_group(p_tenant uuid, p_group text, p_queue text, p_mode text, p_from timestamp with time zone, p_conflation boolean, p_limit bigint, p_whole bigint, OUT outcome text, OUT conflating boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_queue      bigint;
    v_partitions bigint;
BEGIN
    outcome := 'known';
    SELECT r.conflation INTO conflating FROM queen.group_registrations r
     WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group;
    IF FOUND THEN
        RETURN;
    END IF;
    IF NOT EXISTS (SELECT FROM queen.queues WHERE tenant_id = p_tenant AND name = p_queue)
       AND (SELECT count(*) FROM (
                SELECT FROM queen.group_registrations r
                 WHERE r.tenant_id = p_tenant AND r.consumer_group <> '__QUEUE_MODE__'
                   AND NOT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = r.queue)
                 LIMIT p_limit) ahead) >= p_limit THEN
        outcome := 'full';
        RETURN;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    IF NOT EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = p_tenant) THEN -- deleted; a late row would prolong the deletion
        conflating := p_conflation;
        RETURN;
    END IF;
    SELECT q.id, q.partition_count + 1 INTO v_queue, v_partitions -- Default is not counted
      FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    INSERT INTO queen.group_registrations (tenant_id, queue, consumer_group, mode, seed_from, conflation, last_partition, seeded_to)
    VALUES (p_tenant, p_queue, p_group, p_mode, coalesce(p_from, clock_timestamp()), p_conflation, queen.last_partition(),
            CASE WHEN v_partitions > p_whole THEN '' END)
    ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        SELECT r.conflation INTO conflating FROM queen.group_registrations r
         WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group;
        RETURN;
    END IF;
    outcome := 'first';
    conflating := p_conflation;
    IF v_partitions > p_whole THEN
        RETURN;
    END IF;
    -- In the commit of the registration "new" begins at the end, without a clock.
    INSERT INTO queen.log_consumers (partition_id, consumer_group, committed)
    SELECT p.id, p_group, CASE WHEN p_mode = 'new' THEN p.last_offset ELSE queen.start_offset(p_mode, p_from, NULL, p) END
      FROM queen.log_partitions p WHERE p.queue_id = v_queue
     ORDER BY p.id
    ON CONFLICT DO NOTHING;
END $$;


--
-- Name: register_group_within(bigint, uuid, text, text, text, timestamp with time zone, boolean, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_group_within(p_max bigint, p_tenant uuid, p_group text, p_queue text, p_mode text, p_from timestamp with time zone, p_conflation boolean, p_limit bigint, p_whole bigint, OUT existing bigint, OUT outcome text, OUT conflating boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group) THEN
        existing := queen.check_group_limit(p_tenant, p_group, p_max);
    END IF;
    IF existing IS NULL THEN
        SELECT * INTO outcome, conflating FROM queen.register_group(p_tenant, p_group, p_queue, p_mode, p_from, p_conflation, p_limit, p_whole);
    END IF;
    IF outcome = 'full' THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;


--
-- Name: register_scope(uuid, text, text, text, text, timestamp with time zone, boolean, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_scope(p_tenant uuid, p_group text, p_namespace text, p_task text, p_mode text, p_from timestamp with time zone, p_conflation boolean, p_limit bigint, p_whole bigint, OUT outcome text, OUT conflating boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    v_mode text;
    v_from timestamptz;
    v_last bigint;
BEGIN
    outcome := 'known';
    SELECT r.conflation INTO conflating FROM queen.scope_registrations r
     WHERE r.tenant_id = p_tenant AND r.namespace = p_namespace AND r.task = p_task AND r.consumer_group = p_group;
    IF NOT FOUND THEN
        IF (SELECT count(*) FROM (SELECT FROM queen.scope_registrations r
                                   WHERE r.tenant_id = p_tenant AND r.consumer_group <> '__QUEUE_MODE__' LIMIT p_limit) ahead) >= p_limit THEN
            outcome := 'full';
            RETURN;
        END IF;
    ELSIF NOT EXISTS (
        SELECT FROM queen.scope_queues(ARRAY[p_tenant], ARRAY[p_namespace], ARRAY[p_task]) q
         WHERE NOT EXISTS (SELECT FROM queen.group_registrations g
                            WHERE g.tenant_id = p_tenant AND g.queue = q.queue AND g.consumer_group = p_group)) THEN
        RETURN;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    IF NOT EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = p_tenant) THEN -- deleted; a late row would prolong the deletion
        conflating := p_conflation;
        RETURN;
    END IF;
    INSERT INTO queen.scope_registrations (tenant_id, namespace, task, consumer_group, mode, seed_from, conflation, last_partition)
    VALUES (p_tenant, p_namespace, p_task, p_group, p_mode, coalesce(p_from, clock_timestamp()), p_conflation, queen.last_partition())
    ON CONFLICT DO NOTHING;
    IF FOUND THEN
        outcome := 'first';
    END IF;
    SELECT r.mode, r.seed_from, r.last_partition, r.conflation INTO v_mode, v_from, v_last, conflating FROM queen.scope_registrations r
     WHERE r.tenant_id = p_tenant AND r.namespace = p_namespace AND r.task = p_task AND r.consumer_group = p_group;
    WITH joining AS (
        SELECT q.id, q.name, sum(q.partition_count + 1) OVER (ORDER BY q.name) > p_whole AS later
          FROM queen.scope_queues(ARRAY[p_tenant], ARRAY[p_namespace], ARRAY[p_task]) s
          JOIN queen.queues q ON q.id = s.queue_id
         WHERE NOT EXISTS (SELECT FROM queen.group_registrations g
                            WHERE g.tenant_id = p_tenant AND g.queue = q.name AND g.consumer_group = p_group)
    ), joined AS (
        INSERT INTO queen.group_registrations (tenant_id, queue, consumer_group, mode, seed_from, conflation, last_partition, seeded_to)
        SELECT p_tenant, j.name, p_group, v_mode, v_from, conflating, v_last, CASE WHEN j.later THEN '' END
          FROM joining j
    )
    INSERT INTO queen.log_consumers (partition_id, consumer_group, committed)
    SELECT p.id, p_group, CASE WHEN outcome = 'first' AND v_mode = 'new' THEN p.last_offset
                               ELSE queen.start_offset(v_mode, v_from, v_last, p) END
      FROM joining j JOIN queen.log_partitions p ON p.queue_id = j.id
     WHERE j.later IS NOT TRUE
     ORDER BY p.id
    ON CONFLICT DO NOTHING;
END $$;


--
-- Name: register_scope_within(bigint, uuid, text, text, text, text, timestamp with time zone, boolean, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_scope_within(p_max bigint, p_tenant uuid, p_group text, p_namespace text, p_task text, p_mode text, p_from timestamp with time zone, p_conflation boolean, p_limit bigint, p_whole bigint, OUT existing bigint, OUT outcome text, OUT conflating boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queen.scope_registrations r
                    WHERE r.tenant_id = p_tenant AND r.namespace = p_namespace AND r.task = p_task AND r.consumer_group = p_group) THEN
        existing := queen.check_group_limit(p_tenant, p_group, p_max);
    END IF;
    IF existing IS NULL THEN
        SELECT * INTO outcome, conflating
          FROM queen.register_scope(p_tenant, p_group, p_namespace, p_task, p_mode, p_from, p_conflation, p_limit, p_whole);
    END IF;
    IF outcome = 'full' THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;


--
-- Name: register_stream(uuid, text, text, text, text, boolean, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.register_stream(p_tenant uuid, p_name text, p_source text, p_sink text, p_hash text, p_reset boolean, p_max bigint, OUT outcome text, OUT query uuid, OUT used bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    used := 0;
    PERFORM queen.lock_tenant(p_tenant);
    IF EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = p_tenant) THEN
        outcome := 'closed';
        RETURN;
    ELSIF (SELECT q.unordered FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_source) THEN
        outcome := 'unordered';
        RETURN;
    END IF;
    SELECT q.id, CASE WHEN q.config_hash = p_hash THEN 'kept' WHEN p_reset THEN 'reset' ELSE 'mismatch' END
      INTO query, outcome FROM queen.stream_queries q WHERE q.tenant_id = p_tenant AND q.name = p_name;
    IF NOT FOUND THEN
        SELECT count(*) INTO used FROM queen.stream_queries q WHERE q.tenant_id = p_tenant AND p_max IS NOT NULL;
        IF used >= p_max THEN
            outcome := 'limit';
            RETURN;
        END IF;
        INSERT INTO queen.stream_queries (tenant_id, name, source_queue, sink_queue, config_hash)
        VALUES (p_tenant, p_name, p_source, p_sink, p_hash) RETURNING id, 'created' INTO query, outcome;
    ELSIF outcome <> 'mismatch' THEN
        IF outcome = 'reset' THEN
            PERFORM queen.clear_stream(p_tenant, query, NULL);
        END IF;
        UPDATE queen.stream_queries q SET source_queue = p_source, sink_queue = p_sink, config_hash = p_hash WHERE q.id = query;
    END IF;
END $$;


--
-- Name: rejoin_kafka_groups(timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.rejoin_kafka_groups(p_began timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET jit TO 'off'
    AS $$
BEGIN
    PERFORM FROM queen.kafka_groups g ORDER BY g.tenant_id, g.name FOR UPDATE;
    UPDATE queen.kafka_members SET expires_at = 'epoch';
    UPDATE queen.log_consumers k SET committed = w.survived
      FROM (SELECT p.id, s.consumer_group, queen.offset_before(p.id, p_began) AS survived
              FROM queen.kafka_subscriptions s
              JOIN queen.queues q ON q.tenant_id = s.tenant_id AND q.name = s.queue
              JOIN queen.log_partitions p ON p.queue_id = q.id AND queen.is_kafka_partition(q.kafka_partitions, p.name)
             WHERE s.expires_at IS NULL AND p.last_created_at >= p_began OFFSET 0) w
     WHERE k.partition_id = w.id AND k.consumer_group = w.consumer_group AND k.committed > w.survived AND k.worker_id IS NULL AND k.handed_to IS NULL;
END $$;


--
-- Name: rejoin_offset(uuid, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.rejoin_offset(p_tenant uuid, p_queue text, p_partition bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT queen.offset_before(p_partition, e.began_at) + 1 FROM (SELECT * FROM queen.epochs ORDER BY id DESC LIMIT 1) e
             WHERE now() - e.rejoined_at BETWEEN '0' AND '1 minute' AND EXISTS (
                    SELECT FROM queen.kafka_subscriptions s WHERE s.tenant_id = p_tenant AND s.queue = p_queue AND s.expires_at IS NULL
                       AND NOT EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p_partition AND k.consumer_group = s.consumer_group)));
END $$;


--
-- Name: release_task(text, text, bigint, bigint, jsonb, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.release_task(p_task text, p_holder text, p_fence bigint, p_took_ms bigint, p_stats jsonb, p_error text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_took interval := p_took_ms * interval '1 ms';
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE queen.maintenance_leases l
       SET next_due_at = CASE WHEN p_error IS NOT NULL THEN l.next_due_at
                              WHEN p_stats ? 'cutShort' THEN clock_timestamp()
                              ELSE greatest(queen.next_turn(l.next_due_at, l.period, clock_timestamp()),
                                            clock_timestamp() - v_took + least(25 * v_took, queen.longest_pause(l.period)) - l.period) END,
           lease_until = NULL, last_run_at = clock_timestamp(), last_run_ms = p_took_ms, last_error = p_error, updated_at = clock_timestamp(),
           last_run_stats = CASE WHEN p_stats ? 'cutShort' THEN p_stats || jsonb_build_object('behindMs', queen.behind_ms(l) + p_took_ms)
                                 WHEN p_error IS NOT NULL AND queen.behind_ms(l) > 0
                                     THEN nullif(p_stats, 'null') || jsonb_build_object('behindMs', queen.behind_ms(l))
                                 ELSE p_stats END
     WHERE l.task = p_task AND l.holder = p_holder AND l.fence = p_fence;
    RETURN FOUND;
END $$;


--
-- Name: release_tenant(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.release_tenant(p_tenant uuid, p_attempt bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state = 'frozen' THEN
        PERFORM queen.unpark_rows(p_tenant, NULL, f.paused_at);
    ELSIF f.state = 'active' AND f.attempt < p_attempt THEN
        UPDATE queen.fences SET paused_at = NULL WHERE tenant = p_tenant; -- it belongs to an earlier job
    END IF;
    IF f.state IN ('active', 'copying', 'paused', 'frozen') THEN
        PERFORM queen.forget_transfer(p_tenant);
        PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    END IF;
END $$;


--
-- Name: renew_leases(uuid[], uuid[], bigint[], text[], bigint[], bigint[], timestamp with time zone[], bigint[], integer[], bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.renew_leases(p_tenant uuid[], p_lease uuid[], p_partition bigint[], p_group text[], p_first bigint[], p_last bigint[], p_due timestamp with time zone[], p_expiries bigint[], p_seconds integer[], p_wait_for bigint) RETURNS TABLE(ordinal bigint, until timestamp with time zone, busy boolean, late boolean)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '1s'
    SET jit TO 'off'
    AS $$
DECLARE
    r       record;
    k       queen.log_consumers;
    v_until timestamptz;
BEGIN
    FOR r IN
        SELECT e.*, q.lease_time, q.max_leases
          FROM unnest(p_tenant, p_lease, p_partition, p_group, p_first, p_last, p_due, p_expiries, p_seconds)
               WITH ORDINALITY AS e (tenant, lease, id, grp, first, last, due, expiries, seconds, n)
         CROSS JOIN LATERAL (SELECT p.queue_id FROM queen.log_partitions p WHERE p.id = e.id OFFSET 0) p
         CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
         WHERE q.tenant_id = e.tenant -- after a restore, the partition id may be another tenant's
         ORDER BY e.n <> p_wait_for, e.n
    LOOP
        ordinal := r.n; until := NULL; late := false;
        k := queen.lock_span_cursor(r.id, r.grp, r.n = p_wait_for);
        busy := k.partition_id IS NULL;
        IF NOT busy AND k.handed_to IS NULL AND cardinality(array_positions(p_partition, r.id)) > 1 THEN
            busy := NOT queen.try_share_partition(r.id);
        END IF;
        IF busy THEN
            busy := EXISTS (SELECT FROM queen.log_consumers c WHERE c.partition_id = r.id AND c.consumer_group = r.grp);
            RETURN NEXT;
            CONTINUE;
        END IF;

        v_until := clock_timestamp() + make_interval(secs => CASE WHEN r.seconds > 0 THEN r.seconds ELSE greatest(60, r.lease_time) END);
        IF k.worker_id = r.lease THEN
            UPDATE queen.log_consumers c SET lease_expires_at = greatest(c.lease_expires_at, v_until)
             WHERE c.partition_id = r.id AND c.consumer_group = r.grp AND c.lease_expires_at >= r.due
            RETURNING c.lease_expires_at INTO until;
        ELSE
            WITH renewed AS (
                UPDATE queen.log_spans s SET due = greatest(s.due, v_until)
                 WHERE s.ctid = ANY (ARRAY(SELECT x.ctid FROM queen.log_spans x WHERE x.lease = r.lease))
                   AND (s.partition_id = r.id AND s.consumer_group = r.grp AND s.due >= r.due) IS TRUE
                RETURNING s.due)
            SELECT min(x.due) INTO until FROM renewed x;
        END IF;

        IF until IS NULL AND r.due <= clock_timestamp() THEN
            -- A claim ends all expired leases of its cursor, including those whose messages it does not take.
            IF k.leases < coalesce(nullif(r.max_leases, 0), queen.max_unfinished()) AND queen.try_share_partition(r.id) THEN
                UPDATE queen.log_spans s SET lease = r.lease, due = v_until, expiries = r.expiries
                 WHERE s.partition_id = r.id AND s.consumer_group = r.grp AND s.last_offset = r.last
                   AND (s.lease IS NULL AND s.first_offset = r.first AND s.due = r.due) IS TRUE
                RETURNING s.due INTO until;
            END IF;
            late := until IS NULL;
            IF late THEN
                PERFORM queen.uncount_expiry(k, r.first, r.last, r.expiries);
            ELSE
                k.leases := k.leases + 1;
                k.next_expiry := least(k.next_expiry, until);
                PERFORM queen.store_span_cursor(k);
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;


--
-- Name: renew_task(text, text, bigint, interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.renew_task(p_task text, p_holder text, p_fence bigint, p_lease interval) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE queen.maintenance_leases l SET lease_until = clock_timestamp() + p_lease, updated_at = clock_timestamp()
     WHERE l.task = p_task AND l.holder = p_holder AND l.fence = p_fence AND l.lease_until > clock_timestamp();
    RETURN FOUND;
END $$;


--
-- Name: renumber(bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.renumber(p_id bigint, p_block bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT coalesce((p_block << 34) | (p_id & 17179869183), p_id) $$;


--
-- Name: reopen_tenant(uuid, bigint, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.reopen_tenant(p_tenant uuid, p_attempt bigint, p_arrived bigint, p_limit integer) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('incoming', 'clearing') THEN
        PERFORM queen.discard_transfer(p_tenant, p_attempt);
        IF NOT queen.clear_tenant(p_tenant, p_attempt, p_limit) THEN
            RETURN false;
        END IF;
    ELSIF f.state = 'ready' THEN
        PERFORM queen.activate_tenant(p_tenant, f.attempt);
    ELSIF f.state = 'active' AND f.marked_above IS NOT NULL THEN
        PERFORM queen.unmark_partitions(p_tenant);
        RETURN false;
    ELSE
        PERFORM queen.release_tenant(p_tenant, p_attempt);
        IF f.marked_above IS NOT NULL THEN
            RETURN false; -- the next calls remove the marks
        END IF;
    END IF;
    IF p_arrived > 0 THEN
        DELETE FROM queen.closed_tenants WHERE tenant = p_tenant;
        UPDATE queen.fences SET arrived = p_arrived WHERE tenant = p_tenant;
    END IF;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    RETURN true;
END $$;


--
-- Name: repair_next_expiry(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.repair_next_expiry(p_partitions bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT k.partition_id, k.consumer_group, s.due
          FROM queen.log_consumers k
         CROSS JOIN LATERAL (SELECT x.due FROM queen.leased_spans(k.partition_id, k.consumer_group, '-infinity') x ORDER BY x.due LIMIT 1) s
         WHERE k.partition_id = ANY (p_partitions) AND k.leases > 0 AND (k.next_expiry <= s.due) IS NOT TRUE
         ORDER BY k.partition_id, k.consumer_group
    LOOP
        UPDATE queen.log_consumers k SET next_expiry = least(k.next_expiry, r.due)
         WHERE k.partition_id = r.partition_id AND k.consumer_group = r.consumer_group AND k.leases > 0;
        PERFORM queen.mark_wake(q.tenant_id, q.name, r.consumer_group)
           FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = r.partition_id;
    END LOOP;
END $$;


--
-- Name: repair_trim_schedule(text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.repair_trim_schedule(p_task text, p_now timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_before timestamptz := p_now - interval '1 hour';
BEGIN
    INSERT INTO queen.trim_schedule (queue_id, task)
    SELECT r.queue_id, p_task FROM queen.retention_rules r WHERE p_task = 'retention' AND r.retained AND EXISTS (
        SELECT FROM queen.log_partitions p WHERE p.queue_id = r.queue_id AND p.oldest_live_at < v_before - least(r.firm, r.soft) OFFSET 0)
    UNION ALL
    SELECT r.queue_id, p_task FROM queen.retention_rules r WHERE p_task = 'sidecar' AND EXISTS (
        SELECT FROM queen.log_partitions p WHERE p.queue_id = r.queue_id AND p.oldest_txn_at < v_before - r.keep_txn OFFSET 0);
END $$;


--
-- Name: reschedule_trims(text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.reschedule_trims(p_task text, p_now timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_latest timestamptz := date_trunc('day', p_now) + interval '2 days'; -- so that a row that outlived its queue becomes due
BEGIN
    WITH changed AS MATERIALIZED (
        SELECT d.queue_id, d.entries || later.entries AS entries, p.oldest, n.due_at, n.firm_at
          FROM (SELECT * FROM queen.due_queues(p_task, p_now) d -- in this order, the limit leaves no queue out for ever
                 ORDER BY cardinality(d.entries) DESC, d.due_at OFFSET 0) d
         CROSS JOIN LATERAL (
                SELECT least(min(s.oldest), d.oldest) AS oldest, array_agg(s.ctid) AS entries FROM (
                    SELECT s.oldest, s.ctid FROM queen.trim_schedule s -- only trim_schedule_queue has this order
                     WHERE s.queue_id BETWEEN d.queue_id AND d.queue_id AND s.task = p_task AND s.due_at > p_now AND isfinite(s.due_at)
                     ORDER BY s.queue_id) s) later
          LEFT JOIN LATERAL (
                SELECT CASE p_task WHEN 'sidecar' THEN r.keep_txn ELSE r.firm END AS firm, CASE p_task WHEN 'retention' THEN r.soft END AS soft
                  FROM queen.queue_rules(d.queue_id) r) r ON true
         CROSS JOIN LATERAL (
                SELECT CASE WHEN least(r.firm, r.soft) IS NULL THEN NULL
                            WHEN p_task = 'sidecar' THEN (
                                SELECT p.oldest_txn_at FROM queen.log_partitions p
                                 WHERE p.queue_id = d.queue_id AND p.oldest_txn_at >= later.oldest ORDER BY 1 LIMIT 1)
                            ELSE (
                                SELECT p.oldest_live_at FROM queen.log_partitions p
                                 WHERE p.queue_id = d.queue_id AND p.oldest_live_at >= later.oldest ORDER BY 1 LIMIT 1) END AS oldest
                OFFSET 0) p
         CROSS JOIN LATERAL ( -- the inner bounds keep the sum of an invalid time finite
                SELECT least(t.at + least(r.firm, r.soft), v_latest) AS due_at, least(t.at + r.firm, v_latest) AS firm_at
                  FROM least(greatest(p.oldest, 'epoch'), v_latest) AS t (at)) n
         -- A queue that has been due for long waits for a stalled group. It stays due, and is rescheduled only now and then.
         WHERE (d.due_at > p_now - interval '10 minutes' OR d.due_at = '-infinity' OR d.queue_id % 16 = (SELECT floor(16 * random())))
           AND (p.oldest, n.due_at, n.firm_at) IS DISTINCT FROM (d.oldest, d.due_at, d.firm_at)
         LIMIT 5000
    ), replaced AS (
        DELETE FROM queen.trim_schedule s WHERE s.ctid = ANY (ARRAY(SELECT unnest(c.entries) FROM changed c))
    )
    INSERT INTO queen.trim_schedule (queue_id, oldest, due_at, firm_at, task)
    SELECT c.queue_id, c.oldest, c.due_at, c.firm_at, p_task FROM changed c WHERE c.oldest IS NOT NULL;
END $$;


--
-- Name: resolve_hashes(uuid[], uuid[], text[], integer[], integer[], bytea[], bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.resolve_hashes(p_tenant uuid[], p_partition uuid[], p_group text[], p_first integer[], p_last integer[], p_hash bytea[], p_width bigint) RETURNS bigint[]
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'on'
    SET jit TO 'off'
    AS $$
DECLARE
    v_offset bigint[];
BEGIN
    WITH item AS (
        SELECT substring(i.hash FOR 16) AS hash, i.hash AS given, i.n, g.n AS grp
          FROM unnest(p_first, p_last) WITH ORDINALITY AS g(first, last, n)
         CROSS JOIN LATERAL unnest(p_hash[g.first:g.last]) WITH ORDINALITY AS h(hash, k)
         CROSS JOIN LATERAL (SELECT h.hash, g.first + h.k - 1 AS n) i
         WHERE g.first IS NOT NULL
    ), search_range AS (
        SELECT g.n, k.id, k.low, k.high, k.leased_from, k.delivered_from
          FROM unnest(p_tenant, p_partition, p_group, p_first) WITH ORDINALITY AS g(tenant, uid, grp, first, n)
         CROSS JOIN LATERAL (
                SELECT p.id, coalesce(k.batch_end, p.last_offset) AS high,
                       CASE WHEN k.batch_end IS NOT NULL THEN k.attempt_offset END AS delivered_from,
                       CASE WHEN k.lease_conflated AND k.batch_end IS NOT NULL THEN k.batch_end ELSE k.committed + 1 END AS leased_from,
                       greatest(CASE WHEN k.lease_conflated AND k.batch_end IS NOT NULL THEN k.batch_end
                                     ELSE k.committed + 1 END, p.txns_start) AS low
                  FROM queen.log_partitions p
                 CROSS JOIN LATERAL queen.queue_row(p.queue_id) q -- plain joins, planned on a small cell, would read all queues and cursors
                 CROSS JOIN LATERAL (SELECT * FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = g.grp LIMIT 1) k
                 WHERE p.uid = g.uid AND q.tenant_id = g.tenant LIMIT 1) k
         WHERE g.first IS NOT NULL AND k.high - k.low < p_width
    ), found AS (
        SELECT s.n, t.base_offset + x AS at, substring(t.hashes FROM x::integer * 16 + 1 FOR 16) AS hash, s.delivered_from
          FROM search_range s
         CROSS JOIN LATERAL (
                -- The concatenation reads a long value out of its side table once, not once per message.
                SELECT t.base_offset, t.end_offset, t.hashes || ''::bytea AS hashes
                  FROM queen.log_txns t
                 WHERE t.partition_id = s.id AND t.base_offset <= s.high
                   AND t.base_offset >= coalesce((
                        SELECT h.base_offset FROM queen.log_txns h
                         WHERE h.partition_id = s.id AND h.base_offset <= s.low
                         ORDER BY h.base_offset DESC LIMIT 1), s.low)
                OFFSET 0) t
         CROSS JOIN LATERAL generate_series(greatest(0, s.low - t.base_offset),
                                            least(t.end_offset, s.high) - t.base_offset) AS x
         UNION ALL
        SELECT s.n, o.at, i.hash, s.delivered_from
          FROM search_range s JOIN item i ON i.grp = s.n CROSS JOIN LATERAL queen.appended_offsets(i.given) AS o (at)
         WHERE octet_length(i.given) > 16 AND o.at BETWEEN s.leased_from AND s.high
    )
    SELECT array_agg(coalesce(o.at, -1) ORDER BY o.n) INTO v_offset
      FROM (SELECT i.n, coalesce(min(f.at) FILTER (WHERE f.at >= f.delivered_from), min(f.at)) AS at
              FROM item i LEFT JOIN found f ON f.n = i.grp AND f.hash = i.hash
             GROUP BY i.n) o;
    RETURN v_offset;
END $$;


--
-- Name: resolve_span_hashes(queen.log_spans[], bytea[], integer[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.resolve_span_hashes(p_spans queen.log_spans[], p_hash bytea[], p_status integer[]) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    SET enable_hashjoin TO 'on'
    AS $$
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


--
-- Name: retention_firm(integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retention_firm(p_limit integer) RETURNS SETOF bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT p.id FROM queen.shuffled_due_queues('retention', v_now, p_firm => true) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
     CROSS JOIN LATERAL (
            SELECT p.id FROM queen.log_partitions p
             WHERE p.queue_id = d.queue_id AND p.oldest_live_at >= d.oldest AND p.oldest_live_at < v_now - r.firm
             ORDER BY p.oldest_live_at LIMIT p_limit) p
     LIMIT p_limit;
END $$;


--
-- Name: retention_soft(bigint, timestamp with time zone, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retention_soft(p_queue bigint, p_at timestamp with time zone, p_id bigint, p_limit integer, OUT ids bigint[], OUT seen bigint, OUT last_queue bigint, OUT last_at timestamp with time zone, OUT last_id bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    WITH page AS MATERIALIZED (
        SELECT p.*, r.queue_id, r.sink, v_now - r.keep_all AS all_before, v_now - r.keep_done AS done_before
          FROM queen.due_queues('retention', v_now) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
         CROSS JOIN LATERAL (
                SELECT p.id, p.oldest_live_at, p.log_start FROM queen.log_partitions p
                 WHERE p.queue_id = r.queue_id AND p.oldest_live_at < v_now - r.soft AND isfinite(p.oldest_live_at)
                   AND (p.oldest_live_at, p.id) > (CASE WHEN r.queue_id = p_queue THEN p_at ELSE d.oldest END,
                                                   CASE WHEN r.queue_id = p_queue THEN p_id ELSE 0 END)
                 ORDER BY p.oldest_live_at, p.id LIMIT p_limit) p
         WHERE d.queue_id >= coalesce(p_queue, 0)
         LIMIT p_limit -- the lateral joins keep the order of due_queues; a sort would read every queue
    )
    SELECT coalesce(array_agg(g.id) FILTER (WHERE
               (g.oldest_live_at < g.done_before AND g.log_start <= (
                   SELECT coalesce(min(k.committed), queen.completed_upto(g.id)) FROM queen.partition_cursors(g.id) k))
            OR (g.sink <> '' AND g.oldest_live_at < g.all_before AND g.log_start <= (
                   SELECT k.committed FROM queen.log_consumers k WHERE k.partition_id = g.id AND k.consumer_group = g.sink))), '{}'),
           count(*), (array_agg(g.queue_id ORDER BY g.queue_id DESC, g.oldest_live_at DESC, g.id DESC))[1],
           (array_agg(g.oldest_live_at ORDER BY g.queue_id DESC, g.oldest_live_at DESC, g.id DESC))[1],
           (array_agg(g.id ORDER BY g.queue_id DESC, g.oldest_live_at DESC, g.id DESC))[1]
      INTO ids, seen, last_queue, last_at, last_id
      FROM page g;
END $$;


--
-- Name: retry_backoff_ms(integer, integer, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retry_backoff_ms(p_base integer, p_max integer, p_failures integer) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_max float8 := coalesce(nullif(p_max, 0), 86400000);
BEGIN
    RETURN least(v_max, greatest(p_base, least(p_base * 2 ^ least(p_failures, 32), 0.8 * v_max)) * (1 + random() / 4));
END $$;


--
-- Name: retry_job(uuid, text, text, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retry_job(p_tenant uuid, p_queue text, p_group text, p_partition text, p_offset bigint, OUT outcome text, OUT wakes boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    j record := queen.find_job(p_tenant, p_queue, p_group, p_partition, p_offset);
    k queen.log_consumers := queen.lock_span_cursor(j.partition_id, p_group, true);
BEGIN
    k.committed := coalesce(k.committed, j.committed);
    outcome := coalesce(j.refusal, CASE WHEN queen.is_finished(k, p_offset) THEN 'finished' ELSE 'unfinished' END);
    wakes := false;
    IF outcome = 'unfinished' THEN
        wakes := queen.retry_range(j.partition_id, p_group, p_offset, (queen.span_at(k, p_offset)).last_offset) > 0;
        PERFORM queen.mark_wake(p_tenant, p_queue, p_group) WHERE wakes;
    END IF;
END $$;


--
-- Name: retry_jobs(uuid, text, text, text, text, bigint, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retry_jobs(p_tenant uuid, p_queue text, p_group text, p_partition text, p_from_partition text, p_from_offset bigint, p_limit integer, OUT outcome text, OUT retried bigint, OUT next_partition text, OUT next_offset bigint) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r       record;
    v_queue bigint;
    v_used  integer := 0;
    v_reads boolean := false; -- the group has a cursor on one of the partitions
    v_count bigint;
    v_ids   bigint[];
    v_from  bigint[];
    v_to    bigint[];
BEGIN
    PERFORM queen.pass_fence(p_tenant);
    SELECT q.id INTO v_queue FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    FOR r IN
        SELECT p.id, p.name, p.last_offset, greatest(p.log_start, CASE WHEN p.name = p_from_partition THEN p_from_offset END) AS first,
               k.partition_id IS NOT NULL AS reads, 1 + coalesce(k.unfinished, 0) AS size,
               k.retry_at > now() OR k.next_retry IS NOT NULL OR k.next_expiry <= now() OR k.earlier_deliveries[1] > k.committed AS waits
          FROM queen.log_partitions p
          LEFT JOIN LATERAL (SELECT * FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = p_group LIMIT 1) k ON true
         WHERE p.queue_id = v_queue AND p.name >= greatest(p_from_partition COLLATE "C", p_partition) ORDER BY p.name LIMIT p_limit + 1
    LOOP
        EXIT WHEN r.name <> p_partition;
        IF v_used > 0 AND v_used + r.size > p_limit THEN
            next_partition := r.name; next_offset := 0;
            EXIT;
        END IF;
        v_used := v_used + r.size;
        v_reads := v_reads OR r.reads;
        CONTINUE WHEN r.waits IS NOT TRUE;
        IF r.size > p_limit THEN
            SELECT r.name, s.last_offset INTO next_partition, next_offset FROM queen.log_spans s
             WHERE s.partition_id = r.id AND s.consumer_group = p_group AND s.last_offset >= r.first ORDER BY s.last_offset OFFSET p_limit LIMIT 1;
        END IF;
        v_ids := v_ids || r.id; v_from := v_from || r.first; v_to := v_to || coalesce(next_offset - 1, r.last_offset);
        EXIT WHEN next_partition IS NOT NULL;
    END LOOP;

    retried := 0;
    FOR r IN SELECT * FROM unnest(v_ids, v_from, v_to) AS w (id, first, last) ORDER BY w.id LOOP
        v_count := queen.retry_range(r.id, p_group, r.first, r.last);
        UPDATE queen.log_consumers c SET retry_at = NULL
         WHERE c.partition_id = r.id AND c.consumer_group = p_group AND c.handed_to IS NOT NULL AND c.retry_at > now();
        retried := retried + greatest(v_count, FOUND::integer);
    END LOOP;
    PERFORM queen.mark_wake(p_tenant, p_queue, p_group) WHERE retried > 0;
    outcome := CASE
        WHEN v_queue IS NULL THEN 'no queue'
        WHEN v_reads OR p_from_partition <> '' THEN 'done'
        WHEN v_used = 0 AND p_partition IS NOT NULL THEN 'no partition'
        WHEN (SELECT coalesce(bool_or(g.consumer_group = p_group), p_group = '__QUEUE_MODE__') FROM unnest(queen.queue_readers(v_queue)) g) THEN 'done'
        ELSE 'no group' END;
END $$;


--
-- Name: retry_range(bigint, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.retry_range(p_partition bigint, p_group text, p_from bigint, p_to bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_cleared bigint := queen.clear_suspects(queen.lock_span_cursor(p_partition, p_group, true), p_from, p_to);
BEGIN
    RETURN v_cleared + queen.end_waits(queen.lock_span_cursor(p_partition, p_group, true), p_from, p_to);
END $$;


--
-- Name: round_partitions(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.round_partitions(p_tenant uuid, p_round bigint) RETURNS bigint[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    IF (SELECT f.precopy FROM queen.fences f WHERE f.tenant = p_tenant) THEN
        RETURN ARRAY(SELECT DISTINCT c.partition_id FROM queen.transfer_partitions c WHERE c.tenant = p_tenant AND c.round = p_round ORDER BY 1);
    END IF;
    RETURN ARRAY(SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = p_tenant ORDER BY 1);
END $$;


--
-- Name: running_spans(queen.log_consumers); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.running_spans(k queen.log_consumers, OUT leases bigint, OUT messages bigint) RETURNS record
    LANGUAGE sql STABLE
    AS $$ SELECT u.leases, u.running FROM queen.partition_row(k.partition_id) p, queen.unordered_counts(k, p.log_start) u $$;


--
-- Name: safe_time(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.safe_time(OUT at timestamp with time zone, OUT degraded boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    -- Another role's session shows neither its state nor its backend_type, and with track_activities off none shows a start
    -- time. pg_locks shows to everyone whether it is in a transaction. Autovacuum workers have no user.
    SELECT min(a.xact_start),
           coalesce(bool_or(CASE WHEN a.state IS NULL OR a.state = 'disabled'
                                 THEN a.pid IN (SELECT l.pid FROM pg_locks l WHERE l.locktype = 'virtualxid') END), false)
      INTO at, degraded
      FROM pg_stat_activity a
     WHERE a.datname = current_database() AND a.pid <> pg_backend_pid()
       AND coalesce(a.backend_type = 'client backend', a.usesysid IS NOT NULL);
    at := least(at, v_now);
    IF degraded THEN
        at := least(at, v_now - interval '1 minute');
    END IF;
END $$;


--
-- Name: schedule_trim(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.schedule_trim() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF TG_TABLE_NAME = 'queues' THEN
        IF (NEW.retention_enabled, NEW.retention_seconds, NEW.completed_retention_seconds, NEW.max_wait_time_seconds,
            NEW.dedup_window_seconds, NEW.retention_sink_hold, NEW.retention_sink_hold_max_seconds) IS DISTINCT FROM
           (OLD.retention_enabled, OLD.retention_seconds, OLD.completed_retention_seconds, OLD.max_wait_time_seconds,
            OLD.dedup_window_seconds, OLD.retention_sink_hold, OLD.retention_sink_hold_max_seconds) THEN
            INSERT INTO queen.trim_schedule (queue_id, task) VALUES (NEW.id, 'retention'), (NEW.id, 'sidecar');
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.oldest_live_at < coalesce(OLD.oldest_live_at, 'infinity') THEN
        INSERT INTO queen.trim_schedule (queue_id, task, oldest) VALUES (NEW.queue_id, 'retention', NEW.oldest_live_at);
    END IF;
    IF NEW.oldest_txn_at < coalesce(OLD.oldest_txn_at, 'infinity') THEN
        INSERT INTO queen.trim_schedule (queue_id, task, oldest) VALUES (NEW.queue_id, 'sidecar', NEW.oldest_txn_at);
    END IF;
    RETURN NULL;
END $$;


--
-- Name: scope_queues(uuid[], text[], text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.scope_queues(p_tenant uuid[], p_namespace text[], p_task text[]) RETURNS TABLE(scope bigint, queue_id bigint, queue text)
    LANGUAGE sql STABLE
    AS $$
    SELECT s.n, q.id, q.name
      FROM unnest(p_tenant, p_namespace, p_task) WITH ORDINALITY AS s(tenant, namespace, task, n)
      JOIN queen.queues q ON q.tenant_id = s.tenant
                         AND (s.namespace = '' OR q.namespace = s.namespace COLLATE "C")
                         AND (s.task = '' OR q.task = s.task COLLATE "C")
$$;


--
-- Name: search_dedup_index(uuid, bigint, bigint, bigint, bigint, bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.search_dedup_index(p_tenant uuid, p_partition bigint, p_window bigint, p_from bigint, p_to bigint, p_fingerprints bigint[]) RETURNS TABLE(fingerprint bigint, first_offset bigint, last_offset bigint)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    c_blocks CONSTANT bigint := (1 << 24) - 1; -- the bits of an entry that count blocks, from the run's first
    c_block  CONSTANT bigint := 256;           -- offsets
    r        record;
    v_start  bigint; -- the window's first offset
BEGIN
    FOR r IN
        SELECT x.base_offset, x.end_offset, x.base_offset / c_block AS first_block, p.txns_start, p.last_offset, w.since,
               CASE WHEN x.end_offset >= greatest(p_from, p.txns_start) AND x.base_offset <= p_to AND x.newest_at >= w.since THEN ARRAY(
                   SELECT f.low FROM unnest(p_fingerprints) AS f (low), queen.next_dedup_entry(p_partition, x.base_offset, x.end_offset, f.low) n
                    WHERE n.entry <= f.low + c_blocks) ELSE '{}' END AS found
          FROM queen.partition_row(p_partition) p
         CROSS JOIN LATERAL (SELECT greatest(now(), p.last_created_at) - p_window * interval '1 microsecond' AS since) w
          JOIN queen.dedup_runs x ON x.partition_id = p_partition AND x.state = 'ready'
         WHERE (SELECT queen.owns_partition(p_tenant, p_partition))
         ORDER BY x.end_offset
    LOOP
        fingerprint := NULL;
        first_offset := CASE WHEN r.base_offset > r.txns_start THEN r.base_offset ELSE 0 END;
        last_offset := r.end_offset;
        RETURN NEXT;
        CONTINUE WHEN r.found = '{}';
        IF v_start IS NULL THEN
            v_start := queen.window_start(p_partition, greatest(p_from, r.txns_start), r.last_offset, r.since);
        END IF;
        CONTINUE WHEN v_start > r.end_offset;
        RETURN QUERY
        SELECT f.low, (r.first_block + (n.entry - f.low)) * c_block, (r.first_block + (l.entry - f.low) + 1) * c_block - 1
          FROM unnest(r.found) AS f (low),
               queen.next_dedup_entry(p_partition, r.base_offset, r.end_offset, f.low + greatest(v_start / c_block - r.first_block, 0)) n,
               queen.previous_dedup_entry(p_partition, r.base_offset, r.end_offset, f.low + c_blocks) l
         WHERE n.entry <= f.low + c_blocks;
    END LOOP;
END $$;


--
-- Name: search_segments(uuid, text, text, timestamp with time zone, timestamp with time zone, bytea, text, text, bigint, integer, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.search_segments(p_tenant uuid, p_queue text, p_partition text, p_from timestamp with time zone, p_before timestamp with time zone, p_hash bytea, p_at_queue text, p_at_partition text, p_at_offset bigint, p_steps integer, p_bytes bigint, p_messages bigint) RETURNS TABLE(queue text, partition_name text, partition_id bigint, partition_uid uuid, low bigint, high bigint, base_offset bigint, created_at timestamp with time zone, blob bytea)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    c_newest CONSTANT bigint := 9223372036854775807;
    v_queue  record;
    v_part   record;
    v_seg    record;
    v_first  text COLLATE "C";
    v_low    bigint;
    v_high   bigint;
BEGIN
    FOR v_queue IN
        SELECT q.id, q.name FROM queen.queues q
         WHERE q.tenant_id = p_tenant AND q.name >= greatest(p_at_queue COLLATE "C", p_queue) ORDER BY q.name
    LOOP
        EXIT WHEN v_queue.name <> p_queue;
        queue := v_queue.name;
        v_first := CASE WHEN v_queue.name = p_at_queue THEN p_at_partition ELSE '' END;
        IF p_steps <= 0 THEN
            RETURN QUERY SELECT queue, '', 0::bigint, NULL::uuid, 0::bigint, c_newest, NULL::bigint, NULL::timestamptz, NULL::bytea;
            RETURN;
        END IF;
        p_steps := p_steps - 1;
        FOR v_part IN
            SELECT p.id, p.uid, p.name, p.log_start, p.last_offset, p.oldest_live_at, p.last_created_at FROM queen.log_partitions p
             WHERE p.queue_id = v_queue.id AND p.name >= greatest(v_first, p_partition) ORDER BY p.name
        LOOP
            EXIT WHEN v_part.name <> p_partition;
            partition_name := v_part.name;
            partition_id := v_part.id;
            partition_uid := v_part.uid;
            base_offset := NULL;
            blob := NULL;
            low := 0;
            high := CASE WHEN v_queue.name = p_at_queue AND v_part.name = p_at_partition THEN p_at_offset ELSE c_newest END;
            IF p_steps <= 0 THEN
                RETURN NEXT;
                RETURN;
            END IF;
            p_steps := p_steps - 1;
            CONTINUE WHEN (v_part.last_created_at >= p_from AND v_part.oldest_live_at < p_before) IS NOT TRUE;
            v_low := CASE WHEN v_part.oldest_live_at < p_from THEN queen.offset_before(v_part.id, p_from) + 1 ELSE v_part.log_start END;
            v_high := least(high, CASE WHEN v_part.last_created_at >= p_before THEN queen.offset_before(v_part.id, p_before)
                                       ELSE v_part.last_offset END);
            CONTINUE WHEN v_low > v_high;
            FOR v_seg IN
                SELECT g.base_offset, g.end_offset, g.created_at, g.raw_bytes, g.blob FROM queen.log_segments g
                 WHERE g.partition_id = v_part.id AND g.base_offset <= v_high ORDER BY g.base_offset DESC
            LOOP
                EXIT WHEN v_seg.end_offset < v_low;
                low := greatest(v_seg.base_offset, v_low);
                high := least(v_seg.end_offset, v_high);
                base_offset := NULL;
                blob := NULL;
                IF p_steps <= 0 OR p_bytes <= 0 OR p_messages <= 0 THEN
                    RETURN NEXT;
                    RETURN;
                END IF;
                p_steps := p_steps - 1;
                base_offset := v_seg.base_offset;
                created_at := v_seg.created_at;
                IF p_hash IS NOT NULL AND EXISTS (
                    SELECT FROM queen.log_txns t
                     WHERE t.partition_id = v_part.id AND t.base_offset = v_seg.base_offset AND t.end_offset = v_seg.end_offset
                       AND position(p_hash IN t.hashes) = 0)
                THEN
                    p_bytes := p_bytes - 16 * (v_seg.end_offset - v_seg.base_offset + 1);
                ELSE
                    blob := v_seg.blob;
                    p_bytes := p_bytes - greatest(v_seg.raw_bytes, octet_length(v_seg.blob));
                    p_messages := p_messages - (v_seg.end_offset - v_seg.base_offset + 1);
                END IF;
                RETURN NEXT;
            END LOOP;
        END LOOP;
    END LOOP;
END $$;


--
-- Name: seed_cursors(bigint[], text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.seed_cursors(p_partition bigint[], p_group text[]) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_custom_plan'
    AS $$
DECLARE
    v_made    bigint;
    v_default bigint[]; -- partitions
BEGIN
    WITH kept AS MATERIALIZED (
        -- A partition that is being deleted is waited for and then left out: the reference would fail.
        SELECT p FROM queen.log_partitions p
         WHERE p.id = ANY (p_partition)
         ORDER BY p.id
           FOR KEY SHARE
    ), made AS (
        INSERT INTO queen.log_consumers (partition_id, consumer_group, committed)
        SELECT w.id, w.consumer_group, queen.start_offset(r.mode, r.seed_from, r.last_partition, k.p)
          FROM (SELECT DISTINCT * FROM unnest(p_partition, p_group) AS u(id, consumer_group)) w
          JOIN kept k ON (k.p).id = w.id
          JOIN queen.queues q ON q.id = (k.p).queue_id
          LEFT JOIN queen.group_registrations r
                 ON r.tenant_id = q.tenant_id AND r.queue = q.name AND r.consumer_group = w.consumer_group
         WHERE r.mode IS NOT NULL OR w.consumer_group = '__QUEUE_MODE__'
         ORDER BY w.id, w.consumer_group COLLATE "C"
        ON CONFLICT DO NOTHING
        RETURNING partition_id, consumer_group)
    SELECT count(*), array_agg(m.partition_id) FILTER (WHERE m.consumer_group = '__QUEUE_MODE__') INTO v_made, v_default FROM made m;
    IF v_default IS NOT NULL THEN
        PERFORM queen.register_default_group(q.tenant_id, array_agg(DISTINCT q.name))
           FROM unnest(v_default) AS d (id), queen.partition_row(d.id) p, queen.queue_row(p.queue_id) q GROUP BY q.tenant_id ORDER BY q.tenant_id;
    END IF;
    RETURN v_made;
END $$;


--
-- Name: seed_page(uuid, text, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.seed_page(p_tenant uuid, p_queue text, p_group text, p_limit bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r       queen.group_registrations;
    v_queue bigint;
    v_seen  bigint;
    v_to    text;
BEGIN
    SELECT * INTO r FROM queen.group_registrations g
     WHERE g.tenant_id = p_tenant AND g.queue = p_queue AND g.consumer_group = p_group AND g.seeded_to IS NOT NULL;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    SELECT q.id INTO v_queue FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    WITH page AS MATERIALIZED (
        SELECT p FROM queen.log_partitions p
         WHERE p.queue_id = v_queue AND p.name > r.seeded_to
         ORDER BY p.name LIMIT p_limit
    ), made AS (
        INSERT INTO queen.log_consumers (partition_id, consumer_group, committed)
        SELECT (g.p).id, p_group, queen.start_offset(r.mode, r.seed_from, r.last_partition, g.p)
          FROM page g
         ORDER BY (g.p).id
        ON CONFLICT DO NOTHING
    )
    SELECT count(*), max((g.p).name) INTO v_seen, v_to FROM page g;
    UPDATE queen.group_registrations g SET seeded_to = CASE WHEN v_seen >= p_limit THEN v_to END
     WHERE g.tenant_id = p_tenant AND g.queue = p_queue AND g.consumer_group = p_group;
    RETURN v_seen;
END $$;


--
-- Name: seed_registered(text, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.seed_registered(p_task text, p_holder text, p_fence bigint, p_limit bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r record;
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN NULL;
    END IF;
    SELECT g.tenant_id, g.queue, g.consumer_group INTO r
      FROM queen.group_registrations g JOIN queen.tenants t ON t.tenant_id = g.tenant_id
     WHERE g.seeded_to IS NOT NULL
     ORDER BY g.tenant_id, g.queue, g.consumer_group LIMIT 1
       FOR NO KEY UPDATE OF t SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    BEGIN
        RETURN greatest(queen.seed_page(r.tenant_id, r.queue, r.consumer_group, p_limit), 1);
    EXCEPTION WHEN data_exception OR integrity_constraint_violation THEN
        -- The registration would hold up all that follow it. Its first claim of a partition creates the cursor instead.
        RAISE WARNING 'cannot create the cursors of a group of tenant %: %', r.tenant_id, SQLERRM;
        UPDATE queen.group_registrations g SET seeded_to = NULL
         WHERE g.tenant_id = r.tenant_id AND g.queue = r.queue AND g.consumer_group = r.consumer_group;
        RETURN 1;
    END;
END $$;


--
-- Name: seek_group(uuid, text, text, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.seek_group(p_tenant uuid, p_group text, p_queue text, p_partition text, p_at timestamp with time zone) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_ids bigint[];
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT array_agg(p.id ORDER BY p.id) INTO v_ids
    FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
    WHERE q.tenant_id = p_tenant AND q.name = p_queue AND (p_partition IS NULL OR p.name = p_partition);
    IF v_ids IS NULL THEN
        RETURN 0;
    END IF;

    INSERT INTO queen.log_consumers (partition_id, consumer_group)
    SELECT w.id, p_group FROM unnest(v_ids) AS w (id) ORDER BY w.id
    ON CONFLICT DO NOTHING;
    INSERT INTO queen.unregistered_groups (tenant_id, consumer_group, queue_id)
    SELECT p_tenant, p_group, q.id FROM queen.queues q
    WHERE q.tenant_id = p_tenant AND q.name = p_queue AND p_group <> '__QUEUE_MODE__' AND NOT EXISTS (
        SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group)
    ON CONFLICT DO NOTHING;
    PERFORM 1 FROM queen.log_consumers k
    WHERE k.partition_id = ANY (v_ids) AND k.consumer_group = p_group
    ORDER BY k.partition_id FOR NO KEY UPDATE;

    -- The end is read behind the cursors' locks: what was committed before the seek began is behind it.
    UPDATE queen.log_consumers k SET
        committed         = CASE WHEN p_at IS NULL THEN p.last_offset ELSE queen.offset_before(p.id, p_at) END,
        batch_end         = NULL,
        worker_id         = NULL,
        lease_expires_at  = NULL,
        lease_acquired_at = NULL,
        lease_conflated   = false,
        batch_retry_count = 0,
        attempt_offset    = NULL,
        retry_at          = NULL,
        delivered_to      = NULL,
        earlier_deliveries = NULL,
        handed_to = NULL, unfinished = NULL, leases = NULL, next_expiry = NULL, next_retry = NULL,
        cancels = NULL, next_cancelled = NULL -- a trigger deletes the spans and the cancelled jobs
    FROM queen.log_partitions p
    WHERE p.id = ANY (v_ids) AND k.partition_id = p.id AND k.consumer_group = p_group;
    PERFORM queen.record_group_use(ARRAY[p_tenant], ARRAY[p_group], ARRAY[q.id])
    FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    PERFORM queen.mark_move(p_tenant, p_queue, p_group);
    PERFORM queen.register_default_group(p_tenant, ARRAY[p_queue]) WHERE p_group = '__QUEUE_MODE__';
    RETURN cardinality(v_ids);
END
$$;


--
-- Name: seek_group_within(bigint, uuid, text, text, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.seek_group_within(p_max bigint, p_tenant uuid, p_group text, p_queue text, p_partition text, p_at timestamp with time zone, OUT existing bigint, OUT moved bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    existing := queen.check_group_limit(p_tenant, p_group, p_max);
    moved := CASE WHEN existing IS NULL THEN queen.seek_group(p_tenant, p_group, p_queue, p_partition, p_at) ELSE 0 END;
    IF moved = 0 THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;


--
-- Name: segment_blobs(bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.segment_blobs(p_partition bigint[], p_base bigint[]) RETURNS TABLE(n bigint, base_offset bigint, end_offset bigint, created_at timestamp with time zone, blob bytea)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY SELECT i, g.* FROM generate_series(1::bigint, cardinality(p_partition)) AS i
     CROSS JOIN LATERAL (SELECT s.base_offset, s.end_offset, s.created_at, s.blob FROM queen.log_segments s
                          WHERE s.partition_id = p_partition[i] AND s.base_offset = p_base[i] OFFSET 0) g;
END $$;


--
-- Name: segment_lost(bigint, bigint, timestamp with time zone, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.segment_lost(p_partition bigint, p_base bigint, p_at timestamp with time zone, p_survived_to timestamp with time zone) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce((SELECT p_base >= p.log_start AND NOT EXISTS (
                                SELECT FROM queen.log_segments s WHERE s.partition_id = p.id AND s.base_offset = p_base AND s.created_at = p_at)
                       FROM queen.log_partitions p WHERE p.id = p_partition), p_at > p_survived_to)
$$;


--
-- Name: sequence_after(integer, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.sequence_after(p_a integer, p_b integer) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT (p_a::bigint - p_b) & 2147483647 BETWEEN 1 AND 1073741824 $$;


--
-- Name: set_encryption(bigint, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.set_encryption(p_queue bigint, p_encrypted boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM 1 FROM queen.log_partitions p
      WHERE p.queue_id = p_queue AND p.encrypted <> p_encrypted ORDER BY p.id FOR NO KEY UPDATE;
    UPDATE queen.log_partitions p SET encrypted = p_encrypted, sealed = p.sealed OR p_encrypted
      WHERE p.queue_id = p_queue AND p.encrypted <> p_encrypted;
END
$$;


--
-- Name: set_fence(uuid, bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.set_fence(p_tenant uuid, p_attempt bigint, p_state text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE queen.fences SET attempt = p_attempt, state = p_state, changed_at = clock_timestamp(),
           paused_at = CASE p_state WHEN 'paused' THEN clock_timestamp() WHEN 'copying' THEN NULL ELSE paused_at END,
           retained_bytes = CASE WHEN p_state <> 'active' THEN retained_bytes END,
           precopy = precopy AND p_state IN ('copying', 'paused', 'frozen')
     WHERE tenant = p_tenant;
    PERFORM queen.bump_config(p_tenant, p_fence => true);
END $$;


--
-- Name: set_group_paused(uuid, text, text, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.set_group_paused(p_tenant uuid, p_group text, p_queue text, p_paused boolean, OUT outcome text, OUT since timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_queue bigint;
    v_topic bytea := convert_to(p_queue, 'UTF8');
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    SELECT q.id, z.created_at INTO v_queue, since
      FROM queen.queues q LEFT JOIN queen.paused_groups z ON z.queue_id = q.id AND z.consumer_group = p_group
     WHERE q.tenant_id = p_tenant AND q.name = p_queue;
    outcome := CASE
        WHEN v_queue IS NULL THEN 'no queue'
        WHEN since IS NOT NULL AND NOT p_paused THEN 'done'
        -- A consumer's subscription has each topic's name after its 16-bit length. Members of other protocols may read any topic.
        WHEN EXISTS (SELECT FROM queen.kafka_groups g JOIN queen.kafka_members m ON m.tenant_id = g.tenant_id AND m.group_name = g.name
                      WHERE g.tenant_id = p_tenant AND g.name = p_group AND m.expires_at > now() AND m.protocols IS NOT NULL
                        AND (g.protocol_type <> 'consumer' OR position(int2send(length(v_topic)::smallint) || v_topic IN m.metadata[1]) > 0)) THEN 'kafka'
        WHEN p_group = '__QUEUE_MODE__' OR EXISTS (
            SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group) THEN 'done'
        WHEN EXISTS (SELECT FROM queen.unregistered_groups u
                      WHERE u.tenant_id = p_tenant AND u.consumer_group = p_group AND u.queue_id = v_queue) THEN 'unregistered'
        ELSE 'no group' END;
    IF outcome <> 'done' OR p_paused = (since IS NOT NULL) THEN
        RETURN;
    ELSIF p_paused THEN
        INSERT INTO queen.paused_groups (tenant_id, queue_id, consumer_group) VALUES (p_tenant, v_queue, p_group) RETURNING created_at INTO since;
    ELSE
        DELETE FROM queen.paused_groups z WHERE z.queue_id = v_queue AND z.consumer_group = p_group;
        since := NULL;
    END IF;
    PERFORM queen.mark_move(p_tenant, p_queue, p_group); -- brokers reload the group's ready set, which wakes its polls
END $$;


--
-- Name: set_subscription(uuid, text, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.set_subscription(p_tenant uuid, p_group text, p_from timestamp with time zone) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_count bigint;
BEGIN
    IF p_group = '__QUEUE_MODE__' THEN
        RETURN 0; -- it always starts with the log
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    PERFORM queen.seed_page(p_tenant, r.queue, p_group, NULL) FROM queen.group_registrations r
      WHERE r.tenant_id = p_tenant AND r.consumer_group = p_group AND r.seeded_to IS NOT NULL;
    UPDATE queen.group_registrations r SET mode = 'timestamp', seed_from = p_from
    WHERE r.tenant_id = p_tenant AND r.consumer_group = p_group;
    GET DIAGNOSTICS v_count = ROW_COUNT;
    UPDATE queen.scope_registrations s SET mode = 'timestamp', seed_from = p_from
    WHERE s.tenant_id = p_tenant AND s.consumer_group = p_group;
    RETURN v_count;
END
$$;


--
-- Name: shared_search_limit(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.shared_search_limit(p_count bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 512 + 4 * p_count $$;


--
-- Name: shorten_lease(bigint, text, uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.shorten_lease(p_partition bigint, p_group text, p_lease uuid, p_through bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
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


--
-- Name: shrink_redrive(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.shrink_redrive() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.error_part := queen.cut_text(NEW.error_part, 4096);
    IF NEW.transaction_ids IS NOT NULL THEN
        NEW.transaction_ids := array_fill(''::text, ARRAY[cardinality(NEW.transaction_ids)]);
    END IF;
    RETURN NEW;
END $$;


--
-- Name: shuffled_due_queues(text, timestamp with time zone, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.shuffled_due_queues(p_task text, p_now timestamp with time zone, p_firm boolean DEFAULT false) RETURNS TABLE(queue_id bigint, oldest timestamp with time zone)
    LANGUAGE plpgsql STABLE
    SET enable_sort TO 'on'
    SET jit TO 'off'
    AS $$
DECLARE
    v_seed bigint := extract(epoch FROM p_now) * 1000000;
BEGIN
    RETURN QUERY
    SELECT d.queue_id, d.oldest FROM queen.due_queues(p_task, p_now, p_firm) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
     ORDER BY row_number() OVER (PARTITION BY r.tenant_id ORDER BY hashint8extended(d.queue_id, v_seed)), uuid_hash_extended(r.tenant_id, v_seed);
END $$;


--
-- Name: sidecar_due(integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.sidecar_due(p_limit integer) RETURNS SETOF bigint
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT p.id FROM queen.shuffled_due_queues('sidecar', v_now) d CROSS JOIN LATERAL queen.queue_rules(d.queue_id) r
     CROSS JOIN LATERAL (
            SELECT p.id FROM queen.log_partitions p
             WHERE p.queue_id = d.queue_id AND p.oldest_txn_at >= d.oldest AND p.oldest_txn_at < v_now - r.keep_txn
             ORDER BY p.oldest_txn_at LIMIT p_limit) p
     LIMIT p_limit;
END $$;


--
-- Name: skip_cancelled(queen.log_consumers); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.skip_cancelled(k queen.log_consumers) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
DECLARE
    v_from bigint := k.handed_to + 1;
BEGIN
    FOR k.next_cancelled IN
        SELECT c.offset_ FROM queen.cancelled_jobs c
         WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ >= v_from ORDER BY c.offset_
    LOOP
        IF k.next_cancelled > k.handed_to + 1 THEN
            RETURN k;
        END IF;
        k.handed_to := k.next_cancelled;
    END LOOP;
    k.next_cancelled := NULL;
    RETURN k;
END $$;


--
-- Name: skipped_ranges(bigint, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.skipped_ranges(p_partition bigint, p_group text, p_low bigint, p_high bigint) RETURNS TABLE(first_offset bigint, last_offset bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT greatest(t.first_offset, p_low), least(t.last_offset, p_high) FROM queen.replay_targets t
     WHERE t.partition_id = p_partition AND t.consumer_group <> p_group AND t.last_offset >= p_low AND p_low <= p_high
       AND t.first_offset BETWEEN coalesce((
               SELECT x.first_offset FROM queen.replay_targets x
                WHERE x.partition_id = p_partition AND x.first_offset <= p_low ORDER BY x.first_offset DESC LIMIT 1), p_low) AND p_high
     ORDER BY t.first_offset
$$;


--
-- Name: slowest_reader(queen.reader[], queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.slowest_reader(p_readers queen.reader[], p queen.log_partitions) RETURNS TABLE(committed bigint, in_order boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT least(k.committed, s.committed), least(k.committed, s.committed) IS NOT DISTINCT FROM least(k.in_order, s.committed)
                                            AND (p.last_replay > least(k.committed, s.committed)) IS NOT TRUE
      FROM (SELECT min(r.committed) AS committed, min(r.committed) FILTER (WHERE r.in_order) AS in_order, array_agg(r.consumer_group) AS groups
              FROM queen.cursor_positions(p.id) r) k
     CROSS JOIN LATERAL (
            SELECT min(s.committed) AS committed FROM queen.reader_starts(p_readers, p) s WHERE (s.consumer_group = ANY (k.groups)) IS NOT TRUE) s
$$;


--
-- Name: span_at(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.span_at(k queen.log_consumers, p_offset bigint) RETURNS queen.log_spans
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    s queen.log_spans;
BEGIN
    SELECT * INTO s FROM queen.log_spans x
     WHERE x.partition_id = k.partition_id AND x.consumer_group = k.consumer_group AND x.last_offset >= p_offset
     ORDER BY x.last_offset LIMIT 1;
    RETURN CASE WHEN s.first_offset <= p_offset THEN s END;
END $$;


--
-- Name: span_is_exhausted(bigint, integer, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.span_is_exhausted(p_leased_from bigint, p_expiries integer, p_max_deliveries integer) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT p_leased_from = queen.blamed_span() AND p_max_deliveries BETWEEN 1 AND p_expiries $$;


--
-- Name: span_needs_turn(bigint, integer, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.span_needs_turn(p_leased_from bigint, p_expiries integer, p_max_deliveries integer) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT queen.is_suspect(p_expiries) AND NOT queen.span_is_exhausted(p_leased_from, p_expiries, p_max_deliveries) $$;


--
-- Name: span_size(queen.log_spans, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.span_size(s queen.log_spans, p_low bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT greatest(s.last_offset - greatest(s.first_offset, p_low) + 1, 0) $$;


--
-- Name: span_state(queen.log_spans, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.span_state(s queen.log_spans, p_now timestamp with time zone) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN s.lease IS NOT NULL AND s.due > p_now THEN 'running' WHEN s.deliveries > 0 THEN 'retrying' ELSE 'waiting' END
$$;


--
-- Name: spans_of_leases(uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.spans_of_leases(p_leases uuid[]) RETURNS SETOF queen.log_spans
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.log_spans s WHERE s.lease = ANY (p_leases) OFFSET 0
$$;


--
-- Name: split_span(queen.log_consumers, queen.log_spans, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.split_span(k queen.log_consumers, s queen.log_spans, p_offset bigint) RETURNS queen.log_consumers
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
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


--
-- Name: start_clearing(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.start_clearing(p_tenant uuid, p_attempt bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM queen.log_trims t USING queen.transfer_ranges r WHERE r.tenant = p_tenant AND t.partition_id = r.partition_id;
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    UPDATE queen.fences SET marked_above = NULL WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'clearing');
END $$;


--
-- Name: start_offset(text, timestamp with time zone, bigint, queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.start_offset(p_mode text, p_from timestamp with time zone, p_last bigint, p queen.log_partitions) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE
        WHEN p_mode IS NULL OR p_mode = 'all' THEN p.log_start - 1
        WHEN p_mode = 'new' AND coalesce(p.id > p_last, p.created_at >= p_from - interval '5 seconds') THEN p.log_start - 1
        WHEN p.last_created_at < p_from THEN p.last_offset
        ELSE queen.offset_before(p.id, p_from)
    END
$$;


--
-- Name: starts_within(text, timestamp with time zone, bigint, queen.log_partitions); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.starts_within(p_mode text, p_from timestamp with time zone, p_last bigint, p queen.log_partitions) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$ -- as the sum of a time and an interval is, or it would not be inlined
    SELECT p.last_offset >= p.log_start AND (
        p_mode IS NULL OR p_mode = 'all' OR p.last_created_at >= p_from
        OR p_mode = 'new' AND coalesce(p.id > p_last, p.created_at >= p_from - interval '5 seconds'))
$$;


--
-- Name: state_chosen(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_chosen() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 6 $$;


--
-- Name: state_empty(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_empty() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 1 $$;


--
-- Name: state_leased(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_leased() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 2 $$;


--
-- Name: state_missing(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_missing() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 4 $$;


--
-- Name: state_remainder(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_remainder() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 8 $$;


--
-- Name: state_skipped(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_skipped() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 3 $$;


--
-- Name: state_too_large(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_too_large() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 7 $$;


--
-- Name: state_took(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_took() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 0 $$;


--
-- Name: state_unseeded(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.state_unseeded() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 5 $$;


--
-- Name: status_completed(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.status_completed() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 0 $$;


--
-- Name: status_dlq(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.status_dlq() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 3 $$;


--
-- Name: status_failed(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.status_failed() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 2 $$;


--
-- Name: status_retry(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.status_retry() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 1 $$;


--
-- Name: store_span_cursor(queen.log_consumers); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.store_span_cursor(k queen.log_consumers) RETURNS void
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: stream_cycle(uuid, uuid, bigint, uuid, boolean, text, uuid, boolean, boolean, bigint, bigint, bytea[], bytea[], integer[], double precision[], bigint[], integer[], bigint[], bigint[], bigint[], bytea[], bytea[], boolean[], integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.stream_cycle(p_tenant uuid, p_query uuid, p_partition bigint, p_uid uuid, p_sealed boolean, a_group text, a_lease uuid, a_completed boolean, a_release boolean, a_count bigint, a_digest bigint, s_keys bytea[], s_values bytea[], s_bytes integer[], s_ends double precision[], t_partitions bigint[], t_counts integer[], t_raw_bytes bigint[], t_verified bigint[], t_windows bigint[], t_blobs bytea[], t_hashes bytea[], t_sealed boolean[], a_delay_ms integer) RETURNS TABLE(outcome text, segment integer, status smallint, frame integer, at_offset bigint, end_offset bigint, created_at timestamp with time zone, acked bigint)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_source queen.log_partitions;
    v_cursor queen.log_consumers;
    v_first  bigint; -- first leased offset that is not acknowledged
    v_keep   boolean := a_completed AND NOT a_release;
    v_done   boolean := a_completed AND a_release;
BEGIN
    PERFORM pg_advisory_xact_lock_shared(queen.stream_lock_key(p_query));
    PERFORM pg_advisory_xact_lock(queen.stream_lock_key(p_query, p_uid));
    -- The source is locked in id order among the sinks, but only against deletion: pushes to it continue.
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (t_partitions) AND p.id <= p_partition ORDER BY p.id FOR NO KEY UPDATE;
    SELECT p.* INTO v_source FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.id = p_partition AND p.uid = p_uid AND q.tenant_id = p_tenant
       AND EXISTS (SELECT FROM queen.stream_queries s WHERE s.id = p_query AND s.tenant_id = p_tenant)
       FOR KEY SHARE OF p;
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (t_partitions) AND p.id > p_partition ORDER BY p.id FOR NO KEY UPDATE;
    outcome := CASE WHEN v_source.id IS NULL THEN 'unknown' WHEN v_source.encrypted AND NOT p_sealed THEN 'changed' END;

    IF outcome IS NULL AND a_lease IS NOT NULL THEN
        SELECT * INTO v_cursor FROM queen.log_consumers k
         WHERE k.partition_id = p_partition AND k.consumer_group = a_group FOR NO KEY UPDATE;
        IF (v_cursor.worker_id = a_lease AND v_cursor.lease_expires_at > clock_timestamp()) IS NOT TRUE THEN
            outcome := 'lease';
        ELSIF v_cursor.cycle_digest = a_digest THEN
            outcome := 'repeated';
        END IF;
    END IF;

    IF outcome IS NULL AND cardinality(t_partitions) > 0 THEN
        outcome := 'segment';
        FOR segment, status, frame, at_offset, end_offset, created_at IN
            SELECT t.segment, t.status, t.frame, t.at_offset, t.end_offset, t.created_at
              FROM queen.transact(p_tenant, false, '{}', t_partitions, t_counts, t_raw_bytes, t_verified, t_windows,
                       array_fill(p_tenant, ARRAY[cardinality(t_partitions)]), t_blobs, t_hashes,
                       -- No acknowledgements.
                       NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,
                       NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, t_sealed) t
             WHERE t.kind = 0
        LOOP
            RETURN NEXT;
        END LOOP;
        outcome := CASE WHEN status <> 0 THEN 'sinks' END; -- transact stores all segments or reports only refused ones
    END IF;
    IF outcome IS NOT NULL THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(s_keys) > 0 THEN
        PERFORM queen.write_stream_state(p_tenant, p_query, p_uid, s_keys, s_values, s_bytes, s_ends);
    END IF;
    IF a_lease IS NOT NULL THEN
        -- attempt_offset is where the delivery began, past any messages that retention had removed.
        v_first := greatest(v_cursor.committed + 1,
                            CASE WHEN v_cursor.lease_conflated THEN v_cursor.batch_end ELSE v_cursor.attempt_offset END);
        acked := greatest(0, least(v_cursor.batch_end - v_first + 1, CASE WHEN v_keep THEN a_count WHEN NOT v_done THEN 0 END));
        at_offset := CASE WHEN acked > 0 THEN v_first + acked - 1 ELSE v_cursor.committed END;
        UPDATE queen.log_consumers k
           SET committed = at_offset,
               total_consumed = k.total_consumed + at_offset - k.committed,
               batch_end = CASE WHEN v_keep THEN k.batch_end END,
               worker_id = CASE WHEN v_keep THEN k.worker_id END,
               lease_expires_at = CASE WHEN v_keep THEN k.lease_expires_at END,
               lease_acquired_at = CASE WHEN v_keep THEN k.lease_acquired_at END,
               cycle_digest = CASE WHEN v_keep THEN a_digest END,
               batch_retry_count = CASE WHEN at_offset > k.committed THEN 0 ELSE k.batch_retry_count END,
               retry_at = CASE WHEN a_delay_ms > 0 AND NOT a_completed AND k.batch_end > k.committed
                               THEN clock_timestamp() + a_delay_ms * interval '1 ms' END,
               attempt_offset = CASE WHEN v_done THEN NULL WHEN acked > 0 THEN at_offset + 1 ELSE k.attempt_offset END
         WHERE k.partition_id = p_partition AND k.consumer_group = a_group;
    END IF;
    SELECT 'committed', p.last_offset INTO outcome, end_offset FROM queen.log_partitions p WHERE p.id = p_partition;
    RETURN NEXT;
END $$;


--
-- Name: stream_lock_key(uuid, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.stream_lock_key(p_query uuid, p_partition uuid DEFAULT NULL::uuid) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT uuid_hash_extended(p_query, coalesce(uuid_hash_extended(p_partition, 0), 0))
$$;


--
-- Name: subscribed_topics(bytea, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.subscribed_topics(p_metadata bytea, p_limit integer) RETURNS text[]
    LANGUAGE plpgsql STABLE STRICT
    AS $$
DECLARE
    v_bytes  bytea := p_metadata || ''; -- decompressed once
    v_topics text[] := '{}';
    v_at     integer := 6;
    v_length integer;
BEGIN
    FOR i IN 1 .. least(('x' || encode(substr(v_bytes, 3, 4), 'hex'))::bit(32)::integer, p_limit) LOOP
        v_length := get_byte(v_bytes, v_at) * 256 + get_byte(v_bytes, v_at + 1);
        v_at := v_at + 2 + v_length;
        IF v_at > length(v_bytes) THEN
            RETURN '{}';
        ELSIF v_length BETWEEN 1 AND 512 THEN -- the length of a queue's name
            v_topics := v_topics || convert_from(substr(v_bytes, v_at - v_length + 1, v_length), 'UTF8');
        END IF;
    END LOOP;
    RETURN v_topics;
EXCEPTION WHEN data_exception THEN
    RETURN '{}';
END $$;


--
-- Name: surviving_offsets(uuid[], uuid[], integer[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.surviving_offsets(p_tenants uuid[], p_partitions uuid[], p_epochs integer[], p_offsets bigint[]) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_tenant  uuid;
    v_current integer;
BEGIN
    FOR i IN 1 .. coalesce(cardinality(p_epochs), 0) LOOP
        CONTINUE WHEN p_epochs[i] < 1 OR p_epochs[i] % 2 = 1;
        IF p_tenants[i] IS DISTINCT FROM v_tenant THEN
            v_tenant := p_tenants[i];
            v_current := queen.current_epoch(v_tenant);
        END IF;
        IF p_epochs[i] < v_current THEN
            p_offsets[i] := least(p_offsets[i], (SELECT queen.epoch_end(v_tenant, p.id, p_epochs[i]) FROM queen.log_partitions p WHERE p.uid = p_partitions[i]));
        END IF;
    END LOOP;
    RETURN p_offsets;
END $$;


--
-- Name: suspect_acks(bigint, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_acks(p_queue bigint, p_group text, p_expiries bigint) RETURNS integer
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT greatest(max(s.acks), 0) FROM queen.suspect_records(p_queue, p_group) s
             WHERE s.kind = 'acks' AND s.expiries = queen.suspect_level(p_expiries));
END $$;


--
-- Name: suspect_gives_way(bigint, bigint, text, bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_gives_way(p_queue bigint, p_partition bigint, p_group text, p_expiries bigint, p_turn timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_now   timestamptz := clock_timestamp();
    v_level integer := CASE WHEN queen.suspect_acks(p_queue, p_group, p_expiries) > 0 THEN queen.suspect_level(p_expiries) END;
    v_ahead boolean;
BEGIN
    WITH ahead AS MATERIALIZED (
        SELECT s.ctid, s.offered_at, (s.offered_at NOT BETWEEN v_now - interval '5 s' AND v_now) IS TRUE AS absent
          FROM queen.crash_suspects s
         WHERE s.queue_id = p_queue AND s.consumer_group = p_group AND s.lease IS NULL AND s.turn < p_turn
           AND s.partition_id <> p_partition AND s.expiries <> p_expiries AND queen.suspect_level(s.expiries) IS DISTINCT FROM v_level
         ORDER BY s.turn LIMIT 256 FOR UPDATE SKIP LOCKED
    ), offered AS (
        UPDATE queen.crash_suspects s SET offered_at = v_now WHERE s.ctid = ANY (ARRAY(SELECT a.ctid FROM ahead a WHERE a.offered_at IS NULL))
    ), passed AS (
        DELETE FROM queen.crash_suspects s WHERE s.ctid = ANY (ARRAY(SELECT a.ctid FROM ahead a WHERE a.absent))
    )
    SELECT EXISTS (SELECT FROM ahead a WHERE NOT a.absent) INTO v_ahead;
    RETURN v_ahead;
END $$;


--
-- Name: suspect_has_room(bigint, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_has_room(p_queue bigint, p_group text, p_expiries bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    r     record;
BEGIN
    SELECT count(*) FILTER (WHERE s.live) AS running,
           count(*) FILTER (WHERE s.live AND queen.suspect_level(s.expiries) <> queen.suspect_level(p_expiries)) AS other_level,
           array_agg(s.id) FILTER (WHERE s.live IS NULL AND s.kind NOT IN ('expired', 'decisive')) AS acked,
           array_agg(s.id) FILTER (WHERE s.live IS NULL AND s.kind = 'expired' OR NOT s.live AND s.kind <> 'decisive') AS expired,
           array_agg(s.id) FILTER (WHERE s.live IS NULL AND s.kind = 'decisive') AS obsolete
      INTO r
      FROM (SELECT s.id, s.expiries, coalesce(s.kind, '') AS kind, v_now < coalesce(
                       CASE WHEN s.turn = now() THEN timestamptz 'infinity' END, -- this claim has yet to store the lease
                       (SELECT k.lease_expires_at FROM queen.log_consumers k
                         WHERE k.partition_id = s.partition_id AND k.consumer_group = p_group AND k.worker_id = s.lease),
                       (SELECT max(x.due) FROM queen.spans_of_leases(ARRAY[s.lease]) x WHERE x.partition_id = s.partition_id)) AS live
              FROM queen.suspect_records(p_queue, p_group) s WHERE (s.kind IN ('acks', 'retry')) IS NOT TRUE OFFSET 0) s;
    PERFORM queen.delete_suspect_rows(r.obsolete), queen.count_suspect_acks(p_queue, p_group, r.acked);
    IF r.expired IS NOT NULL THEN
        PERFORM queen.count_suspect_expiries(p_queue, p_group, r.expired);
    END IF;
    RETURN r.other_level = 0 AND r.running < least(
        queen.suspects_at_once(p_expiries) + 2 * queen.suspect_acks(p_queue, p_group, p_expiries), queen.max_suspects_at_once());
END $$;


--
-- Name: suspect_level(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_level(p_expiries bigint) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT least(p_expiries, 5)::integer $$;


--
-- Name: suspect_records(bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_records(p_queue bigint, p_group text) RETURNS TABLE(id tid, partition_id bigint, lease uuid, turn timestamp with time zone, expiries integer, kind text, acks smallint)
    LANGUAGE sql STABLE
    AS $$
    SELECT s.ctid, s.partition_id, s.lease, s.turn, s.expiries, s.kind, s.acks FROM queen.crash_suspects s
     WHERE s.queue_id = p_queue AND s.consumer_group = p_group AND s.lease IS NOT NULL OFFSET 0
$$;


--
-- Name: suspect_turn(bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspect_turn(p_expiries bigint, p_due timestamp with time zone) RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    AS $$ SELECT coalesce(nullif(p_due, '-infinity'), now()) + queen.suspect_level(p_expiries) * interval '10 min' $$;


--
-- Name: suspects_at_once(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.suspects_at_once(p_expiries bigint) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE p_expiries WHEN 2 THEN 64 WHEN 3 THEN 8 ELSE 1 END $$;


--
-- Name: sweep_dropped(integer, uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.sweep_dropped(p_limit integer, p_tenant uuid DEFAULT NULL::uuid) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_ids     bigint[];
    v_removed bigint := 0;
    v_count   bigint;
BEGIN
    SELECT array_agg(l.partition_id) INTO v_ids
    FROM (SELECT d.partition_id FROM queen.dropped_partitions d WHERE p_tenant IS NULL OR d.tenant_id = p_tenant
           ORDER BY d.partition_id LIMIT p_limit FOR UPDATE SKIP LOCKED) l;
    IF v_ids IS NULL THEN
        RETURN 0;
    END IF;

    DELETE FROM queen.log_segments s USING (
        SELECT x.partition_id, x.base_offset
        FROM unnest(v_ids) AS d (id)
        CROSS JOIN LATERAL (SELECT y.partition_id, y.base_offset FROM queen.log_segments y WHERE y.partition_id = d.id ORDER BY y.base_offset LIMIT p_limit) x
        LIMIT p_limit
    ) g WHERE s.partition_id = g.partition_id AND s.base_offset = g.base_offset;
    GET DIAGNOSTICS v_count = ROW_COUNT;
    v_removed := v_removed + v_count;

    DELETE FROM queen.log_txns t USING (
        SELECT x.partition_id, x.base_offset
        FROM unnest(v_ids) AS d (id)
        CROSS JOIN LATERAL (SELECT y.partition_id, y.base_offset FROM queen.log_txns y WHERE y.partition_id = d.id ORDER BY y.base_offset LIMIT p_limit) x
        LIMIT p_limit
    ) g WHERE t.partition_id = g.partition_id AND t.base_offset = g.base_offset;
    GET DIAGNOSTICS v_count = ROW_COUNT;
    v_removed := v_removed + v_count + queen.purge_dedup_index(v_ids, p_limit);

    DELETE FROM queen.dropped_partitions d
    WHERE d.partition_id = ANY (v_ids)
      AND NOT EXISTS (SELECT 1 FROM queen.log_segments s WHERE s.partition_id = d.partition_id)
      AND NOT EXISTS (SELECT 1 FROM queen.log_txns t WHERE t.partition_id = d.partition_id)
      AND NOT EXISTS (SELECT 1 FROM queen.dedup_runs r WHERE r.partition_id = d.partition_id);
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_removed + v_count;
END
$$;


--
-- Name: sweep_trimmed(text, text, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.sweep_trimmed(p_task text, p_holder text, p_fence bigint, p_limit bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    -- A loop over a query would fetch ahead, and so lock ranges that a concurrent sweep could take.
    v_free CURSOR FOR SELECT t.ctid, t.log_rows FROM queen.log_trims t ORDER BY t.id DESC FOR UPDATE SKIP LOCKED;
    v_taken tid[] := '{}';
    v_rows bigint := 0;
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN NULL;
    END IF;
    FOR v_trim IN v_free LOOP
        v_taken := array_append(v_taken, v_trim.ctid);
        v_rows := v_rows + v_trim.log_rows;
        EXIT WHEN v_rows >= p_limit;
    END LOOP;
    WITH taken AS (
        DELETE FROM queen.log_trims t WHERE t.ctid = ANY (v_taken) RETURNING t.*
    ), segments AS (
        DELETE FROM queen.log_segments s WHERE s.ctid = ANY (ARRAY(
            SELECT x.ctid FROM taken t CROSS JOIN LATERAL (
                SELECT x.ctid FROM queen.log_segments x
                 WHERE x.partition_id = t.partition_id AND x.base_offset >= t.segments_from AND x.base_offset < t.segments_below OFFSET 0) x
             WHERE t.segments_from < t.segments_below))
        RETURNING 1
    ), txns AS (
        DELETE FROM queen.log_txns s WHERE s.ctid = ANY (ARRAY(
            SELECT x.ctid FROM taken t CROSS JOIN LATERAL (
                SELECT x.ctid FROM queen.log_txns x
                 WHERE x.partition_id = t.partition_id AND x.base_offset >= t.txns_from AND x.base_offset < t.txns_below OFFSET 0) x
             WHERE t.txns_from < t.txns_below))
        RETURNING 1
    )
    SELECT (SELECT count(*) FROM segments) + (SELECT count(*) FROM txns) INTO v_rows;
    RETURN v_rows;
END $$;


--
-- Name: take_fence(uuid, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.take_fence(p_tenant uuid, p_attempt bigint) RETURNS queen.fences
    LANGUAGE plpgsql
    AS $$
DECLARE
    f queen.fences;
BEGIN
    INSERT INTO queen.fences (tenant, attempt, state) VALUES (p_tenant, 0, 'active') ON CONFLICT DO NOTHING;
    SELECT * INTO f FROM queen.fences WHERE tenant = p_tenant FOR UPDATE;
    IF f.attempt > p_attempt THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('attempt %s was replaced by attempt %s', p_attempt, f.attempt);
    END IF;
    PERFORM set_config('queen.transfer', p_tenant::text, true);
    RETURN f;
END $$;


--
-- Name: take_out_of_spans(queen.log_consumers, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.take_out_of_spans(k queen.log_consumers, p_log_start bigint, p_offset bigint, OUT outcome integer, OUT head bigint, OUT until timestamp with time zone, OUT failures integer) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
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


--
-- Name: target_replays(uuid, uuid[], bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.target_replays(p_tenant uuid, p_ids uuid[], p_partition bigint, p_base bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    r      record;
    v_last bigint;
BEGIN
    FOR r IN
        SELECT c.consumer_group, min(c.at) AS first_offset, max(c.at) AS last_offset
          FROM (SELECT d.consumer_group, p_base + m.n - 1 AS at, m.n - row_number() OVER (PARTITION BY d.consumer_group ORDER BY m.n) AS run
                  FROM unnest(p_ids) WITH ORDINALITY AS m (id, n)
                 CROSS JOIN LATERAL (SELECT d.consumer_group, d.partition_id FROM queen.log_dlq d WHERE d.id = m.id OFFSET 0) d
                 WHERE d.partition_id = p_partition) c
         GROUP BY c.consumer_group, c.run ORDER BY 2
    LOOP
        UPDATE queen.replay_targets t SET last_offset = r.last_offset
         WHERE t.partition_id = p_partition AND t.last_offset = r.first_offset - 1 AND t.consumer_group = r.consumer_group
           AND t.first_offset = (SELECT max(x.first_offset) FROM queen.replay_targets x WHERE x.partition_id = p_partition);
        IF NOT FOUND THEN
            INSERT INTO queen.replay_targets
            SELECT p_tenant, p.uid, p.id, r.first_offset, r.last_offset, r.consumer_group FROM queen.partition_row(p_partition) p;
        END IF;
        v_last := r.last_offset;
    END LOOP;
    UPDATE queen.log_partitions p SET last_replay = v_last WHERE p.id = p_partition AND v_last IS NOT NULL;
END $$;


--
-- Name: task_due(text, interval); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.task_due(p_task text, p_idle interval) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
BEGIN
    -- Backward, because the deleted rows that a long snapshot keeps were due earlier.
    PERFORM FROM queen.trim_schedule s WHERE s.task = p_task AND s.due_at <= v_now ORDER BY s.due_at DESC LIMIT 1;
    RETURN CASE p_task
        WHEN 'retention' THEN FOUND OR EXISTS (SELECT FROM queen.log_trims)
        WHEN 'sidecar' THEN FOUND
        WHEN 'partitions' THEN EXISTS (SELECT FROM queen.dropped_partitions)
            OR EXISTS (SELECT FROM queen.idle_partitions(p_idle, 1))
        WHEN 'cursors' THEN EXISTS (SELECT FROM queen.group_registrations r WHERE r.seeded_to IS NOT NULL)
        WHEN 'writes' THEN EXISTS (SELECT FROM queen.log_writes w WHERE w.written_at < v_now - queen.writes_keep())
        ELSE true END;
END $$;


--
-- Name: tenant_epochs(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.tenant_epochs(p_tenant uuid) RETURNS TABLE(id integer, began_at timestamp with time zone)
    LANGUAGE sql STABLE
    AS $$
    SELECT u.* FROM queen.tenants t, unnest(t.epoch_ids, t.epoch_starts) u WHERE t.tenant_id = p_tenant
    UNION
    SELECT e.id, e.began_at FROM queen.epochs e WHERE e.id > coalesce((
        SELECT f.arrival_epoch FROM queen.tenants t JOIN queen.fences f ON f.tenant = t.tenant_id WHERE t.tenant_id = p_tenant AND t.epoch_ids IS NOT NULL), 0)
$$;


--
-- Name: timer_shards(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.timer_shards() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT 64 $$;


--
-- Name: timer_with_id(bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.timer_with_id(p_partition bigint, p_txn text) RETURNS text
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN (SELECT t.timer_key FROM queen.timers t
             WHERE (octet_length(t.timer_key) = 37 AND rtrim(t.timer_key, '0123456789abcdef') = 'push:') IS FALSE
               AND hashtextextended(t.txn, t.partition_id) = hashtextextended(p_txn, p_partition)
               AND t.partition_id = p_partition AND t.txn = p_txn ORDER BY t.deliver_at, t.updated_at LIMIT 1);
END $$;


--
-- Name: touch_kafka_member(uuid, text, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.touch_kafka_member(p_tenant uuid, p_group text, p_member text, OUT known boolean, OUT due boolean, OUT state text, OUT generation integer, OUT joined_for integer) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT g.state, g.generation, m.joined_for,
           g.state IN ('PreparingRebalance', 'CompletingRebalance') AND g.deadline <= now()
           OR EXISTS (SELECT FROM queen.kafka_members o WHERE o.tenant_id = p_tenant AND o.group_name = p_group AND o.expires_at <= now())
      INTO state, generation, joined_for, due
      FROM queen.kafka_groups g JOIN queen.kafka_members m ON m.tenant_id = g.tenant_id AND m.group_name = g.name
     WHERE g.tenant_id = p_tenant AND g.name = p_group AND m.id = p_member AND m.expires_at > now() AND m.protocols IS NOT NULL;
    known := FOUND;
    IF NOT known THEN
        SELECT '', 0, 0, false INTO state, generation, joined_for, due;
        RETURN;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE queen.kafka_members m SET expires_at = now() + (m.session_ms + 1000) * interval '1 millisecond'
     WHERE m.tenant_id = p_tenant AND m.group_name = p_group AND m.id = p_member
       AND m.expires_at < now() + m.session_ms * interval '1 millisecond';
    IF FOUND THEN
        PERFORM queen.record_group_use(ARRAY[p_tenant], ARRAY[p_group], NULL);
    END IF;
END $$;


--
-- Name: trace_bytes(text, text, text, text, text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.trace_bytes(p_data text, p_id text, p_group text, p_event text, p_names text[]) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT octet_length(p_data)::bigint + octet_length(p_id) + octet_length(p_group) + octet_length(p_event)
        + octet_length(array_to_string(p_names, ''))
$$;


--
-- Name: track_changes(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.track_changes() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    v_round bigint := queen.pass_fence(OLD.moving_tenant);
    v_id    bigint;
BEGIN
    IF v_round IS NULL THEN
        RETURN NULL;
    ELSIF TG_TABLE_NAME = 'log_partitions' THEN
        v_id := OLD.id;
    ELSE
        v_id := OLD.partition_id;
    END IF;
    INSERT INTO queen.transfer_partitions SELECT OLD.moving_tenant, v_round, v_id WHERE NOT EXISTS (
        SELECT FROM queen.transfer_partitions c WHERE c.tenant = OLD.moving_tenant AND c.round = v_round AND c.partition_id = v_id);
    RETURN NULL;
END $$;


--
-- Name: track_inserts(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.track_inserts() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
DECLARE
    v_ids    bigint[];
    v_queues bigint[];
    v_marks  uuid[];
    v_round  bigint;
    r        record;
BEGIN
    IF current_setting('queen.transfer', true) <> '' THEN
        RETURN NULL;
    ELSIF TG_TABLE_NAME = 'log_partitions' THEN
        SELECT array_agg(i.id), array_agg(i.queue_id), array_agg(i.moving_tenant) INTO v_ids, v_queues, v_marks FROM inserted i;
    ELSE
        SELECT array_agg(i.id), array_agg(p.queue_id), array_agg(p.moving_tenant) INTO v_ids, v_queues, v_marks
          FROM (SELECT DISTINCT n.partition_id AS id FROM inserted n) i
         CROSS JOIN LATERAL (SELECT x.queue_id, x.moving_tenant FROM queen.log_partitions x WHERE x.id = i.id LIMIT 1) p;
    END IF;
    FOR r IN
        SELECT coalesce(p.moving_tenant, (SELECT q.tenant_id FROM queen.queues q WHERE q.id = p.queue_id)) AS tenant, array_agg(p.id) AS ids
          FROM unnest(v_ids, v_queues, v_marks) AS p (id, queue_id, moving_tenant)
         GROUP BY p.queue_id, p.moving_tenant
    LOOP
        v_round := queen.pass_fence(r.tenant);
        CONTINUE WHEN v_round IS NULL;
        INSERT INTO queen.transfer_partitions SELECT r.tenant, v_round, unnest(r.ids);
    END LOOP;
    RETURN NULL;
END $$;


--
-- Name: track_kafka_subscriptions(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.track_kafka_subscriptions() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF TG_TABLE_NAME = 'kafka_members' THEN
        IF (NEW.joined_for, NEW.metadata) IS DISTINCT FROM (OLD.joined_for, OLD.metadata) THEN
            PERFORM queen.record_kafka_subscriptions(NEW);
        END IF;
    ELSIF NEW.generation IS DISTINCT FROM OLD.generation AND coalesce(current_setting('queen.parking', true), '') = '' THEN
        UPDATE queen.kafka_subscriptions s SET expires_at = now() + interval '7 days'
         WHERE s.tenant_id = OLD.tenant_id AND s.consumer_group = OLD.name AND s.expires_at IS NULL
           AND (TG_OP = 'DELETE' OR s.generation < NEW.generation);
    END IF;
    RETURN NULL;
END $$;


--
-- Name: track_partitions(uuid, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.track_partitions(p_tenant uuid, p_attempt bigint, p_after bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    f     queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'copying');
    v_ids bigint[];
BEGIN
    IF NOT f.precopy THEN
        INSERT INTO queen.transfer_partitions SELECT p_tenant, f.step, unnest(queen.round_partitions(p_tenant, f.step));
        UPDATE queen.fences SET precopy = true, sealed = false, marked_above = 0 WHERE tenant = p_tenant;
    END IF;
    v_ids := queen.mark_partitions(ARRAY(
        SELECT DISTINCT c.partition_id FROM queen.transfer_partitions c
         WHERE c.tenant = p_tenant AND c.round = f.step AND c.partition_id > p_after ORDER BY 1 LIMIT 500), p_tenant);
    PERFORM queen.list_ranges(p_tenant, f.step, v_ids);

    -- These wait for the pause, which extends leases and parks spans and cancelled jobs.
    INSERT INTO queen.transfer_partitions
    SELECT DISTINCT p_tenant, f.step + 1, k.partition_id FROM queen.log_consumers k
     WHERE k.partition_id = ANY (v_ids) AND (k.lease_expires_at > now() OR k.unfinished > 0 OR k.cancels > 0);

    UPDATE queen.fences SET sealed = true
     WHERE tenant = p_tenant AND NOT sealed AND EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = ANY (v_ids) AND p.sealed);
    RETURN coalesce(v_ids[cardinality(v_ids)], 0);
END $$;


--
-- Name: transact(uuid, boolean, uuid[], bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[], uuid[], uuid[], text[], boolean[], uuid[], bigint[], bigint[], bigint[], bigint[], integer[], integer[], integer[], bytea[], integer[], bigint, integer[], bigint[], uuid[], uuid[], text[], bytea[], text[], timestamp with time zone[], integer[], boolean[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.transact(t_tenant uuid, t_fenced boolean, t_leases uuid[], t_partitions bigint[], t_counts integer[], t_raw_bytes bigint[], t_verified bigint[], t_windows bigint[], t_tenants uuid[], t_blobs bytea[], t_hashes bytea[], t_passed boolean[], p_tenant uuid[], p_partition uuid[], p_group text[], p_named boolean[], p_lease uuid[], p_low bigint[], p_high bigint[], p_done bigint[], p_sig bigint[], p_kind integer[], p_first integer[], p_last integer[], p_hash bytea[], p_status integer[], p_width bigint, p_frame integer[], f_offset bigint[], f_id uuid[], f_message uuid[], f_txn text[], f_payload bytea[], f_error text[], f_created timestamp with time zone[], p_delay_ms integer[], t_sealed boolean[]) RETURNS TABLE(kind integer, segment integer, status smallint, frame integer, at_offset bigint, end_offset bigint, created_at timestamp with time zone, ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint, wait_ms integer)
    LANGUAGE sql
    AS $$
    SELECT * FROM queen.transact(t_tenant, t_fenced, t_leases, t_partitions, t_counts, t_raw_bytes, t_verified, t_windows, t_tenants,
        t_blobs, t_hashes, t_passed, p_tenant, p_partition, p_group, p_named, p_lease, p_low, p_high, p_done, p_sig, p_kind,
        p_first, p_last, p_hash, p_status, p_width, p_frame, f_offset, f_id, f_message, f_txn, f_payload, f_error, f_created,
        p_delay_ms, t_sealed, NULL)
$$;


--
-- Name: transact(uuid, boolean, uuid[], bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[], uuid[], uuid[], text[], boolean[], uuid[], bigint[], bigint[], bigint[], bigint[], integer[], integer[], integer[], bytea[], integer[], bigint, integer[], bigint[], uuid[], uuid[], text[], bytea[], text[], timestamp with time zone[], integer[], boolean[], text[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.transact(t_tenant uuid, t_fenced boolean, t_leases uuid[], t_partitions bigint[], t_counts integer[], t_raw_bytes bigint[], t_verified bigint[], t_windows bigint[], t_tenants uuid[], t_blobs bytea[], t_hashes bytea[], t_passed boolean[], p_tenant uuid[], p_partition uuid[], p_group text[], p_named boolean[], p_lease uuid[], p_low bigint[], p_high bigint[], p_done bigint[], p_sig bigint[], p_kind integer[], p_first integer[], p_last integer[], p_hash bytea[], p_status integer[], p_width bigint, p_frame integer[], f_offset bigint[], f_id uuid[], f_message uuid[], f_txn text[], f_payload bytea[], f_error text[], f_created timestamp with time zone[], p_delay_ms integer[], t_sealed boolean[], p_reports text[]) RETURNS TABLE(kind integer, segment integer, status smallint, frame integer, at_offset bigint, end_offset bigint, created_at timestamp with time zone, ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint, wait_ms integer)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
#variable_conflict use_column
DECLARE
    v_found  integer;
    v_lasts  bigint[];  -- last offsets under the locks, by ordinal
    v_probe  integer[]; -- ordinals with rows nobody vouches for
    v_plain  integer[]; -- ordinals that would store plaintext where none may be
    v_named  boolean[] := p_named;
    v_lease  uuid[] := p_lease;
    v_fences uuid[] := '{}'; -- leases that cover a group
    v_unseen uuid[]; -- required leases that have not been found yet
    v_row    record;
BEGIN
    IF cardinality(t_partitions) > 0 THEN
        PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (t_partitions) ORDER BY p.id FOR NO KEY UPDATE;

        SELECT count(p.id), array_agg(p.last_offset ORDER BY i.n),
               array_agg(i.n::integer) FILTER (WHERE i.dedup_window > 0 AND p.last_offset > i.verified),
               array_agg(i.n::integer) FILTER (WHERE p.encrypted AND i.sealed IS NOT TRUE)
        INTO v_found, v_lasts, v_probe, v_plain
        FROM unnest(t_partitions, t_verified, t_windows, t_sealed) WITH ORDINALITY AS i (id, verified, dedup_window, sealed, n)
        LEFT JOIN queen.log_partitions p ON p.id = i.id;

        IF v_found < cardinality(t_partitions) THEN
            FOR v_row IN SELECT i.n FROM unnest(v_lasts) WITH ORDINALITY AS i (last, n) WHERE i.last IS NULL LOOP
                kind := 0; segment := v_row.n; status := 3;
                RETURN NEXT;
            END LOOP;
            RETURN;
        END IF;

        IF v_plain IS NOT NULL THEN
            FOREACH segment IN ARRAY v_plain LOOP
                kind := 0; status := 4;
                RETURN NEXT;
            END LOOP;
            RETURN;
        END IF;

        IF v_probe IS NOT NULL THEN
            RETURN QUERY
            SELECT 0, d.ordinal, 1::smallint, d.frame, d.at_offset, v_lasts[d.ordinal], d.created_at,
                   NULL::bigint, NULL::integer, NULL::bigint, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint,
                   NULL::bigint, NULL::integer, NULL::bigint, NULL::boolean, NULL::bigint[], NULL::bigint, NULL::integer
            FROM queen.push_probe(t_partitions, t_counts, t_verified, t_windows, t_hashes, v_probe, clock_timestamp()) d
            ORDER BY d.ordinal, d.frame;
            IF FOUND THEN
                RETURN;
            END IF;
        END IF;
    END IF;

    BEGIN
        IF cardinality(p_partition) > 0 THEN
            IF t_fenced THEN
                -- The locks that ack_bundle takes, taken before the holders are read.
                PERFORM FROM unnest(p_tenant, p_partition, p_group) AS g (tenant, uid, grp)
                   JOIN queen.log_partitions p ON p.uid = g.uid
                   JOIN queen.queues q ON q.id = p.queue_id AND q.tenant_id = g.tenant
                   JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = g.grp
                  ORDER BY k.partition_id, k.consumer_group
                    FOR NO KEY UPDATE OF k;

                SELECT array_agg(true ORDER BY g.n),
                       array_agg(CASE WHEN g.named THEN g.lease ELSE h.worker_id END ORDER BY g.n),
                       coalesce(array_agg(h.worker_id) FILTER (WHERE h.worker_id IS NOT NULL), '{}')
                INTO v_named, v_lease, v_fences
                FROM unnest(p_tenant, p_partition, p_group, p_named, p_lease) WITH ORDINALITY AS g (tenant, uid, grp, named, lease, n)
                LEFT JOIN LATERAL (
                    SELECT k.worker_id
                    FROM queen.log_partitions p
                    JOIN queen.queues q ON q.id = p.queue_id
                    JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = g.grp
                    WHERE p.uid = g.uid AND q.tenant_id = g.tenant
                      AND k.worker_id = ANY (t_leases) AND k.lease_expires_at > clock_timestamp() LIMIT 1) h ON true;
            END IF;
        END IF;
        IF NOT t_leases <@ v_fences THEN
            v_fences := v_fences || ARRAY(SELECT s.lease FROM queen.live_spans(t_tenant, t_leases) s);
        END IF;

        IF cardinality(p_partition) > 0 THEN
            v_found := 0;
            FOR v_row IN
                WITH ordered AS MATERIALIZED (
                    SELECT * FROM queen.ack_bundle(p_tenant, p_partition, p_group, v_named, v_lease, p_low, p_high, p_done, p_sig, p_kind,
                        p_first, p_last, p_hash, p_status, p_width, p_frame, f_offset, f_id, f_message, f_txn, f_payload,
                        f_error, f_created, p_delay_ms, NULL))
                SELECT a.*, i.missing
                FROM (SELECT * FROM ordered o WHERE o.outcome <> queen.outcome_unordered()
                      UNION ALL
                      SELECT s.* FROM (SELECT array_agg(o.ordinal) AS groups FROM ordered o
                                        WHERE o.outcome = queen.outcome_unordered() HAVING count(*) > 0) u,
                          queen.ack_spans(p_tenant, p_partition, p_group, p_named, p_lease, p_low, p_high, p_done, p_sig, p_kind,
                              p_first, p_last, p_hash, p_status, p_width, p_frame, f_offset, f_id, f_message, f_txn, f_payload,
                              f_error, f_created, p_delay_ms, NULL, u.groups, CASE WHEN t_fenced THEN t_leases END, p_reports) s) a
                CROSS JOIN LATERAL (
                    SELECT coalesce(bool_or(o.at < 0 AND NOT o.passed), false) AS missing
                    FROM unnest(a.offsets, t_passed[p_first[a.ordinal]:p_last[a.ordinal]]) AS o (at, passed)) i
            LOOP
                kind := 1; segment := NULL; status := NULL;
                ordinal := v_row.ordinal; outcome := v_row.outcome; partition_id := v_row.partition_id;
                queue_id := v_row.queue_id; queue := v_row.queue; before := v_row.before; committed := v_row.committed;
                last_offset := v_row.last_offset; act := v_row.act; signal := v_row.signal;
                released := v_row.released; offsets := v_row.offsets; skipped := v_row.skipped; wait_ms := v_row.wait_ms;
                RETURN NEXT;
                IF v_row.outcome NOT IN (queen.outcome_decided(), queen.outcome_decided_spans()) OR v_row.missing THEN
                    v_found := v_found + 1;
                END IF;
            END LOOP;
            IF v_found > 0 THEN
                RAISE EXCEPTION SQLSTATE 'QG001' USING MESSAGE = 'acknowledgements are refused';
            END IF;
        END IF;

        -- SDKs require the leases of their acks, so other leases are rare. One pass over the tenant's cursors finds them all.
        IF NOT t_leases <@ v_fences THEN
            v_unseen := ARRAY(SELECT unnest(t_leases) EXCEPT SELECT unnest(v_fences));
            v_unseen := ARRAY(
                SELECT unnest(v_unseen)
                EXCEPT
                (SELECT k.worker_id FROM queen.queues q
                 CROSS JOIN LATERAL (SELECT p.id FROM queen.log_partitions p WHERE p.queue_id = q.id OFFSET 0) p
                 CROSS JOIN LATERAL (
                     SELECT k.worker_id FROM queen.log_consumers k
                     WHERE k.partition_id = p.id AND k.worker_id = ANY (v_unseen) AND k.lease_expires_at > clock_timestamp() OFFSET 0) k
                 WHERE q.tenant_id = t_tenant
                 -- A lease can hold several cursors, so only the search for a single lease may end early.
                 LIMIT CASE WHEN cardinality(v_unseen) = 1 THEN 1 END));
            IF cardinality(v_unseen) > 0 THEN
                RETURN QUERY
                SELECT 2, NULL::integer, NULL::smallint, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz,
                       l.n, NULL::integer, NULL::bigint, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint,
                       NULL::bigint, NULL::integer, NULL::bigint, NULL::boolean, NULL::bigint[], NULL::bigint, NULL::integer
                FROM unnest(t_leases) WITH ORDINALITY AS l (lease, n)
                WHERE l.lease = ANY (v_unseen) LIMIT 1;
                RAISE EXCEPTION SQLSTATE 'QG001' USING MESSAGE = 'a required lease is not held';
            END IF;
        END IF;
    EXCEPTION WHEN SQLSTATE 'QG001' THEN
        RETURN;
    END;

    IF cardinality(t_partitions) > 0 THEN
        -- All up to v_lasts has been probed, and the rows are ours.
        FOR v_row IN
            SELECT * FROM queen.push_bundle(false, t_partitions, t_counts, t_raw_bytes, v_lasts, t_windows, t_tenants, t_blobs, t_hashes, t_sealed, NULL)
        LOOP
            IF v_row.status <> 0 THEN
                RAISE EXCEPTION 'segment % of a transaction has status % under its own lock', v_row.ordinal, v_row.status;
            END IF;
            kind := 0; segment := v_row.ordinal; status := 0; at_offset := v_row.at_offset; end_offset := v_row.last_offset;
            created_at := v_row.created_at;
            ordinal := NULL;
            RETURN NEXT;
        END LOOP;
    END IF;
    kind := 3;
    RETURN NEXT;
END
$$;


--
-- Name: transact_bundle(bigint[], integer[], bigint[], bigint[], bigint[], uuid[], bytea[], bytea[], boolean[], uuid[], uuid[], text[], uuid[], bigint[], bigint[], bigint[], uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.transact_bundle(t_partitions bigint[], t_counts integer[], t_raw_bytes bigint[], t_verified bigint[], t_windows bigint[], t_tenants uuid[], t_blobs bytea[], t_hashes bytea[], t_sealed boolean[], p_tenant uuid[], p_partition uuid[], p_group text[], p_lease uuid[], p_low bigint[], p_done bigint[], p_spans bigint[], t_uids uuid[]) RETURNS TABLE(at_offset bigint, created_at timestamp with time zone, ordinal bigint, outcome integer, partition_id bigint, queue_id bigint, queue text, before bigint, committed bigint, last_offset bigint, act integer, signal bigint, released boolean, offsets bigint[], skipped bigint, wait_ms integer)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
#variable_conflict use_column
DECLARE
    v_spans bigint := 0;
    v_rows  bigint := 0;
    v_wait  text := nullif(current_setting('queen.cursor_wait', true), '');
BEGIN
    IF v_wait IS NOT NULL THEN
        v_wait := set_config('lock_timeout', v_wait, true);
    END IF;
    IF cardinality(p_spans) > 0 THEN
        RETURN QUERY
        SELECT NULL::bigint, NULL::timestamptz, a.*
          FROM queen.ack_spans(p_tenant, p_partition, p_group, array_fill(true, ARRAY[cardinality(p_lease)]), p_lease, p_low, p_done, p_done,
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, p_spans, NULL, NULL) a
         WHERE a.outcome = queen.outcome_decided_spans();
        GET DIAGNOSTICS v_spans = ROW_COUNT;
    END IF;
    IF cardinality(p_partition) > cardinality(p_spans) THEN
        -- A cursor that cannot be locked gets a NULL lease, so ack_completed does not wait for it. ready.sql explains BETWEEN.
        RETURN QUERY
        SELECT NULL::bigint, NULL::timestamptz, a.*, NULL::integer FROM queen.ack_completed(p_tenant, p_partition, p_group, ARRAY(
            SELECT (SELECT k.worker_id FROM queen.log_consumers k
                    WHERE k.partition_id = (SELECT p.id FROM queen.log_partitions p
                                            WHERE p.uid BETWEEN p_partition[n] AND p_partition[n] ORDER BY p.uid DESC LIMIT 1)
                      AND k.consumer_group BETWEEN p_group[n] AND p_group[n] AND k.worker_id = p_lease[n]
                    ORDER BY k.consumer_group DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED)
            FROM generate_series(1, cardinality(p_partition)) n), p_low, p_done) a;
        GET DIAGNOSTICS v_rows = ROW_COUNT;
    END IF;
    IF v_spans + v_rows < cardinality(p_partition) THEN
        RAISE SQLSTATE 'QG001';
    END IF;
    IF cardinality(t_partitions) > 0 THEN
        RETURN QUERY
        SELECT s.at_offset, s.created_at, s.ordinal::bigint, NULL::integer, NULL::bigint, NULL::bigint, NULL::text, NULL::bigint,
               NULL::bigint, s.last_offset, NULL::integer, NULL::bigint, NULL::boolean, NULL::bigint[], NULL::bigint, NULL::integer
        FROM queen.push_bundle(false, t_partitions, t_counts, t_raw_bytes, t_verified, t_windows, t_tenants, t_blobs, t_hashes, t_sealed, t_uids) s
        WHERE s.status = 0;
        GET DIAGNOSTICS v_rows = ROW_COUNT;
        IF v_rows < cardinality(t_partitions) THEN
            RAISE SQLSTATE 'QG001';
        END IF;
    END IF;
EXCEPTION WHEN SQLSTATE 'QG001' OR lock_not_available THEN
    IF v_wait IS NOT NULL AND SQLSTATE <> 'QG001' THEN
        RAISE;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true); -- nothing is left to make durable
END
$$;


--
-- Name: transfer_columns(text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.transfer_columns(p_table text) RETURNS TABLE(name text, type text, renumbered boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT a.attname::text, format_type(a.atttypid, NULL),
           a.atttypid = 'bigint'::regtype AND (a.attname IN ('queue_id', 'partition_id', 'last_partition')
               OR a.attname = 'id' AND p_table IN ('queues', 'log_partitions'))
      FROM pg_attribute a
     WHERE a.attrelid = format('queen.%I', p_table)::regclass AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
       AND a.attname <> 'moving_tenant' AND (p_table, a.attname) <> ('log_partitions', 'queue_uid') -- a file must not choose it
     ORDER BY a.attname
$$;


--
-- Name: transfer_tables(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.transfer_tables() RETURNS TABLE(ordinal bigint, name text, method text, key text[], scope text)
    LANGUAGE sql IMMUTABLE
    AS $_$
    SELECT row_number() OVER (), l.name, l.method, l.key::text[], coalesce(l.scope, 't.tenant_id = $1') FROM (VALUES
        ('ephemeral_owners', 'local', NULL, NULL),
        ('log_segments', 'log', NULL, NULL),
        ('log_txns', 'log', NULL, NULL),
        ('timers', 'keyed', '{queue,timer_key}', NULL),
        ('kv', 'keyed', '{namespace,key}', NULL),
        ('log_dlq', 'keyed', '{failed_at,id}', NULL),
        ('replays', 'keyed', '{seq}', NULL),
        ('replay_targets', 'keyed', '{partition_uid,first_offset}', NULL),
        ('held_ids', 'keyed', '{partition_uid,offset_}', NULL),
        ('stream_state', 'keyed', '{query_id,partition_uid,key}',
            't.tenant_id = $1 AND t.query_id = ANY (ARRAY(SELECT q.id FROM queen.stream_queries q WHERE q.tenant_id = $1))'),
        ('stream_queries', 'keyed', '{name}', NULL),
        ('message_traces', 'keyed', '{partition_id,transaction_hash,created_at,id}', NULL),
        ('message_trace_names', 'keyed', '{name,created_at,trace_id}', NULL),
        ('queue_metrics', 'history', '{bucket,queue,broker_id}', NULL),
        ('backlog_history', 'history', '{queue_uid,bucket}', NULL),
        ('retention_history', 'history', '{at,ctid}', NULL),
        ('tenants', 'live', NULL, NULL),
        ('queues', 'live', NULL, NULL),
        ('log_partitions', 'live', NULL, 't.queue_id IN (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1)'),
        ('log_spans', 'live', NULL, -- parked after their cursors, under whose locks they change
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1 AND q.unordered)'),
        ('cancelled_jobs', 'live', NULL, -- likewise
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1 AND q.unordered)'),
        ('log_consumers', 'live', NULL,
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1)'),
        ('crash_suspects', 'live', NULL, -- written only under the fence lock
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1)'),
        ('group_registrations', 'live', NULL, NULL),
        ('scope_registrations', 'live', NULL, NULL),
        ('unregistered_groups', 'live', NULL, NULL),
        ('paused_groups', 'live', NULL, NULL),
        ('kafka_subscriptions', 'live', NULL, NULL), -- before the members, whose trigger adds those that an older file lacks
        ('kafka_groups', 'live', NULL, NULL), -- before its members, which change under the lock of its row
        ('kafka_members', 'live', NULL, NULL),
        ('redrives', 'live', NULL, NULL),
        ('kv_usage', 'live', NULL, NULL),
        ('timer_counts', 'live', NULL, NULL),
        ('ephemeral_queues', 'live', NULL, NULL),
        ('kafka_producers', 'local', NULL, NULL),
        ('cursor_moves', 'local', NULL, NULL),
        ('retained_ledger', 'local', NULL, NULL),
        ('broker_metrics', 'cell', NULL, NULL),
        ('brokers', 'cell', NULL, NULL),
        ('cell_totals', 'cell', NULL, NULL),
        ('closed_tenants', 'cell', NULL, NULL),
        ('config_changes', 'cell', NULL, NULL),
        ('config_version', 'cell', NULL, NULL),
        ('dedup_pages', 'cell', NULL, NULL), -- the target builds its own index, and sweep_dropped deletes the source's
        ('dedup_runs', 'cell', NULL, NULL),
        ('dropped_partitions', 'cell', NULL, NULL),
        ('epochs', 'cell', NULL, NULL),
        ('expired_groups', 'cell', NULL, NULL),
        ('fences', 'cell', NULL, NULL),
        ('heartbeat', 'cell', NULL, NULL),
        ('idle_polls', 'cell', NULL, NULL),
        ('log_trims', 'cell', NULL, NULL),
        ('log_writes', 'cell', NULL, NULL),
        ('maintenance_leases', 'cell', NULL, NULL),
        ('parked_rows', 'cell', NULL, NULL),
        ('stranded_messages', 'cell', NULL, NULL),
        ('system_state', 'cell', NULL, NULL),
        ('transfer_changes', 'cell', NULL, NULL),
        ('transfer_partitions', 'cell', NULL, NULL),
        ('transfer_ranges', 'cell', NULL, NULL),
        ('trim_schedule', 'cell', NULL, NULL)
    ) AS l (name, method, key, scope)
$_$;


--
-- Name: trim_batch(text, text, bigint, bigint[], integer, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.trim_batch(p_task text, p_holder text, p_fence bigint, p_partitions bigint[], p_batch integer, p_wait boolean, OUT segments bigint, OUT txns bigint, OUT raw_bytes bigint, OUT by_age bigint, OUT by_completion bigint, OUT by_wait bigint, OUT moved bigint[], OUT busy bigint[], OUT more bigint[]) RETURNS record
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_variable
DECLARE
    v_plan queen.trim_step[];
    v_ids bigint[]; -- of v_plan, like the next four
    v_from bigint[];
    v_below bigint[];
    v_unfinished bigint[];
    v_rows tid[]; -- NULL where the partition is busy
    v_expired bigint[]; -- the partitions that lose messages whatever their readers have done
    v_waiting bigint[];
    v_cancelled bigint[];
    v_annotated bigint[];
    v_behind record;
BEGIN
    IF NOT queen.holds_task(p_task, p_holder, p_fence) THEN
        RETURN;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true);
    SELECT coalesce(array_agg(t), '{}'), array_agg(t.partition_id), array_agg(t.log_from), array_agg(t.log_below),
           array_agg(t.partition_id) FILTER (WHERE t.by_age + t.by_wait > 0)
      INTO v_plan, v_ids, v_from, v_below, v_expired
      FROM (SELECT * FROM queen.trim_plan(p_task, p_partitions, p_batch) t ORDER BY t.partition_id) t;
    IF v_expired IS NOT NULL THEN
        FOR v_behind IN
            SELECT i, CASE WHEN r.in_order THEN v_below[i] - greatest(v_from[i], r.committed + 1)
                           ELSE queen.count_unfinished(p.id, v_from[i], v_below[i]) END AS unfinished
              FROM (SELECT q.partitions, queen.queue_readers(q.queue_id) AS readers FROM queen.partitions_by_queue(v_expired) q OFFSET 0) q
             CROSS JOIN LATERAL unnest(q.partitions) p
             CROSS JOIN LATERAL (SELECT width_bucket(p.id, v_ids)) AS place (i) -- a binary search
             CROSS JOIN LATERAL queen.slowest_reader(q.readers, p) r
             WHERE coalesce(r.committed, -1) < v_below[i] - 1
        LOOP
            v_unfinished[v_behind.i] := v_behind.unfinished;
        END LOOP;
    END IF;

    IF p_wait THEN
        PERFORM set_config('lock_timeout', '250ms', true);
        BEGIN
            PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) ORDER BY p.id FOR NO KEY UPDATE;
        EXCEPTION WHEN lock_not_available THEN
            NULL; -- busy again
        END;
    END IF;
    SELECT coalesce(array_agg(l.id) FILTER (WHERE l.id IS NOT NULL), '{}'), coalesce(array_agg(t.partition_id) FILTER (WHERE l.id IS NULL), '{}'),
           coalesce(array_agg(l.id) FILTER (WHERE l.id IS NOT NULL AND greatest(t.segments, t.txns) >= p_batch), '{}'), array_agg(l.ctid ORDER BY t.partition_id)
      INTO moved, busy, more, v_rows
      FROM unnest(v_plan) AS t
      LEFT JOIN LATERAL (
            SELECT p.id, p.ctid FROM queen.log_partitions p
             WHERE p.id BETWEEN t.partition_id AND t.partition_id AND p.log_start = t.log_from AND p.txns_start = t.txns_from
               -- The update must not wait for a move's freeze while it holds the partitions of other tenants.
               AND CASE WHEN p.moving_tenant IS NULL THEN true
                        WHEN pg_try_advisory_xact_lock_shared(queen.fence_lock(p.moving_tenant)) THEN NOT queen.is_frozen(p.moving_tenant) END
             ORDER BY p.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) l ON true;

    WITH plan AS (
        SELECT t.*, v_rows[t.ordinality] AS address, least(coalesce(v_unfinished[t.ordinality], 0), t.by_age + t.by_wait) AS unfinished
          FROM unnest(v_plan) WITH ORDINALITY AS t WHERE v_rows[t.ordinality] IS NOT NULL
    ), done AS (
        UPDATE queen.log_partitions p
           SET log_start = t.log_below, txns_start = t.txns_below,
               retained_bytes = p.retained_bytes - t.raw_bytes, segments = p.segments - t.segments,
               idle_since = p.last_write_at,
               -- What a push added after the plan is seen here: the statement is later than the lock.
               oldest_live_at = CASE WHEN t.segments = 0 THEN p.oldest_live_at WHEN t.log_below <= p.last_offset THEN (
                   SELECT s.created_at FROM queen.log_segments s
                    WHERE s.partition_id = p.id AND s.base_offset >= t.log_below ORDER BY s.base_offset LIMIT 1) END,
               oldest_txn_at = CASE WHEN t.txns = 0 THEN p.oldest_txn_at WHEN t.txns_below <= p.last_offset THEN (
                   SELECT x.created_at FROM queen.log_txns x
                    WHERE x.partition_id = p.id AND x.base_offset >= t.txns_below ORDER BY x.base_offset LIMIT 1) END
          FROM plan t WHERE p.ctid = t.address
        RETURNING p.queue_id, t.*
    ), listed AS (
        INSERT INTO queen.log_trims (partition_id, segments_from, segments_below, txns_from, txns_below, log_rows)
        SELECT t.partition_id, t.log_from, t.log_below, t.txns_from, t.txns_below, t.segments + t.txns FROM plan t
    ), removed AS (
        SELECT q.tenant_id, q.name, r.* FROM (
            SELECT o.queue_id, k.kind, min(o.partition_id) AS partition_id, sum(k.messages) AS messages, sum(k.bytes) AS bytes,
                   sum(k.unfinished) AS unfinished, count(*) AS events
              FROM done o
             CROSS JOIN LATERAL (
                    SELECT 'retention', o.by_age, o.bytes_by_age, greatest(o.unfinished - o.by_wait, 0)
                    UNION ALL SELECT 'completed_retention', o.by_completion, o.bytes_by_completion, 0::bigint
                    UNION ALL SELECT 'eviction', o.by_wait, o.bytes_by_wait, least(o.unfinished, o.by_wait)) AS k (kind, messages, bytes, unfinished)
             WHERE o.segments > 0 AND k.messages > 0 GROUP BY 1, 2) r
         CROSS JOIN LATERAL queen.queue_row(r.queue_id) q
    ), freed AS (
        INSERT INTO queen.retained_ledger (tenant_id, bytes)
        SELECT r.tenant_id, -sum(r.bytes) FROM removed r GROUP BY 1 HAVING sum(r.bytes) <> 0
    ), recorded AS (
        INSERT INTO queen.retention_history (tenant_id, queue, partition_id, kind, messages, raw_bytes, unfinished, events)
        SELECT r.tenant_id, r.name, r.partition_id, r.kind, r.messages, r.bytes, r.unfinished, r.events FROM removed r
    )
    SELECT coalesce(sum(t.segments), 0), coalesce(sum(t.txns), 0), coalesce(sum(t.raw_bytes), 0),
           coalesce(sum(t.by_age), 0), coalesce(sum(t.by_completion), 0), coalesce(sum(t.by_wait), 0),
           array_agg(t.partition_id) FILTER (WHERE t.unfinished > 0 AND EXISTS (
               SELECT FROM queen.log_consumers k WHERE k.partition_id = t.partition_id AND greatest(k.retry_at, k.next_retry) > now() OFFSET 0)),
           array_agg(t.partition_id) FILTER (WHERE t.segments > 0 AND EXISTS (
               SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = t.partition_id OFFSET 0)),
           array_agg(t.partition_id) FILTER (WHERE t.segments > 0 AND (
               EXISTS (SELECT FROM queen.replay_targets x WHERE x.partition_id = t.partition_id OFFSET 0)
               OR EXISTS (SELECT FROM queen.held_ids x WHERE x.partition_id = t.partition_id OFFSET 0)))
      INTO segments, txns, raw_bytes, by_age, by_completion, by_wait, v_waiting, v_cancelled, v_annotated FROM plan t;
    IF v_annotated IS NOT NULL THEN
        PERFORM queen.forget_removed_jobs(v_annotated);
    END IF;
    IF v_waiting IS NOT NULL THEN
        PERFORM queen.end_removed_waits(v_waiting);
    END IF;
    IF v_cancelled IS NOT NULL THEN -- only there, because it reads every version of the cursors that a long snapshot keeps
        PERFORM queen.forget_removed_cancels(v_cancelled);
    END IF;
END $$;


--
-- Name: trim_plan(text, bigint[], integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.trim_plan(p_task text, p_partitions bigint[], p_batch integer) RETURNS SETOF queen.trim_step
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_now  timestamptz := clock_timestamp();
    v_none CONSTANT bigint := 0;
BEGIN
    IF p_task = 'sidecar' THEN
        RETURN QUERY
        SELECT p.id, p.log_start, p.log_start, p.txns_start, t.below, v_none, t.n, v_none, v_none, v_none, v_none, v_none, v_none, v_none
          FROM (SELECT q.partitions, v_now - r.keep_txn AS keep_from
                  FROM queen.partitions_by_queue(p_partitions) q CROSS JOIN LATERAL queen.queue_rules(q.queue_id) r OFFSET 0) q
         CROSS JOIN LATERAL unnest(q.partitions) p
         CROSS JOIN LATERAL queen.expired_hashes(p.id, p.txns_start, q.keep_from, p_batch) t
         WHERE t.n > 0;
        RETURN;
    END IF;
    RETURN QUERY
    WITH queues AS MATERIALIZED (
        SELECT q.partitions, r.*, CASE WHEN r.keep_done IS NOT NULL THEN queen.queue_readers(q.queue_id) END AS readers,
               CASE WHEN (SELECT l.enabled FROM queen.maintenance_leases l WHERE l.task = 'sidecar') THEN v_now - r.keep_txn END AS keep_hashes_from
          FROM queen.partitions_by_queue(p_partitions) q CROSS JOIN LATERAL queen.queue_rules(q.queue_id) r
         WHERE p_task = 'retention'
    ), wanted AS MATERIALIZED (
        SELECT p.id, p.log_start, p.txns_start, p.last_offset, p.last_created_at, r.keep_all, r.keep_done, r.keep_wait, r.keep_hashes_from,
               CASE WHEN r.keep_done IS NOT NULL THEN (SELECT k.committed FROM queen.slowest_reader(r.readers, p) k) END AS done,
               CASE WHEN r.sink <> '' THEN coalesce((SELECT k.committed FROM queen.log_consumers k
                    WHERE k.partition_id = p.id AND k.consumer_group = r.sink), -1) END AS sunk, r.sink_max
          FROM queues r CROSS JOIN LATERAL unnest(r.partitions) p
    )
    SELECT w.id, w.log_start, l.below, w.txns_start, t.below, l.segments, t.n, l.raw_bytes,
           l.by_age, l.by_completion, l.by_wait, l.bytes_by_age, l.bytes_by_completion, l.bytes_by_wait
      FROM wanted w
     CROSS JOIN LATERAL (
            SELECT max(j.end_offset) + 1 AS below, count(*) AS segments, sum(j.raw_bytes)::bigint AS raw_bytes,
                   coalesce(sum(j.messages) FILTER (WHERE j.kind = 1), 0)::bigint AS by_age,
                   coalesce(sum(j.messages) FILTER (WHERE j.kind = 2), 0)::bigint AS by_completion,
                   coalesce(sum(j.messages) FILTER (WHERE j.kind = 3), 0)::bigint AS by_wait,
                   coalesce(sum(j.raw_bytes) FILTER (WHERE j.kind = 1), 0)::bigint AS bytes_by_age,
                   coalesce(sum(j.raw_bytes) FILTER (WHERE j.kind = 2), 0)::bigint AS bytes_by_completion,
                   coalesce(sum(j.raw_bytes) FILTER (WHERE j.kind = 3), 0)::bigint AS bytes_by_wait
              FROM (
                SELECT s.*, count(*) FILTER (WHERE s.kind IS NULL) OVER (ORDER BY s.base_offset ROWS UNBOUNDED PRECEDING) AS kept
                  FROM (SELECT s.base_offset, s.end_offset, s.end_offset - s.base_offset + 1 AS messages, s.raw_bytes,
                               CASE WHEN (s.created_at < v_now - w.keep_all AND h.held IS NOT TRUE) THEN 1
                                    WHEN (s.created_at < v_now - w.keep_done AND s.end_offset <= w.done AND h.held IS NOT TRUE) THEN 2
                                    WHEN s.created_at < v_now - w.keep_wait THEN 3 END AS kind
                          FROM queen.log_segments s
                         CROSS JOIN LATERAL (SELECT s.end_offset > w.sunk AND s.created_at >= v_now - w.sink_max AS held) h
                         WHERE s.partition_id = w.id AND s.base_offset >= w.log_start
                         ORDER BY s.base_offset LIMIT p_batch) s) j
             WHERE j.kept < 1) l
     CROSS JOIN LATERAL queen.expired_hashes(w.id, w.txns_start, w.keep_hashes_from,
                CASE WHEN l.below > w.last_offset AND w.last_created_at < w.keep_hashes_from THEN p_batch ELSE 0 END) t
     WHERE l.segments > 0;
END $$;


--
-- Name: trim_surplus(bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.trim_surplus(p_ids bigint[]) RETURNS void
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
    INSERT INTO queen.log_trims (partition_id, segments_from, segments_below, txns_from, txns_below, log_rows)
    SELECT p.id, o, least(o + 10000, p.log_start), o, least(o + 10000, p.txns_start), least(10000, greatest(p.log_start, p.txns_start) - o)
      FROM queen.log_partitions p
     CROSS JOIN LATERAL ( -- each range starts at a row, so a gap in the offsets costs nothing
            WITH RECURSIVE starts (o) AS (
                SELECT -10000::bigint
                UNION ALL
                SELECT least((SELECT min(s.base_offset) FROM queen.log_segments s
                               WHERE s.partition_id = p.id AND s.base_offset >= o + 10000 AND s.base_offset < p.log_start),
                             (SELECT min(x.base_offset) FROM queen.log_txns x
                               WHERE x.partition_id = p.id AND x.base_offset >= o + 10000 AND x.base_offset < p.txns_start))
                  FROM starts WHERE o IS NOT NULL)
            SELECT o FROM starts WHERE o >= 0) r
     WHERE p.id = ANY (p_ids) AND greatest(p.log_start, p.txns_start) > 0;
$$;


--
-- Name: try_share_partition(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.try_share_partition(p_id bigint) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = p_id FOR KEY SHARE SKIP LOCKED)
$$;


--
-- Name: uncount_expiry(queen.log_consumers, bigint, bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.uncount_expiry(k queen.log_consumers, p_first bigint, p_last bigint, p_expiries bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF k.handed_to IS NOT NULL THEN
        UPDATE queen.log_spans s SET expiries = p_expiries
         WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset BETWEEN p_first AND p_last
           AND s.expiries = p_expiries + 1;
    ELSIF queen.count_deliveries(k.earlier_deliveries, p_last, true) = p_expiries + 1 THEN
        FOR i IN 1..cardinality(k.earlier_deliveries) BY 3 LOOP
            CONTINUE WHEN k.earlier_deliveries[i] <> p_last OR k.earlier_deliveries[i + 2] = 0;
            UPDATE queen.log_consumers c SET earlier_deliveries[i + 2] = k.earlier_deliveries[i + 2] - 1
             WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group;
        END LOOP;
    END IF;
END $$;


--
-- Name: unhashed_segments(uuid, uuid, text, uuid[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.unhashed_segments(p_tenant uuid, p_partition uuid, p_group text, p_leases uuid[]) RETURNS TABLE(base_offset bigint, low bigint, high bigint, blob bytea)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    w record;
BEGIN
    SELECT p.id, p.log_start, p.txns_start, k.committed, k.batch_end, k.lease_conflated, k.next_expiry INTO w
      FROM queen.log_partitions p
      JOIN queen.queues q ON q.id = p.queue_id
      JOIN queen.log_consumers k ON k.partition_id = p.id
     WHERE p.uid = p_partition AND q.tenant_id = p_tenant AND k.consumer_group = p_group AND p.log_start < p.txns_start;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH leased (low, high) AS (
        SELECT CASE WHEN w.lease_conflated THEN w.batch_end ELSE w.committed + 1 END, w.batch_end WHERE w.batch_end IS NOT NULL
         UNION ALL
        SELECT s.leased_from, s.last_offset FROM queen.spans_of_leases(p_leases) s WHERE s.partition_id = w.id AND s.consumer_group = p_group
         UNION ALL
        SELECT s.leased_from, s.last_offset FROM queen.leased_spans(w.id, p_group, w.next_expiry) s WHERE cardinality(p_leases) = 0
    ), needed AS (
        SELECT g.base_offset, min(l.low) AS low, max(l.high) AS high, sum(max(g.bytes)) OVER () AS total_bytes
          FROM leased l
         CROSS JOIN LATERAL (
                SELECT g.base_offset, octet_length(g.blob) AS bytes FROM queen.log_segments g
                 WHERE g.partition_id = w.id AND g.base_offset <= least(l.high, w.txns_start - 1)
                   AND g.base_offset >= greatest(w.log_start, (
                        SELECT h.base_offset FROM queen.log_segments h
                         WHERE h.partition_id = w.id AND h.base_offset <= l.low ORDER BY h.base_offset DESC LIMIT 1))
                OFFSET 0) g
         GROUP BY g.base_offset
    )
    SELECT n.base_offset, n.low, n.high, (SELECT g.blob FROM queen.log_segments g WHERE g.partition_id = w.id AND g.base_offset = n.base_offset)
      FROM needed n
     WHERE w.batch_end IS NOT NULL OR cardinality(p_leases) > 0 OR n.total_bytes <= 64 << 20;
END $$;


--
-- Name: unmark_partitions(uuid); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.unmark_partitions(p_tenant uuid) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_above bigint := (SELECT f.marked_above FROM queen.fences f WHERE f.tenant = p_tenant);
    v_ids   bigint[];
BEGIN
    v_ids := queen.mark_partitions(ARRAY(
        SELECT p.id FROM queen.log_partitions p WHERE p.id > v_above AND p.moving_tenant = p_tenant ORDER BY p.id LIMIT 500), NULL);
    UPDATE queen.fences SET marked_above = v_ids[cardinality(v_ids)] WHERE tenant = p_tenant;
    RETURN cardinality(v_ids) = 0;
END $$;


--
-- Name: unordered_counts(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.unordered_counts(k queen.log_consumers, p_low bigint, OUT finished bigint, OUT cancelled_ahead bigint, OUT running bigint, OUT retrying bigint, OUT leases bigint) RETURNS record
    LANGUAGE plpgsql STABLE STRICT
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_in_spans bigint := k.unfinished;
BEGIN
    IF p_low > k.committed + 1 THEN
        SELECT coalesce(sum(queen.span_size(s, p_low)), 0) INTO v_in_spans FROM queen.log_spans s
         WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset >= p_low;
    END IF;
    SELECT count(*), coalesce(sum(queen.span_size(s, p_low)), 0) INTO leases, running
      FROM queen.leased_spans(k.partition_id, k.consumer_group, greatest(k.next_expiry, now())) s WHERE k.leases > 0;
    SELECT v_in_spans - running - coalesce(sum(queen.span_size(s, p_low)), 0) INTO retrying
      FROM queen.unsent_spans(k.partition_id, k.consumer_group) s WHERE v_in_spans > running;
    SELECT count(*) INTO cancelled_ahead FROM queen.cancelled_jobs c
     WHERE k.next_cancelled IS NOT NULL AND c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group
       AND c.offset_ >= greatest(k.handed_to + 1, p_low);
    finished := greatest(k.handed_to - greatest(k.committed, p_low - 1), 0) - v_in_spans + cancelled_ahead;
END $$;


--
-- Name: unpark_rows(uuid, bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.unpark_rows(p_tenant uuid, p_block bigint, p_paused timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $_$
DECLARE
    t record;
BEGIN
    DISCARD PLANS; -- as in park_rows
    FOR t IN
        SELECT l.name, p.columns, string_agg(quote_ident(c.name), ', ') AS targets,
               string_agg(format('p.data[%s]::text[]', array_position(p.columns, c.name)), ', ') AS arrays,
               string_agg(format(CASE
                   WHEN c.name = 'tenant_id' THEN '$1'
                   WHEN c.renumbered THEN 'queen.renumber(u.%1$I::bigint, $2)'
                   WHEN (l.name, c.name) = ('log_consumers', 'lease_expires_at')
                       THEN 'u.%1$I::timestamptz + CASE WHEN u.%1$I::timestamptz > $3 THEN greatest(clock_timestamp() - $3, ''0'') ELSE ''0'' END'
                   WHEN (l.name, c.name) = ('log_spans', 'due')
                       THEN 'u.due::timestamptz + CASE WHEN u.lease IS NOT NULL AND u.due::timestamptz > $3 THEN greatest(clock_timestamp() - $3, ''0'') ELSE ''0'' END'
                   ELSE 'u.%1$I::%2$s' END, c.name, c.type), ', ') AS sources
          FROM queen.transfer_tables() l
          JOIN (SELECT DISTINCT table_name, columns FROM queen.parked_rows WHERE tenant = p_tenant) p ON p.table_name = l.name
          JOIN LATERAL queen.transfer_columns(l.name) c ON c.name = ANY (p.columns)
         GROUP BY l.ordinal, l.name, p.columns ORDER BY l.ordinal
    LOOP
        EXECUTE format(
            'INSERT INTO queen.%1$I (%2$s) OVERRIDING SYSTEM VALUE SELECT %3$s FROM queen.parked_rows p, unnest(%4$s) AS u (%2$s)
              WHERE p.tenant = $1 AND p.table_name = %1$L AND p.columns = $4', t.name, t.targets, t.sources, t.arrays)
        USING p_tenant, p_block, p_paused, t.columns;
    END LOOP;
    PERFORM queen.repair_next_expiry(ARRAY(
        SELECT DISTINCT queen.renumber(i.id, p_block)
          FROM queen.parked_rows p, unnest(p.data[array_position(p.columns, 'partition_id')]::bigint[]) AS i (id)
         WHERE p.tenant = p_tenant AND p.table_name = 'log_spans'));
    UPDATE queen.redrives SET holder = NULL, lease_until = NULL, fence = fence + 1 WHERE tenant_id = p_tenant AND state = 'running';
    INSERT INTO queen.log_writes VALUES (clock_timestamp(), '{}'); -- the log of writes may not list these partitions
END $_$;


--
-- Name: unsent_spans(bigint, text); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.unsent_spans(p_partition bigint, p_group text) RETURNS SETOF queen.log_spans
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM queen.log_spans s
     WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND s.deliveries = 0 AND s.failures = 0 AND s.expiries < 1
     ORDER BY s.expiries
$$;


--
-- Name: verify_logs(uuid, bigint, bigint[], bigint[], bigint[], bigint[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.verify_logs(p_tenant uuid, p_block bigint, p_ids bigint[], p_last_offsets bigint[], p_log_starts bigint[], p_txns_starts bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_missing bigint;
BEGIN
    SELECT count(*) INTO v_missing
      FROM unnest(p_ids, p_last_offsets, p_log_starts, p_txns_starts) AS p (id, last_offset, log_start, txns_start)
      LEFT JOIN LATERAL (SELECT * FROM queen.transfer_ranges x WHERE x.tenant = p_tenant AND x.partition_id = queen.renumber(p.id, p_block) OFFSET 0) r ON true
     WHERE ((p.last_offset < p.log_start OR r.segments_from <= p.log_start AND r.segments_below = p.last_offset + 1)
        AND (p.last_offset < p.txns_start OR r.txns_from <= p.txns_start AND r.txns_below = p.last_offset + 1)) IS NOT TRUE;
    IF v_missing > 0 THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format('verification failed: the log of %s partitions is incomplete', v_missing);
    END IF;
END $$;


--
-- Name: waits_as_suspect(queen.log_consumers, bigint, integer, uuid, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.waits_as_suspect(k queen.log_consumers, p_offset bigint, p_expiries integer, p_lease uuid, p_due timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF p_due IS NOT NULL THEN
        RETURN (p_lease IS NULL OR p_due <= now()) AND queen.is_suspect(p_expiries + num_nonnulls(p_lease));
    ELSIF k.earlier_deliveries IS NULL OR k.lease_expires_at > now() THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM queen.partition_row(k.partition_id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
         WHERE queen.is_suspect(queen.expiries_against(q.id,
                   queen.past_deliveries(k.earlier_deliveries, k.delivered_to, k.batch_end IS NOT NULL, k.committed), p_offset, q.max_deliveries)));
END $$;


--
-- Name: wake_waiting_groups(bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.wake_waiting_groups(p_queue bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM queen.mark_move(q.tenant_id, q.name, g.consumer_group)
       FROM queen.queue_row(p_queue) q,
            (SELECT DISTINCT k.consumer_group FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
              WHERE p.queue_id = p_queue AND (k.retry_at > now() OR k.recent_deliveries IS NOT NULL)) g;
END $$;


--
-- Name: was_cancelled(bigint, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.was_cancelled(p_partition bigint, p_offset bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = p_partition)
       AND EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p_partition AND k.cancels > 0 AND queen.is_cancelled(k, p_offset));
END $$;


--
-- Name: window_start(bigint, bigint, bigint, timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.window_start(p_partition bigint, p_from bigint, p_to bigint, p_since timestamp with time zone) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
DECLARE
    v_middle bigint := p_from;
    t        record;
BEGIN
    WHILE p_from <= p_to LOOP
        SELECT x.base_offset, x.end_offset, x.created_at INTO t FROM queen.log_txns x
         WHERE x.partition_id = p_partition AND x.base_offset BETWEEN 0 AND v_middle ORDER BY x.base_offset DESC LIMIT 1;
        IF t.created_at >= p_since THEN
            p_to := t.base_offset - 1;
        ELSE
            p_from := greatest(v_middle, t.end_offset) + 1;
        END IF;
        v_middle := p_from + (p_to - p_from) / 2;
    END LOOP;
    RETURN p_from;
END $$;


--
-- Name: wipe_tenant(uuid, integer); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.wipe_tenant(p_tenant uuid, p_limit integer, OUT what text, OUT removed bigint, OUT done boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_ids bigint[];
BEGIN
    done := false;
    what := 'kv';
    removed := queen.kv_wipe(p_tenant, p_limit); -- its lock precedes all others
    IF removed > 0 THEN RETURN; END IF;

    PERFORM 1 FROM queen.tenants t WHERE t.tenant_id = p_tenant FOR UPDATE;

    -- The owner frees the messages when its next renewal finds no lease.
    what := 'ephemeral queues';
    DELETE FROM queen.ephemeral_owners o WHERE o.tenant_id = p_tenant;
    DELETE FROM queen.ephemeral_queues e WHERE e.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.ephemeral_queues x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    -- Nobody moves letters back into a log that is about to go.
    what := 'redrives';
    DELETE FROM queen.redrives r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.redrives x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'timers';
    PERFORM queen.lock_timers(p_tenant);
    removed := queen.delete_timers(p_tenant, ARRAY(SELECT x.ctid FROM queen.timers x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    IF removed > 0 THEN RETURN; END IF;

    -- Of letters there may be any number to a partition. Those that others hold go with it.
    what := 'dead letters';
    DELETE FROM queen.log_dlq d WHERE d.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.log_dlq x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.replays r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.replays x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.replay_targets t WHERE t.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.replay_targets x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'job ids';
    DELETE FROM queen.held_ids h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.held_ids x WHERE x.tenant_id = p_tenant LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'streams';
    removed := queen.delete_stream(p_tenant, (SELECT min(q.name) FROM queen.stream_queries q WHERE q.tenant_id = p_tenant), p_limit);
    IF removed > 0 THEN RETURN; END IF;

    what := 'kafka groups'; -- each with up to a thousand members
    removed := queen.delete_kafka_groups(p_tenant, ARRAY(
        SELECT g.name FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant LIMIT greatest(p_limit / 100, 1)));
    IF removed > 0 THEN RETURN; END IF;

    -- A partition costs as much as some ten rows.
    what := 'partitions';
    v_ids := ARRAY(SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
                    WHERE q.tenant_id = p_tenant LIMIT greatest(p_limit / 10, 1));
    IF cardinality(v_ids) > 0 THEN
        removed := cardinality(queen.delete_partitions(p_tenant, v_ids));
        RETURN;
    END IF;

    -- Under the tenant's row no partition can have joined them.
    what := 'queues';
    v_ids := ARRAY(SELECT x.id FROM queen.queues x WHERE x.tenant_id = p_tenant LIMIT p_limit);
    -- A row that the janitor is replacing is skipped, and the janitor removes its replacement within two days.
    DELETE FROM queen.trim_schedule s WHERE v_ids <> '{}' AND s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.trim_schedule x WHERE x.queue_id = ANY (v_ids) LIMIT p_limit FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.queues q WHERE q.id = ANY (v_ids);
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN
        UPDATE queen.tenants t SET queue_count = t.queue_count - removed WHERE t.tenant_id = p_tenant;
        PERFORM queen.bump_config(p_tenant);
        RETURN;
    END IF;

    what := 'log';
    IF EXISTS (SELECT FROM queen.dropped_partitions d WHERE d.tenant_id = p_tenant) THEN
        removed := queen.sweep_dropped(p_limit, p_tenant); -- 0 while another session sweeps the rest
        RETURN;
    END IF;

    what := 'registrations';
    DELETE FROM queen.kafka_subscriptions s WHERE s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.kafka_subscriptions x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.group_registrations r WHERE r.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.group_registrations x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.scope_registrations s WHERE s.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.scope_registrations x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    what := 'traces';
    removed := queen.delete_traces(ARRAY(SELECT t.id FROM queen.message_traces t WHERE t.tenant_id = p_tenant LIMIT p_limit));
    IF removed > 0 THEN RETURN; END IF;

    what := 'history';
    DELETE FROM queen.queue_metrics m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.queue_metrics x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.backlog_history h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.backlog_history x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.retention_history h WHERE h.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.retention_history x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;
    DELETE FROM queen.cursor_moves m WHERE m.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.cursor_moves x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed > 0 THEN RETURN; END IF;

    -- A fold skips a tenant whose row is held, so the ledger is read by nobody else.
    what := 'ledger';
    DELETE FROM queen.retained_ledger l WHERE l.ctid = ANY (ARRAY(
        SELECT x.ctid FROM queen.retained_ledger x WHERE x.tenant_id = p_tenant LIMIT p_limit));
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed = p_limit THEN RETURN; END IF;

    what := 'tenant';
    DELETE FROM queen.timer_counts c WHERE c.tenant_id = p_tenant;
    DELETE FROM queen.tenants t WHERE t.tenant_id = p_tenant;
    GET DIAGNOSTICS removed = ROW_COUNT;
    done := true;
END
$$;


--
-- Name: worst_failure(queen.log_consumers, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.worst_failure(k queen.log_consumers, p_log_start bigint) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    v_next     bigint := greatest(k.committed + 1, p_log_start);
    v_failures integer;
    v_error    text;
BEGIN
    IF k.handed_to IS NOT NULL THEN
        SELECT s.failures, s.last_error INTO v_failures, v_error FROM queen.log_spans s
         WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND (s.failures > 0 OR s.expiries > 0)
           AND s.last_offset >= v_next
         ORDER BY s.failures DESC, s.expiries DESC LIMIT 1;
        IF NOT FOUND AND k.next_expiry <= now() THEN -- only the next claim counts an expiry
            SELECT 0 INTO v_failures FROM queen.leased_spans(k.partition_id, k.consumer_group, k.next_expiry) s
             WHERE s.due <= now() AND s.last_offset >= v_next LIMIT 1;
        END IF;
    ELSIF k.batch_retry_count > 0 AND k.retry_offset >= v_next THEN
        v_failures := k.batch_retry_count;
        v_error := k.last_error;
    ELSIF k.lease_expires_at <= now() AND k.batch_end >= v_next OR queen.count_deliveries(k.earlier_deliveries, v_next, true) > 0 THEN
        v_failures := 0;
    END IF;
    RETURN CASE WHEN v_failures IS NOT NULL THEN ARRAY[lpad(v_failures::text, 10, '0'), coalesce(v_error, '')] END;
END $$;


--
-- Name: write_heartbeat(interval, boolean, boolean); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.write_heartbeat(p_min_outage interval, p_extend boolean, p_disk_full boolean, OUT written timestamp with time zone, OUT outage interval, OUT extended bigint, OUT skipped bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_commit text := current_setting('synchronous_commit');
    v_last   queen.heartbeat;
    v_until  timestamptz;
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    SELECT * INTO v_last FROM queen.heartbeat FOR UPDATE;
    outage := '0'; extended := 0; skipped := 0;
    IF clock_timestamp() - v_last.written_at > p_min_outage AND p_extend IS NOT FALSE THEN
        IF p_extend IS NULL THEN
            RETURN;
        END IF;
        outage := clock_timestamp() - v_last.written_at;
        v_until := 'infinity';
    ELSIF clock_timestamp() - v_last.disk_full_at BETWEEN '0' AND 2 * p_min_outage THEN
        v_until := clock_timestamp() + p_min_outage;
    END IF;
    IF v_until IS NOT NULL THEN
        BEGIN
            SELECT e.extended, e.skipped INTO extended, skipped FROM queen.extend_live_leases(v_last.written_at, v_until) e;
        EXCEPTION WHEN disk_full THEN
            IF outage < interval '10 min' THEN
                RAISE;
            END IF;
        END;
    END IF;
    IF skipped > 0 THEN
        -- Renewals that still wait for the standby hold their cursors. Ending the outage now would let those leases expire.
        PERFORM FROM pg_stat_activity a
          WHERE a.wait_event = 'SyncRep' AND a.datname = current_database() AND a.usename = session_user AND a.xact_start < now() - p_min_outage;
        IF FOUND THEN
            RAISE cannot_connect_now USING MESSAGE = 'commits are waiting for a synchronous standby';
        END IF;
    END IF;
    written := clock_timestamp();
    IF current_setting('synchronous_standby_names') <> '' AND v_last.written_at < date_bin('2 s', written, 'epoch')
       AND written - now() < interval '250 ms' THEN
        PERFORM set_config('synchronous_commit', v_commit, true);
    END IF;
    INSERT INTO queen.heartbeat (written_at, disk_full_at) VALUES (written, CASE WHEN p_disk_full THEN written ELSE v_last.disk_full_at END)
    ON CONFLICT (only_row) DO UPDATE SET written_at = written, disk_full_at = excluded.disk_full_at;
END $$;


--
-- Name: write_history(uuid, text, integer, timestamp with time zone, timestamp with time zone, uuid[], text[], bigint[], integer[], bigint, bigint, bigint, double precision[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.write_history(p_broker uuid, p_hostname text, p_port integer, p_started timestamp with time zone, p_bucket timestamp with time zone, p_tenant uuid[], p_queue text[], p_counts bigint[], p_parked integer[], p_requests bigint, p_messages bigint, p_db_errors bigint, p_process double precision[]) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- p_counts holds the numbers of a queue one after the other.
    c_width CONSTANT integer := 12;
    v_written integer;
    v_new boolean;
    v_sums bigint[];
BEGIN
    INSERT INTO queen.brokers AS b (id, hostname, port, started_at, seen_at)
    VALUES (p_broker, p_hostname, p_port, p_started, clock_timestamp())
    ON CONFLICT (id) DO UPDATE SET seen_at = excluded.seen_at;

    INSERT INTO queen.broker_metrics VALUES (p_bucket, p_broker, p_requests, p_messages, p_db_errors,
        p_process[1], p_process[2], p_process[3]::bigint, p_process[4]::bigint, p_process[5]::integer, p_process[6]::integer,
        p_process[7]::integer, p_process[8]::integer, p_process[9]::integer, p_process[10], p_process[11])
    ON CONFLICT (bucket, broker_id) DO NOTHING;
    v_new := FOUND;

    WITH written AS (
        INSERT INTO queen.queue_metrics AS m
        SELECT q.tenant, p_bucket, q.queue, p_broker,
               p_counts[o + 1], p_counts[o + 2], p_counts[o + 3], p_counts[o + 4], p_counts[o + 5], p_counts[o + 6],
               p_counts[o + 7], p_counts[o + 8], p_counts[o + 9], p_counts[o + 10], p_counts[o + 11], p_counts[o + 12],
               nullif(q.parked, -1)
          FROM unnest(p_tenant, p_queue, p_parked) WITH ORDINALITY AS q (tenant, queue, parked, n)
         CROSS JOIN LATERAL (SELECT ((q.n - 1) * c_width)::integer AS o) at
         WHERE NOT EXISTS (SELECT FROM queen.fences f WHERE f.tenant = q.tenant AND f.state IN ('clearing', 'gone', 'incoming'))
           AND NOT EXISTS (SELECT FROM queen.closed_tenants c WHERE c.tenant = q.tenant) -- a late row would prolong the deletion
        ON CONFLICT (tenant_id, bucket, queue, broker_id) DO NOTHING
        RETURNING m.*
    )
    SELECT count(*), array[coalesce(sum(w.push_requests), 0), coalesce(sum(w.push_messages), 0), coalesce(sum(w.pop_requests), 0),
           coalesce(sum(w.pop_messages), 0), coalesce(sum(w.pop_empty), 0), coalesce(sum(w.ack_requests), 0),
           coalesce(sum(w.ack_success), 0), coalesce(sum(w.ack_failed), 0), coalesce(sum(w.dead_letters), 0),
           coalesce(sum(w.transactions), 0)]::bigint[]
      INTO v_written, v_sums FROM written w;

    UPDATE queen.cell_totals t SET
        push_requests = t.push_requests + v_sums[1], push_messages = t.push_messages + v_sums[2],
        pop_requests = t.pop_requests + v_sums[3], pop_messages = t.pop_messages + v_sums[4],
        pop_empty = t.pop_empty + v_sums[5], ack_requests = t.ack_requests + v_sums[6],
        ack_success = t.ack_success + v_sums[7], ack_failed = t.ack_failed + v_sums[8],
        dead_letters = t.dead_letters + v_sums[9], transactions = t.transactions + v_sums[10],
        db_errors = t.db_errors + CASE WHEN v_new THEN p_db_errors ELSE 0 END;
    RETURN v_written;
END
$$;


--
-- Name: write_stream_state(uuid, uuid, uuid, bytea[], bytea[], integer[], double precision[]); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.write_stream_state(p_tenant uuid, p_query uuid, p_partition uuid, p_keys bytea[], p_values bytea[], p_bytes integer[], p_ends double precision[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    WITH change AS MATERIALIZED (
        SELECT c.*, s.ctid AS old_row, coalesce(s.bytes, 0) AS old_bytes
          FROM unnest(p_keys, p_values, p_bytes, p_ends) AS c (key, value, bytes, window_end)
          LEFT JOIN LATERAL (
                SELECT s.ctid, CASE WHEN s.tenant_id = p_tenant THEN s.bytes END AS bytes FROM queen.stream_state s
                 WHERE s.query_id = p_query AND s.partition_uid = p_partition AND s.key = c.key LIMIT 1) s ON true
    ), deleted AS (
        DELETE FROM queen.stream_state s WHERE s.ctid = ANY (ARRAY(SELECT c.old_row FROM change c WHERE c.value IS NULL))
    ), written AS (
        INSERT INTO queen.stream_state (query_id, partition_uid, tenant_id, updated_at, window_end, bytes, key, value)
        SELECT p_query, p_partition, p_tenant, clock_timestamp(), c.window_end, c.bytes, c.key, c.value
          FROM change c WHERE c.value IS NOT NULL
        ON CONFLICT (query_id, partition_uid, key) DO UPDATE
        SET updated_at = excluded.updated_at, window_end = excluded.window_end, bytes = excluded.bytes, value = excluded.value,
            tenant_id = excluded.tenant_id -- an earlier release may have imported the row for another tenant
    )
    INSERT INTO queen.retained_ledger (tenant_id, bytes)
    SELECT p_tenant, sum(c.bytes - c.old_bytes) FROM change c HAVING sum(c.bytes - c.old_bytes) <> 0;
END $$;


--
-- Name: writes_keep(); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.writes_keep() RETURNS interval
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT interval '15 minutes'
$$;


--
-- Name: written_partitions(uuid, text, timestamp with time zone, text, bigint); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.written_partitions(p_tenant uuid, p_queue text, p_since timestamp with time zone, p_after text, p_limit bigint) RETURNS TABLE(name text, last_offset bigint, log_start bigint, last_write_at timestamp with time zone, uid uuid)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_queue      bigint;
    v_partitions bigint;
    v_from       timestamptz := coalesce(p_since - interval '1 second', '-infinity');
BEGIN
    SELECT q.id, q.partition_count + 1 INTO v_queue, v_partitions
      FROM queen.queues q WHERE q.tenant_id = p_tenant AND q.name = p_queue COLLATE "C";
    IF v_queue IS NULL THEN
        RETURN QUERY SELECT NULL::text, NULL::bigint, NULL::bigint, NULL::timestamptz, NULL::uuid;
    ELSIF queen.logged_since(v_from, v_partitions) THEN
        RETURN QUERY
        SELECT p.name, p.last_offset, p.log_start, p.last_write_at, p.uid
          FROM queen.written_since(v_from) w
         CROSS JOIN LATERAL (SELECT * FROM queen.log_partitions p WHERE p.id = w.id LIMIT 1) p
         WHERE w.queue_id = v_queue AND p.name > p_after COLLATE "C" AND p.last_write_at >= v_from
         ORDER BY p.name LIMIT p_limit;
    ELSE
        RETURN QUERY
        SELECT p.name, p.last_offset, p.log_start, p.last_write_at, p.uid FROM queen.log_partitions p
         WHERE p.queue_id = v_queue AND p.name > p_after COLLATE "C" AND p.last_write_at >= v_from
         ORDER BY p.name LIMIT p_limit;
    END IF;
END $$;


--
-- Name: written_since(timestamp with time zone); Type: FUNCTION; Schema: queen; Owner: -
--

CREATE FUNCTION queen.written_since(p_since timestamp with time zone) RETURNS TABLE(id bigint, queue_id bigint, last_offset bigint)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
#variable_conflict use_column
DECLARE
    v_rows bigint;
BEGIN
    -- An estimate, kept by vacuum; below 0 before the first. A scan also reads the old versions that a snapshot keeps, so
    -- a page counts as 20 rows.
    SELECT greatest(c.reltuples::bigint, pg_relation_size(c.oid) / 8192 * 20) INTO v_rows
      FROM pg_class c WHERE c.oid = 'queen.log_partitions'::regclass AND c.reltuples >= 0;
    IF queen.logged_since(p_since, v_rows) THEN
        RETURN QUERY
        SELECT p.id, p.queue_id, p.last_offset
          FROM (SELECT DISTINCT i.id FROM queen.log_writes w CROSS JOIN LATERAL unnest(w.partitions) AS i (id) WHERE w.written_at >= p_since) w
         CROSS JOIN LATERAL queen.partition_row(w.id) p;
    ELSE
        RETURN QUERY
        SELECT p.id, p.queue_id, p.last_offset FROM queen.log_partitions p WHERE p.last_write_at >= p_since;
    END IF;
END
$$;


--
-- Name: queengate_broker_version; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.queengate_broker_version (
    id integer NOT NULL,
    version_id bigint NOT NULL,
    is_applied boolean NOT NULL,
    tstamp timestamp without time zone DEFAULT now() NOT NULL
);


--
-- Name: queengate_broker_version_id_seq; Type: SEQUENCE; Schema: public; Owner: -
--

ALTER TABLE public.queengate_broker_version ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME public.queengate_broker_version_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: queengate_routines; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.queengate_routines (
    name text NOT NULL,
    hash text NOT NULL,
    applied_at timestamp with time zone DEFAULT now() NOT NULL
);


--
-- Name: backlog_history; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.backlog_history (
    tenant_id uuid NOT NULL,
    queue_uid uuid NOT NULL,
    bucket timestamp with time zone NOT NULL,
    pending bigint NOT NULL,
    processing bigint NOT NULL
);


--
-- Name: broker_metrics; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.broker_metrics (
    bucket timestamp with time zone NOT NULL,
    broker_id uuid NOT NULL,
    requests bigint NOT NULL,
    messages bigint NOT NULL,
    db_errors bigint NOT NULL,
    cpu_user_pct double precision NOT NULL,
    cpu_sys_pct double precision NOT NULL,
    rss_bytes bigint NOT NULL,
    heap_bytes bigint NOT NULL,
    goroutines integer NOT NULL,
    parked integer NOT NULL,
    pool_size integer NOT NULL,
    pool_idle integer NOT NULL,
    pool_active integer NOT NULL,
    sched_lag_ms double precision NOT NULL,
    sched_lag_max_ms double precision NOT NULL
);


--
-- Name: brokers; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.brokers (
    id uuid NOT NULL,
    hostname text NOT NULL,
    port integer NOT NULL,
    started_at timestamp with time zone NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    serves_unordered boolean DEFAULT false NOT NULL,
    reads_idle_polls boolean DEFAULT false NOT NULL
)
WITH (fillfactor='50');


--
-- Name: cancelled_jobs; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.cancelled_jobs (
    partition_id bigint NOT NULL,
    offset_ bigint NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    expires_at timestamp with time zone DEFAULT (now() + '24:00:00'::interval) NOT NULL,
    lease uuid
);


--
-- Name: cell_totals; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.cell_totals (
    singleton boolean DEFAULT true NOT NULL,
    push_requests bigint DEFAULT 0 NOT NULL,
    push_messages bigint DEFAULT 0 NOT NULL,
    pop_requests bigint DEFAULT 0 NOT NULL,
    pop_messages bigint DEFAULT 0 NOT NULL,
    pop_empty bigint DEFAULT 0 NOT NULL,
    ack_requests bigint DEFAULT 0 NOT NULL,
    ack_success bigint DEFAULT 0 NOT NULL,
    ack_failed bigint DEFAULT 0 NOT NULL,
    dead_letters bigint DEFAULT 0 NOT NULL,
    transactions bigint DEFAULT 0 NOT NULL,
    db_errors bigint DEFAULT 0 NOT NULL,
    CONSTRAINT cell_totals_singleton_check CHECK (singleton)
)
WITH (fillfactor='50');


--
-- Name: closed_tenants; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.closed_tenants (
    tenant uuid NOT NULL,
    closed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: config_changes; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.config_changes (
    shard integer NOT NULL,
    slot integer NOT NULL,
    version bigint NOT NULL,
    tenant uuid NOT NULL,
    fence boolean NOT NULL
)
WITH (fillfactor='70');


--
-- Name: config_version; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.config_version (
    shard integer NOT NULL,
    version bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='10', vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='200');


--
-- Name: crash_suspects; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.crash_suspects (
    queue_id bigint NOT NULL,
    partition_id bigint NOT NULL,
    turn timestamp with time zone NOT NULL,
    offered_at timestamp with time zone,
    expiries integer NOT NULL,
    lease uuid,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    kind text,
    acks smallint
);

ALTER TABLE ONLY queen.crash_suspects REPLICA IDENTITY FULL;


--
-- Name: cursor_moves; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.cursor_moves (
    id bigint NOT NULL,
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    consumer_group text COLLATE pg_catalog."C",
    moved_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    wake_only boolean DEFAULT false NOT NULL
)
WITH (vacuum_truncate=off);


--
-- Name: cursor_moves_id_seq; Type: SEQUENCE; Schema: queen; Owner: -
--

ALTER TABLE queen.cursor_moves ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME queen.cursor_moves_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: dedup_pages; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.dedup_pages (
    partition_id bigint NOT NULL,
    run_base bigint NOT NULL,
    run_end bigint NOT NULL,
    last_entry bigint NOT NULL,
    entries bigint[] NOT NULL
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0.1', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY queen.dedup_pages ALTER COLUMN entries SET STORAGE PLAIN;


--
-- Name: dedup_runs; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.dedup_runs (
    partition_id bigint NOT NULL,
    base_offset bigint NOT NULL,
    end_offset bigint NOT NULL,
    entries bigint NOT NULL,
    merged_to bigint NOT NULL,
    newest_at timestamp with time zone NOT NULL,
    state text NOT NULL,
    id_ranges bytea NOT NULL,
    CONSTRAINT dedup_runs_state_check CHECK ((state = ANY (ARRAY['merging'::text, 'ready'::text, 'obsolete'::text])))
)
WITH (vacuum_truncate=off, autovacuum_vacuum_cost_delay='0');


--
-- Name: dropped_partitions; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.dropped_partitions (
    partition_id bigint NOT NULL,
    dropped_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    tenant_id uuid
);


--
-- Name: ephemeral_owners; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.ephemeral_owners (
    tenant_id uuid NOT NULL,
    term uuid DEFAULT gen_random_uuid() NOT NULL,
    epoch text NOT NULL,
    hostname text NOT NULL,
    addr text NOT NULL,
    expires_at timestamp with time zone NOT NULL
)
WITH (fillfactor='50');


--
-- Name: ephemeral_queues; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.ephemeral_queues (
    tenant_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    options jsonb NOT NULL
);


--
-- Name: expired_groups; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.expired_groups (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    tenant uuid NOT NULL,
    consumer_group text NOT NULL,
    last_used_at timestamp with time zone NOT NULL,
    expired_at timestamp with time zone DEFAULT now() NOT NULL
);


--
-- Name: group_registrations; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.group_registrations (
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    mode text NOT NULL,
    seed_from timestamp with time zone NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    conflation boolean DEFAULT false NOT NULL,
    last_partition bigint,
    seeded_to text COLLATE pg_catalog."C",
    last_poll_at timestamp with time zone,
    last_ack_at timestamp with time zone,
    CONSTRAINT group_registrations_mode_check CHECK ((mode = ANY (ARRAY['all'::text, 'new'::text, 'timestamp'::text])))
)
WITH (fillfactor='20');


--
-- Name: heartbeat; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.heartbeat (
    only_row boolean DEFAULT true NOT NULL,
    written_at timestamp with time zone NOT NULL,
    disk_full_at timestamp with time zone,
    CONSTRAINT heartbeat_only_row_check CHECK (only_row)
);


--
-- Name: held_ids; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.held_ids (
    tenant_id uuid NOT NULL,
    partition_uid uuid NOT NULL,
    partition_id bigint NOT NULL,
    offset_ bigint NOT NULL,
    hash bytea NOT NULL,
    CONSTRAINT held_ids_hash_check CHECK ((octet_length(hash) = 16))
);


--
-- Name: idle_polls; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.idle_polls (
    shard smallint NOT NULL,
    broker_id uuid NOT NULL,
    written_at timestamp with time zone NOT NULL,
    groups bigint[] NOT NULL,
    polled_at timestamp with time zone[] NOT NULL
)
WITH (fillfactor='30');


--
-- Name: kafka_groups; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kafka_groups (
    tenant_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    state text DEFAULT 'Empty'::text NOT NULL,
    generation integer DEFAULT 0 NOT NULL,
    protocol_type text DEFAULT ''::text NOT NULL,
    protocol text DEFAULT ''::text NOT NULL,
    leader text DEFAULT ''::text NOT NULL,
    deadline timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    bytes integer DEFAULT 0 NOT NULL
)
WITH (fillfactor='70');


--
-- Name: kafka_producers; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kafka_producers (
    partition_id bigint NOT NULL,
    producer_id bigint NOT NULL,
    tenant_id uuid NOT NULL,
    written_at timestamp with time zone NOT NULL,
    next_sequence integer NOT NULL,
    epoch smallint NOT NULL
)
WITH (fillfactor='80');


--
-- Name: kafka_subscriptions; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kafka_subscriptions (
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    generation integer NOT NULL,
    expires_at timestamp with time zone
);


--
-- Name: kv_usage; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.kv_usage (
    tenant_id uuid NOT NULL,
    slot integer NOT NULL,
    keys bigint NOT NULL,
    bytes bigint NOT NULL,
    version_offset bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='50');


--
-- Name: kv_version; Type: SEQUENCE; Schema: queen; Owner: -
--

CREATE SEQUENCE queen.kv_version
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    MAXVALUE 9007199254740991
    CACHE 1;


--
-- Name: log_dlq; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_dlq (
    id uuid NOT NULL,
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    partition_id bigint NOT NULL,
    partition_name text NOT NULL COLLATE pg_catalog."C",
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    offset_ bigint NOT NULL,
    message_id uuid,
    transaction_id text COLLATE pg_catalog."C",
    payload bytea,
    error text NOT NULL,
    retry_count integer NOT NULL,
    created_at timestamp with time zone,
    failed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: log_partitions_id_seq; Type: SEQUENCE; Schema: queen; Owner: -
--

ALTER TABLE queen.log_partitions ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME queen.log_partitions_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: log_segments; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_segments (
    partition_id bigint NOT NULL,
    base_offset bigint NOT NULL,
    end_offset bigint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    raw_bytes bigint NOT NULL,
    blob bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.1', autovacuum_vacuum_insert_scale_factor='0.3', autovacuum_vacuum_cost_limit='4000', autovacuum_vacuum_cost_delay='0', toast.autovacuum_vacuum_scale_factor='0.1', toast.autovacuum_vacuum_insert_scale_factor='0.3', toast.autovacuum_vacuum_cost_limit='4000', toast.autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY queen.log_segments ALTER COLUMN blob SET STORAGE EXTERNAL;


--
-- Name: log_trims; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_trims (
    id bigint NOT NULL,
    partition_id bigint NOT NULL,
    segments_from bigint NOT NULL,
    segments_below bigint NOT NULL,
    txns_from bigint NOT NULL,
    txns_below bigint NOT NULL,
    log_rows bigint NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0', vacuum_truncate=off);


--
-- Name: log_trims_id_seq; Type: SEQUENCE; Schema: queen; Owner: -
--

ALTER TABLE queen.log_trims ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME queen.log_trims_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: log_txns; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_txns (
    partition_id bigint NOT NULL,
    base_offset bigint NOT NULL,
    end_offset bigint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    hashes bytea NOT NULL,
    id_ranges bytea
)
WITH (autovacuum_vacuum_scale_factor='0.1', autovacuum_vacuum_insert_scale_factor='0.3', autovacuum_vacuum_cost_delay='0', toast.autovacuum_vacuum_scale_factor='0.1', toast.autovacuum_vacuum_insert_scale_factor='0.3', toast.autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY queen.log_txns ALTER COLUMN hashes SET STORAGE EXTERNAL;


--
-- Name: log_writes; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.log_writes (
    written_at timestamp with time zone NOT NULL,
    partitions bigint[] NOT NULL
)
WITH (toast_tuple_target='8160', vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='10000', autovacuum_vacuum_insert_threshold='-1', autovacuum_vacuum_cost_delay='0');

ALTER TABLE ONLY queen.log_writes REPLICA IDENTITY FULL;


--
-- Name: message_trace_names; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.message_trace_names (
    tenant_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    created_at timestamp with time zone NOT NULL,
    trace_id uuid NOT NULL,
    partition_id uuid NOT NULL,
    transaction_hash bytea NOT NULL
);


--
-- Name: message_traces; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.message_traces (
    id uuid NOT NULL,
    tenant_id uuid NOT NULL,
    partition_id uuid NOT NULL,
    transaction_hash bytea NOT NULL,
    transaction_id text NOT NULL COLLATE pg_catalog."C",
    queue text NOT NULL COLLATE pg_catalog."C",
    partition_name text NOT NULL COLLATE pg_catalog."C",
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    event_type text NOT NULL COLLATE pg_catalog."C",
    worker text NOT NULL,
    data text NOT NULL,
    names text[] NOT NULL COLLATE pg_catalog."C",
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: parked_rows; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.parked_rows (
    tenant uuid NOT NULL,
    table_name text NOT NULL COLLATE pg_catalog."C",
    part bigint NOT NULL,
    columns text[] NOT NULL,
    data text[] NOT NULL
);
ALTER TABLE ONLY queen.parked_rows ALTER COLUMN data SET STORAGE EXTERNAL;


--
-- Name: paused_groups; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.paused_groups (
    tenant_id uuid NOT NULL,
    queue_id bigint NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: queue_metrics; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.queue_metrics (
    tenant_id uuid NOT NULL,
    bucket timestamp with time zone NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    broker_id uuid NOT NULL,
    push_requests bigint NOT NULL,
    push_messages bigint NOT NULL,
    pop_requests bigint NOT NULL,
    pop_messages bigint NOT NULL,
    pop_empty bigint NOT NULL,
    ack_requests bigint NOT NULL,
    ack_success bigint NOT NULL,
    ack_failed bigint NOT NULL,
    dead_letters bigint NOT NULL,
    transactions bigint NOT NULL,
    lag_ms bigint NOT NULL,
    lag_max_ms bigint NOT NULL,
    parked integer
);


--
-- Name: queues_id_seq; Type: SEQUENCE; Schema: queen; Owner: -
--

ALTER TABLE queen.queues ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME queen.queues_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: redrives; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.redrives (
    id uuid NOT NULL,
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    consumer_group text COLLATE pg_catalog."C",
    partition_name text COLLATE pg_catalog."C",
    error_part text,
    failed_from timestamp with time zone,
    failed_before timestamp with time zone NOT NULL,
    transaction_ids text[],
    to_queue text COLLATE pg_catalog."C",
    to_partition text COLLATE pg_catalog."C",
    rate integer NOT NULL,
    producer text NOT NULL,
    state text DEFAULT 'running'::text NOT NULL,
    matched bigint NOT NULL,
    moved bigint DEFAULT 0 NOT NULL,
    duplicate bigint DEFAULT 0 NOT NULL,
    failed bigint DEFAULT 0 NOT NULL,
    after_failed_at timestamp with time zone,
    after_id uuid,
    holder text,
    lease_until timestamp with time zone,
    fence bigint DEFAULT 0 NOT NULL,
    error text,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    finished_at timestamp with time zone,
    max_letters bigint,
    billing_key uuid,
    billed bigint DEFAULT 0 NOT NULL,
    CONSTRAINT redrives_check CHECK (((to_queue IS NULL) = (to_partition IS NULL))),
    CONSTRAINT redrives_check1 CHECK (((state = 'running'::text) = (finished_at IS NULL))),
    CONSTRAINT redrives_max_letters_check CHECK ((max_letters > 0)),
    CONSTRAINT redrives_rate_check CHECK ((rate > 0)),
    CONSTRAINT redrives_state_check CHECK ((state = ANY (ARRAY['running'::text, 'done'::text, 'cancelled'::text, 'failed'::text])))
)
WITH (fillfactor='50', vacuum_truncate=off);


--
-- Name: replay_targets; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.replay_targets (
    tenant_id uuid NOT NULL,
    partition_uid uuid NOT NULL,
    partition_id bigint NOT NULL,
    first_offset bigint NOT NULL,
    last_offset bigint NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    CONSTRAINT replay_targets_check CHECK ((first_offset <= last_offset))
);


--
-- Name: replays; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.replays (
    tenant_id uuid NOT NULL,
    seq bigint NOT NULL,
    partition_id bigint NOT NULL,
    offset_ bigint NOT NULL,
    copy_partition uuid NOT NULL,
    copy_offset bigint NOT NULL,
    dead_letter_id uuid NOT NULL,
    message_id uuid,
    created_at timestamp with time zone,
    failed_at timestamp with time zone NOT NULL,
    replayed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    retry_count integer NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    transaction_id text COLLATE pg_catalog."C",
    error text NOT NULL
);


--
-- Name: retained_ledger; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.retained_ledger (
    tenant_id uuid NOT NULL,
    bytes bigint NOT NULL
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_insert_scale_factor='0', autovacuum_vacuum_insert_threshold='100000', autovacuum_vacuum_cost_delay='0');

ALTER TABLE ONLY queen.retained_ledger REPLICA IDENTITY FULL;


--
-- Name: retention_history; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.retention_history (
    tenant_id uuid NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    partition_id bigint,
    kind text NOT NULL,
    messages bigint NOT NULL,
    raw_bytes bigint NOT NULL,
    events bigint DEFAULT 1 NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    unfinished bigint DEFAULT 0 NOT NULL,
    CONSTRAINT retention_history_kind_check CHECK ((kind = ANY (ARRAY['retention'::text, 'completed_retention'::text, 'eviction'::text, 'partition_deleted'::text])))
);

ALTER TABLE ONLY queen.retention_history REPLICA IDENTITY FULL;


--
-- Name: scope_registrations; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.scope_registrations (
    tenant_id uuid NOT NULL,
    namespace text NOT NULL COLLATE pg_catalog."C",
    task text NOT NULL COLLATE pg_catalog."C",
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    mode text NOT NULL,
    seed_from timestamp with time zone NOT NULL,
    conflation boolean NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    last_partition bigint,
    CONSTRAINT scope_registrations_check CHECK (((namespace <> ''::text) OR (task <> ''::text))),
    CONSTRAINT scope_registrations_mode_check CHECK ((mode = ANY (ARRAY['all'::text, 'new'::text, 'timestamp'::text])))
);


--
-- Name: stranded_messages; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.stranded_messages (
    tenant uuid NOT NULL,
    id bigint NOT NULL,
    record bytea NOT NULL
);


--
-- Name: stranded_messages_id_seq; Type: SEQUENCE; Schema: queen; Owner: -
--

ALTER TABLE queen.stranded_messages ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME queen.stranded_messages_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: stream_queries; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.stream_queries (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    tenant_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    source_queue text NOT NULL,
    sink_queue text NOT NULL,
    config_hash text NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: stream_state; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.stream_state (
    query_id uuid NOT NULL,
    partition_uid uuid NOT NULL,
    tenant_id uuid NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    window_end double precision,
    bytes integer NOT NULL,
    key bytea NOT NULL,
    value bytea NOT NULL
)
WITH (fillfactor='70', autovacuum_vacuum_scale_factor='0.05');


--
-- Name: system_state; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.system_state (
    key text NOT NULL,
    value jsonb NOT NULL,
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);


--
-- Name: tenants; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.tenants (
    tenant_id uuid NOT NULL,
    queue_count bigint DEFAULT 0 NOT NULL,
    retained_bytes bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    epoch_ids integer[],
    epoch_starts timestamp with time zone[]
)
WITH (fillfactor='10');


--
-- Name: timer_counts; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.timer_counts (
    tenant_id uuid NOT NULL,
    firing boolean NOT NULL,
    timers bigint NOT NULL
)
WITH (fillfactor='50', vacuum_truncate=off);


--
-- Name: timers; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.timers (
    tenant_id uuid NOT NULL,
    message_id uuid NOT NULL,
    partition_id bigint NOT NULL,
    deliver_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    raw_bytes integer NOT NULL,
    shard integer NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    timer_key text NOT NULL COLLATE pg_catalog."C",
    txn text NOT NULL,
    producer_sub text NOT NULL,
    payload bytea NOT NULL,
    holds_id boolean DEFAULT false NOT NULL
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='5000');


--
-- Name: transfer_changes; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.transfer_changes (
    tenant uuid NOT NULL,
    round bigint NOT NULL,
    table_name text NOT NULL COLLATE pg_catalog."C",
    digest bytea NOT NULL,
    key jsonb NOT NULL
);


--
-- Name: transfer_partitions; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.transfer_partitions (
    tenant uuid NOT NULL,
    round bigint NOT NULL,
    partition_id bigint NOT NULL
);

ALTER TABLE ONLY queen.transfer_partitions REPLICA IDENTITY FULL;


--
-- Name: transfer_ranges; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.transfer_ranges (
    tenant uuid NOT NULL,
    partition_id bigint NOT NULL,
    round bigint DEFAULT 0 NOT NULL,
    segments_from bigint,
    segments_below bigint,
    txns_from bigint,
    txns_below bigint
);


--
-- Name: trim_schedule; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.trim_schedule (
    queue_id bigint NOT NULL,
    oldest timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    due_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    firm_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    task text NOT NULL COLLATE pg_catalog."C"
)
WITH (vacuum_truncate=off, autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');

ALTER TABLE ONLY queen.trim_schedule REPLICA IDENTITY FULL;


--
-- Name: unregistered_groups; Type: TABLE; Schema: queen; Owner: -
--

CREATE TABLE queen.unregistered_groups (
    tenant_id uuid NOT NULL,
    consumer_group text NOT NULL COLLATE pg_catalog."C",
    queue_id bigint NOT NULL,
    last_poll_at timestamp with time zone,
    last_ack_at timestamp with time zone
)
WITH (fillfactor='20');


--
-- Data for Name: queengate_broker_version; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.queengate_broker_version VALUES
	(1, 0, true, '2027-01-09 01:53:26.961137'),
	(2, 1, true, '2027-01-09 01:53:26.966426'),
	(3, 2, true, '2027-01-09 01:53:26.967947'),
	(4, 3, true, '2027-01-09 01:53:26.979975'),
	(5, 4, true, '2027-01-09 01:53:26.984427'),
	(6, 5, true, '2027-01-09 01:53:26.987854'),
	(7, 10, true, '2027-01-09 01:53:26.994016'),
	(8, 11, true, '2027-01-09 01:53:27.000431'),
	(9, 12, true, '2027-01-09 01:53:27.003093'),
	(10, 14, true, '2027-01-09 01:53:27.008418'),
	(11, 15, true, '2027-01-09 01:53:27.012628'),
	(12, 16, true, '2027-01-09 01:53:27.023215'),
	(13, 19, true, '2027-01-09 01:53:27.026331'),
	(14, 20, true, '2027-01-09 01:53:27.02758'),
	(15, 21, true, '2027-01-09 01:53:27.028623'),
	(16, 22, true, '2027-01-09 01:53:27.033169'),
	(17, 23, true, '2027-01-09 01:53:27.034421'),
	(18, 26, true, '2027-01-09 01:53:27.03634'),
	(19, 27, true, '2027-01-09 01:53:27.040254'),
	(20, 29, true, '2027-01-09 01:53:27.04448'),
	(21, 30, true, '2027-01-09 01:53:27.049429'),
	(22, 31, true, '2027-01-09 01:53:27.052966'),
	(23, 32, true, '2027-01-09 01:53:27.054356'),
	(24, 33, true, '2027-01-09 01:53:27.055247'),
	(25, 34, true, '2027-01-09 01:53:27.05807'),
	(26, 35, true, '2027-01-09 01:53:27.066531'),
	(27, 36, true, '2027-01-09 01:53:27.073278'),
	(28, 38, true, '2027-01-09 01:53:27.076361'),
	(29, 40, true, '2027-01-09 01:53:27.083837'),
	(30, 41, true, '2027-01-09 01:53:27.088379'),
	(31, 42, true, '2027-01-09 01:53:27.089273'),
	(32, 43, true, '2027-01-09 01:53:27.091468'),
	(33, 44, true, '2027-01-09 01:53:27.093351'),
	(34, 45, true, '2027-01-09 01:53:27.094235'),
	(35, 46, true, '2027-01-09 01:53:27.101371'),
	(36, 47, true, '2027-01-09 01:53:27.103149'),
	(37, 48, true, '2027-01-09 01:53:27.107431'),
	(38, 51, true, '2027-01-09 01:53:27.1126'),
	(39, 52, true, '2027-01-09 01:53:27.116101'),
	(40, 53, true, '2027-01-09 01:53:27.12113'),
	(41, 54, true, '2027-01-09 01:53:27.121737'),
	(42, 55, true, '2027-01-09 01:53:27.127098'),
	(43, 56, true, '2027-01-09 01:53:27.127894'),
	(44, 57, true, '2027-01-09 01:53:27.129704'),
	(45, 58, true, '2027-01-09 01:53:27.13274'),
	(46, 59, true, '2027-01-09 01:53:27.136968'),
	(47, 60, true, '2027-01-09 01:53:27.139477'),
	(48, 61, true, '2027-01-09 01:53:27.142987'),
	(49, 62, true, '2027-01-09 01:53:27.143704'),
	(50, 63, true, '2027-01-09 01:53:27.144854');
INSERT INTO public.queengate_broker_version VALUES
	(51, 64, true, '2027-01-09 01:53:27.146736'),
	(52, 65, true, '2027-01-09 01:53:27.153186'),
	(53, 66, true, '2027-01-09 01:53:27.153812'),
	(54, 67, true, '2027-01-09 01:53:27.157012'),
	(55, 68, true, '2027-01-09 01:53:27.157642'),
	(56, 69, true, '2027-01-09 01:53:27.160534'),
	(57, 70, true, '2027-01-09 01:53:27.161231'),
	(58, 71, true, '2027-01-09 01:53:27.162465'),
	(59, 72, true, '2027-01-09 01:53:27.165342'),
	(60, 74, true, '2027-01-09 01:53:27.167775'),
	(61, 75, true, '2027-01-09 01:53:27.168688'),
	(62, 76, true, '2027-01-09 01:53:27.16992'),
	(63, 77, true, '2027-01-09 01:53:27.173323'),
	(64, 78, true, '2027-01-09 01:53:27.174706');


--
-- Data for Name: queengate_routines; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.queengate_routines VALUES
	('broker/generation', '10', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/00_constants.sql', 'f79842ff567047d078339016a592b22b8da59bc4417852bc8fc8082a347919e7', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/01_suspects.sql', '473ba26ab2de1037ff1125bdeb2aa69fe95d1b708b35a34dd2e7a78aff612c00', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/02_owners.sql', 'f9fcf0c0068c63a0275d95a2955b14902857f63ad140afac78c032b870a247fa', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/ack.sql', '2b4978fe33c8c3a95d23cf334f4ccbe23d5e16e6d7a49c569cc5b22806061fda', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/ack_purged.sql', '995f3415aa996ae39df2bf6cec9ee5c303efc8b9645399416a00c4b58c9d7e37', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/cancel.sql', '066cae6d8db7b40ee3be3a4ec85c3259324f401f9203b05269889caa2e44bcf8', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/claim.sql', '4a290f362c8be54f64efdbc21480d77e6aa179a6978700dbc2fcdf4edc246c23', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/clamp.sql', '7e5e91586ef39981bb21d42bea29dc5eeef62846cce8e2670b9df8bc1a685569', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/cursors.sql', '728fe1fd995ba03de1f9e7a531e8174f87dc40e57130c56ffa0701df0dd58765', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/deadletter.sql', '3e8776a905a34b6ea6b971c502ef1a34d256add1b052f46fa05fd40778fe97f8', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/dedup.sql', 'd4e19ba4e923c5f060fa2a9e4876c425f11448bf5774c3cf4dce708bf1fa7b26', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/delayed.sql', '52a428d244116f917d2a3847b8978e1a530b581494dafdaa75a856fedc81aabb', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/epochs.sql', 'b6cd0c9f082189d1fd484e65de973cfe25853002502899d9c41554f0823cd773', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/extend.sql', '4d22e7cdc5277f553131dfdd454b7fa4f579b0526c12b7d0a7a247eecbc8183b', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/feed.sql', '88357d0af286ffc34fb37289ab7c40d0e333f222b17f13aa8b3c07f8049ca2c5', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/grouplimit.sql', '0b9ae5c68df9fc0320bad4be4b5cc9f0a9835c542ee4a6393bc58c53698d8f93', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/groups.sql', 'd5d4b20926e57a21be598c86b666eb020736c2c0d9d6f04f87f2e29b26065724', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/heartbeat.sql', 'b9dc6906a607a0911e643965416351d7058bcc90f14384eede346c895c7e46f4', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/history.sql', '43c0a707a9d7e818cf691791459836caf3ce63c77a18fc55703d9578ce4dbf85', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/job_ids.sql', '8568cfb73dfad1c32be18cf5113280b3ee48bda39aaf0e4899fd2f793df1352d', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/joblist.sql', '76080fec2e0d5e92598ffb3d6320948ef49790c76ca14923b8865bafd2975c7c', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kafka.sql', '84c69012ababf04d8e09e4a46ae12bc33697c62a6d8b27562286362f430ecb76', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kafka_expiry.sql', '684798227e3b985906e4d4926da82c0aa6f3ee17b413a932f5034e9862e3133f', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kafka_producers.sql', 'fb4272d26a8c4bacfbe83d35c70837f379870814591326abe066bf75272dccd9', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kafka_statistics.sql', '97cbee8de09323e51a06efcc2ba9d5c551ca1798338a96f9aac17d03523653a0', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kafka_subscriptions.sql', 'c8e09bbe8da5f4d4efda4ad12c2c6efcf585e680680f20a951890f729d9c2ffb', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/kv.sql', '7bbf65c4e9bed856d6aac50876a1b981de5889ae3bfbe24097639ff6fec69e94', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/pause.sql', '8a496158575983b46556771ce2e6e5ae0435433c967dbfb5c40654d8768856b6', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/precopy.sql', '6f2df4e3b56f4e60ce70075e976850e9afe51c69c3f1d18f129f25734ea2ef57', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/provision.sql', 'dffbba0deed9b3b90bdf3e0e63296b5c08bb7e70664cebb53cac9062dab70736', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/purges.sql', '09ad6b3606832450f005ce9edddfabe6fe90d9f99751dc12808ce83c1b19816c', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/push.sql', 'efdac47e1eea4ed3da97200ed2d7d893e699a37437a9a1ba4baa26e6da98fd12', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/queues.sql', '73ef65a6c68dd8bdb93c5f773c88ef88b1bfd463207c3c913bfe9f0691da97af', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/rate_limit.sql', '0c5bed6ccc511211babdd954ffa5d10f6d3e5a2de925f572d78e338576ca9ed8', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/readers.sql', 'ec1fb2127736b54b2a5208f879e7c0688b375e927d59efb80387b550ac1781e2', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/reading.sql', '582b5ce453a701a483cb1e0af257f0697fdae5c13dc5a25396c1c8240c44ccde', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/ready.sql', 'a1d92b46340a6909a10b5078f5c6e9bb3701a70d2082c2fb76b5ab9bc1341f82', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/replay_targets.sql', 'd98cabbe085b99c2fd19a4e9e75997f6aeea6527606f5ae47fe20d96f3a40a65', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/replays.sql', 'e7d92575645277c6ee23f4b2743a8489370fe0cea09e011bfec3ce33c099c05e', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/retention.sql', 'b6bf0e7bec1758464f88225a8dbd8f27f0e67231d5ff18761dee8c64ebfab989', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/retention_schedule.sql', 'c0e611b4af435c872b1138a63da0942b50644e03edbf282a8fc2d74b54a0a1f4', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/retries.sql', '8a4cf78d1419ffa9a25f2328bb6f2b0759a6295a75935be37f8d637fc5c8e022', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/retry_now.sql', 'c102e7b193395db13af3804c8a22afd5e6a689aabd9be5770cd19c4018cc6e2d', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/scopes.sql', '710b3159c6fd33d075044616978fd03222ae2939dc774cb64bea943b6a7da3b8', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/search.sql', '46b523b979cb82e881332774478f4f60d90061d876cc18517f9be79b7d38b10e', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/signatures.sql', '4b309515a85219b5c2fb51b877a594de714ded795dbc715b4cd0186668265168', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/spans.sql', '70f2812da6f792046baea1bacfe50564aedbacb3ca216fe5be1679e478fa66eb', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/spans_ack.sql', '72e42be00575f5be3d8489eb54cf17032a11b41122896753620e261eebbe3431', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/spans_claim.sql', '30b8407643eac5e30d8f35f2b64994a290fd5ef8fdfe97e70ce12e0f33ea1863', '2027-01-09 01:53:27.180148+00');
INSERT INTO public.queengate_routines VALUES
	('broker/routines/spans_claim_steps.sql', '08bfdcd8a8c5e9dbd294c6d2f90d7a9a4851332c54c0d8cafb8e61ccafa0e80a', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/spans_push.sql', 'cd0b6e221eef5a401dc6335ac845876bdcdcb750486bc3e2ad0ead6bf75a42cb', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/states.sql', '2e3698bb9cda0589fdbb2f78db5cc6068daa8f5fe7f3df625b96d9edf6271391', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/states_counts.sql', 'c83b21d2915aa7694cd2de781d6a0af032d7a92b96a43067677f6df48d2711a6', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/streams.sql', 'b5b6487393fdcc353580842cba67cffe56821da74cb29f913e5ccb16ef3391b1', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/timers.sql', 'e487760ef9e5b8dea013ce626a83e4a38619c4d886aad4e59428705f688d6e7d', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/timers_due.sql', 'c913286b7c2d60e27ad638459c98c04f2fc045358c770d76f992f3a9e331fad2', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/transaction.sql', 'e2b148e63da4995707378b368c17487e7e7f81bc5178783493109b66430c3c7a', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/transfer.sql', '972160cd4ca96f94e3b4c59e068a4aca18696fa82f6d5f789bc5fdf7edeea9fa', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/transfer_import.sql', '99d4bd44ce113ed9aee8514e6002d1d33384a1a2256a69985a9dec0280c98e70', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/transfer_repair.sql', 'cb4ff6c699dc6c9ee4386173fa6f11629897553bdc033c05cacc4bd20292cc4c', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/usage.sql', '2a14eebd5fa8111c3932542d0395f58e89e0c3747e0ea89821b5dacc0156d273', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/waits.sql', '7c6b63620bf043386a8ebdbbc7a5ed7c67dbccbd3a7647b87614e75742c74939', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/wipe.sql', '79b10f86302ed8de171b65870305513ec050e27a0ba152e968b2bf0620d8135a', '2027-01-09 01:53:27.180148+00'),
	('broker/routines/zz_removed.sql', 'ac22efc25b27f4481a83a0ec82d0b6ac9a31f06522ba84bcb0eb73d16aaf9924', '2027-01-09 01:53:27.180148+00');


--
-- Data for Name: backlog_history; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: broker_metrics; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: brokers; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: cancelled_jobs; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: cell_totals; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.cell_totals VALUES
	(true, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0);


--
-- Data for Name: closed_tenants; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: config_changes; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: config_version; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.config_version VALUES
	(0, 0),
	(1, 0),
	(2, 0),
	(3, 0),
	(4, 0),
	(5, 0),
	(6, 0),
	(7, 0),
	(8, 0),
	(9, 0),
	(10, 0),
	(11, 0),
	(12, 0),
	(13, 0),
	(14, 0),
	(15, 0);


--
-- Data for Name: crash_suspects; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: cursor_moves; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: dedup_pages; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: dedup_runs; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: dropped_partitions; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: ephemeral_owners; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: ephemeral_queues; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: epochs; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: expired_groups; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: fences; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: group_registrations; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.group_registrations VALUES
	('a576a316-c934-4914-91f6-272012c2ae16', 'orders', 'billing', 'all', '2027-01-09 01:53:32.158743+00', '2027-01-09 01:53:32.158743+00', false, 2, NULL, NULL, NULL),
	('a576a316-c934-4914-91f6-272012c2ae16', 'orders', '__QUEUE_MODE__', 'all', '2027-01-09 01:53:32.19948+00', '2027-01-09 01:53:32.202525+00', false, NULL, NULL, NULL, NULL);


--
-- Data for Name: heartbeat; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: held_ids; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: idle_polls; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kafka_groups; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kafka_members; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kafka_producers; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kafka_subscriptions; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kv; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: kv_usage; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: log_consumers; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_consumers VALUES
	(1, 'billing', -1, NULL, NULL, NULL, NULL, 0, NULL, 0, 0, '2027-01-09 01:53:32.160278+00', false, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	(2, 'billing', -1, NULL, NULL, NULL, NULL, 0, NULL, 0, 0, '2027-01-09 01:53:32.160386+00', false, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	(1, '__QUEUE_MODE__', 0, NULL, NULL, NULL, NULL, 0, NULL, 0, 1, '2027-01-09 01:53:32.201188+00', false, NULL, 1, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	(2, '__QUEUE_MODE__', -1, 0, '01a2f826-a63a-7512-9998-e98a186845b4', '2027-01-09 01:54:32.222718+00', '2027-01-09 01:53:32.222718+00', 0, 0, 0, 0, '2027-01-09 01:53:32.22125+00', false, NULL, 0, NULL, true, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);


--
-- Data for Name: log_dlq; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_dlq VALUES
	('01a2f826-a62c-7363-9f71-62469e06607b', 'a576a316-c934-4914-91f6-272012c2ae16', 'orders', 1, 'customer-1', '__QUEUE_MODE__', 0, '01a2f826-a604-7000-8000-000139bf9e23', 'a', '\x31', 'unreadable', 0, '2027-01-09 01:53:32.164013+00', '2027-01-09 01:53:32.207286+00');


--
-- Data for Name: log_partitions; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_partitions OVERRIDING SYSTEM VALUE VALUES
	(1, '48471e55-344a-4dc7-b094-8523c29662d0', 1, 'customer-1', 2, 0, 0, '2027-01-09 01:53:32.164013+00', '2027-01-09 01:53:32.164013+00', '2027-01-09 01:53:32.164013+00', '2027-01-09 01:53:32.164013+00', 3, 1, '2027-01-09 01:53:32.153885+00', false, false, NULL, NULL, '7d96d734-d959-4ec7-b7ca-f60368dbb610', NULL),
	(2, '5177ab87-f086-4a18-bc8a-3a4711023afb', 1, 'customer-2', 2, 0, 0, '2027-01-09 01:53:32.167964+00', '2027-01-09 01:53:32.167964+00', '2027-01-09 01:53:32.167964+00', '2027-01-09 01:53:32.167964+00', 3, 1, '2027-01-09 01:53:32.156232+00', false, false, NULL, NULL, '7d96d734-d959-4ec7-b7ca-f60368dbb610', NULL);


--
-- Data for Name: log_segments; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_segments VALUES
	(1, 0, 2, '2027-01-09 01:53:32.164013+00', 3, '\x51530100030000001b000000f6217de0050000000a0000000f000000000100613100010062320001006333'),
	(2, 0, 2, '2027-01-09 01:53:32.167964+00', 3, '\x51530100030000001b000000f6217de0050000000a0000000f000000000100613100010062320001006333');


--
-- Data for Name: log_spans; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: log_trims; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: log_txns; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_txns VALUES
	(1, 0, 2, '2027-01-09 01:53:32.164013+00', '\xca978112ca1bbdcafac231b39a23dc4d3e23e8160039594a33894f6564e1b1342e7d2c03a9507ae265ecf5b5356885a5', NULL),
	(2, 0, 2, '2027-01-09 01:53:32.167964+00', '\xca978112ca1bbdcafac231b39a23dc4d3e23e8160039594a33894f6564e1b1342e7d2c03a9507ae265ecf5b5356885a5', NULL);


--
-- Data for Name: log_writes; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.log_writes VALUES
	('2027-01-09 01:53:32.164013+00', '{1}'),
	('2027-01-09 01:53:32.167964+00', '{2}');


--
-- Data for Name: maintenance_leases; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.maintenance_leases VALUES
	('retention', '00:00:05', '2027-01-09 01:53:26.999351+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:26.999352+00', NULL),
	('sidecar', '00:01:00', '2027-01-09 01:53:26.999499+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:26.999499+00', NULL),
	('partitions', '00:01:00', '2027-01-09 01:53:26.999547+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:26.999547+00', NULL),
	('history', '01:00:00', '2027-01-09 01:53:26.99955+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:26.99955+00', NULL),
	('writes', '00:01:00', '2027-01-09 01:53:27.031994+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:27.031995+00', NULL),
	('cursors', '00:00:05', '2027-01-09 01:53:27.035608+00', NULL, NULL, 0, true, NULL, NULL, NULL, '2027-01-09 01:53:27.035608+00', NULL);


--
-- Data for Name: message_trace_names; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.message_trace_names VALUES
	('a576a316-c934-4914-91f6-272012c2ae16', 'journey', '2027-01-09 01:53:32.226322+00', 'f3037a2d-ecc4-4d5c-810c-9c5e7da67318', '48471e55-344a-4dc7-b094-8523c29662d0', '\xca978112ca1bbdcafac231b39a23dc4d');


--
-- Data for Name: message_traces; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.message_traces VALUES
	('f3037a2d-ecc4-4d5c-810c-9c5e7da67318', 'a576a316-c934-4914-91f6-272012c2ae16', '48471e55-344a-4dc7-b094-8523c29662d0', '\xca978112ca1bbdcafac231b39a23dc4d', 'a', 'orders', 'customer-1', '', 'seen', '', '{"by":"a test"}', '{journey}', '2027-01-09 01:53:32.226322+00');


--
-- Data for Name: parked_rows; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: paused_groups; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: queue_metrics; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: queues; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.queues OVERRIDING SYSTEM VALUE VALUES
	(1, '7d96d734-d959-4ec7-b7ca-f60368dbb610', 'a576a316-c934-4914-91f6-272012c2ae16', 'orders', '', '', 300, 3, 1000, 0, 0, 3600, true, true, 0, 0, false, 0, 0, 0, 0, false, 3600, '', 604800, 0, '2027-01-09 01:53:32.151487+00', 0, 0, 0, NULL, NULL, NULL, false, 0, 0, NULL, '', NULL);


--
-- Data for Name: redrives; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: replay_targets; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: replays; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: retained_ledger; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: retention_history; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: scope_registrations; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: stranded_messages; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: stream_queries; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: stream_state; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: system_state; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.system_state VALUES
	('maintenance_mode', '{"enabled": false}', '2027-01-09 01:53:32.225179+00');


--
-- Data for Name: tenants; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.tenants VALUES
	('a576a316-c934-4914-91f6-272012c2ae16', 0, 75, '2027-01-09 01:53:32.148112+00', NULL, NULL);


--
-- Data for Name: timer_counts; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: timers; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: transfer_changes; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: transfer_partitions; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: transfer_ranges; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Data for Name: trim_schedule; Type: TABLE DATA; Schema: queen; Owner: -
--

INSERT INTO queen.trim_schedule VALUES
	(1, '-infinity', '-infinity', '-infinity', 'retention'),
	(1, '-infinity', '-infinity', '-infinity', 'sidecar'),
	(1, '2027-01-09 01:53:32.164013+00', '-infinity', '-infinity', 'retention'),
	(1, '2027-01-09 01:53:32.164013+00', '-infinity', '-infinity', 'sidecar'),
	(1, '2027-01-09 01:53:32.167964+00', '-infinity', '-infinity', 'retention'),
	(1, '2027-01-09 01:53:32.167964+00', '-infinity', '-infinity', 'sidecar');


--
-- Data for Name: unregistered_groups; Type: TABLE DATA; Schema: queen; Owner: -
--



--
-- Name: queengate_broker_version_id_seq; Type: SEQUENCE SET; Schema: public; Owner: -
--

SELECT pg_catalog.setval('public.queengate_broker_version_id_seq', 64, true);


--
-- Name: cursor_moves_id_seq; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.cursor_moves_id_seq', 1, false);


--
-- Name: kv_version; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.kv_version', 1, false);


--
-- Name: log_partitions_id_seq; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.log_partitions_id_seq', 2, true);


--
-- Name: log_trims_id_seq; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.log_trims_id_seq', 1, false);


--
-- Name: queues_id_seq; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.queues_id_seq', 1, true);


--
-- Name: stranded_messages_id_seq; Type: SEQUENCE SET; Schema: queen; Owner: -
--

SELECT pg_catalog.setval('queen.stranded_messages_id_seq', 1, false);


--
-- Name: queengate_broker_version queengate_broker_version_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.queengate_broker_version
    ADD CONSTRAINT queengate_broker_version_pkey PRIMARY KEY (id);


--
-- Name: queengate_routines queengate_routines_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.queengate_routines
    ADD CONSTRAINT queengate_routines_pkey PRIMARY KEY (name);


--
-- Name: backlog_history backlog_history_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.backlog_history
    ADD CONSTRAINT backlog_history_pkey PRIMARY KEY (tenant_id, queue_uid, bucket);


--
-- Name: broker_metrics broker_metrics_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.broker_metrics
    ADD CONSTRAINT broker_metrics_pkey PRIMARY KEY (bucket, broker_id);


--
-- Name: brokers brokers_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.brokers
    ADD CONSTRAINT brokers_pkey PRIMARY KEY (id);


--
-- Name: cancelled_jobs cancelled_jobs_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.cancelled_jobs
    ADD CONSTRAINT cancelled_jobs_pkey PRIMARY KEY (partition_id, consumer_group, offset_);


--
-- Name: cell_totals cell_totals_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.cell_totals
    ADD CONSTRAINT cell_totals_pkey PRIMARY KEY (singleton);


--
-- Name: closed_tenants closed_tenants_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.closed_tenants
    ADD CONSTRAINT closed_tenants_pkey PRIMARY KEY (tenant);


--
-- Name: config_changes config_changes_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.config_changes
    ADD CONSTRAINT config_changes_pkey PRIMARY KEY (shard, slot);


--
-- Name: config_version config_version_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.config_version
    ADD CONSTRAINT config_version_pkey PRIMARY KEY (shard);


--
-- Name: crash_suspects crash_suspects_partition_id_consumer_group_lease_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.crash_suspects
    ADD CONSTRAINT crash_suspects_partition_id_consumer_group_lease_key UNIQUE (partition_id, consumer_group, lease);


--
-- Name: cursor_moves cursor_moves_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.cursor_moves
    ADD CONSTRAINT cursor_moves_pkey PRIMARY KEY (id);


--
-- Name: dedup_pages dedup_pages_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.dedup_pages
    ADD CONSTRAINT dedup_pages_pkey PRIMARY KEY (partition_id, run_end, run_base, last_entry);


--
-- Name: dedup_runs dedup_runs_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.dedup_runs
    ADD CONSTRAINT dedup_runs_pkey PRIMARY KEY (partition_id, end_offset, base_offset);


--
-- Name: dropped_partitions dropped_partitions_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.dropped_partitions
    ADD CONSTRAINT dropped_partitions_pkey PRIMARY KEY (partition_id);


--
-- Name: ephemeral_owners ephemeral_owners_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.ephemeral_owners
    ADD CONSTRAINT ephemeral_owners_pkey PRIMARY KEY (tenant_id);


--
-- Name: ephemeral_queues ephemeral_queues_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.ephemeral_queues
    ADD CONSTRAINT ephemeral_queues_pkey PRIMARY KEY (tenant_id, name);


--
-- Name: epochs epochs_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.epochs
    ADD CONSTRAINT epochs_pkey PRIMARY KEY (id);


--
-- Name: expired_groups expired_groups_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.expired_groups
    ADD CONSTRAINT expired_groups_pkey PRIMARY KEY (id);


--
-- Name: fences fences_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.fences
    ADD CONSTRAINT fences_pkey PRIMARY KEY (tenant);


--
-- Name: group_registrations group_registrations_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.group_registrations
    ADD CONSTRAINT group_registrations_pkey PRIMARY KEY (tenant_id, queue, consumer_group);


--
-- Name: heartbeat heartbeat_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.heartbeat
    ADD CONSTRAINT heartbeat_pkey PRIMARY KEY (only_row);


--
-- Name: held_ids held_ids_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.held_ids
    ADD CONSTRAINT held_ids_pkey PRIMARY KEY (tenant_id, partition_uid, offset_);


--
-- Name: idle_polls idle_polls_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.idle_polls
    ADD CONSTRAINT idle_polls_pkey PRIMARY KEY (shard, broker_id);


--
-- Name: kafka_groups kafka_groups_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kafka_groups
    ADD CONSTRAINT kafka_groups_pkey PRIMARY KEY (tenant_id, name);


--
-- Name: kafka_members kafka_members_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kafka_members
    ADD CONSTRAINT kafka_members_pkey PRIMARY KEY (tenant_id, group_name, id);


--
-- Name: kafka_producers kafka_producers_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kafka_producers
    ADD CONSTRAINT kafka_producers_pkey PRIMARY KEY (partition_id, producer_id);


--
-- Name: kafka_subscriptions kafka_subscriptions_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kafka_subscriptions
    ADD CONSTRAINT kafka_subscriptions_pkey PRIMARY KEY (tenant_id, queue, consumer_group);


--
-- Name: kv kv_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kv
    ADD CONSTRAINT kv_pkey PRIMARY KEY (tenant_id, namespace, key);


--
-- Name: kv_usage kv_usage_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kv_usage
    ADD CONSTRAINT kv_usage_pkey PRIMARY KEY (tenant_id, slot);


--
-- Name: log_consumers log_consumers_check; Type: CHECK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE queen.log_consumers
    ADD CONSTRAINT log_consumers_check CHECK ((batch_end >= committed)) NOT VALID;


--
-- Name: log_consumers log_consumers_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_consumers
    ADD CONSTRAINT log_consumers_pkey PRIMARY KEY (partition_id, consumer_group) WITH (deduplicate_items=off);


--
-- Name: log_dlq log_dlq_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_dlq
    ADD CONSTRAINT log_dlq_pkey PRIMARY KEY (id);


--
-- Name: log_partitions log_partitions_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_partitions
    ADD CONSTRAINT log_partitions_pkey PRIMARY KEY (id) WITH (deduplicate_items=off);


--
-- Name: log_partitions log_partitions_queue_id_name_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_partitions
    ADD CONSTRAINT log_partitions_queue_id_name_key UNIQUE (queue_id, name);


--
-- Name: log_partitions log_partitions_uid_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_partitions
    ADD CONSTRAINT log_partitions_uid_key UNIQUE (uid) WITH (deduplicate_items=off);


--
-- Name: log_segments log_segments_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_segments
    ADD CONSTRAINT log_segments_pkey PRIMARY KEY (partition_id, base_offset);


--
-- Name: log_spans log_spans_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_spans
    ADD CONSTRAINT log_spans_pkey PRIMARY KEY (partition_id, consumer_group, last_offset);


--
-- Name: log_trims log_trims_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_trims
    ADD CONSTRAINT log_trims_pkey PRIMARY KEY (id);


--
-- Name: log_txns log_txns_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_txns
    ADD CONSTRAINT log_txns_pkey PRIMARY KEY (partition_id, base_offset);


--
-- Name: maintenance_leases maintenance_leases_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.maintenance_leases
    ADD CONSTRAINT maintenance_leases_pkey PRIMARY KEY (task);


--
-- Name: message_trace_names message_trace_names_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.message_trace_names
    ADD CONSTRAINT message_trace_names_pkey PRIMARY KEY (tenant_id, name, created_at, trace_id);


--
-- Name: message_traces message_traces_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.message_traces
    ADD CONSTRAINT message_traces_pkey PRIMARY KEY (id);


--
-- Name: parked_rows parked_rows_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.parked_rows
    ADD CONSTRAINT parked_rows_pkey PRIMARY KEY (tenant, table_name, part);


--
-- Name: paused_groups paused_groups_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.paused_groups
    ADD CONSTRAINT paused_groups_pkey PRIMARY KEY (queue_id, consumer_group);


--
-- Name: queue_metrics queue_metrics_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.queue_metrics
    ADD CONSTRAINT queue_metrics_pkey PRIMARY KEY (tenant_id, bucket, queue, broker_id);


--
-- Name: queues queues_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.queues
    ADD CONSTRAINT queues_pkey PRIMARY KEY (id) WITH (deduplicate_items=off);


--
-- Name: queues queues_tenant_id_name_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.queues
    ADD CONSTRAINT queues_tenant_id_name_key UNIQUE (tenant_id, name);


--
-- Name: queues queues_uid_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.queues
    ADD CONSTRAINT queues_uid_key UNIQUE (uid);


--
-- Name: redrives redrives_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.redrives
    ADD CONSTRAINT redrives_pkey PRIMARY KEY (id);


--
-- Name: replay_targets replay_targets_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.replay_targets
    ADD CONSTRAINT replay_targets_pkey PRIMARY KEY (partition_id, first_offset);


--
-- Name: replays replays_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.replays
    ADD CONSTRAINT replays_pkey PRIMARY KEY (tenant_id, seq);


--
-- Name: scope_registrations scope_registrations_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.scope_registrations
    ADD CONSTRAINT scope_registrations_pkey PRIMARY KEY (tenant_id, namespace, task, consumer_group);


--
-- Name: stranded_messages stranded_messages_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.stranded_messages
    ADD CONSTRAINT stranded_messages_pkey PRIMARY KEY (tenant, id);


--
-- Name: stream_queries stream_queries_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.stream_queries
    ADD CONSTRAINT stream_queries_pkey PRIMARY KEY (id);


--
-- Name: stream_queries stream_queries_tenant_id_name_key; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.stream_queries
    ADD CONSTRAINT stream_queries_tenant_id_name_key UNIQUE (tenant_id, name);


--
-- Name: stream_state stream_state_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.stream_state
    ADD CONSTRAINT stream_state_pkey PRIMARY KEY (query_id, partition_uid, key);


--
-- Name: system_state system_state_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.system_state
    ADD CONSTRAINT system_state_pkey PRIMARY KEY (key);


--
-- Name: tenants tenants_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.tenants
    ADD CONSTRAINT tenants_pkey PRIMARY KEY (tenant_id);


--
-- Name: timer_counts timer_counts_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.timer_counts
    ADD CONSTRAINT timer_counts_pkey PRIMARY KEY (tenant_id, firing);


--
-- Name: timers timers_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.timers
    ADD CONSTRAINT timers_pkey PRIMARY KEY (tenant_id, queue, timer_key);


--
-- Name: transfer_changes transfer_changes_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.transfer_changes
    ADD CONSTRAINT transfer_changes_pkey PRIMARY KEY (tenant, round, table_name, digest);


--
-- Name: transfer_ranges transfer_ranges_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.transfer_ranges
    ADD CONSTRAINT transfer_ranges_pkey PRIMARY KEY (tenant, partition_id);


--
-- Name: unregistered_groups unregistered_groups_pkey; Type: CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.unregistered_groups
    ADD CONSTRAINT unregistered_groups_pkey PRIMARY KEY (tenant_id, consumer_group, queue_id);


--
-- Name: backlog_history_age; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX backlog_history_age ON queen.backlog_history USING btree (bucket);


--
-- Name: cancelled_jobs_expires_at; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX cancelled_jobs_expires_at ON queen.cancelled_jobs USING btree (expires_at);


--
-- Name: cancelled_jobs_lease; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX cancelled_jobs_lease ON queen.cancelled_jobs USING btree (lease) WHERE (lease IS NOT NULL);


--
-- Name: crash_suspects_leased; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX crash_suspects_leased ON queen.crash_suspects USING btree (queue_id, consumer_group) WHERE (lease IS NOT NULL);


--
-- Name: crash_suspects_waiting; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX crash_suspects_waiting ON queen.crash_suspects USING btree (queue_id, consumer_group, turn, partition_id) WHERE (lease IS NULL);


--
-- Name: cursor_moves_moved_at; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX cursor_moves_moved_at ON queen.cursor_moves USING btree (moved_at);


--
-- Name: cursor_moves_wakes; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX cursor_moves_wakes ON queen.cursor_moves USING btree (tenant_id, queue, consumer_group) WHERE wake_only;


--
-- Name: fences_unsettled; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX fences_unsettled ON queen.fences USING btree (tenant) WHERE (state <> ALL (ARRAY['active'::text, 'copying'::text, 'gone'::text]));


--
-- Name: group_registrations_group; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX group_registrations_group ON queen.group_registrations USING btree (tenant_id, consumer_group, queue);


--
-- Name: group_registrations_unseeded; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX group_registrations_unseeded ON queen.group_registrations USING btree (tenant_id, queue, consumer_group) WHERE (seeded_to IS NOT NULL);


--
-- Name: held_ids_hash; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX held_ids_hash ON queen.held_ids USING btree (partition_id, hash, offset_);


--
-- Name: kafka_producers_age; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX kafka_producers_age ON queen.kafka_producers USING btree (tenant_id, written_at);


--
-- Name: kafka_subscriptions_group; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX kafka_subscriptions_group ON queen.kafka_subscriptions USING btree (tenant_id, consumer_group, queue);


--
-- Name: kv_sweep; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX kv_sweep ON queen.kv USING btree (tenant_id, sweep_at) WHERE (sweep_at IS NOT NULL);


--
-- Name: log_dlq_offset; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_dlq_offset ON queen.log_dlq USING btree (partition_id, offset_);


--
-- Name: log_dlq_partition; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_dlq_partition ON queen.log_dlq USING btree (partition_id, failed_at DESC);


--
-- Name: log_dlq_queue; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_dlq_queue ON queen.log_dlq USING btree (tenant_id, queue, failed_at DESC, id DESC);


--
-- Name: log_dlq_tenant; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_dlq_tenant ON queen.log_dlq USING btree (tenant_id, failed_at DESC, id DESC);


--
-- Name: log_dlq_transaction; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_dlq_transaction ON queen.log_dlq USING btree (partition_id, hashtextextended(transaction_id, (0)::bigint));


--
-- Name: log_partitions_idle; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_partitions_idle ON queen.log_partitions USING btree (GREATEST(created_at, idle_since)) WHERE (oldest_live_at IS NULL);


--
-- Name: log_partitions_live_due; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_partitions_live_due ON queen.log_partitions USING btree (queue_id, oldest_live_at, id) WHERE (oldest_live_at IS NOT NULL);


--
-- Name: log_partitions_txn_due; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_partitions_txn_due ON queen.log_partitions USING btree (queue_id, oldest_txn_at, id) WHERE (oldest_txn_at IS NOT NULL);


--
-- Name: log_spans_expiry; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_spans_expiry ON queen.log_spans USING btree (partition_id, consumer_group, due) WHERE (num_nonnulls(lease) = 1);


--
-- Name: log_spans_lease; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_spans_lease ON queen.log_spans USING btree (lease) WHERE (lease IS NOT NULL);


--
-- Name: log_spans_retry; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_spans_retry ON queen.log_spans USING btree (partition_id, consumer_group, due, last_offset) WHERE (lease IS NULL);


--
-- Name: log_spans_unusual; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_spans_unusual ON queen.log_spans USING btree (partition_id, consumer_group, failures, expiries) WHERE ((failures > 0) OR (expiries > 0) OR (deliveries = 0));


--
-- Name: log_writes_gaps; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_writes_gaps ON queen.log_writes USING btree (written_at) WHERE (partitions = '{}'::bigint[]);


--
-- Name: log_writes_written_at; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX log_writes_written_at ON queen.log_writes USING btree (written_at);


--
-- Name: message_traces_age; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX message_traces_age ON queen.message_traces USING btree (created_at);


--
-- Name: message_traces_message; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX message_traces_message ON queen.message_traces USING btree (tenant_id, partition_id, transaction_hash, created_at);


--
-- Name: queue_metrics_age; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX queue_metrics_age ON queen.queue_metrics USING btree (bucket);


--
-- Name: queues_retained; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX queues_retained ON queen.queues USING btree (id) WHERE (retention_enabled OR (max_wait_time_seconds > 0));


--
-- Name: queues_scope; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX queues_scope ON queen.queues USING btree (tenant_id, namespace, task);


--
-- Name: redrives_running; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX redrives_running ON queen.redrives USING btree (created_at) WHERE (state = 'running'::text);


--
-- Name: redrives_tenant; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX redrives_tenant ON queen.redrives USING btree (tenant_id, created_at);


--
-- Name: redrives_unbilled; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX redrives_unbilled ON queen.redrives USING btree (tenant_id) WHERE (billing_key IS NOT NULL);


--
-- Name: replay_targets_tenant; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX replay_targets_tenant ON queen.replay_targets USING btree (tenant_id, partition_uid, first_offset);


--
-- Name: replays_message; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX replays_message ON queen.replays USING btree (tenant_id, message_id, seq);


--
-- Name: replays_offset; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX replays_offset ON queen.replays USING btree (partition_id, offset_);


--
-- Name: replays_transaction; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX replays_transaction ON queen.replays USING btree (tenant_id, transaction_id, seq);


--
-- Name: retention_history_age; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX retention_history_age ON queen.retention_history USING btree (at) WHERE (partition_id IS NULL);


--
-- Name: retention_history_fresh; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX retention_history_fresh ON queen.retention_history USING btree (at) WHERE (partition_id IS NOT NULL);


--
-- Name: retention_history_tenant; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX retention_history_tenant ON queen.retention_history USING btree (tenant_id, at);


--
-- Name: retention_history_unfinished; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX retention_history_unfinished ON queen.retention_history USING btree (tenant_id, at) WHERE (unfinished > 0);


--
-- Name: stream_state_partition; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX stream_state_partition ON queen.stream_state USING btree (partition_uid, query_id, key);


--
-- Name: timers_by_txn; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX timers_by_txn ON queen.timers USING btree (hashtextextended(txn, partition_id), deliver_at, updated_at) WHERE (((octet_length(timer_key) = 37) AND (rtrim(timer_key, '0123456789abcdef'::text) = 'push:'::text)) IS FALSE);


--
-- Name: timers_due; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX timers_due ON queen.timers USING btree (shard, deliver_at);


--
-- Name: timers_in_order; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX timers_in_order ON queen.timers USING btree (tenant_id, queue, deliver_at, updated_at) WHERE (raw_bytes >= 0);


--
-- Name: timers_partition; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX timers_partition ON queen.timers USING btree (partition_id);


--
-- Name: transfer_partitions_round; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX transfer_partitions_round ON queen.transfer_partitions USING btree (tenant, round, partition_id);


--
-- Name: trim_schedule_due; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX trim_schedule_due ON queen.trim_schedule USING btree (task, due_at);


--
-- Name: trim_schedule_queue; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX trim_schedule_queue ON queen.trim_schedule USING btree (queue_id, task, due_at) WHERE isfinite(due_at);


--
-- Name: unregistered_groups_queue; Type: INDEX; Schema: queen; Owner: -
--

CREATE INDEX unregistered_groups_queue ON queen.unregistered_groups USING btree (queue_id, consumer_group);


--
-- Name: log_dlq account_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_delete AFTER DELETE ON queen.log_dlq REFERENCING OLD TABLE AS deleted FOR EACH STATEMENT EXECUTE FUNCTION queen.account_dead_letters();


--
-- Name: message_traces account_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_delete AFTER DELETE ON queen.message_traces REFERENCING OLD TABLE AS deleted FOR EACH STATEMENT EXECUTE FUNCTION queen.account_traces();


--
-- Name: timers account_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_delete AFTER DELETE ON queen.timers FOR EACH ROW WHEN ((queen.id_bytes(old.txn) > 0)) EXECUTE FUNCTION queen.account_timer_id();


--
-- Name: message_traces account_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_insert AFTER INSERT ON queen.message_traces FOR EACH ROW EXECUTE FUNCTION queen.account_traces();


--
-- Name: timers account_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_insert AFTER INSERT ON queen.timers FOR EACH ROW WHEN ((queen.id_bytes(new.txn) > 0)) EXECUTE FUNCTION queen.account_timer_id();


--
-- Name: timers account_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_update AFTER UPDATE OF txn ON queen.timers FOR EACH ROW WHEN ((queen.id_bytes(new.txn) <> queen.id_bytes(old.txn))) EXECUTE FUNCTION queen.account_timer_id();


--
-- Name: log_dlq account_write; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER account_write AFTER INSERT OR UPDATE ON queen.log_dlq FOR EACH ROW EXECUTE FUNCTION queen.account_dead_letters();


--
-- Name: log_dlq cut_error; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER cut_error BEFORE INSERT ON queen.log_dlq FOR EACH ROW EXECUTE FUNCTION queen.cut_error();


--
-- Name: log_consumers delete_spans; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER delete_spans AFTER DELETE ON queen.log_consumers FOR EACH ROW WHEN (((old.unfinished > 0) OR (old.cancels IS NOT NULL))) EXECUTE FUNCTION queen.delete_spans();


--
-- Name: held_ids fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.held_ids REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'offset_');


--
-- Name: kv fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.kv REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('namespace', 'key');


--
-- Name: log_dlq fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.log_dlq REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('failed_at', 'id');


--
-- Name: message_trace_names fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.message_trace_names REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name', 'created_at', 'trace_id');


--
-- Name: message_traces fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.message_traces REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_id', 'transaction_hash', 'created_at', 'id');


--
-- Name: replay_targets fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.replay_targets REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'first_offset');


--
-- Name: replays fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.replays REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('seq');


--
-- Name: stream_queries fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.stream_queries REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name');


--
-- Name: stream_state fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.stream_state REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('query_id', 'partition_uid', 'key');


--
-- Name: timers fence_delete; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_delete AFTER DELETE ON queen.timers REFERENCING OLD TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('queue', 'timer_key');


--
-- Name: ephemeral_queues fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.ephemeral_queues FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: group_registrations fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.group_registrations FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: held_ids fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.held_ids REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'offset_');


--
-- Name: kafka_groups fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.kafka_groups FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: kafka_members fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.kafka_members FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: kafka_subscriptions fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.kafka_subscriptions FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: kv fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.kv REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('namespace', 'key');


--
-- Name: kv_usage fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.kv_usage FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: log_dlq fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.log_dlq FOR EACH ROW EXECUTE FUNCTION queen.fence_writes('failed_at', 'id');


--
-- Name: message_trace_names fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.message_trace_names REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name', 'created_at', 'trace_id');


--
-- Name: message_traces fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.message_traces REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_id', 'transaction_hash', 'created_at', 'id');


--
-- Name: paused_groups fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.paused_groups FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: queues fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.queues FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: redrives fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.redrives FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: replay_targets fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.replay_targets REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'first_offset');


--
-- Name: replays fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.replays REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('seq');


--
-- Name: scope_registrations fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.scope_registrations FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: stream_queries fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.stream_queries REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name');


--
-- Name: stream_state fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.stream_state REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('query_id', 'partition_uid', 'key');


--
-- Name: tenants fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.tenants FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: timer_counts fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.timer_counts FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: timers fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.timers REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('queue', 'timer_key');


--
-- Name: unregistered_groups fence_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_insert AFTER INSERT ON queen.unregistered_groups FOR EACH ROW EXECUTE FUNCTION queen.fence_writes();


--
-- Name: held_ids fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.held_ids REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'offset_');


--
-- Name: kv fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.kv REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('namespace', 'key');


--
-- Name: log_dlq fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.log_dlq REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('failed_at', 'id');


--
-- Name: message_trace_names fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.message_trace_names REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name', 'created_at', 'trace_id');


--
-- Name: message_traces fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.message_traces REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_id', 'transaction_hash', 'created_at', 'id');


--
-- Name: replay_targets fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.replay_targets REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('partition_uid', 'first_offset');


--
-- Name: replays fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.replays REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('seq');


--
-- Name: stream_queries fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.stream_queries REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('name');


--
-- Name: stream_state fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.stream_state REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('query_id', 'partition_uid', 'key');


--
-- Name: timers fence_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER fence_update AFTER UPDATE ON queen.timers REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION queen.fence_writes('queue', 'timer_key');


--
-- Name: log_consumers reset_spans; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER reset_spans AFTER UPDATE OF handed_to ON queen.log_consumers FOR EACH ROW WHEN (((new.handed_to IS NULL) AND (old.handed_to IS NOT NULL))) EXECUTE FUNCTION queen.delete_spans();


--
-- Name: queues schedule_trim; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER schedule_trim AFTER INSERT OR UPDATE OF retention_enabled, retention_seconds, completed_retention_seconds, max_wait_time_seconds, dedup_window_seconds, retention_sink_hold, retention_sink_hold_max_seconds ON queen.queues FOR EACH ROW EXECUTE FUNCTION queen.schedule_trim();


--
-- Name: log_partitions schedule_trim_insert; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER schedule_trim_insert AFTER INSERT ON queen.log_partitions FOR EACH ROW WHEN ((COALESCE(new.oldest_live_at, new.oldest_txn_at) IS NOT NULL)) EXECUTE FUNCTION queen.schedule_trim();


--
-- Name: log_partitions schedule_trim_update; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER schedule_trim_update AFTER UPDATE OF oldest_live_at, oldest_txn_at ON queen.log_partitions FOR EACH ROW WHEN (((new.oldest_live_at < COALESCE(old.oldest_live_at, 'infinity'::timestamp with time zone)) OR (new.oldest_txn_at < COALESCE(old.oldest_txn_at, 'infinity'::timestamp with time zone)))) EXECUTE FUNCTION queen.schedule_trim();


--
-- Name: redrives shrink; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER shrink BEFORE UPDATE OF state ON queen.redrives FOR EACH ROW WHEN ((new.state <> 'running'::text)) EXECUTE FUNCTION queen.shrink_redrive();


--
-- Name: log_consumers track_changes; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_changes AFTER DELETE OR UPDATE ON queen.log_consumers FOR EACH ROW WHEN ((old.moving_tenant IS NOT NULL)) EXECUTE FUNCTION queen.track_changes();


--
-- Name: log_partitions track_changes; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_changes AFTER DELETE OR UPDATE ON queen.log_partitions FOR EACH ROW WHEN ((old.moving_tenant IS NOT NULL)) EXECUTE FUNCTION queen.track_changes();


--
-- Name: log_consumers track_inserts; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_inserts AFTER INSERT ON queen.log_consumers REFERENCING NEW TABLE AS inserted FOR EACH STATEMENT EXECUTE FUNCTION queen.track_inserts();


--
-- Name: log_partitions track_inserts; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_inserts AFTER INSERT ON queen.log_partitions REFERENCING NEW TABLE AS inserted FOR EACH STATEMENT EXECUTE FUNCTION queen.track_inserts();


--
-- Name: kafka_groups track_subscriptions; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_subscriptions AFTER DELETE OR UPDATE OF generation ON queen.kafka_groups FOR EACH ROW EXECUTE FUNCTION queen.track_kafka_subscriptions();


--
-- Name: kafka_members track_subscriptions; Type: TRIGGER; Schema: queen; Owner: -
--

CREATE TRIGGER track_subscriptions AFTER INSERT OR UPDATE OF metadata ON queen.kafka_members FOR EACH ROW EXECUTE FUNCTION queen.track_kafka_subscriptions();


--
-- Name: crash_suspects crash_suspects_partition_id_consumer_group_fkey; Type: FK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.crash_suspects
    ADD CONSTRAINT crash_suspects_partition_id_consumer_group_fkey FOREIGN KEY (partition_id, consumer_group) REFERENCES queen.log_consumers(partition_id, consumer_group) ON DELETE CASCADE;


--
-- Name: kafka_producers kafka_producers_partition_id_fkey; Type: FK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.kafka_producers
    ADD CONSTRAINT kafka_producers_partition_id_fkey FOREIGN KEY (partition_id) REFERENCES queen.log_partitions(id) ON DELETE CASCADE;


--
-- Name: log_consumers log_consumers_partition_id_fkey; Type: FK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.log_consumers
    ADD CONSTRAINT log_consumers_partition_id_fkey FOREIGN KEY (partition_id) REFERENCES queen.log_partitions(id) ON DELETE CASCADE;


--
-- Name: paused_groups paused_groups_queue_id_fkey; Type: FK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.paused_groups
    ADD CONSTRAINT paused_groups_queue_id_fkey FOREIGN KEY (queue_id) REFERENCES queen.queues(id) ON DELETE CASCADE;


--
-- Name: queues queues_tenant_id_fkey; Type: FK CONSTRAINT; Schema: queen; Owner: -
--

ALTER TABLE ONLY queen.queues
    ADD CONSTRAINT queues_tenant_id_fkey FOREIGN KEY (tenant_id) REFERENCES queen.tenants(tenant_id);


--
-- PostgreSQL database dump complete
--


