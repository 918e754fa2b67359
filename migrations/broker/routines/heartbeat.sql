-- Leases do not run out during an outage of the cell: docs/design/delivery.md.

-- expiry_after_outage adds an outage's length to a lease that was live when it began. The worker gets at least five seconds to
-- reconnect. The upper bound limits the cost of a false alarm, such as a week served by brokers that write no heartbeat.
CREATE OR REPLACE FUNCTION queen.expiry_after_outage(p_expiry timestamptz, p_began timestamptz) RETURNS timestamptz
LANGUAGE sql AS $$
    SELECT least(greatest(p_expiry + (clock_timestamp() - p_began), clock_timestamp() + interval '5 s'),
                 greatest(p_expiry, clock_timestamp()) + interval '5 min')
$$;

-- extend_cursor_leases extends a cursor's leases that end after p_began and by p_until, and counts them. It returns NULL if the
-- cursor is locked or gone. next_expiry stays, because it may be early.
CREATE OR REPLACE FUNCTION queen.extend_cursor_leases(p_partition bigint, p_group text, p_began timestamptz, p_until timestamptz) RETURNS bigint
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET lock_timeout = '50ms' AS $$
DECLARE
    k        queen.log_consumers := queen.lock_span_cursor(p_partition, p_group, false);
    v_leases bigint;
BEGIN
    IF k.partition_id IS NULL THEN
        RETURN NULL;
    ELSIF k.moving_tenant IS NOT NULL THEN
        BEGIN
            PERFORM queen.pass_fence(k.moving_tenant);
        EXCEPTION
            WHEN SQLSTATE 'QG003' THEN RETURN 0; -- the move adds its own pause
            WHEN lock_not_available THEN RETURN NULL;
        END;
    END IF;
    IF k.handed_to IS NULL THEN
        UPDATE queen.log_consumers c SET lease_expires_at = queen.expiry_after_outage(c.lease_expires_at, p_began)
         WHERE c.partition_id = p_partition AND c.consumer_group = p_group AND c.lease_expires_at > p_began AND c.lease_expires_at <= p_until;
    ELSE
        UPDATE queen.log_spans s SET due = queen.expiry_after_outage(s.due, p_began)
         WHERE s.partition_id = p_partition AND s.consumer_group = p_group AND num_nonnulls(s.lease) = 1 AND s.due > p_began AND s.due <= p_until;
    END IF;
    GET DIAGNOSTICS v_leases = ROW_COUNT;
    RETURN v_leases;
END $$;

-- extend_live_leases does so for all cursors, and extends the Kafka sessions. Claims wait for it, so it must end: it
-- retries locked cursors for a second, and stops after a third of the statement timeout. skipped counts the cursors that it left.
CREATE OR REPLACE FUNCTION queen.extend_live_leases(p_began timestamptz, p_until timestamptz, OUT extended bigint, OUT skipped bigint)
LANGUAGE plpgsql AS $$
DECLARE
    v_stop   timestamptz := clock_timestamp() + least(nullif(current_setting('statement_timeout')::interval, '0'), '30 s') / 3;
    v_todo   queen.log_consumers[] := ARRAY(SELECT c FROM queen.log_consumers c WHERE c.lease_expires_at > p_began OR c.leases > 0);
    v_left   queen.log_consumers[];
    v_leases bigint;
    k        queen.log_consumers;
BEGIN
    extended := 0;
    FOR attempt IN 1..20 LOOP
        v_left := '{}';
        FOREACH k IN ARRAY v_todo LOOP
            v_leases := CASE WHEN clock_timestamp() < v_stop THEN queen.extend_cursor_leases(k.partition_id, k.consumer_group, p_began, p_until) END;
            IF v_leases IS NULL THEN
                v_left := array_append(v_left, k);
            ELSE
                extended := extended + v_leases;
            END IF;
        END LOOP;
        v_todo := v_left;
        skipped := cardinality(v_left);
        EXIT WHEN skipped = 0 OR clock_timestamp() >= v_stop;
        PERFORM pg_sleep(0.05);
    END LOOP;

    -- Only the time to reconnect: a client that has given up its session joins as a new member, and waits for the old one to expire.
    UPDATE queen.kafka_members m SET expires_at = greatest(m.expires_at, clock_timestamp() + least(m.session_ms, 10000) * interval '1 ms')
     WHERE m.ctid = ANY (ARRAY(SELECT x.ctid FROM queen.kafka_members x WHERE x.expires_at > p_began AND x.expires_at <= p_until
                                  FOR NO KEY UPDATE SKIP LOCKED));
END $$;

-- write_heartbeat records that a broker can write. If none has for over p_min_outage, p_extend says whether to extend the
-- leases first. If that is NULL, it changes nothing and returns no time, so that the broker can rule out a clock jump.
--
-- On a full disk this row can still be updated while renewals fail. After a broker has reported p_disk_full, every heartbeat therefore
-- extends the leases that are about to end. If that fails too, the heartbeats stop and an outage begins. It ends after ten minutes
-- at the latest, because the acks that need no space may be what frees some.
--
-- It need not wait for the disk: if the commit is lost, so are the extensions, and the next call repeats them. But one call in two
-- seconds waits for the synchronous standby, if there is one. It keeps the row locked, so a stalled standby stops all heartbeats. A call
-- that was delayed already does not wait, or a slow standby would make the calls pile up.
-- Locks: the heartbeat's row, which makes other brokers wait for the extensions. It never waits for a cursor.
CREATE OR REPLACE FUNCTION queen.write_heartbeat(
    p_min_outage interval, p_extend boolean, p_disk_full boolean,
    OUT written timestamptz, OUT outage interval, OUT extended bigint, OUT skipped bigint)
LANGUAGE plpgsql AS $$
DECLARE
    v_commit text := current_setting('synchronous_commit');
    v_last   queen.heartbeat;
    v_until  timestamptz;
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    SELECT * INTO v_last FROM queen.heartbeat FOR UPDATE;
    outage := '0'; extended := 0; skipped := 0;
    IF clock_timestamp() - v_last.written_at > p_min_outage AND p_extend IS NOT FALSE THEN
        IF p_extend IS NULL THEN
            RETURN;
        END IF;
        outage := clock_timestamp() - v_last.written_at;
        v_until := 'infinity';
    ELSIF clock_timestamp() - v_last.disk_full_at BETWEEN '0' AND 2 * p_min_outage THEN
        v_until := clock_timestamp() + p_min_outage;
    END IF;
    IF v_until IS NOT NULL THEN
        BEGIN
            SELECT e.extended, e.skipped INTO extended, skipped FROM queen.extend_live_leases(v_last.written_at, v_until) e;
        EXCEPTION WHEN disk_full THEN
            IF outage < interval '10 min' THEN
                RAISE;
            END IF;
        END;
    END IF;
    IF skipped > 0 THEN
        -- Renewals that still wait for the standby hold their cursors. Ending the outage now would let those leases expire.
        PERFORM FROM pg_stat_activity a
          WHERE a.wait_event = 'SyncRep' AND a.datname = current_database() AND a.usename = session_user AND a.xact_start < now() - p_min_outage;
        IF FOUND THEN
            RAISE cannot_connect_now USING MESSAGE = 'commits are waiting for a synchronous standby';
        END IF;
    END IF;
    written := clock_timestamp();
    IF current_setting('synchronous_standby_names') <> '' AND v_last.written_at < date_bin('2 s', written, 'epoch')
       AND written - now() < interval '250 ms' THEN
        PERFORM set_config('synchronous_commit', v_commit, true);
    END IF;
    INSERT INTO queen.heartbeat (written_at, disk_full_at) VALUES (written, CASE WHEN p_disk_full THEN written ELSE v_last.disk_full_at END)
    ON CONFLICT (only_row) DO UPDATE SET written_at = written, disk_full_at = excluded.disk_full_at;
END $$;

-- before_deadline is false after p_unix_ms (0: no deadline). A short claim that is late then takes nothing, and a push or ack in its
-- transaction still commits. Call it in a subquery, so that it runs once, before the claim.
CREATE OR REPLACE FUNCTION queen.before_deadline(p_unix_ms bigint) RETURNS boolean
LANGUAGE sql AS $$ SELECT p_unix_ms = 0 OR clock_timestamp() <= to_timestamp(p_unix_ms / 1000::float8) $$;

-- check_claim_deadline fails a general claim that is late, so that the broker repeats it after a heartbeat. A server that hung would
-- otherwise run a claim from before the outage ahead of the first heartbeat, and end the leases.
CREATE OR REPLACE FUNCTION queen.check_claim_deadline(p_unix_ms bigint) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT queen.before_deadline(p_unix_ms) THEN
        RAISE EXCEPTION SQLSTATE 'QG007' USING MESSAGE = 'the claim started too long after the last heartbeat';
    END IF;
    RETURN true;
END $$;
