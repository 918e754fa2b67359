-- Moves of releases up to 0.5.0 could end a lease before its cursor's next_expiry, where no claim looks for it. Such cursors can be
-- in the tables, in parked rows and in export files.

-- repair_next_expiry lowers next_expiry to the earliest lease of each cursor of the partitions. A value that is too low is harmless,
-- so spans may change meanwhile. Locks: only the cursors that it repairs, ascending.
CREATE OR REPLACE FUNCTION queen.repair_next_expiry(p_partitions bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    r record;
BEGIN
    FOR r IN
        SELECT k.partition_id, k.consumer_group, s.due
          FROM queen.log_consumers k
         CROSS JOIN LATERAL (SELECT x.due FROM queen.leased_spans(k.partition_id, k.consumer_group, '-infinity') x ORDER BY x.due LIMIT 1) s
         WHERE k.partition_id = ANY (p_partitions) AND k.leases > 0 AND (k.next_expiry <= s.due) IS NOT TRUE
         ORDER BY k.partition_id, k.consumer_group
    LOOP
        UPDATE queen.log_consumers k SET next_expiry = least(k.next_expiry, r.due)
         WHERE k.partition_id = r.partition_id AND k.consumer_group = r.consumer_group AND k.leases > 0;
        PERFORM queen.mark_wake(q.tenant_id, q.name, r.consumer_group)
           FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = r.partition_id;
    END LOOP;
END $$;

-- The tables are repaired here, and not in a numbered migration, so that the repair commits together with unpark_rows. The lock on
-- the fences waits for calls of its older version.
SELECT FROM queen.fences WHERE state IN ('frozen', 'ready') FOR SHARE;
SELECT queen.repair_next_expiry(ARRAY(SELECT DISTINCT partition_id FROM queen.log_spans WHERE lease IS NOT NULL));
