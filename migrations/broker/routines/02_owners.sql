-- A restored database issues the ids of queues and partitions again, possibly to another tenant. A statement that gets such an id
-- from a broker therefore checks its owner, and treats a mismatch as a missing row: "Ids and their owners" in docs/design/restores.md.
--
-- These are PL/pgSQL functions, so that a statement pays nothing for a call that it does not reach.

-- queue_uid returns the uid of a queue, for partitions that lack their copy of it.
CREATE OR REPLACE FUNCTION queen.queue_uid(p_queue bigint) RETURNS uuid
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT q.uid FROM queen.queue_row(p_queue) q);
END $$;

-- owns_queue reports whether a queue is the tenant's.
CREATE OR REPLACE FUNCTION queen.owns_queue(p_tenant uuid, p_queue bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM queen.queue_row(p_queue) q WHERE q.tenant_id = p_tenant);
END $$;

-- owns_partition does the same for a partition.
CREATE OR REPLACE FUNCTION queen.owns_partition(p_tenant uuid, p_partition bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN queen.owns_queue(p_tenant, (SELECT p.queue_id FROM queen.partition_row(p_partition) p));
END $$;

-- owned_partitions returns p_ids with -1, which no partition has, in place of each id that fails its check. An id is checked against
-- its element of p_uids, or against the tenant if that is NULL. Zeros stay. A repeated id costs one lookup.
CREATE OR REPLACE FUNCTION queen.owned_partitions(p_tenant uuid, p_ids bigint[], p_uids uuid[] DEFAULT NULL) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    v_positions bigint[];
    i           bigint;
BEGIN
    FOR v_positions IN
        SELECT w.positions
          FROM (SELECT u.id, u.uid, array_agg(u.n) AS positions FROM unnest(p_ids, p_uids) WITH ORDINALITY AS u (id, uid, n)
                 WHERE u.id <> 0 GROUP BY 1, 2) w
          LEFT JOIN LATERAL queen.partition_row(w.id) p ON true
         WHERE NOT coalesce(p.uid = w.uid, queen.owns_queue(p_tenant, p.queue_id))
    LOOP
        FOREACH i IN ARRAY v_positions LOOP
            p_ids[i] := -1;
        END LOOP;
    END LOOP;
    RETURN p_ids;
END $$;
