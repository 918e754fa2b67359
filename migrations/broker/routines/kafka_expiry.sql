-- The expiry of unused Kafka groups, which makes room under the plan's limit on consumer groups (grouplimit.sql).

-- record_group_use postpones the expiry of groups. The arrays have an element per use; a NULL queue stands for all of the group's.
-- Brokers also write the time in the background, so for an active group this rarely writes. A row without a time
-- never expires, and stays so. Locks: rows of unregistered_groups; it skips those that another session is writing.
CREATE OR REPLACE FUNCTION queen.record_group_use(p_tenant uuid[], p_group text[], p_queue bigint[]) RETURNS void
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    UPDATE queen.unregistered_groups u SET last_poll_at = date_trunc('second', now()) WHERE u.ctid = ANY (ARRAY(
        SELECT stale.ctid FROM (SELECT DISTINCT * FROM unnest(p_tenant, p_group, p_queue)) AS w (tenant, grp, queue)
         CROSS JOIN LATERAL (
                SELECT x.ctid FROM queen.unregistered_groups x
                 WHERE x.tenant_id = w.tenant AND x.consumer_group = w.grp
                   AND x.queue_id BETWEEN coalesce(w.queue, 0) AND coalesce(w.queue, 9223372036854775807)
                   AND x.last_poll_at < now() - interval '5 minutes' FOR NO KEY UPDATE SKIP LOCKED) stale));
END $$;

-- expire_kafka_groups deletes the offsets of the p_count Kafka groups that have been unused longest, and reports whether it did.
-- It deletes nothing unless that many have been unused for seven days, Kafka's default of offsets.retention.minutes. A group
-- with members, or that is also used over HTTP, never expires. Each expiry waits in expired_groups for a gateway to report it.
-- The caller holds the tenant's row. Locks: the groups' cursors, ascending.
CREATE OR REPLACE FUNCTION queen.expire_kafka_groups(p_tenant uuid, p_count bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    v_names  text[];
    v_locked text[] := '{}';
BEGIN
    LOOP
        v_names := ARRAY(
            SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant GROUP BY u.consumer_group
            HAVING count(u.last_poll_at) = count(*) AND max(u.last_poll_at) < now() - interval '7 days'
               AND NOT EXISTS (SELECT FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant AND k.name = u.consumer_group)
               AND NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = u.consumer_group)
               AND NOT EXISTS (SELECT FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant AND s.consumer_group = u.consumer_group)
             ORDER BY max(u.last_poll_at) LIMIT p_count);
        IF cardinality(v_names) < p_count THEN
            RETURN false;
        END IF;
        EXIT WHEN v_names <@ v_locked;
        -- A commit does not take the tenant's row, so wait for those in progress and choose again.
        PERFORM FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
          WHERE q.tenant_id = p_tenant AND k.consumer_group = ANY (v_names) ORDER BY k.partition_id, k.consumer_group FOR UPDATE OF k;
        v_locked := v_locked || v_names;
    END LOOP;
    DELETE FROM queen.expired_groups e WHERE e.id IN ( -- a cell without a gateway collects none
        SELECT o.id FROM queen.expired_groups o WHERE o.expired_at < now() - interval '30 days' FOR UPDATE SKIP LOCKED);
    INSERT INTO queen.expired_groups (tenant, consumer_group, last_used_at)
    SELECT p_tenant, u.consumer_group, max(u.last_poll_at) FROM queen.unregistered_groups u
     WHERE u.tenant_id = p_tenant AND u.consumer_group = ANY (v_names) GROUP BY u.consumer_group;
    PERFORM queen.delete_group(p_tenant, n, NULL, false) FROM unnest(v_names) AS n;
    RETURN true;
END $$;
