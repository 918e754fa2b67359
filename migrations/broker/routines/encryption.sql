-- The values of a tenant that are encrypted besides payloads: docs/design/storage.md#encryption.

-- seals_values reports whether brokers encrypt a tenant's new values. That waits until no broker of 0.11.0 runs, which cannot read them.
CREATE OR REPLACE FUNCTION queen.seals_values(p_tenant uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = p_tenant AND t.encrypts AND (t.kv_sealed OR NOT EXISTS (
        SELECT FROM queen.system_state s WHERE s.key = 'old_broker' AND s.updated_at > now() - interval '3 minutes')));
END $$;

-- stored_values returns all values of a tenant that may be encrypted, for the tools that deal with keys. name is a KV value's
-- namespace and key. It returns nothing for a tenant that does not encrypt.
CREATE OR REPLACE FUNCTION queen.stored_values(p_tenant uuid) RETURNS TABLE (source text, place tid, name bytea, value bytea)
LANGUAGE sql STABLE AS $$
    SELECT * FROM (
        SELECT 'kv', k.ctid, textsend(k.namespace || '/') || k.key, k.value FROM queen.kv k WHERE k.tenant_id = p_tenant
        UNION ALL SELECT 'log_dlq', d.ctid, NULL, textsend(d.error) FROM queen.log_dlq d WHERE d.tenant_id = p_tenant
        UNION ALL SELECT 'message_traces', e.ctid, NULL, textsend(e.data) FROM queen.message_traces e WHERE e.tenant_id = p_tenant
        UNION ALL SELECT 'replays', r.ctid, NULL, textsend(r.error) FROM queen.replays r WHERE r.tenant_id = p_tenant
        UNION ALL SELECT 'redrives', r.ctid, NULL, textsend(r.error_part) FROM queen.redrives r WHERE r.tenant_id = p_tenant
        UNION ALL SELECT 'log_consumers', k.ctid, NULL, textsend(k.last_error)
            FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
           WHERE q.tenant_id = p_tenant
        UNION ALL SELECT 'log_spans', s.ctid, NULL, textsend(s.last_error)
            FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_spans s ON s.partition_id = p.id
           WHERE q.tenant_id = p_tenant AND q.unordered) AS v (source, place, name, value)
     WHERE v.value <> '' AND (SELECT t.encrypts FROM queen.tenants t WHERE t.tenant_id = p_tenant)
$$;

-- replace_value overwrites a row of stored_values, unless it has changed or is locked. A NULL deletes a KV value.
-- It reports whether it did. The snapshot that read the row must still be open, so that no other row can have taken its place.
CREATE OR REPLACE FUNCTION queen.replace_value(p_tenant uuid, p_source text, p_place tid, p_old bytea, p_new bytea) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    v_column text := CASE WHEN p_source = 'message_traces' THEN 'data' WHEN p_source = 'redrives' THEN 'error_part'
                          WHEN p_source IN ('log_dlq', 'replays') THEN 'error' ELSE 'last_error' END;
    v_size   integer;
    v_rows   integer;
BEGIN
    IF p_source = 'kv' THEN
        SELECT k.size INTO v_size FROM queen.kv k
         WHERE k.ctid = p_place AND k.tenant_id = p_tenant AND k.value = p_old FOR UPDATE SKIP LOCKED;
        IF FOUND AND p_new IS NULL THEN
            DELETE FROM queen.kv k WHERE k.ctid = p_place;
            PERFORM queen.kv_account(p_tenant, -1, -v_size, NULL, NULL);
        ELSIF FOUND THEN
            UPDATE queen.kv k SET value = p_new WHERE k.ctid = p_place;
        END IF;
        RETURN v_size IS NOT NULL;
    END IF;
    EXECUTE format(
        'UPDATE queen.%1$I SET %2$I = convert_from($3, ''UTF8'')
          WHERE ctid = (SELECT t.ctid FROM queen.%1$I t WHERE t.ctid = $1 AND textsend(t.%2$I) = $2 FOR NO KEY UPDATE SKIP LOCKED)',
        p_source, v_column) USING p_place, p_old, p_new;
    GET DIAGNOSTICS v_rows = ROW_COUNT;
    IF v_rows > 0 AND p_source = 'message_traces' THEN -- no trigger counts an update there
        INSERT INTO queen.retained_ledger VALUES (p_tenant, octet_length(p_new) - octet_length(p_old));
    END IF;
    RETURN v_rows > 0;
END $$;
