-- Kafka consumer groups. Brokers run the protocol in Go under the lock of the group's row; heartbeats and commits, which are
-- frequent, take one call each, and most commits share theirs. The lock order is in 00040_kafka.sql.

-- kafka_partition_name returns the name of the partition that Kafka clients know by a number.
CREATE OR REPLACE FUNCTION queen.kafka_partition_name(p_number integer) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN p_number = 0 THEN 'Default' ELSE p_number::text END
$$;

-- is_kafka_partition reports whether a partition belongs to a topic of p_count partitions (NULL: Kafka clients do not use the queue).
CREATE OR REPLACE FUNCTION queen.is_kafka_partition(p_count integer, p_name text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN p_count IS NULL THEN false WHEN p_name ~ '^[1-9][0-9]{0,8}$' THEN p_name::integer < p_count ELSE p_name = 'Default' END
$$;

-- purge_kafka_groups deletes up to p_limit groups whose members have all expired, of one tenant or (p_tenant NULL) of all,
-- and returns how many. Their offsets stay. It skips groups that are locked.
CREATE OR REPLACE FUNCTION queen.purge_kafka_groups(p_tenant uuid, p_limit integer) RETURNS bigint
LANGUAGE plpgsql AS $$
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

-- delete_kafka_groups deletes groups with their members, and returns how many groups. Locks: the groups, ascending.
CREATE OR REPLACE FUNCTION queen.delete_kafka_groups(p_tenant uuid, p_names text[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    v_count bigint;
BEGIN
    PERFORM FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant AND g.name = ANY (p_names) ORDER BY g.name FOR UPDATE;
    DELETE FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = ANY (p_names);
    DELETE FROM queen.kafka_groups g WHERE g.tenant_id = p_tenant AND g.name = ANY (p_names);
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_count;
END $$;

-- counted_metadata returns what the metadata of a commit counts against its tenant's limit. Short metadata, such as the member id
-- that some clients send, is free: the limits on groups and partitions bound it, as they bound the cursors.
CREATE OR REPLACE FUNCTION queen.counted_metadata(p_metadata bytea) RETURNS integer
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN octet_length(p_metadata) > 128 THEN octet_length(p_metadata) ELSE 0 END
$$;

-- lock_kafka_group locks a group's row and reports whether there is one. With p_create it creates a missing row, unless the
-- tenant's groups have reached the plan's limit p_max (NULL: none); existing is then their number. A closed tenant is refused
-- with SQLSTATE QG002. Locks: the tenant's row if the group is new, then the group's.
CREATE OR REPLACE FUNCTION queen.lock_kafka_group(
    p_tenant uuid, p_group text, p_create boolean, p_max bigint, OUT locked boolean, OUT existing bigint)
LANGUAGE plpgsql AS $$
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

-- touch_kafka_member renews the session of a member that has joined and has not expired, and reads the state of its group. due
-- says that a member has expired or a rebalance has passed its deadline. It writes at most once a second and does not wait
-- for the disk: a lost renewal at worst causes a rebalance. Locks: the member's row.
CREATE OR REPLACE FUNCTION queen.touch_kafka_member(
    p_tenant uuid, p_group text, p_member text,
    OUT known boolean, OUT due boolean, OUT state text, OUT generation integer, OUT joined_for integer)
LANGUAGE plpgsql AS $$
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

-- commit_kafka_offsets moves a group's cursors to just before p_offsets and ends their leases. It does not register the group,
-- which would create cursors where clients expect none. An offset beyond the end of its partition is skipped, and is false in
-- in_range. rewound lists the queues in which a cursor went back or lost its lease.
--
-- A negative offset deletes the cursor, so that the client applies its reset policy. The group remains a reader of the topic.
--
-- It is refused if existing is set (see check_group_limit) or code, a Kafka error code, is not 0. Only a retriable code can
-- leave some offsets stored. Only a commit that adds to the tenant's metadata pays for adding that up.
-- Locks: the tenant's row if a cursor is new or the metadata grows; the group's, shared, so that the generation cannot end; the cursors, ascending.
CREATE OR REPLACE FUNCTION queen.commit_kafka_offsets(
    p_tenant uuid, p_group text, p_member text, p_instance text, p_generation integer, p_max bigint,
    p_partitions uuid[], p_offsets bigint[], p_metadata bytea[],
    OUT code smallint, OUT existing bigint, OUT in_range boolean[], OUT rewound text[])
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan -- planning for each call's arrays would cost more than running
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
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

-- advance_kafka_offsets stores the usual kind of commit for many groups and tenants at once. The arrays have an element per offset,
-- and no cursor twice. It returns the places of the offsets that it has stored: those whose sender may commit, and whose cursor
-- exists, has no lease or spans, does not go back and gains no counted metadata.
-- commit_kafka_offsets decides on all others.
-- Locks: the groups, shared, then the cursors. It skips what is locked, so no tenant waits for another.
CREATE OR REPLACE FUNCTION queen.advance_kafka_offsets(
    p_tenant uuid[], p_group text[], p_member text[], p_instance text[], p_generation integer[],
    p_partition uuid[], p_offset bigint[], p_metadata bytea[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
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

-- delete_kafka_offsets deletes a group's cursors in some partitions of a queue, and reports whether the queue exists.
-- Locks: the tenant's row, then the cursors, ascending.
CREATE OR REPLACE FUNCTION queen.delete_kafka_offsets(p_tenant uuid, p_group text, p_queue text, p_partitions integer[]) RETURNS boolean
LANGUAGE plpgsql AS $$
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

-- delete_kafka_records deletes the segments of a topic's partition that end before p_offset (-1: all), as a step of retention
-- would, and returns the partition's first offset or a Kafka error code. Segments never change, so one that also has later
-- records stays whole. Locks: the partition's row, after the segments have been counted.
CREATE OR REPLACE FUNCTION queen.delete_kafka_records(
    p_tenant uuid, p_queue text, p_number integer, p_offset bigint, OUT log_start bigint, OUT code smallint)
LANGUAGE plpgsql AS $$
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
