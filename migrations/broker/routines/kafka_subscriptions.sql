-- A Kafka group reads a topic from its first join, before it has committed. Triggers record the subscriptions.
-- Rows are written under the lock of their group's row, and deletions skip locked rows.

-- subscribed_topics returns the first p_limit topics in a consumer's join metadata, or none if it is malformed. The metadata begins
-- with a version (2 bytes) and the number of topics (4), and each name with its length (2), all big-endian.
CREATE OR REPLACE FUNCTION queen.subscribed_topics(p_metadata bytea, p_limit integer) RETURNS text[]
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    v_bytes  bytea := p_metadata || ''; -- decompressed once
    v_topics text[] := '{}';
    v_at     integer := 6;
    v_length integer;
BEGIN
    FOR i IN 1 .. least(('x' || encode(substr(v_bytes, 3, 4), 'hex'))::bit(32)::integer, p_limit) LOOP
        v_length := get_byte(v_bytes, v_at) * 256 + get_byte(v_bytes, v_at + 1);
        v_at := v_at + 2 + v_length;
        IF v_at > length(v_bytes) THEN
            RETURN '{}';
        ELSIF v_length BETWEEN 1 AND 512 THEN -- the length of a queue's name
            v_topics := v_topics || convert_from(substr(v_bytes, v_at - v_length + 1, v_length), 'UTF8');
        END IF;
    END LOOP;
    RETURN v_topics;
EXCEPTION WHEN data_exception THEN
    RETURN '{}';
END $$;

-- record_kafka_subscriptions records a member's topics. Over the tenant's limit it drops the subscriptions to missing topics first,
-- then those for which a commit already makes the group a reader, then those that expire soonest.
CREATE OR REPLACE FUNCTION queen.record_kafka_subscriptions(m queen.kafka_members) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    max_subscriptions CONSTANT integer := 10000;
BEGIN
    INSERT INTO queen.kafka_subscriptions AS s (tenant_id, queue, consumer_group, generation)
    SELECT DISTINCT m.tenant_id, t.name, m.group_name, m.joined_for
      FROM queen.kafka_groups g, unnest(queen.subscribed_topics(m.metadata[1], max_subscriptions)) AS t (name)
     WHERE g.tenant_id = m.tenant_id AND g.name = m.group_name AND g.protocol_type = 'consumer'
    ON CONFLICT (tenant_id, queue, consumer_group) DO UPDATE SET generation = excluded.generation, expires_at = NULL
     WHERE s.generation < excluded.generation OR s.expires_at IS NOT NULL;
    IF FOUND AND (SELECT count(*) FROM queen.kafka_subscriptions s WHERE s.tenant_id = m.tenant_id) > max_subscriptions THEN
        DELETE FROM queen.kafka_subscriptions d WHERE d.ctid = ANY (ARRAY(
            SELECT x.ctid FROM queen.kafka_subscriptions x WHERE x.ctid = ANY (ARRAY(
                SELECT s.ctid FROM queen.kafka_subscriptions s
                  LEFT JOIN LATERAL (SELECT q.id FROM queen.queues q WHERE q.tenant_id = s.tenant_id AND q.name = s.queue OFFSET 0) q ON true
                 WHERE s.tenant_id = m.tenant_id
                 ORDER BY (s.expires_at <= now()) IS TRUE, q.id IS NULL,
                          EXISTS (SELECT FROM queen.unregistered_groups u WHERE u.queue_id = q.id AND u.consumer_group = s.consumer_group OFFSET 0),
                          s.expires_at DESC
                OFFSET max_subscriptions))
               FOR UPDATE SKIP LOCKED));
    END IF;
END $$;

-- track_kafka_subscriptions is the trigger of members and groups. A subscription expires seven days after the group has lost its
-- last member, or has begun a generation without it: as long as Kafka keeps the offsets of an empty group.
CREATE OR REPLACE FUNCTION queen.track_kafka_subscriptions() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    IF TG_TABLE_NAME = 'kafka_members' THEN
        IF (NEW.joined_for, NEW.metadata) IS DISTINCT FROM (OLD.joined_for, OLD.metadata) THEN
            PERFORM queen.record_kafka_subscriptions(NEW);
        END IF;
    ELSIF NEW.generation IS DISTINCT FROM OLD.generation AND coalesce(current_setting('queen.parking', true), '') = '' THEN
        UPDATE queen.kafka_subscriptions s SET expires_at = now() + interval '7 days'
         WHERE s.tenant_id = OLD.tenant_id AND s.consumer_group = OLD.name AND s.expires_at IS NULL
           AND (TG_OP = 'DELETE' OR s.generation < NEW.generation);
    END IF;
    RETURN NULL;
END $$;

-- forget_kafka_subscriptions deletes the subscriptions of a group to a queue, except those of live members, and returns their
-- queues. NULL matches every group or queue.
CREATE OR REPLACE FUNCTION queen.forget_kafka_subscriptions(p_tenant uuid, p_group text, p_queue text) RETURNS text[]
LANGUAGE sql AS $$
    WITH gone AS (
        DELETE FROM queen.kafka_subscriptions d WHERE d.ctid = ANY (ARRAY(
            SELECT s.ctid FROM queen.kafka_subscriptions s
             WHERE s.tenant_id = p_tenant AND (p_group IS NULL OR s.consumer_group = p_group) AND (p_queue IS NULL OR s.queue = p_queue)
               AND (s.expires_at IS NOT NULL OR NOT EXISTS (
                    SELECT FROM queen.kafka_members m WHERE m.tenant_id = p_tenant AND m.group_name = s.consumer_group AND m.expires_at > now()))
               FOR UPDATE SKIP LOCKED))
        RETURNING d.queue)
    SELECT array_agg(g.queue) FROM gone g
$$;

DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger g WHERE g.tgrelid = 'queen.kafka_groups'::regclass AND g.tgname = 'track_subscriptions') THEN
        CREATE TRIGGER track_subscriptions AFTER UPDATE OF generation OR DELETE ON queen.kafka_groups
            FOR EACH ROW EXECUTE FUNCTION queen.track_kafka_subscriptions();
        CREATE TRIGGER track_subscriptions AFTER INSERT OR UPDATE OF metadata ON queen.kafka_members
            FOR EACH ROW EXECUTE FUNCTION queen.track_kafka_subscriptions();
        PERFORM queen.record_kafka_subscriptions(m) FROM queen.kafka_members m;
    END IF;
EXCEPTION WHEN deadlock_detected THEN
    RAISE lock_not_available; -- the migration is retried
END $$;
