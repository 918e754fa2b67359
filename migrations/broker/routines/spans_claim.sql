-- claim_spans is queen.claim_bundle for unordered queues: it leases one span to each of many pops, in one commit. Any number
-- of pops may want the same cursor. A pop gets the span that has been due longest, split to fit its batch, or else new messages.
-- Suspects (01_suspects.sql) are passed over while they wait for their turn, and a batch ends before a cancelled job (cancel.sql).
--
-- The arrays have one element per candidate. Candidates with the same p_pop[i] belong to one pop, which takes from the first
-- that has something, by partition id. p_queue, p_queue_uid, p_bytes, p_memory, p_auto and p_window_full are as in claim_bundle. The queue's
-- options are read here, so that max_leases and rate_limit hold whatever a broker has cached.
--
-- Rows, by state (00_constants.sql):
--   took       a segment of what the candidate took. Its blob is NULL if it begins at p_cached[i], or if it is the previous row's
--   leased     an ordered lease or another session holds the cursor, until `until`
--   missing    no such partition
--   unseeded   no cursor
--   too_large  the pop needs `amount` bytes, which is more than p_memory
--   remainder  after the other rows of a cursor, for its first candidate: what is left. About `amount` messages can be claimed now,
--              and more at `until`. `leased` says that the end of a live lease may leave more. A paused group has nothing left.
--              `attempt` is the queen.suspect_level of a suspect that must wait, or 0
-- A candidate whose pop was served from another cursor may have no row.
--
-- Acks hold a busy cursor most of the time, so this waits for cursors, in key order, but only briefly. After a lock timeout
-- the caller asks again without p_wait. That call skips locked cursors, and waits for a locked table as any statement does.
CREATE OR REPLACE FUNCTION queen.claim_spans(
    p_pop integer[], p_candidate bigint[], p_queue bigint[], p_group text[], p_worker uuid[], p_lease_ms bigint[],
    p_budget bigint[], p_bytes bigint[], p_memory bigint[], p_auto boolean[], p_window_full bigint[], p_cached bigint[],
    p_relaxed boolean, p_wait boolean, p_queue_uid uuid[])
RETURNS TABLE (
    candidate bigint, state integer, uid uuid, name text, last_offset bigint, until timestamptz, amount bigint,
    max_batch integer, leased boolean, after bigint, through bigint, attempt integer, exhausted boolean,
    base_offset bigint, end_offset bigint, created_at timestamptz, blob bytea)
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
    w        record;              -- a cursor and the candidates that want it
    p        record;              -- its partition and queue
    k        queen.log_consumers;
    v_before queen.log_consumers;
    s        queen.log_spans;     -- the due span that is being claimed; NULLs for new messages
    g        queen.log_segments;  -- the segment of the first message
    v_new    queen.log_spans[];
    v_served boolean[];
    i        bigint;
    v_now    timestamptz;
    v_ripe   timestamptz;         -- when the next new message may be delivered, if that is later
    v_held   timestamptz;         -- when to ask again for the cursor's suspects, if they must wait
    v_level  integer;             -- of the suspect that is next
    v_other  timestamptz;         -- while they wait, no other span without a lease is due before this; NULL: there is none
    v_began  timestamptz;
    v_blamed boolean;
    v_first  bigint;
    v_last   bigint;
    v_memory bigint;
    v_sent   bigint;              -- base offset of the previous row's blob
    v_count  bigint;
    v_rate   record;              -- of queen.rate_window
    v_quota  bigint;              -- deliveries that the rate limit still allows; NULL: there is none
BEGIN
    IF p_relaxed THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    IF p_wait THEN
        PERFORM set_config('lock_timeout', coalesce(nullif(current_setting('queen.cursor_wait', true), ''), '100ms'), true);
    END IF;
    FOR w IN
        SELECT c.id, c.grp COLLATE "C" AS grp, array_agg(c.n ORDER BY c.n) AS candidates
          FROM unnest(p_candidate, p_group, p_queue, p_queue_uid) WITH ORDINALITY AS c (id, grp, queue, queue_uid, n) GROUP BY 1, 2, c.queue, c.queue_uid ORDER BY 1, 2
    LOOP
        FOREACH i IN ARRAY w.candidates LOOP
            EXIT WHEN v_served[p_pop[i]] IS NULL;
        END LOOP;
        CONTINUE WHEN v_served[p_pop[i]];

        -- Lock the cursor, and check that it can deliver.
        k := queen.lock_span_cursor(w.id, w.grp, p_wait);
        v_now := clock_timestamp();
        SELECT p.uid, p.name, p.last_offset, p.log_start, p.sealed, p.queue_id, q.unordered, q.max_deliveries,
               greatest(q.max_batch, 1) AS max_batch, nullif(q.max_leases, 0) AS max_leases, q.rate_limit,
               q.delayed_processing * interval '1 s' AS delay, q.window_buffer * interval '1 s' AS gather,
               EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = w.grp OFFSET 0) AS paused
          INTO p
          FROM (SELECT * FROM queen.log_partitions p WHERE p.id BETWEEN w.id AND w.id ORDER BY p.id DESC LIMIT 1) p
         CROSS JOIN LATERAL queen.queue_row(p.queue_id) q WHERE (q.uid = p_queue_uid[i]) IS NOT FALSE;
        uid := p.uid; name := p.name; last_offset := p.last_offset; blob := NULL;
        state := CASE WHEN (p.unordered AND p_queue[i] IN (0, p.queue_id)) IS NOT TRUE THEN queen.state_missing()
                      WHEN k.lease_expires_at > v_now THEN queen.state_leased()
                      WHEN k.partition_id IS NULL THEN queen.state_unseeded() END;
        IF p.paused AND state IS DISTINCT FROM queen.state_missing() THEN
            candidate := w.candidates[1]; state := queen.state_remainder();
            amount := 0; max_batch := p.max_batch; leased := false; until := NULL; attempt := 0;
            RETURN NEXT;
            CONTINUE;
        ELSIF state IS NOT NULL THEN
            IF state = queen.state_unseeded()
               AND EXISTS (SELECT FROM queen.log_consumers c WHERE c.partition_id = w.id AND c.consumer_group = w.grp) THEN
                state := queen.state_leased();
            END IF;
            until := coalesce(k.lease_expires_at, v_now + interval '250 ms');
            FOREACH candidate IN ARRAY w.candidates LOOP
                RETURN NEXT;
            END LOOP;
            CONTINUE;
        END IF;

        -- Catch up with a change of the queue's kind, and with retention.
        v_before := k; v_new := '{}'; g := NULL; v_sent := NULL; v_ripe := NULL; v_held := NULL; v_other := NULL; v_quota := NULL;
        IF k.handed_to IS NULL THEN
            k.committed := greatest(k.committed, p.log_start - 1);
            k.last_expiry := coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry);
            k := queen.convert_cursor(k);
            v_now := clock_timestamp();
        END IF;
        k.handed_to := greatest(k.handed_to, p.log_start - 1);
        IF k.unfinished > 0 AND p.log_start > k.committed + 1 THEN
            WITH removed AS (
                DELETE FROM queen.log_spans x
                 WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset > k.committed AND x.last_offset < p.log_start
                   AND (x.lease IS NULL) IS TRUE
                RETURNING x.last_offset - x.first_offset + 1 AS messages)
            SELECT k.unfinished - coalesce(sum(r.messages), 0) INTO k.unfinished FROM removed r;
        END IF;

        -- End the expired leases.
        IF k.next_expiry <= v_now THEN
            FOR s IN SELECT * FROM queen.leased_spans(w.id, w.grp, k.next_expiry) x WHERE x.due <= v_now LOOP
                v_began := CASE WHEN k.busy_since > s.due THEN s.due ELSE k.busy_since END; -- the clock may have gone back
                v_blamed := p.max_deliveries BETWEEN 1 AND s.expiries + 1 AND s.leased_from = s.last_offset AND queen.caused_expiry(
                    p.queue_id, w.id, w.grp, s.lease, CASE WHEN (k.last_expiry >= v_began) IS NOT TRUE THEN v_began END);
                k.last_expiry := s.due;
                IF queen.is_suspect(s.expiries) THEN
                    PERFORM queen.note_suspect_expiry(w.id, w.grp, s.lease);
                END IF;
                UPDATE queen.log_spans x
                   SET lease = NULL, expiries = x.expiries + 1, leased_from = CASE WHEN v_blamed THEN queen.blamed_span() ELSE x.leased_from END
                 WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                k.leases := k.leases - 1;
                k.next_retry := least(k.next_retry, s.due);
            END LOOP;
            SELECT x.due INTO k.next_expiry FROM queen.leased_spans(w.id, w.grp, v_now) x WHERE k.leases > 0 ORDER BY x.due LIMIT 1;
        END IF;

        IF p.rate_limit <> '' THEN
            v_rate := queen.rate_window(p.rate_limit, k.recent_deliveries, v_now, 0);
            v_quota := v_rate.allowed;
        END IF;

        <<pops>>
        FOREACH i IN ARRAY w.candidates LOOP
            CONTINUE WHEN v_served[p_pop[i]];
            EXIT WHEN k.leases >= p.max_leases OR v_quota = 0;

            -- Find the first message. What retention has removed counts as finished.
            LOOP
                s := NULL;
                IF k.next_retry <= v_now AND v_held IS NULL THEN
                    SELECT * INTO s FROM queen.log_spans x
                     WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.lease IS NULL AND x.due >= k.next_retry
                     ORDER BY x.due, x.last_offset LIMIT 1;
                    k.next_retry := s.due;
                    IF s.due <= v_now AND queen.span_needs_turn(s.leased_from, s.expiries, p.max_deliveries) AND NOT p_auto[i] THEN
                        SELECT * INTO s FROM (
                            SELECT * FROM queen.log_spans x
                             WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.lease IS NULL AND x.due BETWEEN k.next_retry AND v_now
                             ORDER BY x.due, x.last_offset LIMIT 1000) x
                         WHERE queen.span_needs_turn(x.leased_from, x.expiries, p.max_deliveries)
                         ORDER BY queen.suspect_turn(x.expiries, x.due), x.last_offset LIMIT 1;
                        IF s.last_offset >= p.log_start THEN
                            v_held := queen.admit_suspect(p.queue_id, w.id, w.grp, s.expiries, s.due, p_worker[i]);
                            v_other := CASE WHEN v_held IS NOT NULL THEN k.next_retry END;
                            v_level := queen.suspect_level(s.expiries);
                        END IF;
                    END IF;
                END IF;
                IF v_other <= v_now THEN
                    SELECT * INTO s FROM queen.log_spans x
                     WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.lease IS NULL AND x.due >= v_other
                       AND NOT queen.span_needs_turn(x.leased_from, x.expiries, p.max_deliveries)
                     ORDER BY x.due, x.last_offset LIMIT 1;
                    v_other := s.due;
                END IF;
                IF s.due <= v_now THEN
                    v_first := greatest(s.first_offset, p.log_start);
                    v_last := s.last_offset;
                ELSE
                    IF k.next_cancelled <= k.handed_to + 1 THEN
                        k := queen.skip_cancelled(k);
                    END IF;
                    EXIT pops WHEN k.handed_to >= p.last_offset OR k.unfinished >= queen.max_unfinished();
                    s := NULL;
                    v_first := k.handed_to + 1;
                    v_last := least(p.last_offset, k.next_cancelled - 1);
                END IF;
                IF (v_first BETWEEN g.base_offset AND g.end_offset) IS NOT TRUE THEN
                    SELECT * INTO g FROM queen.log_segments x WHERE x.partition_id = w.id AND x.base_offset <= v_first
                     ORDER BY x.base_offset DESC LIMIT 1;
                    IF (g.end_offset >= v_first) IS NOT TRUE THEN
                        SELECT * INTO g FROM queen.log_segments x WHERE x.partition_id = w.id AND x.base_offset > v_first
                         ORDER BY x.base_offset LIMIT 1;
                        v_first := g.base_offset;
                    END IF;
                END IF;
                EXIT WHEN v_first <= v_last;
                IF s.due IS NULL THEN
                    k.handed_to := v_last;
                ELSE
                    DELETE FROM queen.log_spans x WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                    k.unfinished := k.unfinished - (s.last_offset - s.first_offset + 1);
                END IF;
            END LOOP;

            -- Find the last one. Isolation and windows follow the rules of claim_bundle.
            v_last := least(v_last, v_first + least(p_budget[i], p.max_batch, v_quota) - 1);
            IF s.due IS NULL THEN
                v_last := least(v_last, v_first + queen.max_unfinished() - k.unfinished - 1);
                IF p.delay > '0' OR p.gather > '0' THEN
                    v_ripe := g.created_at + greatest(p.delay,
                        CASE WHEN p_window_full[i] <= 0 OR p.last_offset - v_first + 1 < p_window_full[i] THEN p.gather END);
                    EXIT WHEN v_ripe > v_now;
                    v_ripe := NULL;
                END IF;
            ELSIF queen.is_isolated(s.expiries, p.max_deliveries) AND NOT p_auto[i] THEN
                v_last := v_first;
            END IF;
            v_memory := g.raw_bytes;
            IF v_last > g.end_offset OR v_last > v_first AND g.raw_bytes > p_bytes[i] THEN
                -- A part of a segment weighs its share of it. The first message is delivered whatever its size.
                SELECT greatest(v_first, max(least(x.high, x.low + floor(x.room / x.each) - 1))), coalesce(sum(x.raw_bytes), v_memory)
                  INTO v_last, v_memory
                  FROM (SELECT x.*, p_bytes[i] - coalesce(sum(x.each * (x.high - x.low + 1))
                                   OVER (ORDER BY x.low ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS room
                          FROM (SELECT greatest(x.base_offset, v_first) AS low, least(x.end_offset, v_last) AS high, x.raw_bytes,
                                       greatest(x.raw_bytes, 1)::numeric / (x.end_offset - x.base_offset + 1) AS each
                                  FROM queen.log_segments x
                                 WHERE x.partition_id = w.id AND x.base_offset BETWEEN g.base_offset AND v_last
                                   AND (s.due IS NOT NULL OR p.delay = '0' OR x.created_at + p.delay <= v_now)) x) x
                 WHERE x.room >= x.each;
            END IF;
            candidate := i;
            v_served[p_pop[i]] := true;
            IF v_memory > nullif(p_memory[i], 0) THEN
                IF queen.is_suspect(s.expiries) THEN -- it was admitted in vain, and must not look acknowledged
                    PERFORM queen.delete_suspect_rows(ARRAY(SELECT x.id FROM queen.suspect_records(p.queue_id, w.grp) x WHERE x.lease = p_worker[i]));
                END IF;
                state := queen.state_too_large(); amount := v_memory; blob := NULL;
                RETURN NEXT;
                CONTINUE;
            END IF;

            -- Lease the messages.
            IF s.due IS NULL THEN
                k.handed_to := v_last;
            ELSIF v_last < s.last_offset THEN
                UPDATE queen.log_spans x SET first_offset = v_last + 1
                 WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                k.unfinished := k.unfinished - (v_last - s.first_offset + 1);
            ELSE
                DELETE FROM queen.log_spans x WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.last_offset = s.last_offset;
                k.unfinished := k.unfinished - (v_last - s.first_offset + 1);
            END IF;
            attempt := coalesce(s.deliveries, 0) + 1;
            exhausted := (NOT p_auto[i] AND queen.span_is_exhausted(s.leased_from, s.expiries, p.max_deliveries)) IS TRUE;
            IF v_quota > 0 AND NOT exhausted THEN -- no worker gets an exhausted message
                v_quota := v_quota - (v_last - v_first + 1);
            END IF;
            IF p_auto[i] AND NOT p.sealed THEN
                until := NULL;
                k.total_consumed := k.total_consumed + v_last - v_first + 1;
            ELSE
                until := v_now + p_lease_ms[i] * interval '1 ms';
                IF queen.is_suspect(s.expiries) THEN
                    s.expiries := s.expiries - queen.is_exempt_lease(w.id, w.grp, p_worker[i])::integer;
                END IF;
                v_new := v_new || ROW(w.id, v_first, v_last, v_first, until, attempt, coalesce(s.expiries, 0), coalesce(s.failures, 0),
                                      p_worker[i], w.grp, s.last_error)::queen.log_spans;
                k.unfinished := k.unfinished + v_last - v_first + 1;
                IF k.leases = 0 AND p.max_deliveries > 0 THEN
                    k.busy_since := v_now;
                END IF;
                k.leases := k.leases + 1;
                k.next_expiry := least(k.next_expiry, until);
                k.lease_acquired_at := v_now;
            END IF;

            -- Return their segments.
            state := queen.state_took(); after := v_first - 1; through := v_last;
            base_offset := g.base_offset; end_offset := g.end_offset; created_at := g.created_at; blob := NULL;
            IF g.base_offset IS DISTINCT FROM p_cached[i] AND g.base_offset IS DISTINCT FROM v_sent THEN
                blob := g.blob; v_sent := g.base_offset;
            END IF;
            RETURN NEXT;
            IF v_last > g.end_offset THEN
                FOR base_offset, end_offset, created_at, blob IN
                    SELECT x.base_offset, x.end_offset, x.created_at, x.blob FROM queen.log_segments x
                     WHERE x.partition_id = w.id AND x.base_offset > g.base_offset AND x.base_offset <= v_last ORDER BY x.base_offset
                LOOP
                    RETURN NEXT;
                    v_sent := base_offset;
                END LOOP;
            END IF;
        END LOOP;

        IF cardinality(v_new) > 0 THEN
            INSERT INTO queen.log_spans SELECT * FROM unnest(v_new);
        END IF;

        -- Report what is left. An estimate that is too high costs an empty claim, and one that is too low the wait for the next claim.
        amount := CASE WHEN v_ripe IS NULL THEN greatest(least(p.last_offset - k.handed_to, queen.max_unfinished() - k.unfinished), 0) ELSE 0 END;
        IF p.delay > '0' OR p.gather > '0' THEN
            amount := least(amount, greatest(g.end_offset - k.handed_to, 1));
        END IF;
        IF v_other <= v_now THEN
            amount := amount + 64::bigint * p.max_batch; -- the pops ran out before the search did
        ELSIF k.next_retry <= v_now AND v_held IS NULL THEN
            SELECT min(x.due), count(*) FILTER (WHERE x.due <= v_now) INTO k.next_retry, v_count
              FROM (SELECT x.due FROM queen.log_spans x
                     WHERE x.partition_id = w.id AND x.consumer_group = w.grp AND x.lease IS NULL AND x.due >= k.next_retry
                     ORDER BY x.due LIMIT 64) x;
            amount := amount + v_count * p.max_batch;
        END IF;
        amount := greatest(least(amount, (p.max_leases - k.leases)::bigint * p.max_batch), 0);
        max_batch := p.max_batch;
        leased := k.leases > 0;
        attempt := CASE WHEN v_held IS NULL THEN 0 ELSE v_level END;
        until := least(CASE WHEN leased THEN k.next_expiry END, CASE WHEN k.next_retry > v_now THEN k.next_retry END, v_ripe,
                       v_held, CASE WHEN v_other > v_now THEN v_other END);
        IF v_quota IS NOT NULL THEN
            v_rate := queen.rate_window(p.rate_limit, v_rate.recent, v_now, v_rate.allowed - v_quota);
            k.recent_deliveries := v_rate.recent;
            IF amount > v_quota THEN
                amount := v_quota;
                leased := leased AND v_quota > 0;
                until := least(v_rate.renews, CASE WHEN v_quota > 0 THEN until END);
            END IF;
        ELSIF k.recent_deliveries IS NOT NULL THEN
            k.recent_deliveries := NULL;
        END IF;
        IF k IS DISTINCT FROM v_before THEN
            PERFORM queen.store_span_cursor(k);
        END IF;
        candidate := w.candidates[1]; state := queen.state_remainder(); blob := NULL;
        RETURN NEXT;
    END LOOP;
END $$;

-- As brokers up to 0.6.0 call it: without p_queue_uid.
CREATE OR REPLACE FUNCTION queen.claim_spans(
    p_pop integer[], p_candidate bigint[], p_queue bigint[], p_group text[], p_worker uuid[], p_lease_ms bigint[],
    p_budget bigint[], p_bytes bigint[], p_memory bigint[], p_auto boolean[], p_window_full bigint[], p_cached bigint[],
    p_relaxed boolean, p_wait boolean)
RETURNS TABLE (
    candidate bigint, state integer, uid uuid, name text, last_offset bigint, until timestamptz, amount bigint,
    max_batch integer, leased boolean, after bigint, through bigint, attempt integer, exhausted boolean,
    base_offset bigint, end_offset bigint, created_at timestamptz, blob bytea)
LANGUAGE sql
AS $$
    SELECT * FROM queen.claim_spans(p_pop, p_candidate, p_queue, p_group, p_worker, p_lease_ms, p_budget, p_bytes, p_memory, p_auto,
        p_window_full, p_cached, p_relaxed, p_wait, NULL)
$$;
