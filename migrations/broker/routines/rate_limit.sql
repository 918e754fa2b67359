-- The rate limit of an unordered queue: "Rate limits" in docs/design/unordered.md.

-- rate_window brings a cursor's recent_deliveries up to p_now, and adds p_delivered to them. `allowed` is how many more deliveries
-- the limit, such as '100/15m', allows now. `renews` is when that number next rises.
--
-- recent_deliveries has pairs of a time in microseconds and a count, oldest first. Deliveries within a fiftieth of the period share
-- a pair, which has the time of the last one. So there are at most 51 pairs, and no delivery is forgotten early.
CREATE OR REPLACE FUNCTION queen.rate_window(p_limit text, p_recent bigint[], p_now timestamptz, p_delivered bigint,
    OUT recent bigint[], OUT allowed bigint, OUT renews timestamptz)
LANGUAGE plpgsql STABLE AS $$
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

-- job_waits counts the partitions of a queue, or the one named, in which an option keeps a group from getting its due jobs.
CREATE OR REPLACE FUNCTION queen.job_waits(p_queue bigint, p_group text, p_partition text)
RETURNS TABLE (reason text, setting text, partitions bigint, until timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT w.reason, w.setting, count(*), min(w.until)
      FROM queen.queue_row(p_queue) q
      JOIN queen.log_partitions p ON p.queue_id = q.id AND p.name = coalesce(p_partition, p.name)
      JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = p_group
     CROSS JOIN LATERAL (
            SELECT 'rateLimit', q.rate_limit, r.renews FROM queen.rate_window(nullif(q.rate_limit, ''), k.recent_deliveries, now(), 0) r
             WHERE q.rate_limit <> '' AND r.allowed = 0
             UNION ALL
            SELECT 'maxLeases', q.max_leases::text, NULL WHERE k.leases >= nullif(q.max_leases, 0) AND k.next_expiry > now()
           ) AS w (reason, setting, until)
     WHERE p.last_offset > k.handed_to OR least(k.next_retry, k.next_expiry) <= now()
     GROUP BY 1, 2 ORDER BY 1 DESC;
END $$;
