-- Routines that only brokers of 0.11.0 call. They keep their result types, because changing one takes a DROP, which fails the calls
-- in progress. `overdue` is always NULL.

-- Such a broker calls this every minute. See seals_values.
CREATE OR REPLACE FUNCTION queen.mark_broker_features(p_broker uuid) RETURNS void
LANGUAGE sql AS $$
    INSERT INTO queen.system_state (key, value) VALUES ('old_broker', '{}') ON CONFLICT (key) DO UPDATE SET updated_at = excluded.updated_at
$$;

-- Every KV read of such a broker starts here. It would return an encrypted value as it is stored.
CREATE OR REPLACE FUNCTION queen.kv_lock(
    p_tenant uuid, p_locks bigint[], p_versions integer,
    OUT locked_at timestamptz, OUT closed boolean, OUT used_keys bigint, OUT used_bytes bigint, OUT versions bigint[])
LANGUAGE plpgsql AS $$
BEGIN
    SELECT * INTO locked_at, closed, used_keys, used_bytes, versions FROM queen.kv_begin(p_tenant, p_locks, p_versions);
    IF EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = p_tenant AND t.kv_sealed) THEN
        RAISE EXCEPTION 'this broker cannot read encrypted KV values: upgrade it, or run queengate encrypt-values --undo';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION queen.id_warnings(p_partitions bigint[], p_hashes bytea[], p_until text[], p_windows bigint[],
    p_ordinals bigint[], p_offsets bigint[], OUT lagging text, OUT overdue text)
LANGUAGE plpgsql AS $$
BEGIN
    lagging := queen.lagging_group(p_partitions, p_until, p_ordinals, p_offsets);
END $$;

CREATE OR REPLACE FUNCTION queen.push_delayed(
    p_tenant uuid, p_max bigint, p_producer text, p_queues text[], p_keys text[], p_partitions bigint[], p_delays bigint[],
    p_txns text[], p_ids uuid[], p_payloads bytea[], p_raw_bytes integer[], p_sealed boolean[], p_times timestamptz[],
    p_hashes bytea[], p_verified bigint[], p_windows bigint[], p_until text[], p_replace integer[],
    OUT refused text, OUT pending bigint, OUT applied_at timestamptz, OUT old_txns text[],
    OUT duplicates bigint[], OUT pending_ids uuid[], OUT pending_times timestamptz[], OUT of_cancelled boolean,
    OUT lagging text, OUT overdue text)
LANGUAGE plpgsql AS $$
BEGIN
    SELECT * INTO refused, pending, applied_at, old_txns, duplicates, pending_ids, pending_times, of_cancelled, lagging
      FROM queen.apply_delayed(
          p_tenant => p_tenant, p_max => p_max, p_producer => p_producer, p_queues => p_queues, p_keys => p_keys,
          p_partitions => p_partitions, p_delays => p_delays, p_txns => p_txns, p_ids => p_ids, p_payloads => p_payloads,
          p_raw_bytes => p_raw_bytes, p_sealed => p_sealed, p_times => p_times, p_hashes => p_hashes, p_verified => p_verified,
          p_windows => p_windows, p_until => p_until, p_replace => p_replace);
END $$;

CREATE OR REPLACE FUNCTION queen.move_letters(
    p_tenant uuid, p_redrive uuid, p_fence bigint, p_lease_ms bigint, p_ids uuid[], p_partition bigint,
    p_raw_bytes bigint, p_verified bigint, p_window bigint, p_blob bytea, p_hashes bytea,
    p_sealed boolean DEFAULT false
) RETURNS TABLE (outcome integer, frame integer, at_offset bigint, last_offset bigint, created_at timestamptz)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT * FROM queen.replay_letters(
        p_tenant => p_tenant, p_redrive => p_redrive, p_fence => p_fence, p_lease_ms => p_lease_ms, p_ids => p_ids,
        p_partition => p_partition, p_raw_bytes => p_raw_bytes, p_verified => p_verified, p_window => p_window, p_blob => p_blob,
        p_hashes => p_hashes, p_sealed => p_sealed, p_twins => NULL, p_twin_of => NULL);
END $$;
