-- Reads of a partition's transaction id hashes, and their index: docs/design/deduplication.md.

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

-- next_dedup_entry returns a run's first entry that is at least p_entry. The planner inlines it.
CREATE OR REPLACE FUNCTION queen.next_dedup_entry(p_partition bigint, p_base bigint, p_end bigint, p_entry bigint) RETURNS TABLE (entry bigint)
LANGUAGE sql STABLE AS $$
    SELECT g.entries[width_bucket(p_entry - 1, g.entries) + 1] FROM queen.dedup_pages g -- a binary search
     WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry >= p_entry ORDER BY g.last_entry LIMIT 1
$$;

-- previous_dedup_entry returns a run's last entry that is at most p_entry. The planner inlines it.
CREATE OR REPLACE FUNCTION queen.previous_dedup_entry(p_partition bigint, p_base bigint, p_end bigint, p_entry bigint) RETURNS TABLE (entry bigint)
LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        (SELECT g.entries[width_bucket(p_entry, g.entries)] FROM queen.dedup_pages g
          WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry >= p_entry ORDER BY g.last_entry LIMIT 1),
        (SELECT g.last_entry FROM queen.dedup_pages g
          WHERE g.partition_id = p_partition AND g.run_end = p_end AND g.run_base = p_base AND g.last_entry < p_entry ORDER BY g.last_entry DESC LIMIT 1))
$$;

-- search_dedup_index looks up fingerprints among the offsets from p_from to p_to, within a window of p_window microseconds. It returns:
--   - Each ready run in ascending order, with a NULL fingerprint. A run that includes the first kept hash starts at 0.
--   - For each run that has a fingerprint, the offsets from its first block to its last.
-- It reads one page per run and fingerprint, and more only after a match. No lock; one snapshot serves runs and pages.
CREATE OR REPLACE FUNCTION queen.search_dedup_index(
    p_tenant uuid, p_partition bigint, p_window bigint, p_from bigint, p_to bigint, p_fingerprints bigint[])
RETURNS TABLE (fingerprint bigint, first_offset bigint, last_offset bigint)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off SET jit = off AS $$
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

-- lock_dedup_index reports whether this transaction may change a partition's index. It never waits, and no request takes this lock.
CREATE OR REPLACE FUNCTION queen.lock_dedup_index(p_partition bigint) RETURNS boolean
LANGUAGE sql AS $$ SELECT pg_try_advisory_xact_lock(hashtextextended('queen.dedup_runs ' || p_partition, 0)) $$;

-- purge_dedup_index deletes the runs that a merge has replaced or whose hashes are all purged, in the partitions that have such runs
-- or in those of p_partitions. It deletes about p_limit rows, in at most 100 runs, and returns their number.
-- Locks: lock_dedup_index, skipping busy partitions.
CREATE OR REPLACE FUNCTION queen.purge_dedup_index(p_partitions bigint[], p_limit integer) RETURNS bigint
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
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
