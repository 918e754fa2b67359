-- Replays that only one group gets: docs/design/delivery.md#replays. The other groups skip those offsets.
-- Claims call these routines only while the partition's last_replay is after the cursor.

-- skipped_ranges returns, in order, the offsets from p_low to p_high that a group skips. The planner inlines it.
CREATE OR REPLACE FUNCTION queen.skipped_ranges(p_partition bigint, p_group text, p_low bigint, p_high bigint)
RETURNS TABLE (first_offset bigint, last_offset bigint)
LANGUAGE sql STABLE AS $$
    SELECT greatest(t.first_offset, p_low), least(t.last_offset, p_high) FROM queen.replay_targets t
     WHERE t.partition_id = p_partition AND t.consumer_group <> p_group AND t.last_offset >= p_low AND p_low <= p_high
       AND t.first_offset BETWEEN coalesce((
               SELECT x.first_offset FROM queen.replay_targets x
                WHERE x.partition_id = p_partition AND x.first_offset <= p_low ORDER BY x.first_offset DESC LIMIT 1), p_low) AND p_high
     ORDER BY t.first_offset
$$;

-- hidden_from_kafka returns, in order, the offsets from p_low to p_high that Kafka consumers skip. A fetch names no group, so they all
-- get a replay for a group that has switched to Kafka.
CREATE OR REPLACE FUNCTION queen.hidden_from_kafka(p_partition bigint, p_low bigint, p_high bigint) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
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

-- count_skipped counts the offsets of skipped_ranges.
CREATE OR REPLACE FUNCTION queen.count_skipped(p_partition bigint, p_group text, p_low bigint, p_high bigint) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN (SELECT coalesce(sum(r.last_offset - r.first_offset + 1), 0) FROM queen.skipped_ranges(p_partition, p_group, p_low, p_high) r);
END $$;

-- before_skipped returns the last offset before the first of skipped_ranges, or p_high if there is none.
CREATE OR REPLACE FUNCTION queen.before_skipped(p_partition bigint, p_group text, p_low bigint, p_high bigint) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN coalesce((SELECT r.first_offset - 1 FROM queen.skipped_ranges(p_partition, p_group, p_low, p_high) r LIMIT 1), p_high);
END $$;

-- nearest_job returns the first offset from p_offset on that a group does not skip or, with p_backward, the last one up to p_offset.
CREATE OR REPLACE FUNCTION queen.nearest_job(p_partition bigint, p_group text, p_offset bigint, p_backward boolean DEFAULT false)
RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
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

-- target_replays reserves the copies of the dead letters p_ids, which start at the offset p_base, for the groups that gave them up.
-- A copy in another partition than its original is for every group. The caller has locked the partition.
CREATE OR REPLACE FUNCTION queen.target_replays(p_tenant uuid, p_ids uuid[], p_partition bigint, p_base bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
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
