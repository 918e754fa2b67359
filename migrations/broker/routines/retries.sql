-- Arithmetic of redeliveries, used by claims and acks: docs/design/delivery.md. None of it runs for a first delivery or
-- for a completion.

-- past_deliveries returns the delivery history of the messages after p_committed, or NULL if none was delivered.
--
-- A history is a flat array of triples (last offset, leases, expired leases), highest offset first. Every lease starts
-- at the cursor, so a message's counts are the sums over the triples that reach its offset. p_earlier is the stored
-- history, and p_last the end of the one lease that it lacks, or NULL.
--
-- At most 64 triples are kept, by merging the lowest. That only lowers counts that are already above 63.
CREATE OR REPLACE FUNCTION queen.past_deliveries(p_earlier bigint[], p_last bigint, p_expired boolean, p_committed bigint)
RETURNS bigint[]
LANGUAGE plpgsql IMMUTABLE AS $$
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

-- count_deliveries returns how many leases of a history held the message at p_offset; with p_expired, only expired ones.
CREATE OR REPLACE FUNCTION queen.count_deliveries(p_history bigint[], p_offset bigint, p_expired boolean) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    v_count bigint := 0;
BEGIN
    FOR i IN 1..cardinality(p_history) BY 3 LOOP
        EXIT WHEN p_history[i] < p_offset;
        v_count := v_count + p_history[i + 1 + p_expired::integer];
    END LOOP;
    RETURN v_count;
END $$;

-- retry_backoff_ms returns the delay after a message's failure, given its earlier failures: p_base doubled for each, plus
-- up to a quarter of jitter. Doubling stops at four fifths of the maximum, which leaves room for the jitter. The result
-- is never above the maximum, and otherwise never below p_base.
CREATE OR REPLACE FUNCTION queen.retry_backoff_ms(p_base integer, p_max integer, p_failures integer) RETURNS integer
LANGUAGE plpgsql AS $$
DECLARE
    v_max float8 := coalesce(nullif(p_max, 0), 86400000);
BEGIN
    RETURN least(v_max, greatest(p_base, least(p_base * 2 ^ least(p_failures, 32), 0.8 * v_max)) * (1 + random() / 4));
END $$;
