-- The fence, and the steps that move a tenant out of a cell or into it: docs/design/moves.md. Every step can be repeated.
--
-- SQLSTATEs:
--   QG003  a write for a tenant that is frozen or not in this cell
--   QG004  the step's attempt is outdated or cannot continue; a new attempt may succeed
--   QG005  the transfer cannot succeed

-- transfer_tables lists every table of the schema with the way in which it moves.
--   log      immutable rows, copied by offset while the tenant is served
--   keyed    copied in key order while the tenant is served; triggers record the keys to copy again
--   history  statistics, copied once in key order
--   live     parked during the pause, in reverse order, and restored in this order; but see precopy.sql
--   local    not copied, but deleted with the tenant
--   cell     belongs to the cell
-- scope selects the rows of tenant $1 from the table t. A key is unique within the tenant and never updated.
CREATE OR REPLACE FUNCTION queen.transfer_tables() RETURNS TABLE (ordinal bigint, name text, method text, key text[], scope text)
LANGUAGE sql IMMUTABLE AS $$
    SELECT row_number() OVER (), l.name, l.method, l.key::text[], coalesce(l.scope, 't.tenant_id = $1') FROM (VALUES
        ('ephemeral_owners', 'local', NULL, NULL),
        ('log_segments', 'log', NULL, NULL),
        ('log_txns', 'log', NULL, NULL),
        ('timers', 'keyed', '{queue,timer_key}', NULL),
        ('kv', 'keyed', '{namespace,key}', NULL),
        ('log_dlq', 'keyed', '{failed_at,id}', NULL),
        ('replays', 'keyed', '{seq}', NULL),
        ('replay_targets', 'keyed', '{partition_uid,first_offset}', NULL),
        ('held_ids', 'keyed', '{partition_uid,offset_}', NULL),
        ('stream_state', 'keyed', '{query_id,partition_uid,key}',
            't.tenant_id = $1 AND t.query_id = ANY (ARRAY(SELECT q.id FROM queen.stream_queries q WHERE q.tenant_id = $1))'),
        ('stream_queries', 'keyed', '{name}', NULL),
        ('message_traces', 'keyed', '{partition_id,transaction_hash,created_at,id}', NULL),
        ('message_trace_names', 'keyed', '{name,created_at,trace_id}', NULL),
        ('queue_metrics', 'history', '{bucket,queue,broker_id}', NULL),
        ('backlog_history', 'history', '{queue_uid,bucket}', NULL),
        ('retention_history', 'history', '{at,ctid}', NULL),
        ('tenants', 'live', NULL, NULL),
        ('queues', 'live', NULL, NULL),
        ('log_partitions', 'live', NULL, 't.queue_id IN (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1)'),
        ('log_spans', 'live', NULL, -- parked after their cursors, under whose locks they change
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1 AND q.unordered)'),
        ('cancelled_jobs', 'live', NULL, -- likewise
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1 AND q.unordered)'),
        ('log_consumers', 'live', NULL,
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1)'),
        ('crash_suspects', 'live', NULL, -- written only under the fence lock
            't.partition_id IN (SELECT p.id FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1)'),
        ('group_registrations', 'live', NULL, NULL),
        ('scope_registrations', 'live', NULL, NULL),
        ('unregistered_groups', 'live', NULL, NULL),
        ('paused_groups', 'live', NULL, NULL),
        ('kafka_subscriptions', 'live', NULL, NULL), -- before the members, whose trigger adds those that an older file lacks
        ('kafka_groups', 'live', NULL, NULL), -- before its members, which change under the lock of its row
        ('kafka_members', 'live', NULL, NULL),
        ('redrives', 'live', NULL, NULL),
        ('kv_usage', 'live', NULL, NULL),
        ('timer_counts', 'live', NULL, NULL),
        ('ephemeral_queues', 'live', NULL, NULL),
        ('kafka_producers', 'local', NULL, NULL),
        ('cursor_moves', 'local', NULL, NULL),
        ('retained_ledger', 'local', NULL, NULL),
        ('broker_metrics', 'cell', NULL, NULL),
        ('brokers', 'cell', NULL, NULL),
        ('cell_totals', 'cell', NULL, NULL),
        ('closed_tenants', 'cell', NULL, NULL),
        ('config_changes', 'cell', NULL, NULL),
        ('config_version', 'cell', NULL, NULL),
        ('dedup_pages', 'cell', NULL, NULL), -- the target builds its own index, and sweep_dropped deletes the source's
        ('dedup_runs', 'cell', NULL, NULL),
        ('dropped_partitions', 'cell', NULL, NULL),
        ('epochs', 'cell', NULL, NULL),
        ('expired_groups', 'cell', NULL, NULL),
        ('fences', 'cell', NULL, NULL),
        ('heartbeat', 'cell', NULL, NULL),
        ('idle_polls', 'cell', NULL, NULL),
        ('log_trims', 'cell', NULL, NULL),
        ('log_writes', 'cell', NULL, NULL),
        ('maintenance_leases', 'cell', NULL, NULL),
        ('parked_rows', 'cell', NULL, NULL),
        ('stranded_messages', 'cell', NULL, NULL),
        ('system_state', 'cell', NULL, NULL),
        ('transfer_changes', 'cell', NULL, NULL),
        ('transfer_partitions', 'cell', NULL, NULL),
        ('transfer_ranges', 'cell', NULL, NULL),
        ('trim_schedule', 'cell', NULL, NULL)
    ) AS l (name, method, key, scope)
$$;

-- transfer_columns lists the columns of a table by name. renumbered marks those that hold a queue's or partition's id.
CREATE OR REPLACE FUNCTION queen.transfer_columns(p_table text) RETURNS TABLE (name text, type text, renumbered boolean)
LANGUAGE sql STABLE AS $$
    SELECT a.attname::text, format_type(a.atttypid, NULL),
           a.atttypid = 'bigint'::regtype AND (a.attname IN ('queue_id', 'partition_id', 'last_partition')
               OR a.attname = 'id' AND p_table IN ('queues', 'log_partitions'))
      FROM pg_attribute a
     WHERE a.attrelid = format('queen.%I', p_table)::regclass AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
       AND a.attname <> 'moving_tenant' AND (p_table, a.attname) <> ('log_partitions', 'queue_uid') -- a file must not choose it
     ORDER BY a.attname
$$;

-- renumber moves an id into a block (NULL: leaves it). Message ids and encryption use only the low 34 bits.
CREATE OR REPLACE FUNCTION queen.renumber(p_id bigint, p_block bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT coalesce((p_block << 34) | (p_id & 17179869183), p_id) $$;

-- fenced_tenants returns the tenants that have rows here which background work must leave alone. Index: fences_unsettled.
CREATE OR REPLACE FUNCTION queen.fenced_tenants() RETURNS uuid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(SELECT f.tenant FROM queen.fences f WHERE f.state NOT IN ('active', 'copying', 'gone'));
END $$;

-- Writers hold the fence lock shared until they commit. A step that takes it exclusively has therefore seen every earlier
-- write end, and every later write sees the step. The lock has no place in the lock order, so such a step waits for less
-- than deadlock_timeout and is retried.
CREATE OR REPLACE FUNCTION queen.fence_lock(p_tenant uuid) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT uuid_hash_extended(p_tenant, 38) $$;

-- pass_fence raises unless the tenant may write. It returns the round that must copy the write, or NULL.
CREATE OR REPLACE FUNCTION queen.pass_fence(p_tenant uuid) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    v_state text;
    v_round bigint;
BEGIN
    IF current_setting('queen.transfer', true) = p_tenant::text THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock_shared(queen.fence_lock(p_tenant));
    SELECT f.state, f.step + 1 INTO v_state, v_round FROM queen.fences f WHERE f.tenant = p_tenant AND f.state <> 'active';
    IF v_state NOT IN ('copying', 'paused') THEN
        RAISE EXCEPTION SQLSTATE 'QG003' USING MESSAGE = 'the tenant is moving or has moved to another cell';
    END IF;
    RETURN v_round;
END $$;

-- fence_writes is the trigger of keyed and live tables. Its arguments are the key's columns, of which a live table has none.
CREATE OR REPLACE FUNCTION queen.fence_writes() RETURNS trigger
LANGUAGE plpgsql AS $$
DECLARE
    v_tenant uuid;
    v_round  bigint;
    v_tenants uuid[];
BEGIN
    IF TG_LEVEL = 'ROW' THEN
        v_tenants := ARRAY[NEW.tenant_id];
    ELSE
        v_tenants := ARRAY(SELECT DISTINCT c.tenant_id FROM changed c);
    END IF;
    FOREACH v_tenant IN ARRAY v_tenants LOOP
        v_round := queen.pass_fence(v_tenant);
        CONTINUE WHEN v_round IS NULL OR TG_NARGS = 0;
        EXECUTE format(
            'INSERT INTO queen.transfer_changes SELECT $1, $2, %L, sha256(textsend(k.key::text)), k.key
               FROM (SELECT jsonb_build_object(%s) AS key FROM %s c WHERE c.tenant_id = $1) k ON CONFLICT DO NOTHING',
            TG_TABLE_NAME, (SELECT string_agg(format('%1$L, c.%1$I', a), ', ') FROM unnest(TG_ARGV) a),
            CASE TG_LEVEL WHEN 'ROW' THEN '(SELECT ($3).*)' ELSE 'changed' END) USING v_tenant, v_round, NEW;
    END LOOP;
    RETURN NULL;
END $$;

-- A live table needs a trigger only for inserts, because its rows are absent while the tenant is frozen. Spans and cancelled
-- jobs need none: they are created under rows that are absent too. Partitions and cursors have their own (precopy.sql).
-- Inserts into log_dlq use a row trigger, because every
-- ack has such a statement and nearly all of them insert nothing.
DO $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT t.name, e.event, (SELECT string_agg(quote_literal(k), ', ') FROM unnest(t.key) k) AS key,
               CASE WHEN t.method = 'live' OR t.name = 'log_dlq' AND e.event = 'insert' THEN 'FOR EACH ROW'
                    ELSE format('REFERENCING %s TABLE AS changed FOR EACH STATEMENT', e.version) END AS level
          FROM queen.transfer_tables() t, (VALUES ('insert', 'NEW'), ('update', 'NEW'), ('delete', 'OLD')) AS e (event, version)
         WHERE (t.method = 'keyed' OR t.method = 'live' AND e.event = 'insert' AND t.name NOT IN ('log_partitions', 'log_spans', 'cancelled_jobs', 'log_consumers', 'crash_suspects'))
           AND NOT EXISTS (SELECT FROM pg_trigger g WHERE g.tgrelid = to_regclass('queen.' || t.name) AND g.tgname = 'fence_' || e.event)
    LOOP
        EXECUTE format('CREATE TRIGGER fence_%1$s AFTER %1$s ON queen.%2$I %3$s EXECUTE FUNCTION queen.fence_writes(%4$s)',
            r.event, r.name, r.level, r.key);
    END LOOP;
END $$;

-- enter_transfer locks the tenant's fence and lets the transaction write past it. It raises unless the fence is in one of
-- the states of that attempt. A source that restarted or failed over may have reused offsets that were already copied.
CREATE OR REPLACE FUNCTION queen.enter_transfer(p_tenant uuid, p_attempt bigint, VARIADIC p_states text[]) RETURNS queen.fences
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences;
BEGIN
    SELECT * INTO f FROM queen.fences WHERE tenant = p_tenant FOR UPDATE;
    IF (f.attempt = p_attempt AND f.state = ANY (p_states)) IS NOT TRUE THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('the step belongs to attempt %s in state %s, but the cell is at attempt %s in state %s',
            p_attempt, array_to_string(p_states, ' or '), coalesce(f.attempt, 0), coalesce(f.state, 'active'));
    ELSIF f.state IN ('copying', 'paused', 'frozen') AND f.server_start <> pg_postmaster_start_time() THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = 'the source database restarted or failed over';
    END IF;
    PERFORM set_config('queen.transfer', p_tenant::text, true);
    RETURN f;
END $$;

-- take_fence is enter_transfer for the steps that replace earlier attempts. It returns the fence as it was.
CREATE OR REPLACE FUNCTION queen.take_fence(p_tenant uuid, p_attempt bigint) RETURNS queen.fences
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences;
BEGIN
    INSERT INTO queen.fences (tenant, attempt, state) VALUES (p_tenant, 0, 'active') ON CONFLICT DO NOTHING;
    SELECT * INTO f FROM queen.fences WHERE tenant = p_tenant FOR UPDATE;
    IF f.attempt > p_attempt THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('attempt %s was replaced by attempt %s', p_attempt, f.attempt);
    END IF;
    PERFORM set_config('queen.transfer', p_tenant::text, true);
    RETURN f;
END $$;

-- set_fence changes the state and makes brokers read it. Call it last, as bump_config.
CREATE OR REPLACE FUNCTION queen.set_fence(p_tenant uuid, p_attempt bigint, p_state text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE queen.fences SET attempt = p_attempt, state = p_state, changed_at = clock_timestamp(),
           paused_at = CASE p_state WHEN 'paused' THEN clock_timestamp() WHEN 'copying' THEN NULL ELSE paused_at END,
           retained_bytes = CASE WHEN p_state <> 'active' THEN retained_bytes END,
           precopy = precopy AND p_state IN ('copying', 'paused', 'frozen')
     WHERE tenant = p_tenant;
    PERFORM queen.bump_config(p_tenant, p_fence => true);
END $$;

-- forget_transfer deletes an attempt's working rows.
CREATE OR REPLACE FUNCTION queen.forget_transfer(p_tenant uuid) RETURNS void
LANGUAGE sql AS $$
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_ranges WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_changes WHERE tenant = p_tenant;
    DELETE FROM queen.transfer_partitions WHERE tenant = p_tenant;
$$;

-- count_rows counts a tenant's rows in the tables that move by one of the methods, up to p_most in each.
CREATE OR REPLACE FUNCTION queen.count_rows(p_tenant uuid, p_methods text[], p_most bigint) RETURNS bigint
LANGUAGE plpgsql STABLE SET jit = off AS $$
DECLARE
    t     record;
    v_one bigint;
    v_all bigint := 0;
BEGIN
    FOR t IN SELECT * FROM queen.transfer_tables() l WHERE l.method = ANY (p_methods) LOOP
        EXECUTE format('SELECT count(*) FROM (SELECT FROM queen.%I t WHERE %s LIMIT $2) c', t.name, t.scope) INTO v_one USING p_tenant, p_most;
        v_all := v_all + v_one;
    END LOOP;
    RETURN v_all;
END $$;

-- park_rows takes the tenant's live rows out of their tables, so that pushes, claims and acks find nothing to write to. It leaves
-- the partitions and cursors that the target already has.
CREATE OR REPLACE FUNCTION queen.park_rows(p_tenant uuid) RETURNS void
LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    t     record;
    v_ids bigint[] := (SELECT queen.round_partitions(p_tenant, f.step) FROM queen.fences f WHERE f.tenant = p_tenant AND f.precopy);
BEGIN
    DISCARD PLANS; -- a foreign key check that was planned for an empty table would scan it for every row
    PERFORM set_config('queen.parking', 'on', true); -- see queen.delete_spans
    FOR t IN
        SELECT l.name, l.scope, array_agg(c.name ORDER BY c.name COLLATE "C") AS columns,
               string_agg(format('array_agg(g.%I::text)::text', c.name), ', ' ORDER BY c.name COLLATE "C") AS data
          FROM queen.transfer_tables() l CROSS JOIN LATERAL queen.transfer_columns(l.name) c
         WHERE l.method = 'live' GROUP BY l.ordinal, l.name, l.scope ORDER BY l.ordinal DESC
    LOOP
        t.scope := CASE WHEN v_ids IS NULL THEN t.scope
                        WHEN t.name = 'log_partitions' THEN 't.id = ANY ($3)'
                        WHEN t.name IN ('log_consumers', 'log_spans', 'cancelled_jobs') THEN 't.partition_id = ANY ($3)'
                        WHEN t.name = 'crash_suspects' THEN 't.queue_id IN (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1)'
                        ELSE t.scope END;
        EXECUTE format(
            'WITH gone AS (DELETE FROM queen.%1$I t WHERE %2$s RETURNING t.*)
             INSERT INTO queen.parked_rows SELECT $1, %1$L, g.parked_part, $2, ARRAY[%3$s]
               FROM (SELECT *, row_number() OVER () / 1000 AS parked_part FROM gone) g GROUP BY g.parked_part',
            t.name, t.scope, t.data) USING p_tenant, t.columns, v_ids;
    END LOOP;
    PERFORM set_config('queen.parking', '', true);
END $$;

-- unpark_rows puts the parked rows into their tables, with ids in p_block (NULL: unchanged). Leases that were live at
-- p_paused get the pause back. That time is on the source's clock, which may be ahead of ours, and no lease may become shorter.
-- Columns that the rows lack take their defaults.
CREATE OR REPLACE FUNCTION queen.unpark_rows(p_tenant uuid, p_block bigint, p_paused timestamptz) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    t record;
BEGIN
    DISCARD PLANS; -- as in park_rows
    FOR t IN
        SELECT l.name, p.columns, string_agg(quote_ident(c.name), ', ') AS targets,
               string_agg(format('p.data[%s]::text[]', array_position(p.columns, c.name)), ', ') AS arrays,
               string_agg(format(CASE
                   WHEN c.name = 'tenant_id' THEN '$1'
                   WHEN c.renumbered THEN 'queen.renumber(u.%1$I::bigint, $2)'
                   WHEN (l.name, c.name) = ('log_consumers', 'lease_expires_at')
                       THEN 'u.%1$I::timestamptz + CASE WHEN u.%1$I::timestamptz > $3 THEN greatest(clock_timestamp() - $3, ''0'') ELSE ''0'' END'
                   WHEN (l.name, c.name) = ('log_spans', 'due')
                       THEN 'u.due::timestamptz + CASE WHEN u.lease IS NOT NULL AND u.due::timestamptz > $3 THEN greatest(clock_timestamp() - $3, ''0'') ELSE ''0'' END'
                   ELSE 'u.%1$I::%2$s' END, c.name, c.type), ', ') AS sources
          FROM queen.transfer_tables() l
          JOIN (SELECT DISTINCT table_name, columns FROM queen.parked_rows WHERE tenant = p_tenant) p ON p.table_name = l.name
          JOIN LATERAL queen.transfer_columns(l.name) c ON c.name = ANY (p.columns)
         GROUP BY l.ordinal, l.name, p.columns ORDER BY l.ordinal
    LOOP
        EXECUTE format(
            'INSERT INTO queen.%1$I (%2$s) OVERRIDING SYSTEM VALUE SELECT %3$s FROM queen.parked_rows p, unnest(%4$s) AS u (%2$s)
              WHERE p.tenant = $1 AND p.table_name = %1$L AND p.columns = $4', t.name, t.targets, t.sources, t.arrays)
        USING p_tenant, p_block, p_paused, t.columns;
    END LOOP;
    PERFORM queen.repair_next_expiry(ARRAY(
        SELECT DISTINCT queen.renumber(i.id, p_block)
          FROM queen.parked_rows p, unnest(p.data[array_position(p.columns, 'partition_id')]::bigint[]) AS i (id)
         WHERE p.tenant = p_tenant AND p.table_name = 'log_spans'));
    UPDATE queen.redrives SET holder = NULL, lease_until = NULL, fence = fence + 1 WHERE tenant_id = p_tenant AND state = 'running';
    INSERT INTO queen.log_writes VALUES (clock_timestamp(), '{}'); -- the log of writes may not list these partitions
END $$;

-- release_tenant ends a transfer at its source, which serves the tenant again. In any other cell it changes nothing.
CREATE OR REPLACE FUNCTION queen.release_tenant(p_tenant uuid, p_attempt bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state = 'frozen' THEN
        PERFORM queen.unpark_rows(p_tenant, NULL, f.paused_at);
    ELSIF f.state = 'active' AND f.attempt < p_attempt THEN
        UPDATE queen.fences SET paused_at = NULL WHERE tenant = p_tenant; -- it belongs to an earlier job
    END IF;
    IF f.state IN ('active', 'copying', 'paused', 'frozen') THEN
        PERFORM queen.forget_transfer(p_tenant);
        PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    END IF;
END $$;

-- begin_transfer starts an attempt at the source, and ends any earlier one.
CREATE OR REPLACE FUNCTION queen.begin_transfer(p_tenant uuid, p_attempt bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.attempt = p_attempt THEN
        RETURN;
    ELSIF f.state NOT IN ('active', 'copying', 'paused', 'frozen') OR EXISTS (SELECT FROM queen.closed_tenants WHERE tenant = p_tenant) THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = 'the cell does not hold the cluster: it was moved away or deleted';
    END IF;
    PERFORM queen.release_tenant(p_tenant, p_attempt);
    UPDATE queen.fences SET step = 0, server_start = pg_postmaster_start_time() WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'copying');
END $$;

-- list_ranges adds to a round what the partitions' logs have gained. Every partition gets a row, even with an empty log.
CREATE OR REPLACE FUNCTION queen.list_ranges(p_tenant uuid, p_round bigint, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
BEGIN
    INSERT INTO queen.transfer_ranges AS r
    SELECT p_tenant, p.id, p_round, p.log_start, p.last_offset + 1, p.txns_start, p.last_offset + 1
      FROM queen.log_partitions p
     WHERE p.id = ANY (p_ids) AND p.last_offset >= coalesce(
           (SELECT o.segments_below FROM queen.transfer_ranges o WHERE o.tenant = p_tenant AND o.partition_id = p.id), -1)
    ON CONFLICT (tenant, partition_id) DO UPDATE SET round = p_round, segments_below = excluded.segments_below, txns_below = excluded.txns_below,
        segments_from = greatest(CASE r.round WHEN p_round THEN r.segments_from ELSE r.segments_below END, excluded.segments_from),
        txns_from = greatest(CASE r.round WHEN p_round THEN r.txns_from ELSE r.txns_below END, excluded.txns_from);
END $$;

-- open_round closes the round's lists of changed keys and partitions. It also lists the new log ranges, unless changes are tracked.
CREATE OR REPLACE FUNCTION queen.open_round(p_tenant uuid, p_round bigint) RETURNS void
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET jit = off AS $$
BEGIN
    IF (SELECT step + 1 FROM queen.fences WHERE tenant = p_tenant) < p_round THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = 'the source database has lost a round of the copy';
    END IF;
    DELETE FROM queen.transfer_changes WHERE tenant = p_tenant AND round < p_round;
    DELETE FROM queen.transfer_partitions WHERE tenant = p_tenant AND round < p_round;
    PERFORM queen.list_ranges(p_tenant, p_round, queen.round_partitions(p_tenant, p_round)) FROM queen.fences WHERE tenant = p_tenant AND NOT precopy;
    PERFORM pg_advisory_xact_lock(queen.fence_lock(p_tenant));
    UPDATE queen.fences SET step = p_round WHERE tenant = p_tenant;
END $$;

-- next_round opens round p_round. The caller has copied all earlier rounds.
CREATE OR REPLACE FUNCTION queen.next_round(p_tenant uuid, p_attempt bigint, p_round bigint) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '200ms' AS $$
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'copying')).step < p_round THEN
        PERFORM queen.open_round(p_tenant, p_round);
    END IF;
END $$;

-- pause_tenant makes brokers refuse the tenant's requests, or serve them again. The database still accepts its writes, so
-- that requests in flight and spools can finish.
CREATE OR REPLACE FUNCTION queen.pause_tenant(p_tenant uuid, p_attempt bigint, p_paused boolean) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF ((queen.enter_transfer(p_tenant, p_attempt, 'copying', 'paused')).state = 'paused') <> p_paused THEN
        PERFORM queen.set_fence(p_tenant, p_attempt, CASE WHEN p_paused THEN 'paused' ELSE 'copying' END);
    END IF;
END $$;

-- own_partition returns the highest id up to p_id of a partition of the tenant that is being parked, or 0.
CREATE OR REPLACE FUNCTION queen.own_partition(p_tenant uuid, p_id bigint) RETURNS bigint
LANGUAGE sql STABLE SET enable_sort = off AS $$
    SELECT coalesce((SELECT r.partition_id FROM queen.transfer_ranges r
                      WHERE r.tenant = p_tenant AND r.partition_id <= p_id
                        AND EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = r.partition_id OFFSET 0)
                      ORDER BY r.partition_id DESC LIMIT 1), 0)
$$;

-- park_tenant opens the last round and parks the live rows. Afterwards the cell accepts no write of the tenant.
-- Locks: the tenant's row, the round's partitions and marked cursors ascending, the fence lock, then the rows that it parks.
CREATE OR REPLACE FUNCTION queen.park_tenant(p_tenant uuid, p_round bigint) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '500ms' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    f       queen.fences := (SELECT x FROM queen.fences x WHERE x.tenant = p_tenant);
    v_ids   bigint[];
    v_bytes bigint;
BEGIN
    PERFORM queen.lock_tenant(p_tenant);
    v_ids := queen.round_partitions(p_tenant, p_round);
    PERFORM FROM queen.log_partitions p WHERE p.id = ANY (v_ids) ORDER BY p.id FOR UPDATE;
    IF f.marked_above IS NOT NULL THEN -- the writer of a marked cursor needs the fence lock to finish
        PERFORM FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) ORDER BY k.partition_id, k.consumer_group FOR UPDATE;
    END IF;
    PERFORM queen.open_round(p_tenant, p_round);
    IF f.precopy THEN -- the list could grow until the round was opened
        PERFORM queen.list_ranges(p_tenant, p_round, queen.round_partitions(p_tenant, p_round));
    END IF;

    -- last_partition may be the id of another tenant's partition, which would lose its order when renumbered.
    UPDATE queen.group_registrations SET last_partition = queen.own_partition(p_tenant, last_partition)
     WHERE tenant_id = p_tenant AND last_partition IS NOT NULL;
    UPDATE queen.scope_registrations SET last_partition = queen.own_partition(p_tenant, last_partition)
     WHERE tenant_id = p_tenant AND last_partition IS NOT NULL;

    WITH folded AS (DELETE FROM queen.retained_ledger WHERE tenant_id = p_tenant RETURNING bytes)
    UPDATE queen.tenants SET retained_bytes = retained_bytes + (SELECT coalesce(sum(bytes), 0) FROM folded)
     WHERE tenant_id = p_tenant RETURNING retained_bytes INTO v_bytes;
    UPDATE queen.fences SET retained_bytes = v_bytes WHERE tenant = p_tenant;
    PERFORM queen.pack_epochs(p_tenant);
    PERFORM queen.park_rows(p_tenant);
END $$;

-- freeze_tenant parks a paused tenant and returns what the target needs besides its rows.
CREATE OR REPLACE FUNCTION queen.freeze_tenant(p_tenant uuid, p_attempt bigint, p_round bigint,
    OUT last_id bigint, OUT kv_version bigint, OUT retained_bytes bigint, OUT encrypted boolean, OUT paused_at timestamptz)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'paused', 'frozen')).state = 'paused' THEN
        PERFORM queen.park_tenant(p_tenant, p_round);
        PERFORM queen.set_fence(p_tenant, p_attempt, 'frozen');
    END IF;
    SELECT greatest(queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0)), v.last_value, coalesce(f.retained_bytes, 0), f.paused_at,
           f.precopy AND f.sealed OR EXISTS (SELECT FROM queen.parked_rows r WHERE r.tenant = p_tenant AND 'true' = ANY (
               r.data[array_position(r.columns, CASE r.table_name WHEN 'tenants' THEN 'encrypts' ELSE 'sealed' END)]::text[])
               AND r.table_name IN ('tenants', 'log_partitions'))
      INTO last_id, kv_version, retained_bytes, paused_at, encrypted
      FROM queen.queues_id_seq q, queen.log_partitions_id_seq p, queen.kv_version v, queen.fences f WHERE f.tenant = p_tenant;
END $$;

-- start_clearing gives up the tenant's rows in this cell; clear_tenant deletes them.
CREATE OR REPLACE FUNCTION queen.start_clearing(p_tenant uuid, p_attempt bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM queen.log_trims t USING queen.transfer_ranges r WHERE r.tenant = p_tenant AND t.partition_id = r.partition_id;
    DELETE FROM queen.parked_rows WHERE tenant = p_tenant;
    UPDATE queen.fences SET marked_above = NULL WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'clearing');
END $$;

-- leave_cell gives up the source's copy, once the target serves the tenant.
CREATE OR REPLACE FUNCTION queen.leave_cell(p_tenant uuid, p_attempt bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('clearing', 'gone') AND f.attempt = p_attempt THEN
        RETURN;
    ELSIF f.state <> 'frozen' THEN -- a failover or restore has undone the freeze
        UPDATE queen.fences SET precopy = false WHERE tenant = p_tenant; -- and perhaps the marking
        PERFORM queen.park_tenant(p_tenant, f.step + 1);
    END IF;
    PERFORM queen.start_clearing(p_tenant, p_attempt);
END $$;

-- discard_transfer gives up what earlier attempts have copied into this cell. It returns false, and changes nothing, if
-- the cell has data of the tenant that no transfer is bringing.
CREATE OR REPLACE FUNCTION queen.discard_transfer(p_tenant uuid, p_attempt bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('copying', 'paused', 'frozen') OR f.state = 'active' AND queen.count_rows(p_tenant, '{live,keyed}', 1) > 0 THEN
        RETURN false;
    ELSIF f.attempt < p_attempt THEN
        PERFORM queen.start_clearing(p_tenant, p_attempt);
    END IF;
    RETURN true;
END $$;

-- clear_partitions deletes up to p_limit cursors and partitions that the cell has given up, and leaves their logs to
-- sweep_dropped. It reports whether none are left.
CREATE OR REPLACE FUNCTION queen.clear_partitions(p_tenant uuid, p_limit integer) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    v_ids     bigint[] := ARRAY(SELECT r.partition_id FROM queen.transfer_ranges r WHERE r.tenant = p_tenant ORDER BY 1 LIMIT p_limit);
    v_removed bigint;
BEGIN
    IF v_ids = '{}' THEN
        RETURN true;
    END IF;
    DISCARD PLANS; -- as in park_rows
    DELETE FROM queen.log_consumers WHERE ctid = ANY (ARRAY(SELECT k.ctid FROM queen.log_consumers k WHERE k.partition_id = ANY (v_ids) LIMIT p_limit));
    GET DIAGNOSTICS v_removed = ROW_COUNT;
    IF v_removed = p_limit THEN
        RETURN false;
    END IF;
    DELETE FROM queen.log_partitions WHERE id = ANY (v_ids);
    DELETE FROM queen.transfer_ranges WHERE tenant = p_tenant AND partition_id <= v_ids[cardinality(v_ids)];
    INSERT INTO queen.dropped_partitions (partition_id, tenant_id) SELECT unnest(v_ids), p_tenant ON CONFLICT DO NOTHING;
    RETURN cardinality(v_ids) < p_limit;
END $$;

-- clear_tenant deletes about p_limit rows that the cell has given up, and reports whether none are left. A cell that serves the
-- tenant has only marks to remove.
CREATE OR REPLACE FUNCTION queen.clear_tenant(p_tenant uuid, p_attempt bigint, p_limit integer) RETURNS boolean
LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    f         queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'clearing', 'gone', 'active');
    t         record;
    v_removed bigint;
BEGIN
    IF f.state = 'gone' THEN
        RETURN true;
    ELSIF f.state = 'active' THEN
        RETURN queen.unmark_partitions(p_tenant);
    ELSIF NOT queen.clear_partitions(p_tenant, p_limit) THEN
        RETURN false;
    END IF;
    FOR t IN SELECT * FROM queen.transfer_tables() l WHERE l.method IN ('keyed', 'history', 'local') ORDER BY l.ordinal LOOP
        EXECUTE format('DELETE FROM queen.%1$I WHERE ctid = ANY (ARRAY(SELECT t.ctid FROM queen.%1$I t WHERE %2$s LIMIT $2))', t.name, t.scope)
        USING p_tenant, p_limit;
        GET DIAGNOSTICS v_removed = ROW_COUNT;
        IF v_removed = p_limit THEN
            DELETE FROM queen.retained_ledger WHERE tenant_id = p_tenant;
            RETURN false;
        END IF;
    END LOOP;
    PERFORM queen.sweep_dropped(p_limit, p_tenant);
    IF EXISTS (SELECT FROM queen.dropped_partitions WHERE tenant_id = p_tenant) THEN
        RETURN false;
    END IF;
    -- State whose query never arrived is outside the table's scope. No index leads to it, so this runs last.
    DELETE FROM queen.stream_state WHERE ctid = ANY (ARRAY(SELECT s.ctid FROM queen.stream_state s WHERE s.tenant_id = p_tenant LIMIT p_limit));
    IF FOUND THEN
        RETURN false;
    END IF;
    PERFORM queen.forget_transfer(p_tenant);
    PERFORM queen.set_fence(p_tenant, p_attempt, 'gone');
    RETURN true;
END $$;

-- advance_ids moves the sequences of queues and partitions p_blocks blocks on, with low bits of at least p_low, and
-- returns their new block. The low bits never fall, so they stay unique and ordered within each tenant.
-- Locks: both sequences; ALTER SEQUENCE makes nextval wait until the commit.
CREATE OR REPLACE FUNCTION queen.advance_ids(p_blocks bigint, p_low bigint, OUT block bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    ALTER SEQUENCE queen.queues_id_seq CACHE 1;
    ALTER SEQUENCE queen.log_partitions_id_seq CACHE 1;
    SELECT (greatest(q.last_value, p.last_value) >> 34) + p_blocks, greatest(p_low, queen.renumber(q.last_value, 0), queen.renumber(p.last_value, 0))
      INTO block, p_low FROM queen.queues_id_seq q, queen.log_partitions_id_seq p;
    PERFORM setval('queen.queues_id_seq', queen.renumber(p_low, block)), setval('queen.log_partitions_id_seq', queen.renumber(p_low, block));
END $$;

-- receive_tenant starts an attempt at the target. It reserves a block of ids and the next one, in which the sequences
-- continue once the copy is complete. An attempt that ends earlier therefore does not change the ids of other tenants.
CREATE OR REPLACE FUNCTION queen.receive_tenant(p_tenant uuid, p_attempt bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    v_block bigint;
BEGIN
    IF (queen.enter_transfer(p_tenant, p_attempt, 'gone', 'incoming')).state = 'gone' THEN
        v_block := queen.advance_ids(0, 0); -- its locks serialize the reservations
        UPDATE queen.fences SET step = 0, block = greatest(v_block, (SELECT max(block) + 1 FROM queen.fences)) + 1 WHERE tenant = p_tenant;
        PERFORM queen.set_fence(p_tenant, p_attempt, 'incoming');
    END IF;
END $$;

-- verify_logs raises unless the log of each partition has arrived without a gap. The ids are renumbered into p_block first.
CREATE OR REPLACE FUNCTION queen.verify_logs(
    p_tenant uuid, p_block bigint, p_ids bigint[], p_last_offsets bigint[], p_log_starts bigint[], p_txns_starts bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    v_missing bigint;
BEGIN
    SELECT count(*) INTO v_missing
      FROM unnest(p_ids, p_last_offsets, p_log_starts, p_txns_starts) AS p (id, last_offset, log_start, txns_start)
      LEFT JOIN LATERAL (SELECT * FROM queen.transfer_ranges x WHERE x.tenant = p_tenant AND x.partition_id = queen.renumber(p.id, p_block) OFFSET 0) r ON true
     WHERE ((p.last_offset < p.log_start OR r.segments_from <= p.log_start AND r.segments_below = p.last_offset + 1)
        AND (p.last_offset < p.txns_start OR r.txns_from <= p.txns_start AND r.txns_below = p.last_offset + 1)) IS NOT TRUE;
    IF v_missing > 0 THEN
        RAISE EXCEPTION SQLSTATE 'QG005' USING MESSAGE = format('verification failed: the log of %s partitions is incomplete', v_missing);
    END IF;
END $$;

-- finish_transfer verifies that everything has arrived, and raises the sequences above the source's. p_rehearse marks an
-- import, whose rows and manifest are not trusted: see check_import.
CREATE OR REPLACE FUNCTION queen.finish_transfer(
    p_tenant uuid, p_attempt bigint, p_chunks bigint, p_last_id bigint, p_kv_version bigint, p_retained_bytes bigint,
    p_paused_at timestamptz, p_rehearse boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off AS $$
DECLARE
    f queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'incoming', 'ready');
BEGIN
    IF f.state = 'ready' THEN
        RETURN;
    ELSIF f.step <> p_chunks THEN
        RAISE EXCEPTION SQLSTATE 'QG004' USING MESSAGE = format('the target has %s of %s chunks', f.step, p_chunks);
    END IF;
    PERFORM queen.verify_logs(p_tenant, f.block,
                k.data[array_position(k.columns, 'id')]::bigint[], k.data[array_position(k.columns, 'last_offset')]::bigint[],
                k.data[array_position(k.columns, 'log_start')]::bigint[], k.data[array_position(k.columns, 'txns_start')]::bigint[])
       FROM queen.parked_rows k WHERE k.tenant = p_tenant AND k.table_name = 'log_partitions';
    IF p_rehearse THEN
        SELECT * INTO p_last_id, p_retained_bytes FROM queen.check_import(p_tenant, f.block, p_last_id, p_kv_version);
    ELSIF (SELECT last_value FROM queen.kv_version) <= p_kv_version THEN -- versions are fencing tokens, so they must keep rising
        ALTER SEQUENCE queen.kv_version CACHE 1;
        PERFORM setval('queen.kv_version', greatest(last_value, p_kv_version)) FROM queen.kv_version;
    END IF;
    PERFORM queen.advance_ids(greatest(f.block + 1 - queen.advance_ids(0, 0), 0), p_last_id);
    UPDATE queen.fences SET paused_at = p_paused_at, retained_bytes = p_retained_bytes, arrival_epoch = (SELECT max(id) FROM queen.epochs)
     WHERE tenant = p_tenant;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'ready');
END $$;

-- trim_surplus hands the log rows below the partitions' first retained offsets to sweep_trimmed.
CREATE OR REPLACE FUNCTION queen.trim_surplus(p_ids bigint[]) RETURNS void
LANGUAGE sql SET enable_seqscan = off SET jit = off AS $$
    INSERT INTO queen.log_trims (partition_id, segments_from, segments_below, txns_from, txns_below, log_rows)
    SELECT p.id, o, least(o + 10000, p.log_start), o, least(o + 10000, p.txns_start), least(10000, greatest(p.log_start, p.txns_start) - o)
      FROM queen.log_partitions p
     CROSS JOIN LATERAL ( -- each range starts at a row, so a gap in the offsets costs nothing
            WITH RECURSIVE starts (o) AS (
                SELECT -10000::bigint
                UNION ALL
                SELECT least((SELECT min(s.base_offset) FROM queen.log_segments s
                               WHERE s.partition_id = p.id AND s.base_offset >= o + 10000 AND s.base_offset < p.log_start),
                             (SELECT min(x.base_offset) FROM queen.log_txns x
                               WHERE x.partition_id = p.id AND x.base_offset >= o + 10000 AND x.base_offset < p.txns_start))
                  FROM starts WHERE o IS NOT NULL)
            SELECT o FROM starts WHERE o >= 0) r
     WHERE p.id = ANY (p_ids) AND greatest(p.log_start, p.txns_start) > 0;
$$;

-- activate_tenant makes the target serve the tenant, and returns the length of the pause in milliseconds. Log rows that
-- retention or a deletion removed at the source after they were copied are left to the usual sweeps.
CREATE OR REPLACE FUNCTION queen.activate_tenant(p_tenant uuid, p_attempt bigint) RETURNS bigint
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET jit = off AS $$
DECLARE
    f     queen.fences := queen.enter_transfer(p_tenant, p_attempt, 'ready', 'active');
    v_ids bigint[];
BEGIN
    IF f.state = 'ready' THEN
        DELETE FROM queen.closed_tenants WHERE tenant = p_tenant;
        PERFORM queen.unpark_rows(p_tenant, f.block, f.paused_at);
        v_ids := ARRAY(SELECT r.partition_id FROM queen.transfer_ranges r WHERE r.tenant = p_tenant AND r.round = 0); -- see accept_partitions
        INSERT INTO queen.dropped_partitions (partition_id, tenant_id)
        SELECT i.id, p_tenant FROM unnest(v_ids) AS i (id) WHERE NOT EXISTS (SELECT FROM queen.log_partitions p WHERE p.id = i.id OFFSET 0);
        PERFORM queen.trim_surplus(v_ids);
        PERFORM queen.forget_transfer(p_tenant);
        UPDATE queen.fences SET arrived = p_attempt WHERE tenant = p_tenant;
        PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    END IF;
    RETURN (SELECT coalesce(greatest(extract(epoch FROM changed_at - paused_at) * 1000, 0), 0) FROM queen.fences WHERE tenant = p_tenant);
END $$;

-- reopen_tenant ends an attempt that a restore has left without a job, and makes the cell serve the tenant: with its copy
-- if that is complete, and otherwise empty. It deletes an incomplete copy in steps of about p_limit rows, and reports
-- whether it has finished. A p_arrived above 0 declares the result to be the tenant's current data.
CREATE OR REPLACE FUNCTION queen.reopen_tenant(p_tenant uuid, p_attempt bigint, p_arrived bigint, p_limit integer) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    f queen.fences := queen.take_fence(p_tenant, p_attempt);
BEGIN
    IF f.state IN ('incoming', 'clearing') THEN
        PERFORM queen.discard_transfer(p_tenant, p_attempt);
        IF NOT queen.clear_tenant(p_tenant, p_attempt, p_limit) THEN
            RETURN false;
        END IF;
    ELSIF f.state = 'ready' THEN
        PERFORM queen.activate_tenant(p_tenant, f.attempt);
    ELSIF f.state = 'active' AND f.marked_above IS NOT NULL THEN
        PERFORM queen.unmark_partitions(p_tenant);
        RETURN false;
    ELSE
        PERFORM queen.release_tenant(p_tenant, p_attempt);
        IF f.marked_above IS NOT NULL THEN
            RETURN false; -- the next calls remove the marks
        END IF;
    END IF;
    IF p_arrived > 0 THEN
        DELETE FROM queen.closed_tenants WHERE tenant = p_tenant;
        UPDATE queen.fences SET arrived = p_arrived WHERE tenant = p_tenant;
    END IF;
    PERFORM queen.set_fence(p_tenant, p_attempt, 'active');
    RETURN true;
END $$;
