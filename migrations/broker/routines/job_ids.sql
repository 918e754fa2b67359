-- Which job holds a transaction id: docs/adr/0066-one-rule-for-job-ids.md. An `until` is a push's dedupUntil: 'started', 'finished',
-- or '' for the whole deduplication window. p_verified and the windows are as in queen.push_bundle.

-- was_cancelled reports whether some group has cancelled a job. In a partition without cancels, it probes one index.
CREATE OR REPLACE FUNCTION queen.was_cancelled(p_partition bigint, p_offset bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = p_partition)
       AND EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p_partition AND k.cancels > 0 AND queen.is_cancelled(k, p_offset));
END $$;

-- active_holders returns the newest job with each of p_hashes, if some reader has yet to start or to finish it. frame counts from 0.
-- It reads no hash from before the oldest such job, so its cost follows the backlog and not the window. No lock.
-- queen.push_probe explains the plan. Splitting a row into its hashes costs as much as searching it for about 20 of them, so a short
-- list searches first.
CREATE OR REPLACE FUNCTION queen.active_holders(p_partition bigint, p_until text, p_hashes bytea, p_verified bigint, p_window bigint)
RETURNS TABLE (frame integer, at_offset bigint, created_at timestamptz)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_mergejoin = off SET enable_memoize = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    p         queen.log_partitions;
    v_state   text := CASE WHEN p_until = 'started' THEN 'waiting' END;
    v_count   integer := octet_length(p_hashes) / 16;
    v_cursors queen.log_consumers[];
    v_lows    bigint[];
    v_from    bigint;
    v_since   timestamptz;
    v_like    bytea[]; -- a pattern for each hash, with every byte escaped
BEGIN
    SELECT * INTO p FROM queen.partition_row(p_partition);
    v_from := greatest(p_verified + 1, p.log_start, p.txns_start);
    IF (v_from <= p.last_offset) IS NOT TRUE THEN
        RETURN;
    END IF;
    SELECT array_agg(g.k), array_agg(g.low), min((
               SELECT min(r.first_offset) FROM queen.job_ranges(g.k, greatest(g.low, v_from), p.last_offset, v_state, 1) r WHERE r.state <> 'cancelled'))
      INTO v_cursors, v_lows, v_from FROM queen.reader_cursors(p_partition) g;
    IF v_from IS NULL THEN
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
                         WHERE t.partition_id = p_partition AND t.created_at >= v_since AND (v_count > 1 OR position(p_hashes IN t.hashes) > 0)
                           AND (v_like IS NULL OR (t.hashes || ''::bytea) LIKE ANY (v_like))
                           AND t.base_offset >= coalesce((
                               SELECT c.base_offset FROM queen.log_txns c
                                WHERE c.partition_id = p_partition AND c.base_offset <= v_from ORDER BY c.base_offset DESC LIMIT 1), 0)
                         ORDER BY t.base_offset DESC LIMIT CASE WHEN v_count = 1 THEN 1 END) r
                 CROSS JOIN LATERAL generate_series(0, (r.end_offset - r.base_offset)::integer) AS k (frame) OFFSET 0) n
          JOIN offered o ON o.hash = n.hash
         ORDER BY o.frame, n.at_offset DESC)
    SELECT n.* FROM newest n
     WHERE n.at_offset >= v_from AND EXISTS (
           SELECT FROM generate_subscripts(v_lows, 1) i, queen.job_ranges(v_cursors[i], greatest(v_lows[i], n.at_offset), n.at_offset, v_state) r
            WHERE r.state <> 'cancelled');
END $$;

-- log_holders returns the pushes, by ordinal, whose id is held by a job in the log. It leaves out those whose hash is NULL. No lock.
CREATE OR REPLACE FUNCTION queen.log_holders(p_partitions bigint[], p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[])
RETURNS TABLE (ordinal bigint, at_offset bigint, created_at timestamptz, cancelled boolean)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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

-- lock_job_ids keeps other sessions from adding a job to the partitions, delayed or not. p_timers says that the caller will write timers.
-- Locks: the tenant's fence; that of queen.lock_timers, shared unless p_timers; the partition rows, ascending.
CREATE OR REPLACE FUNCTION queen.lock_job_ids(p_tenant uuid, p_timers boolean, p_partitions bigint[]) RETURNS void
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    PERFORM queen.pass_fence(p_tenant);
    IF p_timers THEN
        PERFORM queen.lock_timers(p_tenant);
    ELSE
        PERFORM pg_advisory_xact_lock_shared(hashtextextended('queen.timers ' || p_tenant, 0));
    END IF;
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) ORDER BY p.id FOR NO KEY UPDATE;
END $$;

-- id_holders is log_holders for pushes without a delay, under the locks of lock_job_ids, in order. Those with an `until` are also
-- duplicates of the delayed push in p_keys, which has the offset -1 and a message_id.
CREATE OR REPLACE FUNCTION queen.id_holders(p_tenant uuid, p_timers boolean, p_partitions bigint[], p_queues text[], p_keys text[],
    p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[])
RETURNS TABLE (ordinal bigint, at_offset bigint, created_at timestamptz, cancelled boolean, message_id uuid)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    PERFORM queen.lock_job_ids(p_tenant, p_timers, p_partitions);
    RETURN QUERY
    SELECT DISTINCT ON (1) * FROM (
        SELECT o.n, -1::bigint, t.created_at, false, t.message_id
          FROM unnest(p_queues, p_keys, p_until) WITH ORDINALITY AS o (queue, key, until, n)
         CROSS JOIN LATERAL (
               SELECT x.message_id, x.created_at FROM queen.timers x
                WHERE x.tenant_id = p_tenant AND x.queue = o.queue AND x.timer_key = o.key LIMIT 1) t
         WHERE o.until <> ''
         UNION ALL
        SELECT h.*, NULL FROM queen.log_holders(p_partitions, p_hashes, p_until, p_verified, p_windows) h) h
     ORDER BY 1, 2;
END $$;

-- id_warnings finds out whether dedupUntil has held an id for too long or too briefly. It takes the arguments of log_holders, and the
-- ordinals and offsets of the duplicates. Each result is a consumer group, or NULL:
--   lagging  holds the id of a duplicate that another group has freed. Only the 100 oldest holders in a partition are checked.
--   overdue  has a job that would hold its id but for the window, in a partition where a push was no duplicate. '' if there is no group.
-- No lock. It is volatile so that it sees what the caller's statement has waited for.
CREATE OR REPLACE FUNCTION queen.id_warnings(p_partitions bigint[], p_hashes bytea[], p_until text[], p_windows bigint[],
    p_ordinals bigint[], p_offsets bigint[], OUT lagging text, OUT overdue text)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    w record;
    p queen.log_partitions;
BEGIN
    FOR w IN
        SELECT o.id, CASE WHEN o.until = 'started' THEN 'waiting' END AS state, bool_or(d.n IS NULL) AS stored,
               array_agg(d.at_offset ORDER BY d.at_offset) FILTER (WHERE d.at_offset >= 0) AS held,
               clock_timestamp() - max(o.span) * interval '1 microsecond' AS since
          FROM unnest(p_partitions, p_hashes, p_until, p_windows) WITH ORDINALITY AS o (id, hash, until, span, n)
          LEFT JOIN unnest(p_ordinals, p_offsets) AS d (n, at_offset) ON d.n = o.n
         WHERE o.hash IS NOT NULL AND o.until <> '' AND o.span > 0 GROUP BY o.id, o.until
    LOOP
        IF lagging IS NULL AND w.held IS NOT NULL THEN
            WITH readers AS MATERIALIZED (SELECT * FROM queen.reader_cursors(w.id))
            SELECT min(h.consumer_group) FILTER (WHERE h.holds) INTO lagging FROM (
                SELECT n, g.consumer_group, EXISTS (
                           SELECT FROM queen.job_ranges(g.k, greatest(g.low, n), n, w.state) r WHERE r.state <> 'cancelled') AS holds
                  FROM readers g, unnest(w.held[:100]) n WHERE (SELECT count(*) FROM readers) > 1 OFFSET 0) h
             GROUP BY h.n HAVING NOT bool_and(h.holds) ORDER BY 1 LIMIT 1;
        END IF;
        CONTINUE WHEN overdue IS NOT NULL OR NOT w.stored;
        SELECT * INTO p FROM queen.partition_row(w.id);
        IF p.oldest_live_at < w.since THEN
            SELECT min(coalesce(g.consumer_group, '')) INTO overdue
              FROM queen.reader_cursors(w.id) g, queen.job_ranges(g.k, greatest(g.low, p.log_start), p.last_offset, w.state, 1) r
             WHERE r.state <> 'cancelled' AND w.since > (
                   SELECT s.created_at FROM queen.log_segments s
                    WHERE s.partition_id = w.id AND s.base_offset <= r.first_offset ORDER BY s.base_offset DESC LIMIT 1);
        END IF;
    END LOOP;
END $$;

-- has_unfinished_job reports whether a partition has a timer with the id p_txn, or a job with it that p_group has not finished. A NULL
-- group means any. p_key and p_hash are the id's key as a delayed push, and its hash. No lock.
--
-- It serves a warning, so its cost is bounded instead of its result being exact. It reads the hashes within 2,000 offsets of the
-- partition's end and of its last delivery, and checks the 100 newest matches.
CREATE OR REPLACE FUNCTION queen.has_unfinished_job(p_tenant uuid, p_queue text, p_partition text, p_group text, p_txn text, p_key text, p_hash bytea)
RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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
