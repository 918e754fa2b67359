-- Cancelling a job of an unordered queue: docs/design/unordered.md.

-- max_cancels bounds a cursor's rows in cancelled_jobs.
CREATE OR REPLACE FUNCTION queen.max_cancels() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 10000 $$;

-- is_cancelled reports whether a cursor has a record of cancelling the message at p_offset.
CREATE OR REPLACE FUNCTION queen.is_cancelled(k queen.log_consumers, p_offset bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN k.cancels IS NOT NULL AND EXISTS (
        SELECT FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ = p_offset);
END $$;

-- cancelled_offset returns the offset of the job whose cancel ended a tenant's lease, or NULL. Index: cancelled_jobs_lease.
CREATE OR REPLACE FUNCTION queen.cancelled_offset(p_tenant uuid, p_lease uuid) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT min(c.offset_) FROM (SELECT * FROM queen.cancelled_jobs c WHERE c.lease = p_lease OFFSET 0) c
             WHERE p_tenant = (SELECT q.tenant_id FROM queen.partition_row(c.partition_id) p, queen.queue_row(p.queue_id) q));
END $$;

-- skip_cancelled moves a cursor's handed_to past the cancelled jobs that follow it, and returns the cursor to store.
CREATE OR REPLACE FUNCTION queen.skip_cancelled(k queen.log_consumers) RETURNS queen.log_consumers
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    v_from bigint := k.handed_to + 1;
BEGIN
    FOR k.next_cancelled IN
        SELECT c.offset_ FROM queen.cancelled_jobs c
         WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ >= v_from ORDER BY c.offset_
    LOOP
        IF k.next_cancelled > k.handed_to + 1 THEN
            RETURN k;
        END IF;
        k.handed_to := k.next_cancelled;
    END LOOP;
    k.next_cancelled := NULL;
    RETURN k;
END $$;

-- forget_removed_cancels deletes the records of cancelled jobs below the partitions' log_start. Call it after raising log_start.
-- Locks: the cursors that have records. One that is being changed is left for the next call.
CREATE OR REPLACE FUNCTION queen.forget_removed_cancels(p_partitions bigint[]) RETURNS void
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    k         queen.log_consumers;
    v_start   bigint;
    v_deleted integer;
BEGIN
    FOR k IN
        SELECT c.* FROM unnest(p_partitions) AS w (id) CROSS JOIN LATERAL (
            SELECT * FROM queen.log_consumers c WHERE c.partition_id = w.id AND c.cancels IS NOT NULL FOR NO KEY UPDATE SKIP LOCKED) c
    LOOP
        SELECT p.log_start INTO v_start FROM queen.partition_row(k.partition_id) p;
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = k.consumer_group AND c.offset_ < v_start;
        GET DIAGNOSTICS v_deleted = ROW_COUNT;
        IF v_deleted > 0 OR k.next_cancelled = v_start THEN
            k.cancels := nullif(k.cancels - v_deleted, 0);
            k.handed_to := greatest(k.handed_to, v_start - 1);
            PERFORM queen.store_span_cursor(k);
        END IF;
    END LOOP;
END $$;

-- expire_cancels handles at most p_limit expired records, and returns how many. It deletes those that their group has passed, and
-- renews the others, which claims still need. It skips tenants that are moving. Locks: the cursors. It skips locked ones.
CREATE OR REPLACE FUNCTION queen.expire_cancels(p_limit integer) RETURNS bigint
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    r         record;
    v_passed  bigint;
    v_deleted integer;
    v_handled bigint := 0;
BEGIN
    FOR r IN
        SELECT e.partition_id AS id, e.consumer_group AS grp, array_agg(e.offset_) AS offsets FROM (
            SELECT c.* FROM queen.cancelled_jobs c
             WHERE c.expires_at < now() AND (
                 SELECT q.tenant_id FROM queen.partition_row(c.partition_id) p, queen.queue_row(p.queue_id) q) <> ALL ((SELECT queen.fenced_tenants())::uuid[])
             ORDER BY c.expires_at LIMIT p_limit) e GROUP BY 1, 2
    LOOP
        SELECT k.handed_to INTO v_passed FROM queen.log_consumers k WHERE k.partition_id = r.id AND k.consumer_group = r.grp FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = r.id AND c.consumer_group = r.grp AND c.offset_ = ANY (r.offsets) AND c.offset_ <= v_passed;
        GET DIAGNOSTICS v_deleted = ROW_COUNT;
        UPDATE queen.log_consumers k SET cancels = nullif(k.cancels - v_deleted, 0) WHERE k.partition_id = r.id AND k.consumer_group = r.grp AND v_deleted > 0;
        UPDATE queen.cancelled_jobs c SET expires_at = DEFAULT WHERE c.partition_id = r.id AND c.consumer_group = r.grp AND c.offset_ = ANY (r.offsets);
        v_handled := v_handled + cardinality(r.offsets);
    END LOOP;
    RETURN v_handled;
END $$;

-- cancel_job finishes one job for a group without running it. outcome is the job's previous state: 'waiting', 'running',
-- 'retrying' or 'cancelled'. Otherwise nothing was cancelled, and it is a refusal of queen.find_job or one of these:
--   ordered    the queue is ordered
--   no reader  nobody reads the partition yet, and the request did not name p_group (p_named is false)
--   finished   the group has finished the job, or starts after it
--   switching  the partition is still under a lease from when the queue was ordered
--   full       the group has yet to reach max_cancels cancelled jobs
-- wakes says that a pop may now get what it could not get before.
--
-- Locks: the tenant's row if the group has no cursor yet; the partition's key, as force_dead_letter_head explains; the cursor.
CREATE OR REPLACE FUNCTION queen.cancel_job(
    p_tenant uuid, p_queue text, p_group text, p_partition text, p_offset bigint, p_named boolean DEFAULT true,
    OUT outcome text, OUT wakes boolean)
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    j record := queen.find_job(p_tenant, p_queue, p_group, p_partition, p_offset);
    k queen.log_consumers;
    s queen.log_spans;
BEGIN
    wakes := false;
    IF j.refusal IS NULL AND NOT j.has_cursor THEN
        PERFORM queen.lock_tenant(p_tenant);
        j := queen.find_job(p_tenant, p_queue, p_group, p_partition, p_offset); -- the group may have been deleted meanwhile
    END IF;
    outcome := CASE WHEN NOT j.unordered THEN 'ordered' WHEN j.refusal IS NOT NULL THEN j.refusal
                    WHEN NOT j.has_cursor AND NOT p_named AND NOT EXISTS (SELECT FROM queen.partition_readers(j.partition_id)) THEN 'no reader'
                    WHEN NOT j.has_cursor AND p_offset <= j.committed THEN 'finished' END;
    IF outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM FROM queen.log_partitions p WHERE p.id = j.partition_id FOR KEY SHARE;
    IF NOT j.has_cursor THEN
        INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) VALUES (j.partition_id, p_group, j.committed) ON CONFLICT DO NOTHING;
        PERFORM queen.register_default_group(p_tenant, ARRAY[p_queue]) WHERE p_group = '__QUEUE_MODE__';
    END IF;
    k := queen.lock_span_cursor(j.partition_id, p_group, true);
    outcome := CASE WHEN k.partition_id IS NULL THEN 'no group'
                    WHEN queen.is_cancelled(k, p_offset) THEN 'cancelled'
                    WHEN queen.is_finished(k, p_offset) THEN 'finished'
                    WHEN k.lease_expires_at > clock_timestamp() THEN 'switching' END;
    IF outcome IS NOT NULL THEN
        RETURN;
    END IF;

    IF k.handed_to IS NULL THEN -- as in catch_up_cursor
        k.committed := greatest(k.committed, j.log_start - 1);
        k.last_expiry := coalesce(nullif(k.lease_expires_at, '-infinity'), k.last_expiry);
        k := queen.convert_cursor(k);
    END IF;
    k.handed_to := greatest(k.handed_to, j.log_start - 1);
    IF p_offset > k.handed_to + 1 AND k.cancels >= queen.max_cancels() AND k.handed_to < (
        SELECT min(c.offset_) FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = p_group) THEN
        outcome := 'full';
        RETURN;
    END IF;

    s := queen.span_at(k, p_offset);
    INSERT INTO queen.cancelled_jobs (partition_id, consumer_group, offset_, lease) VALUES (k.partition_id, p_group, p_offset, s.lease);
    IF k.cancels >= queen.max_cancels() THEN -- no claim needs the lowest record
        DELETE FROM queen.cancelled_jobs c WHERE c.partition_id = k.partition_id AND c.consumer_group = p_group AND c.offset_ = (
            SELECT min(x.offset_) FROM queen.cancelled_jobs x WHERE x.partition_id = k.partition_id AND x.consumer_group = p_group);
    ELSE
        k.cancels := coalesce(k.cancels, 0) + 1;
    END IF;

    outcome := 'waiting';
    IF p_offset > k.handed_to + 1 THEN
        k.next_cancelled := least(k.next_cancelled, p_offset);
    ELSIF p_offset = k.handed_to + 1 THEN
        k.handed_to := p_offset;
    ELSE
        outcome := queen.span_state(s, clock_timestamp());
        wakes := outcome = 'running' OR k.unfinished >= queen.max_unfinished();
        k := queen.split_span(k, s, p_offset);
    END IF;
    PERFORM queen.store_span_cursor(k);
    PERFORM queen.mark_wake(p_tenant, p_queue, p_group) WHERE wakes;
END $$;
