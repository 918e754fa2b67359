-- Finding the message that crashes its worker: docs/design/unordered.md. queen.claim_bundle and queen.claim_spans call these
-- functions, under their planner settings, and never for a first delivery. Nothing here waits for a lock.
--
-- The file's name sorts before theirs, for the reason given in 00_constants.sql.

-- A message is a suspect after two expired leases. One may be a restart.
CREATE OR REPLACE FUNCTION queen.is_suspect(p_expiries bigint) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$ SELECT p_expiries >= 2 $$;

-- is_isolated reports whether a message must be the only one in its pop.
CREATE OR REPLACE FUNCTION queen.is_isolated(p_expiries bigint, p_max_deliveries integer) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT p_expiries >= CASE WHEN p_max_deliveries IN (1, 2) THEN 1 ELSE 2 END $$;

-- suspects_at_once is how many suspects with this number of expiries may run together before any is acknowledged.
CREATE OR REPLACE FUNCTION queen.suspects_at_once(p_expiries bigint) RETURNS integer
LANGUAGE sql IMMUTABLE AS $$ SELECT CASE p_expiries WHEN 2 THEN 64 WHEN 3 THEN 8 ELSE 1 END $$;

-- max_suspects_at_once bounds the rows that each admission reads.
CREATE OR REPLACE FUNCTION queen.max_suspects_at_once() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 128 $$;

-- Only suspects of one level run together.
CREATE OR REPLACE FUNCTION queen.suspect_level(p_expiries bigint) RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT least(p_expiries, 5)::integer $$;

-- suspect_records returns a group's rows other than those of waiting cursors. 00062_suspect_recovery.sql lists their kinds.
CREATE OR REPLACE FUNCTION queen.suspect_records(p_queue bigint, p_group text)
RETURNS TABLE (id tid, partition_id bigint, lease uuid, turn timestamptz, expiries integer, kind text, acks smallint)
LANGUAGE sql STABLE AS $$
    SELECT s.ctid, s.partition_id, s.lease, s.turn, s.expiries, s.kind, s.acks FROM queen.crash_suspects s
     WHERE s.queue_id = p_queue AND s.consumer_group = p_group AND s.lease IS NOT NULL OFFSET 0
$$;

-- delete_suspect_rows deletes those of the rows that no other session has locked.
CREATE OR REPLACE FUNCTION queen.delete_suspect_rows(p_ids tid[]) RETURNS void
LANGUAGE plpgsql STRICT AS $$
BEGIN
    DELETE FROM queen.crash_suspects s
     WHERE s.ctid = ANY (ARRAY(SELECT e.ctid FROM queen.crash_suspects e WHERE e.ctid = ANY (p_ids) FOR UPDATE SKIP LOCKED));
END $$;

-- suspect_acks returns how many suspects of the same level were acknowledged since a suspect's lease last expired.
CREATE OR REPLACE FUNCTION queen.suspect_acks(p_queue bigint, p_group text, p_expiries bigint) RETURNS integer
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT greatest(max(s.acks), 0) FROM queen.suspect_records(p_queue, p_group) s
             WHERE s.kind = 'acks' AND s.expiries = queen.suspect_level(p_expiries));
END $$;

-- cleared_suspect_may_run reports whether a job that queen.clear_suspects has cleared may still crash beside a suspect.
CREATE OR REPLACE FUNCTION queen.cleared_suspect_may_run(p_queue bigint, p_group text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.suspect_records(p_queue, p_group) s WHERE s.kind = 'retry');
END $$;

-- is_decisive_run reports whether a suspect has already expired twice as the only running one. A new poison message can have
-- caused that, but is then a suspect itself and cannot cause a third expiry.
CREATE OR REPLACE FUNCTION queen.is_decisive_run(p_expiries bigint) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$ SELECT p_expiries >= 6 $$;

-- suspect_turn orders waiting suspects. Fewer expiries go first, but nothing overtakes a suspect that is half an hour older.
CREATE OR REPLACE FUNCTION queen.suspect_turn(p_expiries bigint, p_due timestamptz) RETURNS timestamptz
LANGUAGE sql STABLE AS $$ SELECT coalesce(nullif(p_due, '-infinity'), now()) + queen.suspect_level(p_expiries) * interval '10 min' $$;

-- blamed_span is the leased_from of a span whose latest lease has expired and met queen.caused_expiry.
CREATE OR REPLACE FUNCTION queen.blamed_span() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$ SELECT -2::bigint $$;

-- span_is_exhausted reports whether a span without a lease is to become a dead letter.
CREATE OR REPLACE FUNCTION queen.span_is_exhausted(p_leased_from bigint, p_expiries integer, p_max_deliveries integer) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT p_leased_from = queen.blamed_span() AND p_max_deliveries BETWEEN 1 AND p_expiries $$;

-- span_needs_turn reports whether a span without a lease must pass queen.admit_suspect.
CREATE OR REPLACE FUNCTION queen.span_needs_turn(p_leased_from bigint, p_expiries integer, p_max_deliveries integer) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT queen.is_suspect(p_expiries) AND NOT queen.span_is_exhausted(p_leased_from, p_expiries, p_max_deliveries) $$;

-- expiries_against returns how many expired leases of a delivery history count against the message at p_offset. Streams let
-- leases expire on purpose, to postpone messages, so a queue that they read has suspects only if it sets max_deliveries.
CREATE OR REPLACE FUNCTION queen.expiries_against(p_queue bigint, p_history bigint[], p_offset bigint, p_max_deliveries integer) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
    v_expiries bigint := queen.count_deliveries(p_history, p_offset, true);
BEGIN
    IF p_max_deliveries > 0 OR NOT queen.is_suspect(v_expiries) THEN
        RETURN v_expiries;
    END IF;
    PERFORM FROM queen.queue_row(p_queue) q JOIN queen.stream_queries s ON s.tenant_id = q.tenant_id AND s.source_queue = q.name LIMIT 1;
    RETURN CASE WHEN FOUND THEN 0 ELSE v_expiries END;
END $$;

-- waits_as_suspect reports whether the unfinished message at p_offset is a suspect, and no live lease holds it or its
-- ordered partition. The last three arguments are from its span, and NULL if it has none.
CREATE OR REPLACE FUNCTION queen.waits_as_suspect(k queen.log_consumers, p_offset bigint, p_expiries integer, p_lease uuid, p_due timestamptz)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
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

-- cap_expiries returns a delivery history in which no message has more than p_max expired leases.
CREATE OR REPLACE FUNCTION queen.cap_expiries(p_history bigint[], p_max bigint) RETURNS bigint[]
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    FOR i IN 3..cardinality(p_history) BY 3 LOOP
        p_history[i] := least(p_history[i], p_max);
        p_max := p_max - p_history[i];
    END LOOP;
    RETURN p_history;
END $$;

-- is_exempt_lease reports whether the expiry of a lease that was just admitted must not count. The claim then subtracts it in
-- advance. The function is volatile so that it sees a row that the calling statement has inserted.
CREATE OR REPLACE FUNCTION queen.is_exempt_lease(p_partition bigint, p_group text, p_lease uuid) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.crash_suspects s
                    WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND (s.lease = p_lease AND s.kind = 'exempt') IS TRUE);
END $$;

-- note_suspect_expiry must be called when an expired lease is removed from its span or cursor without queen.admit_suspect
-- having seen it. It would otherwise look acknowledged.
CREATE OR REPLACE FUNCTION queen.note_suspect_expiry(p_partition bigint, p_group text, p_lease uuid) RETURNS void
LANGUAGE plpgsql STRICT AS $$
BEGIN
    UPDATE queen.crash_suspects s SET kind = 'expired' WHERE s.ctid = (
        SELECT e.ctid FROM queen.crash_suspects e
         WHERE e.partition_id = p_partition AND e.consumer_group = p_group AND (e.lease = p_lease AND e.kind IS DISTINCT FROM 'decisive') IS TRUE
           FOR UPDATE SKIP LOCKED);
END $$;

-- caused_expiry reports whether the only message of an expired lease, which began at p_began or later (NULL: unknown), is to blame for the
-- expiry. It is if the run was decisive, or if no other lease of the group on the queue has expired since p_began or still can.
-- Leases have no index, so the second test reads every cursor, and gives up on a queue of over 1,000 partitions.
CREATE OR REPLACE FUNCTION queen.caused_expiry(p_queue bigint, p_partition bigint, p_group text, p_lease uuid, p_began timestamptz)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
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

-- count_suspect_acks replaces the rows of acknowledged leases with one count per level.
CREATE OR REPLACE FUNCTION queen.count_suspect_acks(p_queue bigint, p_group text, p_acked tid[]) RETURNS void
LANGUAGE plpgsql STRICT AS $$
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

-- count_suspect_expiries deletes the rows of expired leases, and with them the counts of acks. The row of a decisive run stays
-- for queen.caused_expiry. The note of a retry goes if one of the leases began after it.
CREATE OR REPLACE FUNCTION queen.count_suspect_expiries(p_queue bigint, p_group text, p_expired tid[]) RETURNS void
LANGUAGE plpgsql AS $$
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

-- suspect_has_room counts the leases that have ended, and reports whether the running suspects allow one more with p_expiries.
-- Each ack adds two places, so the number of running suspects triples in each round. The caller holds the locks of queen.admit_suspect.
CREATE OR REPLACE FUNCTION queen.suspect_has_room(p_queue bigint, p_group text, p_expiries bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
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

-- suspect_gives_way reports whether another cursor waits with an earlier turn and another number of expiries, unless the two may
-- run together. A cursor that no claim tries within five seconds is passed over: its consumer or its message may be gone. The
-- caller holds the locks of queen.admit_suspect.
CREATE OR REPLACE FUNCTION queen.suspect_gives_way(p_queue bigint, p_partition bigint, p_group text, p_expiries bigint, p_turn timestamptz)
RETURNS boolean
LANGUAGE plpgsql AS $$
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

-- admit_suspect returns NULL if a suspect that has been due since p_due may run now, and then records p_lease unless that is NULL.
-- Otherwise it records that the cursor waits, and returns when to ask again.
--
-- Locks: one advisory lock per queue and group serializes the decisions of all brokers. The tenant's fence and the cursor's key
-- keep a move or a deletion from holding the rows that this writes.
CREATE OR REPLACE FUNCTION queen.admit_suspect(
    p_queue bigint, p_partition bigint, p_group text, p_expiries bigint, p_due timestamptz, p_lease uuid) RETURNS timestamptz
LANGUAGE plpgsql AS $$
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
