-- The plan limit on consumer groups. It counts distinct names: a name exists while it is registered on a queue or a scope, has
-- cursors from a seek or a Kafka commit, or has Kafka members. The group of consumers that name none is free.

-- count_groups returns the number of a tenant's groups. No lock. Index: group_registrations_group, one probe per name.
CREATE OR REPLACE FUNCTION queen.count_groups(p_tenant uuid) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (WITH RECURSIVE registered (name) AS (
        SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant
        UNION ALL
        SELECT (SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group > g.name)
          FROM registered g WHERE g.name IS NOT NULL)
    SELECT count(n.name) FROM (
        SELECT g.name FROM registered g
        UNION SELECT s.consumer_group FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant
        UNION SELECT k.name FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant
        UNION SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant) n
     WHERE n.name <> '__QUEUE_MODE__');
END $$;

-- check_group_limit returns NULL if the group exists or may be created under the limit p_max (NULL: none), and else the
-- number of groups. It deletes abandoned Kafka groups if that makes room. Call it in the transaction that creates the group,
-- and roll it back if the request is refused afterwards.
-- Locks: the tenant's row, unless p_max is NULL; then the cursors of abandoned groups.
CREATE OR REPLACE FUNCTION queen.check_group_limit(p_tenant uuid, p_group text, p_max bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    v_count bigint;
BEGIN
    IF p_max IS NULL OR p_group = '__QUEUE_MODE__' THEN
        RETURN NULL;
    END IF;
    PERFORM queen.lock_tenant(p_tenant);
    IF EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.consumer_group = p_group)
       OR EXISTS (SELECT FROM queen.unregistered_groups u WHERE u.tenant_id = p_tenant AND u.consumer_group = p_group)
       OR EXISTS (SELECT FROM queen.kafka_groups k WHERE k.tenant_id = p_tenant AND k.name = p_group)
       OR EXISTS (SELECT FROM queen.scope_registrations s WHERE s.tenant_id = p_tenant AND s.consumer_group = p_group) THEN
        RETURN NULL;
    END IF;
    v_count := queen.count_groups(p_tenant);
    IF v_count < p_max THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN NOT queen.expire_kafka_groups(p_tenant, v_count - p_max + 1) THEN v_count END;
END $$;

-- The next three are register_group, register_scope and seek_group under the limit. Over it they write nothing, and
-- existing is the number of groups; otherwise it is NULL. A group that is registered already takes no lock.
-- After any other refusal they raise and catch QGUND, which undoes the expiry of other groups and keeps the results.
CREATE OR REPLACE FUNCTION queen.register_group_within(
    p_max bigint, p_tenant uuid, p_group text, p_queue text, p_mode text, p_from timestamptz, p_conflation boolean, p_limit bigint,
    p_whole bigint, OUT existing bigint, OUT outcome text, OUT conflating boolean)
LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queen.group_registrations r WHERE r.tenant_id = p_tenant AND r.queue = p_queue AND r.consumer_group = p_group) THEN
        existing := queen.check_group_limit(p_tenant, p_group, p_max);
    END IF;
    IF existing IS NULL THEN
        SELECT * INTO outcome, conflating FROM queen.register_group(p_tenant, p_group, p_queue, p_mode, p_from, p_conflation, p_limit, p_whole);
    END IF;
    IF outcome = 'full' THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;

CREATE OR REPLACE FUNCTION queen.register_scope_within(
    p_max bigint, p_tenant uuid, p_group text, p_namespace text, p_task text, p_mode text, p_from timestamptz, p_conflation boolean,
    p_limit bigint, p_whole bigint, OUT existing bigint, OUT outcome text, OUT conflating boolean)
LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queen.scope_registrations r
                    WHERE r.tenant_id = p_tenant AND r.namespace = p_namespace AND r.task = p_task AND r.consumer_group = p_group) THEN
        existing := queen.check_group_limit(p_tenant, p_group, p_max);
    END IF;
    IF existing IS NULL THEN
        SELECT * INTO outcome, conflating
          FROM queen.register_scope(
              p_tenant => p_tenant, p_group => p_group, p_namespace => p_namespace, p_task => p_task, p_mode => p_mode, p_from => p_from,
              p_conflation => p_conflation, p_limit => p_limit, p_whole => p_whole);
    END IF;
    IF outcome = 'full' THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;

CREATE OR REPLACE FUNCTION queen.seek_group_within(
    p_max bigint, p_tenant uuid, p_group text, p_queue text, p_partition text, p_at timestamptz, OUT existing bigint, OUT moved bigint)
LANGUAGE plpgsql AS $$
BEGIN
    existing := queen.check_group_limit(p_tenant, p_group, p_max);
    moved := CASE WHEN existing IS NULL THEN queen.seek_group(p_tenant, p_group, p_queue, p_partition, p_at) ELSE 0 END;
    IF moved = 0 THEN
        RAISE SQLSTATE 'QGUND';
    END IF;
EXCEPTION WHEN SQLSTATE 'QGUND' THEN
    RETURN;
END $$;

-- forget_unregistered_groups deletes the tenant's rows of unregistered_groups that have no cursor left, of one group or
-- (p_group NULL) of all. The caller holds the tenant's row.
CREATE OR REPLACE FUNCTION queen.forget_unregistered_groups(p_tenant uuid, p_group text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM queen.unregistered_groups u
     WHERE u.tenant_id = p_tenant AND (p_group IS NULL OR u.consumer_group = p_group) AND NOT EXISTS (
            SELECT FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE p.queue_id = u.queue_id AND k.consumer_group = u.consumer_group OFFSET 0);
END $$;
