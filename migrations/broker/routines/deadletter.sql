-- queen.replay_letters puts dead letters back into the log at the end of one partition and deletes them, in one
-- transaction: whatever happens, a message is either dead or in the log. p_blob holds the letters, in the
-- order of p_ids; allocation, deduplication, segment, sidecar and ledger are push_bundle's. A copy in its original's
-- partition is only for the group that gave it up: replay_targets.sql.
--
-- Outcomes, in the first column:
--   0 moved: at_offset is the first offset, last_offset the partition's, created_at the stamp
--   1 duplicate: one row per frame (from 0) that the log held already, with the original's offset and stamp. Those
--     letters are deleted, the others untouched: offer them again
--   2 changed: a letter is gone, or another session holds it. Nothing was done
--   3 missing: the partition does not exist or is not the tenant's. Nothing was done
--   4 lost: the redrive ended or is held by another. Nothing was done
--   5 plaintext: the destination's queue is encrypted and the segment is not. Nothing was done
--   6 no reader: a copy would be for a group that no longer reads the partition. Nothing was done
--
-- p_redrive NULL is a replay by hand. Else the redrive's counters and its lease move in the same transaction, so they
-- are exact after any crash. p_verified, p_window and p_sealed are as for
-- push_bundle.
--
-- p_twins are other dead letters of the same messages as the letters p_twin_of. They are deleted with those, and count as duplicates.
--
-- A lone letter is waited for: two replays of it meet here, and the second finds it gone. Locks: the redrive's row, the
-- partition, the letters, and that of record_replays.
--
-- IS TRUE keeps the planner off the tenant's index, which it would scan for a tenant that is missing from the statistics.
CREATE OR REPLACE FUNCTION queen.replay_letters(
    p_tenant uuid, p_redrive uuid, p_fence bigint, p_lease_ms bigint, p_ids uuid[], p_partition bigint,
    p_raw_bytes bigint, p_verified bigint, p_window bigint, p_blob bytea, p_hashes bytea,
    p_sealed boolean, p_twins uuid[], p_twin_of uuid[]
) RETURNS TABLE (outcome integer, frame integer, at_offset bigint, last_offset bigint, created_at timestamptz)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    v_count  integer := cardinality(p_ids);
    v_held   integer;
    v_gone   uuid[]; -- letters that are in the log after this call
    v_copies bigint[]; -- their offsets there
    v_moved  integer := 0;
    r        record;
BEGIN
    IF p_redrive IS NOT NULL THEN
        PERFORM 1 FROM queen.redrives d
          WHERE d.id = p_redrive AND d.tenant_id = p_tenant AND d.fence = p_fence AND d.state = 'running' FOR NO KEY UPDATE;
        IF NOT FOUND THEN
            RETURN QUERY SELECT 4, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
            RETURN;
        END IF;
    END IF;

    PERFORM 1 FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
      WHERE p.id = p_partition AND q.tenant_id = p_tenant FOR NO KEY UPDATE OF p;
    IF NOT FOUND THEN
        RETURN QUERY SELECT 3, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    IF v_count = 1 THEN
        PERFORM 1 FROM queen.log_dlq d WHERE d.id = p_ids[1] AND (d.tenant_id = p_tenant) IS TRUE FOR UPDATE;
        GET DIAGNOSTICS v_held = ROW_COUNT;
    ELSE
        SELECT count(*) INTO v_held FROM (
            SELECT 1 FROM queen.log_dlq d WHERE d.id = ANY (p_ids) AND (d.tenant_id = p_tenant) IS TRUE FOR UPDATE SKIP LOCKED) l;
    END IF;
    IF v_held <> v_count THEN
        RETURN QUERY SELECT 2, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    IF EXISTS (SELECT d.consumer_group FROM queen.log_dlq d WHERE d.id = ANY (p_ids) AND (d.partition_id = p_partition) IS TRUE
               EXCEPT SELECT g.consumer_group FROM queen.partition_readers(p_partition) g) THEN
        RETURN QUERY SELECT 6, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
        RETURN;
    END IF;

    FOR r IN
        SELECT b.status, b.frame, b.at_offset, b.last_offset, b.created_at
        FROM queen.push_bundle(
            p_wait => true, p_partitions => ARRAY[p_partition], p_counts => ARRAY[v_count], p_raw_bytes => ARRAY[p_raw_bytes],
            p_verified => ARRAY[p_verified], p_windows => ARRAY[p_window], p_tenants => ARRAY[p_tenant], p_blobs => ARRAY[p_blob],
            p_hashes => ARRAY[p_hashes], p_sealed => ARRAY[p_sealed], p_uids => NULL) b
    LOOP
        CASE r.status
            WHEN 0 THEN
                v_gone := p_ids;
                v_copies := ARRAY(SELECT generate_series(r.at_offset, r.at_offset + v_count - 1));
                v_moved := v_count;
                PERFORM queen.target_replays(p_tenant, p_ids, p_partition, r.at_offset);
            WHEN 1 THEN
                v_gone := v_gone || p_ids[r.frame + 1];
                v_copies := v_copies || r.at_offset;
            WHEN 4 THEN
                RETURN QUERY SELECT 5, NULL::integer, NULL::bigint, NULL::bigint, NULL::timestamptz;
                RETURN;
            ELSE
                RAISE EXCEPTION 'replay_letters: push_bundle answers % for a locked partition', r.status;
        END CASE;
        RETURN QUERY SELECT r.status::integer, r.frame, r.at_offset, r.last_offset, r.created_at;
    END LOOP;

    SELECT v_gone || array_agg(t.id), v_copies || array_agg(v_copies[array_position(v_gone, t.original)]) INTO v_gone, v_copies
      FROM unnest(p_twins, p_twin_of) AS t (id, original)
     CROSS JOIN LATERAL (SELECT FROM queen.log_dlq d WHERE d.id = t.id AND (d.tenant_id = p_tenant) IS TRUE FOR UPDATE SKIP LOCKED) d
     WHERE t.original = ANY (v_gone);

    PERFORM queen.record_replays(p_tenant, v_gone, p_partition, v_copies);
    DELETE FROM queen.log_dlq d WHERE d.id = ANY (v_gone) AND (d.tenant_id = p_tenant) IS TRUE;
    IF p_redrive IS NOT NULL THEN
        UPDATE queen.redrives d
           SET moved = d.moved + v_moved, duplicate = d.duplicate + cardinality(v_gone) - v_moved,
               lease_until = clock_timestamp() + p_lease_ms * interval '1 ms'
         WHERE d.id = p_redrive;
    END IF;
END
$$;

-- queen.dead_letter_head files the message at the head of a group's partition as a dead letter and moves the cursor past
-- it, in one transaction. Outcomes: 0 filed, 1 not the tenant's partition, 2 the group has no cursor there, 3 the message
-- is consumed already, 4 it is leased until `until`, 5 it is not the next one: `head` is. committed is the cursor after
-- the call. On an unordered queue, any unfinished message that was delivered can be filed too. Locks: the consumer's row.
CREATE OR REPLACE FUNCTION queen.dead_letter_head(
    p_tenant uuid, p_partition uuid, p_group text, p_offset bigint,
    p_id uuid, p_message uuid, p_txn text, p_payload bytea, p_error text, p_created timestamptz,
    OUT outcome integer, OUT partition_id bigint, OUT queue text, OUT head bigint, OUT committed bigint,
    OUT last_offset bigint, OUT until timestamptz
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    p record;
    k queen.log_consumers;
    v_failures integer;
BEGIN
    SELECT p.id, p.name, p.log_start, p.last_offset, q.name AS queue INTO p
      FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.uid = p_partition AND q.tenant_id = p_tenant;
    IF NOT FOUND THEN
        outcome := 1;
        RETURN;
    END IF;
    partition_id := p.id;
    queue := p.queue;
    last_offset := p.last_offset;

    SELECT * INTO k FROM queen.log_consumers c WHERE c.partition_id = p.id AND c.consumer_group = p_group FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        outcome := 2;
        RETURN;
    END IF;
    committed := k.committed;
    head := queen.nearest_job(p.id, p_group, greatest(k.committed + 1, p.log_start));
    v_failures := CASE WHEN k.retry_offset <> p_offset THEN 0 ELSE k.batch_retry_count END;
    IF k.handed_to IS NOT NULL THEN
        SELECT * INTO outcome, head, until, v_failures FROM queen.take_out_of_spans(k, p.log_start, p_offset);
    ELSIF p_offset < head THEN
        outcome := 3;
    ELSIF k.lease_expires_at > clock_timestamp() THEN
        outcome := 4;
        until := k.lease_expires_at;
    ELSIF p_offset > head THEN
        outcome := 5;
    ELSE
        outcome := 0;
        committed := p_offset;
        UPDATE queen.log_consumers c
           SET committed = p_offset, batch_end = NULL, worker_id = NULL, lease_expires_at = NULL, lease_acquired_at = NULL,
               batch_retry_count = 0, last_error = NULL, attempt_offset = NULL, retry_at = NULL, total_consumed = c.total_consumed + 1
         WHERE c.partition_id = p.id AND c.consumer_group = p_group;
        IF k.retry_at > clock_timestamp() THEN
            PERFORM queen.mark_move(p_tenant, p.queue, p_group); -- brokers would otherwise wait until retry_at
        END IF;
    END IF;
    IF outcome = 0 THEN
        INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_,
                                   message_id, transaction_id, payload, error, retry_count, created_at)
        VALUES (p_id, p_tenant, p.queue, p.id, p.name, p_group, p_offset, p_message, p_txn, p_payload, p_error, v_failures, p_created);
    END IF;
END
$$;

-- queen.force_dead_letter_head is dead_letter_head that first ends the lease on the message. The rest of that batch is
-- delivered again. Locks: the partition's key, which updating the cursor twice would lock too late; then the consumer's row.
CREATE OR REPLACE FUNCTION queen.force_dead_letter_head(
    p_tenant uuid, p_partition uuid, p_group text, p_offset bigint,
    p_id uuid, p_message uuid, p_txn text, p_payload bytea, p_error text, p_created timestamptz,
    OUT outcome integer, OUT partition_id bigint, OUT queue text, OUT head bigint, OUT committed bigint,
    OUT last_offset bigint, OUT until timestamptz
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    v_leased boolean;
BEGIN
    PERFORM FROM queen.log_partitions p WHERE p.uid = p_partition FOR KEY SHARE;
    UPDATE queen.log_consumers k SET lease_expires_at = '-infinity'
      FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
     WHERE p.uid = p_partition AND q.tenant_id = p_tenant AND k.partition_id = p.id AND k.consumer_group = p_group
       AND k.lease_expires_at IS NOT NULL AND p_offset = greatest(k.committed + 1, p.log_start);
    v_leased := FOUND OR queen.expire_span(p_tenant, p_partition, p_group, p_offset);
    SELECT * INTO outcome, partition_id, queue, head, committed, last_offset, until
      FROM queen.dead_letter_head(
          p_tenant => p_tenant, p_partition => p_partition, p_group => p_group, p_offset => p_offset, p_id => p_id, p_message => p_message,
          p_txn => p_txn, p_payload => p_payload, p_error => p_error, p_created => p_created);
    IF v_leased THEN
        PERFORM queen.mark_move(p_tenant, queue, p_group); -- brokers would otherwise wait for the lease to expire
    END IF;
END
$$;

-- queen.error_signature is the form of earlier releases, which replaces status codes too. The current one is in signatures.sql.
CREATE OR REPLACE FUNCTION queen.error_signature(p_error text) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT regexp_replace(regexp_replace(queen.cut_text(p_error, 512) COLLATE "C",
        '\y(?:[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|0x[0-9a-fA-F]+|[0-9a-fA-F]{16,})\y', '<id>', 'g'), '[0-9]+', '<n>', 'g')
$$;
