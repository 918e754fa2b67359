-- Which job holds a transaction id: docs/design/deduplication.md. An `until` is a push's dedupUntil: 'started', 'finished',
-- or '' for the whole deduplication window. p_verified and the windows are as in queen.push_bundle.

-- was_cancelled reports whether some group has cancelled a job. In a partition without cancels, it probes one index.
CREATE OR REPLACE FUNCTION queen.was_cancelled(p_partition bigint, p_offset bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = p_partition)
       AND EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p_partition AND k.cancels > 0 AND queen.is_cancelled(k, p_offset));
END $$;

-- hold_ids records jobs that were pushed with an `until`, so that they hold their ids beyond the window. About once in 64 offsets, it
-- deletes the records of jobs that every reader has finished. The caller has locked the partition.
CREATE OR REPLACE FUNCTION queen.hold_ids(p_tenant uuid, p_partition bigint, p_offsets bigint[], p_hashes bytea[]) RETURNS void
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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

-- last_due returns when a cursor's delivered, unfinished job could or can next be delivered: at the end of its lease or of its wait.
-- An ordered cursor keeps no time for a retry without a wait. The group's last ack then stands in, plus a minute,
-- since it is recorded late.
CREATE OR REPLACE FUNCTION queen.last_due(p queen.log_partitions, k queen.log_consumers, p_offset bigint) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    IF k.handed_to IS NOT NULL THEN
        RETURN (SELECT greatest(s.due, k.retry_at) FROM queen.log_spans s
                 WHERE s.partition_id = p.id AND s.consumer_group = k.consumer_group AND s.last_offset >= p_offset
                 ORDER BY s.last_offset LIMIT 1);
    END IF;
    RETURN coalesce(greatest(k.lease_expires_at, k.retry_at), (
        SELECT greatest(k.created_at, r.last_ack_at, CASE WHEN k.consumer_group = '__QUEUE_MODE__' THEN q.default_ack_at END)
          FROM queen.queue_row(p.queue_id) q
          LEFT JOIN queen.group_registrations r ON r.tenant_id = q.tenant_id AND r.queue = q.name AND r.consumer_group = k.consumer_group
        ) + interval '1 minute');
END $$;

-- is_left_behind reports whether a job from before p_since waits only for groups that are not working on it: some group has finished
-- it, and no other has run it or had it due since then. A group whose subscription starts after the job has not finished it.
CREATE OR REPLACE FUNCTION queen.is_left_behind(p queen.log_partitions, p_offset bigint, p_since timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    v_later text[];
BEGIN
    IF (SELECT s.at FROM queen.pushed_at(p, p_offset) s) >= p_since THEN
        RETURN false;
    END IF;
    v_later := ARRAY(SELECT s.consumer_group FROM queen.reader_starts(queen.queue_readers(p.queue_id), p) s
                      GROUP BY 1 HAVING min(s.committed) >= p_offset);
    RETURN (SELECT bool_or(r.state IS NULL AND g.consumer_group <> ALL (v_later))
               AND bool_or(r.state <> 'waiting' AND queen.last_due(p, g.k, p_offset) >= p_since) IS NOT TRUE
              FROM queen.reader_cursors(p.id) g
              LEFT JOIN LATERAL queen.job_ranges(g.k, greatest(g.low, p_offset), p_offset) r ON r.state <> 'cancelled') IS TRUE;
END $$;

-- active_holders returns the newest job with each of p_hashes, if no reader has started it, or if some reader has yet to finish it and it
-- is not left behind. frame counts from 0.
-- It finds the job in held_ids, or among the window's hashes. It reads no hash from before the oldest job that could hold an id, so its
-- cost follows the backlog and not the window. No lock.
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
     WHERE (SELECT CASE WHEN bool_and(g.holds) THEN true
                        WHEN p_until = 'finished' AND bool_or(g.holds) THEN NOT queen.is_left_behind(p, f.at_offset, v_since) END FROM (
            SELECT EXISTS (SELECT FROM queen.job_ranges(v_cursors[i], greatest(v_lows[i], f.at_offset), f.at_offset, v_state) r
                            WHERE r.state <> 'cancelled') AS holds
              FROM generate_subscripts(v_lows, 1) i OFFSET 0) g)
     ORDER BY f.frame;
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
--
-- The caller then stores all other pushes in order, or rolls back. Their offsets are thus known here, and hold_ids records them.
CREATE OR REPLACE FUNCTION queen.id_holders(p_tenant uuid, p_timers boolean, p_partitions bigint[], p_queues text[], p_keys text[],
    p_hashes bytea[], p_until text[], p_verified bigint[], p_windows bigint[])
RETURNS TABLE (ordinal bigint, at_offset bigint, created_at timestamptz, cancelled boolean, message_id uuid)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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

-- lagging_group returns a consumer group that holds the id of a duplicate with 'finished', although another group has finished that job,
-- or NULL. p_partitions and p_until are as in log_holders, and the others are the ordinals and offsets of the duplicates. Only the 100
-- oldest holders in a partition are checked.
-- No lock. It is volatile so that it sees what the caller's statement has waited for.
CREATE OR REPLACE FUNCTION queen.lagging_group(
    p_partitions bigint[], p_until text[], p_ordinals bigint[], p_offsets bigint[], OUT lagging text)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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
