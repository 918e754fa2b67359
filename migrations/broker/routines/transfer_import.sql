-- An export file is untrusted: its owner can edit it and recompute the checksums. Before an import commits, check_import derives
-- every counter from the rows and refuses rows that the product cannot have written (docs/reference/export-format.md).
--
-- A table that is added to transfer_tables gets the rules of import_column_rules. List its other rules in import_table_rules, and
-- count it in recount_import if a limit counts it.

-- import_column_rules returns the rules that follow from the types and names of a table's columns.
CREATE OR REPLACE FUNCTION queen.import_column_rules(p_table text) RETURNS TABLE (problem text, valid text)
LANGUAGE sql STABLE AS $$
    SELECT c.name || ' is out of range', format(r.valid, format('t.%I', c.name))
      FROM queen.transfer_columns(p_table) c
     CROSS JOIN LATERAL (SELECT CASE
               WHEN c.renumbered THEN '%s BETWEEN $2 AND $3'
               WHEN c.name = 'cycle_digest' THEN NULL -- a hash
               WHEN c.type = 'bigint' THEN '%s BETWEEN -9007199254740991 AND 9007199254740991'
               WHEN c.type <> 'timestamp with time zone' THEN NULL
               -- A row from the future would never expire. The day allows for a wrong clock.
               WHEN c.name ~ '^((created|updated|failed|finished|last_.*)_at|at|bucket|idle_since)$' THEN '%s BETWEEN ''epoch'' AND now() + ''1 day'''
               WHEN c.name IN ('seed_from', 'failed_from', 'failed_before') THEN '%1$s > ''0100-01-01 BC'' AND isfinite(%1$s)' -- chosen by clients
               WHEN c.name = 'lease_expires_at' THEN '%s < ''9999-01-01''' -- -infinity ends a lease
               ELSE '%s BETWEEN ''epoch'' AND ''9999-01-01''' END) AS r (valid)
     WHERE r.valid IS NOT NULL
$$;

-- import_table_rules lists the other rules. As in a CHECK constraint, the row t is refused if valid is false. $1 is the tenant, and
-- its queues and partitions have ids from $2 to $3. OFFSET 0 keeps the planner from reading a whole table for a lookup.
CREATE OR REPLACE FUNCTION queen.import_table_rules() RETURNS TABLE (name text, problem text, valid text)
LANGUAGE sql IMMUTABLE AS $rules$
    VALUES
    ('queues', 'the name is empty or too long', 'octet_length(t.name) BETWEEN 1 AND 512'),
    ('queues', 'an option is out of range', $$
        least(t.lease_time, t.retry_limit, t.retry_delay, t.max_size, t.ttl, t.delayed_processing, t.window_buffer, t.retention_seconds,
              t.completed_retention_seconds, t.max_wait_time_seconds, t.min_pop_wait_time, t.dedup_window_seconds,
              t.retention_sink_hold_max_seconds, t.retry_backoff_ms, t.retry_backoff_max_ms, t.max_deliveries, t.max_batch, t.max_leases) >= 0
        AND t.min_pop_wait_time <= 60000 AND t.unordered = (t.max_batch > 0) AND (t.unordered OR t.rate_limit = '')$$),
    ('queues', 'kafka_partitions is out of range', 't.kafka_partitions BETWEEN 1 AND 1024'),

    ('log_partitions', 'the name is empty or too long', 'octet_length(t.name) BETWEEN 1 AND 512'),
    ('log_partitions', 'the queue is not in the file', 'EXISTS (SELECT FROM queen.queues q WHERE q.id = t.queue_id AND q.tenant_id = $1 OFFSET 0)'),
    ('log_partitions', 'log_start or txns_start is out of range', 'least(t.log_start, t.txns_start) >= 0 AND greatest(t.log_start, t.txns_start) <= t.last_offset + 1'),
    ('log_partitions', 'the segments have a gap or overlap', $$
        (SELECT bool_and(s.base_offset = s.expected) AND max(s.end_offset) = t.last_offset
           FROM (SELECT l.base_offset, l.end_offset, lag(l.end_offset, 1, t.log_start - 1) OVER (ORDER BY l.base_offset) + 1 AS expected
                   FROM queen.log_segments l WHERE l.partition_id = t.id AND l.end_offset >= t.log_start) s)$$),
    ('log_partitions', 'the rows of log_txns have a gap or overlap', $$
        (SELECT bool_and(s.base_offset = s.expected) AND max(s.end_offset) = t.last_offset
           FROM (SELECT l.base_offset, l.end_offset, lag(l.end_offset, 1, t.txns_start - 1) OVER (ORDER BY l.base_offset) + 1 AS expected
                   FROM queen.log_txns l WHERE l.partition_id = t.id AND l.end_offset >= t.txns_start) s)$$),
    ('log_segments', 'an offset or raw_bytes is out of range', 't.base_offset BETWEEN 0 AND t.end_offset AND t.raw_bytes >= 0'),
    ('log_txns', 'the hashes do not match the offsets', $$
        t.base_offset BETWEEN 0 AND t.end_offset AND octet_length(t.hashes) = 16 * (t.end_offset - t.base_offset + 1)$$),

    ('log_consumers', 'the cursor is outside its partition', $$
        t.committed >= -1 AND greatest(t.committed, t.batch_end, t.delivered_to, t.handed_to) <= (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)$$),
    ('log_consumers', 'a count of attempts is out of range', 't.batch_retry_count BETWEEN 0 AND 2e9 AND t.attempt_count BETWEEN 0 AND 2e9'),
    ('log_consumers', 'earlier_deliveries is not a delivery history', $$
        t.earlier_deliveries IS NULL OR (array_dims(t.earlier_deliveries) = format('[1:%s]', cardinality(t.earlier_deliveries) / 3 * 3)
            AND cardinality(t.earlier_deliveries) <= 3 * 64 AND (
                SELECT count(*) = count(h.value) AND min(h.value) >= 0 AND sum(h.value) FILTER (WHERE h.n % 3 <> 1) <= 2e9
                   AND max(h.value) FILTER (WHERE h.n % 3 = 1) <= (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)
                  FROM unnest(t.earlier_deliveries) WITH ORDINALITY AS h (value, n))) IS TRUE$$),
    ('log_consumers', 'recent_deliveries is not a list of times and counts', $$
        t.recent_deliveries IS NULL OR (array_dims(t.recent_deliveries) = format('[1:%s]', cardinality(t.recent_deliveries) / 2 * 2)
            AND cardinality(t.recent_deliveries) <= 2 * 64 AND 0 < ALL (t.recent_deliveries) AND 9007199254740991 >= ALL (t.recent_deliveries)) IS TRUE$$),
    ('log_consumers', 'the cursor does not match its spans', $$
        CASE WHEN t.handed_to IS NULL THEN num_nonnulls(t.unfinished, t.leases, t.next_expiry, t.next_retry) = 0 ELSE (
            SELECT t.handed_to >= t.committed AND t.batch_end IS NULL AND count(*) <= 2 * queen.max_unfinished()
               AND t.unfinished = coalesce(sum(s.last_offset - s.first_offset + 1), 0) AND t.leases = count(s.lease)
               AND coalesce(bool_and((s.due >= CASE WHEN s.lease IS NULL THEN t.next_retry ELSE t.next_expiry END) IS TRUE), true)
               AND (SELECT q.unordered FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = t.partition_id)
              FROM queen.log_spans s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group) IS TRUE END$$),
    ('log_spans', 'the span overlaps another or is outside its cursor', $$
        EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = t.partition_id AND k.consumer_group = t.consumer_group
                   AND t.first_offset > k.committed AND t.last_offset <= k.handed_to OFFSET 0)
        AND NOT EXISTS (SELECT FROM queen.log_spans s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group
                           AND s.last_offset >= t.first_offset AND s.last_offset < t.last_offset OFFSET 0)$$),
    ('log_spans', 'a count or the error is out of range', $$
        least(t.deliveries, t.expiries, t.failures) >= 0 AND greatest(t.deliveries, t.expiries, t.failures) <= 2e9
        AND (t.lease IS NULL OR t.first_offset - t.leased_from BETWEEN 0 AND queen.max_unfinished())
        AND octet_length(t.last_error) <= CASE WHEN queen.is_sealed_text(t.last_error) THEN 1600 ELSE 1024 END$$),

    ('log_consumers', 'the cursor does not match its cancelled jobs', $$
        CASE WHEN t.cancels IS NULL THEN t.next_cancelled IS NULL ELSE (
            SELECT t.handed_to IS NOT NULL AND t.cancels = count(*) AND count(*) BETWEEN 1 AND queen.max_cancels()
               AND t.next_cancelled IS NOT DISTINCT FROM min(c.offset_) FILTER (WHERE c.offset_ > t.handed_to)
              FROM queen.cancelled_jobs c WHERE c.partition_id = t.partition_id AND c.consumer_group = t.consumer_group) END$$),
    ('cancelled_jobs', 'the job has no cursor or is outside its partition', $$
        EXISTS (SELECT FROM queen.log_consumers k WHERE k.partition_id = t.partition_id AND k.consumer_group = t.consumer_group AND k.cancels > 0 OFFSET 0)
        AND t.offset_ BETWEEN 0 AND (SELECT p.last_offset FROM queen.log_partitions p WHERE p.id = t.partition_id)$$),

    ('crash_suspects', 'the partition is not in the queue', 't.queue_id = (SELECT p.queue_id FROM queen.log_partitions p WHERE p.id = t.partition_id)'),
    ('crash_suspects', 'the cursor has too many rows', $$
        NOT EXISTS (SELECT FROM queen.crash_suspects s WHERE s.partition_id = t.partition_id AND s.consumer_group = t.consumer_group OFFSET 256)$$),

    ('paused_groups', 'the group is not in the file', $$
        t.consumer_group = '__QUEUE_MODE__' OR EXISTS (
            SELECT FROM queen.queues q JOIN queen.group_registrations r ON r.tenant_id = q.tenant_id AND r.queue = q.name
             WHERE q.id = t.queue_id AND r.consumer_group = t.consumer_group OFFSET 0)$$),

    -- Encryption adds 49 bytes to a payload, which no limit counts.
    ('timers', 'raw_bytes does not match the payload', 't.raw_bytes >= 0 AND octet_length(t.payload) - t.raw_bytes IN (0, 49)'),
    ('timers', 'txn or producer_sub is too long', 'greatest(octet_length(t.txn), octet_length(t.producer_sub)) <= 65535'),
    ('timers', 'the queue and partition are not in the file', $$
        EXISTS (SELECT FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = t.partition_id AND q.name = t.queue OFFSET 0)$$),

    ('stream_state', 'bytes does not match the key and value', 't.bytes >= 0 AND octet_length(t.key) + octet_length(t.value) - t.bytes IN (0, 49)'),
    ('stream_state', 'the query is not in the file', 'EXISTS (SELECT FROM queen.stream_queries q WHERE q.id = t.query_id AND q.tenant_id = $1 OFFSET 0)'),
    ('stream_state', 'the partition is not in the file', $$
        EXISTS (SELECT FROM queen.log_partitions p WHERE p.uid = t.partition_uid AND p.id BETWEEN $2 AND $3 OFFSET 0)$$),

    ('kv', 'version is out of range', 't.version > 0'),
    ('message_trace_names', 'the trace event is not in the file', $$
        EXISTS (SELECT FROM queen.message_traces e WHERE e.id = t.trace_id AND e.tenant_id = $1 OFFSET 0)$$),

    ('replays', 'a text is too long', $$
        greatest(octet_length(t.consumer_group), octet_length(t.transaction_id)) <= 512
        AND octet_length(t.error) <= CASE WHEN queen.is_sealed_text(t.error) THEN 1600 ELSE 1024 END$$),
    ('replays', 'there are too many', '(SELECT count(*) FROM queen.replays r WHERE r.tenant_id = $1) <= 2 * queen.max_replays()'),
    ('replay_targets', 'the range overlaps another or is outside its partition', $$
        EXISTS (SELECT FROM queen.log_partitions p
                 WHERE p.id = t.partition_id AND p.uid = t.partition_uid AND t.first_offset >= 0
                   AND t.last_offset <= p.last_replay AND p.last_replay <= p.last_offset OFFSET 0)
        AND NOT EXISTS (SELECT FROM queen.replay_targets x
                         WHERE x.partition_id = t.partition_id AND x.first_offset > t.first_offset AND x.first_offset <= t.last_offset OFFSET 0)$$),
    ('replay_targets', 'the group''s name is too long', 'octet_length(t.consumer_group) <= 512'),
    ('held_ids', 'the job is outside its partition', $$
        EXISTS (SELECT FROM queen.log_partitions p
                 WHERE p.id = t.partition_id AND p.uid = t.partition_uid AND t.offset_ BETWEEN 0 AND p.last_offset OFFSET 0)$$),

    ('redrives', 'rate is out of range', 't.rate <= 10000'),
    ('redrives', 'a count is negative', 'least(t.matched, t.moved, t.duplicate, t.failed, t.billed) >= 0'),
    ('redrives', 'producer is too long', 'octet_length(t.producer) <= 65535'),
    ('redrives', 'transaction_ids is not a list of texts', 'array_ndims(t.transaction_ids) = 1 AND num_nulls(VARIADIC t.transaction_ids) = 0'),
    ('redrives', 'more than 4 are running', $$(SELECT count(*) FROM queen.redrives r WHERE r.tenant_id = $1 AND r.state = 'running') <= 4$$),

    ('kafka_members', 'the group is not in the file', 'EXISTS (SELECT FROM queen.kafka_groups g WHERE g.tenant_id = $1 AND g.name = t.group_name OFFSET 0)'),
    ('kafka_members', 'protocols and metadata do not match', $$
        coalesce(cardinality(t.protocols), 0) = coalesce(cardinality(t.metadata), 0)
        AND greatest(array_ndims(t.protocols), array_ndims(t.metadata)) = 1 AND num_nulls(VARIADIC t.protocols) = 0$$),
    ('kafka_subscriptions', 'a name is too long', 'greatest(octet_length(t.queue), octet_length(t.consumer_group)) <= 512'),
    ('ephemeral_queues', 'options is not an object', $$jsonb_typeof(t.options) = 'object'$$),

    ('queue_metrics', 'a count is negative', $$
        least(t.push_requests, t.push_messages, t.pop_requests, t.pop_messages, t.pop_empty, t.ack_requests, t.ack_success, t.ack_failed,
              t.dead_letters, t.transactions) >= 0$$),
    ('retention_history', 'a count is negative', 'least(t.messages, t.raw_bytes, t.events, t.unfinished) >= 0')
$rules$;

-- check_import_rows raises QG005 for the first of the tenant's rows that breaks a rule. It reads each table once. The scope of
-- transfer_tables would miss rows whose parent is absent, so it selects by tenant_id or else by the ids of the block.
CREATE OR REPLACE FUNCTION queen.check_import_rows(p_tenant uuid, p_block bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    t         record;
    v_problem text;
BEGIN
    FOR t IN
        SELECT l.name, string_agg(format('WHEN (%s) IS FALSE THEN %L', r.valid, r.problem), ' ' ORDER BY r.step) AS cases,
               (SELECT format(CASE c.name WHEN 'tenant_id' THEN 't.%I = $1' ELSE 't.%I BETWEEN $2 AND $3' END, c.name)
                  FROM queen.transfer_columns(l.name) c WHERE c.name IN ('tenant_id', 'queue_id', 'partition_id')
                 ORDER BY c.name DESC LIMIT 1) AS scope
          FROM queen.transfer_tables() l
         CROSS JOIN LATERAL (
                SELECT 1, * FROM queen.import_column_rules(l.name)
                UNION ALL SELECT 2, x.problem, x.valid FROM queen.import_table_rules() x WHERE x.name = l.name) AS r (step, problem, valid)
         WHERE l.method NOT IN ('local', 'cell') GROUP BY l.ordinal, l.name ORDER BY l.ordinal
    LOOP
        EXECUTE format('SELECT min(CASE %s END) FROM queen.%I t WHERE %s', t.cases, t.name, t.scope)
           INTO v_problem USING p_tenant, queen.renumber(0, p_block), queen.renumber(-1, p_block);
        IF v_problem IS NOT NULL THEN
            RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format('the file has an invalid row in table %s: %s', t.name, v_problem);
        END IF;
    END LOOP;
END $$;

-- recount_import replaces whatever the file says of sizes, counts and schedules by what follows from its rows. It returns the
-- tenant's retained bytes.
CREATE OR REPLACE FUNCTION queen.recount_import(p_tenant uuid, OUT retained bigint)
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_custom_plan SET jit = off AS $$
DECLARE
    v_shard integer := abs(uuid_hash(p_tenant) % queen.timer_shards());
    v_count bigint;
    v_bytes bigint;
BEGIN
    UPDATE queen.log_partitions p SET
           (segments, retained_bytes, oldest_live_at) = (
               SELECT count(*), queen.clamp_count(coalesce(sum(s.raw_bytes), 0)), min(s.created_at) FILTER (WHERE s.base_offset = p.log_start)
                 FROM queen.log_segments s WHERE s.partition_id = p.id AND s.base_offset >= p.log_start),
           oldest_txn_at = (SELECT x.created_at FROM queen.log_txns x WHERE x.partition_id = p.id AND x.base_offset = p.txns_start),
           encrypted = q.encryption_enabled, sealed = p.sealed OR q.encryption_enabled
      FROM queen.queues q WHERE q.tenant_id = p_tenant AND p.queue_id = q.id;
    UPDATE queen.queues q SET partition_count = (SELECT count(*) FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name <> 'Default')
     WHERE q.tenant_id = p_tenant;

    -- Older releases did not register the default group.
    PERFORM queen.register_default_group(p_tenant, ARRAY(
        SELECT q.name FROM queen.queues q WHERE q.tenant_id = p_tenant AND EXISTS (
            SELECT FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE p.queue_id = q.id AND k.consumer_group = '__QUEUE_MODE__' OFFSET 0)));

    -- The limit on groups does not look at cursors.
    INSERT INTO queen.unregistered_groups (tenant_id, consumer_group, queue_id)
    SELECT p_tenant, c.consumer_group, c.queue_id
      FROM (SELECT DISTINCT k.consumer_group, p.queue_id
              FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE q.tenant_id = p_tenant) c
     WHERE c.consumer_group <> '__QUEUE_MODE__'
       AND NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = c.consumer_group OFFSET 0)
    ON CONFLICT DO NOTHING;
    UPDATE queen.kafka_groups g SET bytes = greatest(g.bytes, (
               SELECT coalesce(sum(coalesce(octet_length(m.assignment), 0) + (SELECT coalesce(sum(octet_length(d)), 0) FROM unnest(m.metadata) d)), 0)
                 FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = g.name))
     WHERE g.tenant_id = p_tenant;

    UPDATE queen.kv k SET size = queen.kv_size(k), sweep_at = date_bin('1 minute', k.expires_at, timestamptz 'epoch')
     WHERE k.tenant_id = p_tenant
       AND (k.size, k.sweep_at) IS DISTINCT FROM (queen.kv_size(k), date_bin('1 minute', k.expires_at, timestamptz 'epoch'));
    SELECT count(*), coalesce(sum(k.size), 0) INTO v_count, v_bytes FROM queen.kv k WHERE k.tenant_id = p_tenant;
    IF (SELECT (coalesce(sum(u.keys), 0), coalesce(sum(u.bytes), 0)) <> (v_count, v_bytes) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant) THEN
        UPDATE queen.kv_usage SET keys = 0, bytes = 0 WHERE tenant_id = p_tenant;
        PERFORM queen.kv_account(p_tenant, v_count, v_bytes, NULL, NULL);
    END IF;

    UPDATE queen.timers SET shard = v_shard WHERE tenant_id = p_tenant AND shard <> v_shard;
    SELECT count(*), coalesce(sum(t.raw_bytes + queen.id_bytes(t.txn)), 0) INTO v_count, v_bytes FROM queen.timers t WHERE t.tenant_id = p_tenant;
    IF (SELECT coalesce(sum(c.timers), 0) FROM queen.timer_counts c WHERE c.tenant_id = p_tenant) <> v_count THEN
        DELETE FROM queen.timer_counts WHERE tenant_id = p_tenant;
        PERFORM queen.account_timers(p_tenant, false, v_count, 0);
    END IF;

    retained := queen.clamp_count(v_bytes
        + (SELECT coalesce(sum(p.retained_bytes), 0) FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = p_tenant)
        + (SELECT coalesce(sum(queen.dead_letter_bytes(d.payload, d.transaction_id, d.error, d.queue || d.partition_name || d.consumer_group)), 0)
             FROM queen.log_dlq d WHERE d.tenant_id = p_tenant)
        + (SELECT coalesce(sum(queen.trace_bytes(e.data, e.transaction_id, e.consumer_group, e.event_type, e.names)), 0)
             FROM queen.message_traces e WHERE e.tenant_id = p_tenant)
        + (SELECT coalesce(sum(s.bytes), 0) FROM queen.stream_queries q JOIN queen.stream_state s ON s.query_id = q.id WHERE q.tenant_id = p_tenant));
    INSERT INTO queen.tenants (tenant_id, queue_count, retained_bytes)
    SELECT p_tenant, count(*), retained FROM queen.queues q WHERE q.tenant_id = p_tenant
    ON CONFLICT (tenant_id) DO UPDATE SET queue_count = excluded.queue_count, retained_bytes = excluded.retained_bytes;
END $$;

-- offset_kv_versions makes the tenant's next KV version higher than any that it had, since versions are the fencing tokens of
-- locks. p_exported is the value of the exporting cell's sequence. This cell's sequence is not raised to it.
CREATE OR REPLACE FUNCTION queen.offset_kv_versions(p_tenant uuid, p_exported bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    v_highest bigint := greatest(
        greatest(p_exported, 0) + (SELECT greatest(max(u.version_offset), 0) FROM queen.kv_usage u WHERE u.tenant_id = p_tenant),
        (SELECT max(k.version) FROM queen.kv k WHERE k.tenant_id = p_tenant));
    v_offset bigint := v_highest - nextval('queen.kv_version');
BEGIN
    IF v_highest >= 7::bigint << 50 THEN -- versions must stay below 2^53 to be exact in JSON
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the file has a KV version that is out of range';
    END IF;
    UPDATE queen.kv_usage SET version_offset = 0 WHERE tenant_id = p_tenant AND version_offset <> 0;
    IF v_offset > 0 THEN
        INSERT INTO queen.kv_usage (tenant_id, slot, keys, bytes, version_offset) VALUES (p_tenant, 0, 0, 0, v_offset)
        ON CONFLICT (tenant_id, slot) DO UPDATE SET version_offset = v_offset;
    END IF;
END $$;

-- check_import puts the parked rows into their tables, checks and recounts all rows of the tenant, and parks them again. It
-- returns the low bits of the highest queue or partition id. The cell's sequences must pass that id, so it is refused if it is above
-- both them and p_max_id.
CREATE OR REPLACE FUNCTION queen.check_import(p_tenant uuid, p_block bigint, p_max_id bigint, p_kv_version bigint,
    OUT last_id bigint, OUT retained bigint)
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM queen.unpark_rows(p_tenant, p_block, NULL);
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    PERFORM queen.check_import_rows(p_tenant, p_block);
    SELECT queen.renumber(coalesce(greatest(max(q.id), max(p.id)), 0), 0) INTO last_id
      FROM queen.queues q LEFT JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = p_tenant;
    IF last_id > (SELECT greatest(p_max_id, queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0))
                    FROM queen.queues_id_seq q, queen.log_partitions_id_seq p) THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format(
            'the file has the queue or partition id %s, which would use up ids that the cell shares; the limit is %s', last_id, p_max_id);
    END IF;
    retained := queen.recount_import(p_tenant);
    IF retained >= 1::bigint << 52 THEN -- a clamped total would turn negative when the rows are deleted
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the sizes in the file add up to more than any cell can store';
    END IF;
    PERFORM queen.begin_import_epoch(p_tenant);
    PERFORM queen.offset_kv_versions(p_tenant, greatest(p_kv_version, queen.epoch_clock())); -- also above those drawn after the export
    PERFORM queen.park_rows(p_tenant);
END $$;
