-- Failovers and restores of the control database and of cells: docs/design/restores.md.

-- begin_epoch records an incarnation of the control database, unless it is the last one recorded. p_replayed is the time of the last
-- commit that recovery replayed. Locks: the table, against other calls.
CREATE OR REPLACE FUNCTION queengate.begin_epoch(p_incarnation text, p_kind text, p_replayed timestamptz) RETURNS queengate.epochs
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    e queengate.epochs;
BEGIN
    LOCK queengate.epochs IN SHARE ROW EXCLUSIVE MODE;
    SELECT * INTO e FROM queengate.epochs ORDER BY id DESC LIMIT 1;
    IF e.incarnation = p_incarnation THEN
        RETURN e;
    END IF;
    INSERT INTO queengate.epochs (id, incarnation, kind, holds_notifications, last_write_at)
    SELECT coalesce(e.id, 0) + 1, p_incarnation, p_kind, p_kind IN ('restore', 'switch'), coalesce(p_replayed, greatest(
        (SELECT max(at) FROM queengate.operations), (SELECT to_timestamp(max(heartbeat) / 1000.0) FROM queengate.incarnation_heartbeats)))
    RETURNING * INTO e;
    DELETE FROM queengate.epochs WHERE id <= e.id - 1000
        AND id IS DISTINCT FROM (SELECT min(id) FROM queengate.epochs WHERE holds_notifications);
    IF p_kind NOT IN ('first', 'restart') THEN
        PERFORM queengate.audit(NULL, NULL, 'database_replaced', 'control database', jsonb_build_object('kind', p_kind, 'last_write_at', e.last_write_at));
    END IF;
    -- A restored disk snapshot looks like a crash that lasted since the snapshot, the copy of a stopped server like downtime, and the
    -- backup of a release without epochs like gateways that died.
    IF p_kind IN ('restore', 'switch') OR e.began_at - interval '5 minutes' > (CASE WHEN p_kind IN ('recovery', 'restart') THEN e.last_write_at
            WHEN p_kind = 'first' THEN (SELECT max(seen_at) FROM queengate.running_gateways) END) THEN
        UPDATE queengate.epochs SET postponement = 'pending' WHERE id = e.id;
    END IF;
    IF p_kind = 'restore' THEN
        PERFORM queengate.postpone_after_epochs();
    END IF;
    RETURN e;
END
$$;

-- settle_epoch records whether the current epoch has a gateway's last heartbeat of an earlier one. p_lost is the time of that heartbeat
-- if it is missing. A gateway that was stopped can clear only a switch, because a disk snapshot restores its data folder too.
CREATE OR REPLACE FUNCTION queengate.settle_epoch(p_lost timestamptz, p_kept_running boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET timezone = 'UTC'
AS $$
DECLARE
    e queengate.epochs;
BEGIN
    LOCK queengate.epochs IN SHARE ROW EXCLUSIVE MODE;
    SELECT * INTO e FROM queengate.epochs ORDER BY id DESC LIMIT 1;
    IF p_lost IS NULL AND (p_kept_running OR e.kind = 'switch') THEN
        UPDATE queengate.epochs SET postponement = nullif(postponement, 'pending'), holds_notifications = false
        WHERE id = e.id AND (postponement = 'pending' OR holds_notifications);
    ELSIF p_lost < e.began_at AND e.lost_until IS NULL AND e.kind NOT IN ('first', 'restore') THEN
        UPDATE queengate.epochs SET lost_until = p_lost, postponement = coalesce(postponement, 'pending') WHERE id = e.id;
        PERFORM queengate.audit(NULL, NULL, 'database_replaced', 'control database',
            jsonb_build_object('kind', e.kind, 'last_write_at', e.last_write_at, 'lost_until', p_lost));
        PERFORM queengate.postpone_after_epochs();
    END IF;
END
$$;

-- follow_epoch ends the current epoch's hold for a gateway that used an earlier one. A gateway that has restarted since can do so only
-- if the same database has merely changed its timeline, as when all members of a Patroni cluster restart. The hold of an earlier
-- epoch stays, because a copy's own gateways follow its failovers too.
CREATE OR REPLACE FUNCTION queengate.follow_epoch(p_kept_running boolean) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.epochs e SET holds_notifications = false
    WHERE id = (SELECT max(id) FROM queengate.epochs) AND holds_notifications AND (p_kept_running OR kind = 'switch' AND lost_until IS NULL
        AND split_part(incarnation, ' ', 1) = (SELECT split_part(incarnation, ' ', 1) FROM queengate.epochs WHERE id = e.id - 1))
$$;

-- notifications_held reports whether webhooks and email must wait, because this database may be a copy of production.
CREATE OR REPLACE FUNCTION queengate.notifications_held() RETURNS boolean
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.epochs WHERE holds_notifications)
$$;

-- release_notifications records the operator's word that this database is production.
CREATE OR REPLACE FUNCTION queengate.release_notifications() RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.epochs SET holds_notifications = false WHERE holds_notifications
$$;

-- postpone_after_epochs postpones the scheduled deletions if an epoch may have lost an undo, and no gateway has ruled that out.
-- Locks: only then the table, and after it lock_changes.
CREATE OR REPLACE FUNCTION queengate.postpone_after_epochs() RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_again boolean;
BEGIN
    IF EXISTS (SELECT FROM queengate.epochs WHERE postponement = 'pending') THEN
        LOCK queengate.epochs IN SHARE ROW EXCLUSIVE MODE;
        WITH done AS (UPDATE queengate.epochs SET postponement = 'done' WHERE postponement = 'pending' RETURNING kind, lost_until)
        SELECT bool_or(kind NOT IN ('first', 'restart') OR lost_until IS NOT NULL) INTO v_again FROM done;
        PERFORM queengate.postpone_all_deletions(v_again) WHERE v_again IS NOT NULL;
    END IF;
END
$$;

-- report_cell_epoch writes the audit entry p_id for a cell's epoch, and reports whether it is new. With p_went_back, each cluster that
-- the cell had then gets an entry too.
CREATE OR REPLACE FUNCTION queengate.report_cell_epoch(p_id uuid, p_cell text, p_began timestamptz, p_went_back boolean, p_meta jsonb) RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO queengate.operations (id, actor, action, target, meta) VALUES (p_id, 'system', 'database_replaced', p_cell, p_meta)
    ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM queengate.audit(c.tenant_id, c.id, 'data_rolled_back', c.slug, p_meta)
    FROM queengate.clusters c WHERE p_went_back AND c.created_at < p_began AND p_cell = coalesce((
        -- The cluster may have moved since. A move without attempts is an assignment, which copies no data.
        SELECT m.source FROM queengate.moves m
        WHERE m.broker_tenant = c.broker_tenant_uuid AND m.kind = 'move' AND m.state = 'done' AND m.attempts > 0 AND m.created_at > p_began
        ORDER BY m.created_at LIMIT 1), c.cell);
    RETURN true;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
