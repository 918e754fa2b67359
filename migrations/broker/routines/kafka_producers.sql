-- The positions of idempotent Kafka producers: docs/design/kafka-producers.md.

-- sequence_after reports whether sequence number p_a comes after p_b. They wrap around at 2^31.
CREATE OR REPLACE FUNCTION queen.sequence_after(p_a integer, p_b integer) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT (p_a::bigint - p_b) & 2147483647 BETWEEN 1 AND 1073741824 $$;

-- push_kafka_bundle is push_bundle (p_*) for segments that hold batches of idempotent producers. k_* has each batch's segment,
-- producer, epoch and next sequence number. A producer occurs once in a segment. There is one more result:
--   status 5  fenced: one row per producer that has stored a batch of a higher epoch, with its id in at_offset
--
-- Locks: the partition rows, as push_bundle, then the rows of their producers.
CREATE OR REPLACE FUNCTION queen.push_kafka_bundle(
    p_wait bool, p_partitions bigint[], p_counts integer[], p_raw_bytes bigint[], p_verified bigint[],
    p_windows bigint[], p_tenants uuid[], p_blobs bytea[], p_hashes bytea[], p_sealed boolean[], p_uids uuid[],
    k_ordinals integer[], k_producers bigint[], k_epochs integer[], k_next integer[]
) RETURNS TABLE (ordinal integer, status smallint, frame integer, at_offset bigint, last_offset bigint, created_at timestamptz)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_memoize = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    v_offered bigint[] := p_partitions; -- 0 for a segment that has its result, so that push_bundle leaves it out
BEGIN
    IF p_wait THEN
        PERFORM 1 FROM queen.log_partitions p WHERE p.id = ANY (p_partitions) AND (p.uid = ANY (p_uids)) IS NOT FALSE
        ORDER BY p.id FOR NO KEY UPDATE;
    END IF;

    -- A row that is busy now must be left out, because push_bundle could still get it and would store its batches unchecked.
    FOR ordinal, status IN
        SELECT i.ordinal, CASE WHEN own.id IS NULL THEN 3 ELSE 2 END
        FROM (SELECT DISTINCT unnest(k_ordinals)) AS i (ordinal)
        LEFT JOIN LATERAL (
            SELECT p.id FROM queen.log_partitions p
            WHERE p.id BETWEEN p_partitions[i.ordinal] AND p_partitions[i.ordinal] AND queen.is_frozen(p.moving_tenant) IS NOT TRUE
              AND coalesce(p.uid = p_uids[i.ordinal], queen.owns_queue(p_tenants[i.ordinal], p.queue_id))
            ORDER BY p.id DESC LIMIT 1) own ON true
        WHERE (SELECT p.id FROM queen.log_partitions p WHERE p.id BETWEEN own.id AND own.id
               ORDER BY p.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) IS NULL
    LOOP
        v_offered[ordinal] := 0;
        RETURN NEXT;
    END LOOP;

    -- A new snapshot, which sees what the previous holders of the locks have committed.
    FOR ordinal, status, at_offset IN
        SELECT b.ordinal, 5, b.producer FROM unnest(k_ordinals, k_producers, k_epochs) AS b (ordinal, producer, epoch)
        WHERE b.epoch < (SELECT k.epoch FROM queen.kafka_producers k WHERE k.partition_id = v_offered[b.ordinal] AND k.producer_id = b.producer)
    LOOP
        v_offered[ordinal] := 0;
        RETURN NEXT;
    END LOOP;

    RETURN QUERY
    WITH pushed AS MATERIALIZED (
        SELECT * FROM queen.push_bundle(
            p_wait => p_wait, p_partitions => v_offered, p_counts => p_counts, p_raw_bytes => p_raw_bytes, p_verified => p_verified,
            p_windows => p_windows, p_tenants => p_tenants, p_blobs => p_blobs, p_hashes => p_hashes, p_sealed => p_sealed,
            p_uids => p_uids)
    ), advanced AS (
        INSERT INTO queen.kafka_producers AS k (partition_id, producer_id, tenant_id, written_at, next_sequence, epoch)
        SELECT p_partitions[b.ordinal], b.producer, p_tenants[b.ordinal], now(), b.next, b.epoch
        FROM unnest(k_ordinals, k_producers, k_epochs, k_next) AS b (ordinal, producer, epoch, next)
        WHERE b.ordinal = ANY (ARRAY(SELECT s.ordinal FROM pushed s WHERE s.status = 0))
        ON CONFLICT (partition_id, producer_id) DO UPDATE
        SET epoch         = excluded.epoch,
            next_sequence = CASE WHEN k.epoch = excluded.epoch AND queen.sequence_after(k.next_sequence, excluded.next_sequence)
                                 THEN k.next_sequence ELSE excluded.next_sequence END,
            written_at    = CASE WHEN k.written_at > now() - interval '1 minute' THEN k.written_at ELSE now() END
    )
    SELECT * FROM pushed s WHERE v_offered[s.ordinal] = p_partitions[s.ordinal];
END
$$;

-- purge_kafka_producers deletes up to p_limit rows that have had no write for a day, or are not among their tenant's newest
-- p_keep, and returns how many. It waits for no lock, and takes none until it has found the rows. Index: kafka_producers_age.
CREATE OR REPLACE FUNCTION queen.purge_kafka_producers(p_keep integer, p_limit integer) RETURNS bigint
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
    WITH RECURSIVE tenant (id) AS (
        (SELECT k.tenant_id FROM queen.kafka_producers k ORDER BY 1 LIMIT 1)
        UNION ALL
        SELECT (SELECT k.tenant_id FROM queen.kafka_producers k WHERE k.tenant_id > t.id ORDER BY 1 LIMIT 1) FROM tenant t WHERE t.id IS NOT NULL
    ), due (version) AS (
        SELECT expired.ctid FROM tenant t CROSS JOIN LATERAL (
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.tenant_id = t.id AND k.written_at < now() - interval '1 day' LIMIT p_limit) expired
        UNION ALL
        SELECT excess.ctid FROM tenant t CROSS JOIN LATERAL (
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.tenant_id = t.id ORDER BY k.written_at DESC OFFSET p_keep LIMIT p_limit) excess
        LIMIT p_limit
    ), deleted AS (
        DELETE FROM queen.kafka_producers WHERE ctid = ANY (ARRAY(
            SELECT k.ctid FROM queen.kafka_producers k WHERE k.ctid = ANY (ARRAY(SELECT d.version FROM due d)) FOR UPDATE SKIP LOCKED))
        RETURNING 1
    )
    SELECT count(*) FROM deleted
$$;
