-- A database that may have gone back begins a new epoch: docs/design/restores.md.

-- epoch_clock returns the microseconds since 2026. No cell draws KV versions faster, so it is above all that a restore has lost.
CREATE OR REPLACE FUNCTION queen.epoch_clock() RETURNS bigint
LANGUAGE sql AS $$ SELECT (extract(epoch FROM clock_timestamp() - timestamptz '2026-01-01Z') * 1e6)::bigint $$;

-- next_epoch is always positive and even: see kafkawire.LeaderEpoch.
CREATE OR REPLACE FUNCTION queen.next_epoch() RETURNS integer
LANGUAGE sql AS $$ SELECT greatest(queen.epoch_clock() / 2000000 * 2, max(e.id) + 2, 2)::integer FROM queen.epochs e $$;

-- segment_lost reports whether a segment that was committed at p_at is missing, and was not deleted. If its partition is gone too,
-- p_survived_to decides.
CREATE OR REPLACE FUNCTION queen.segment_lost(p_partition bigint, p_base bigint, p_at timestamptz, p_survived_to timestamptz) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT coalesce((SELECT p_base >= p.log_start AND NOT EXISTS (
                                SELECT FROM queen.log_segments s WHERE s.partition_id = p.id AND s.base_offset = p_base AND s.created_at = p_at)
                       FROM queen.log_partitions p WHERE p.id = p_partition), p_at > p_survived_to)
$$;

-- rejoin_kafka_groups ends all Kafka sessions, so that clients without leader epochs drop their positions and continue from the committed
-- offsets. Commits since p_began may have come from such a position, and are undone. Locks: all groups, then those cursors.
CREATE OR REPLACE FUNCTION queen.rejoin_kafka_groups(p_began timestamptz) RETURNS void
LANGUAGE plpgsql SET jit = off AS $$
BEGIN
    PERFORM FROM queen.kafka_groups g ORDER BY g.tenant_id, g.name FOR UPDATE;
    UPDATE queen.kafka_members SET expires_at = 'epoch';
    UPDATE queen.log_consumers k SET committed = w.survived
      FROM (SELECT p.id, s.consumer_group, queen.offset_before(p.id, p_began) AS survived
              FROM queen.kafka_subscriptions s
              JOIN queen.queues q ON q.tenant_id = s.tenant_id AND q.name = s.queue
              JOIN queen.log_partitions p ON p.queue_id = q.id AND queen.is_kafka_partition(q.kafka_partitions, p.name)
             WHERE s.expires_at IS NULL AND p.last_created_at >= p_began OFFSET 0) w
     WHERE k.partition_id = w.id AND k.consumer_group = w.consumer_group AND k.committed > w.survived AND k.worker_id IS NULL AND k.handed_to IS NULL;
END $$;

-- begin_epoch records an incarnation, unless it is the last one recorded, and returns its epoch. p_replayed is the time of the last commit
-- that recovery replayed. The other arguments name the newest segment that the broker saw before, if it saw any.
-- Locks: the table, against other calls; see also rejoin_kafka_groups.
CREATE OR REPLACE FUNCTION queen.begin_epoch(
    p_incarnation text, p_kind text, p_replayed timestamptz, p_partition bigint, p_base bigint, p_seen timestamptz) RETURNS queen.epochs
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    longest_session CONSTANT interval := '5 minutes';
    e        queen.epochs;
    v_rejoin boolean;
BEGIN
    LOCK queen.epochs IN SHARE ROW EXCLUSIVE MODE;
    SELECT * INTO e FROM queen.epochs ORDER BY id DESC LIMIT 1;
    IF e.incarnation IS DISTINCT FROM p_incarnation THEN
        -- A row of log_writes without partitions is no write: a migration after the restore may have added it.
        INSERT INTO queen.epochs (id, incarnation, kind, began_at, last_write_at, report_id)
        VALUES (queen.next_epoch(), p_incarnation, p_kind, clock_timestamp(),
                coalesce(p_replayed, greatest((SELECT written_at FROM queen.heartbeat), (SELECT max(written_at) FROM queen.log_writes WHERE partitions <> '{}'))),
                CASE WHEN p_kind NOT IN ('first', 'restart') THEN gen_random_uuid() END)
        RETURNING * INTO e;
        DELETE FROM queen.epochs WHERE id <= (SELECT id FROM queen.epochs ORDER BY id DESC OFFSET 1000 LIMIT 1);
        -- The sum is for a sequence that an import has raised above the clock. The second allows for versions that are drawn meanwhile.
        PERFORM setval('queen.kv_version', greatest(queen.epoch_clock(),
                    last_value + (extract(epoch FROM greatest(e.began_at - e.last_write_at, '1 second')) * 1e6)::bigint)) FROM queen.kv_version;
        v_rejoin := p_seen IS NULL AND (p_kind IN ('restore', 'switch') OR p_kind <> 'first' AND e.began_at - e.last_write_at > longest_session);
    END IF;
    -- The log of writes has a partition at most once a second.
    IF (p_seen <= e.lost_until) IS NOT TRUE AND queen.segment_lost(p_partition, p_base, p_seen, coalesce(p_replayed, e.last_write_at + '1 second')) THEN
        UPDATE queen.epochs SET lost_until = p_seen, report_id = CASE WHEN lost_until IS NULL THEN gen_random_uuid() ELSE report_id END
         WHERE id = e.id RETURNING * INTO e;
        v_rejoin := e.rejoined_at IS NULL AND clock_timestamp() - e.began_at < longest_session;
    END IF;
    IF v_rejoin THEN
        PERFORM queen.rejoin_kafka_groups(e.began_at);
        UPDATE queen.epochs SET rejoined_at = clock_timestamp() WHERE id = e.id;
    END IF;
    RETURN e;
END $$;

-- tenant_epochs returns the epochs of a tenant's data, in this cell and in those that it came from.
CREATE OR REPLACE FUNCTION queen.tenant_epochs(p_tenant uuid) RETURNS TABLE (id integer, began_at timestamptz)
LANGUAGE sql STABLE AS $$
    SELECT u.* FROM queen.tenants t, unnest(t.epoch_ids, t.epoch_starts) u WHERE t.tenant_id = p_tenant
    UNION
    SELECT e.id, e.began_at FROM queen.epochs e WHERE e.id > coalesce((
        SELECT f.arrival_epoch FROM queen.tenants t JOIN queen.fences f ON f.tenant = t.tenant_id WHERE t.tenant_id = p_tenant AND t.epoch_ids IS NOT NULL), 0)
$$;

-- current_epoch returns the last of tenant_epochs without reading the others, or 0 if there is none.
CREATE OR REPLACE FUNCTION queen.current_epoch(p_tenant uuid) RETURNS integer
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    v_cell    integer := (SELECT max(e.id) FROM queen.epochs e);
    v_brought integer := (SELECT t.epoch_ids[cardinality(t.epoch_ids)] FROM queen.tenants t WHERE t.tenant_id = p_tenant);
BEGIN
    IF v_brought < v_cell THEN
        v_cell := nullif(v_cell, (SELECT f.arrival_epoch FROM queen.fences f WHERE f.tenant = p_tenant));
    END IF;
    RETURN greatest(v_cell, v_brought, 0);
END $$;

-- epoch_end returns the first offset of a partition that was not written in p_epoch or before it. A reader of that epoch who has come
-- further has read messages that are lost. An epoch below 1 is unknown, and never ends.
CREATE OR REPLACE FUNCTION queen.epoch_end(p_tenant uuid, p_partition bigint, p_epoch integer) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(1 + queen.offset_before(p_partition,
        (SELECT coalesce(min(e.began_at), 'infinity') FROM queen.tenant_epochs(p_tenant) e WHERE e.id > p_epoch AND p_epoch > 0)), 0);
END $$;

-- surviving_offsets lowers the offsets of Kafka commits to the end of the epochs in which their clients read them. An odd epoch is
-- from metadata, which @platformatic/kafka refreshes only after it has read later records, so it does not count.
CREATE OR REPLACE FUNCTION queen.surviving_offsets(p_tenants uuid[], p_partitions uuid[], p_epochs integer[], p_offsets bigint[]) RETURNS bigint[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    v_tenant  uuid;
    v_current integer;
BEGIN
    FOR i IN 1 .. coalesce(cardinality(p_epochs), 0) LOOP
        CONTINUE WHEN p_epochs[i] < 1 OR p_epochs[i] % 2 = 1;
        IF p_tenants[i] IS DISTINCT FROM v_tenant THEN
            v_tenant := p_tenants[i];
            v_current := queen.current_epoch(v_tenant);
        END IF;
        IF p_epochs[i] < v_current THEN
            p_offsets[i] := least(p_offsets[i], (SELECT queen.epoch_end(v_tenant, p.id, p_epochs[i]) FROM queen.log_partitions p WHERE p.uid = p_partitions[i]));
        END IF;
    END LOOP;
    RETURN p_offsets;
END $$;

-- rejoin_offset is what "latest" means while a group that had to join again has no committed offset to continue from: the end of the
-- partition as it survived. It returns NULL once that group has committed, and after a minute.
CREATE OR REPLACE FUNCTION queen.rejoin_offset(p_tenant uuid, p_queue text, p_partition bigint) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT queen.offset_before(p_partition, e.began_at) + 1 FROM (SELECT * FROM queen.epochs ORDER BY id DESC LIMIT 1) e
             WHERE now() - e.rejoined_at BETWEEN '0' AND '1 minute' AND EXISTS (
                    SELECT FROM queen.kafka_subscriptions s WHERE s.tenant_id = p_tenant AND s.queue = p_queue AND s.expires_at IS NULL
                       AND NOT EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = p_partition AND k.consumer_group = s.consumer_group)));
END $$;

-- pack_epochs copies a tenant's last 100 epochs into its row, which moves with it.
CREATE OR REPLACE FUNCTION queen.pack_epochs(p_tenant uuid) RETURNS void
LANGUAGE sql AS $$
    UPDATE queen.tenants SET (epoch_ids, epoch_starts) = (
        SELECT array_agg(e.id ORDER BY e.id), array_agg(e.began_at ORDER BY e.id)
          FROM (SELECT * FROM queen.tenant_epochs(p_tenant) ORDER BY 1 DESC LIMIT 100) e)
     WHERE tenant_id = p_tenant
$$;

-- begin_import_epoch starts an epoch for one tenant, because its file may be older than what readers have seen. It drops the file's epochs
-- that are not in the past.
CREATE OR REPLACE FUNCTION queen.begin_import_epoch(p_tenant uuid) RETURNS void
LANGUAGE sql AS $$
    UPDATE queen.tenants t SET (epoch_ids, epoch_starts) = (
        SELECT array_agg(e.id ORDER BY e.id) || greatest(queen.next_epoch(), max(e.id) + 2), array_agg(e.began_at ORDER BY e.id) || clock_timestamp()
          FROM (SELECT * FROM unnest(t.epoch_ids, t.epoch_starts) AS u (id, began_at)
                 WHERE u.id % 2 = 0 AND u.id BETWEEN 1 AND (SELECT queen.next_epoch()) AND u.began_at BETWEEN 'epoch' AND now() ORDER BY u.id DESC LIMIT 99) e)
     WHERE t.tenant_id = p_tenant
$$;
