-- Reads of a partition's transaction id hashes: docs/design/deduplication.md.

-- window_start returns the first offset from p_from to p_to whose row of log_txns is not older than p_since, or one after p_to.
-- It is a binary search, because created_at rises with the offset. It tries p_from first, which is usually the result. No lock.
CREATE OR REPLACE FUNCTION queen.window_start(p_partition bigint, p_from bigint, p_to bigint, p_since timestamptz) RETURNS bigint
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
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
