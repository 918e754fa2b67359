-- Deletions that an owner asks for, and that can be undone until delete_at. Meanwhile gateways treat the cluster as export_only,
-- and its plan history has no open row, so nothing is charged. p_cluster NULL stands for the whole tenant.

CREATE OR REPLACE FUNCTION queengate.undo_period() RETURNS interval
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT interval '168 hours'
$$;

-- set_delete_at schedules a deletion, or cancels it with NULL. It returns false if there was nothing to do.
CREATE OR REPLACE FUNCTION queengate.set_delete_at(p_tenant uuid, p_cluster uuid, p_at timestamptz) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_slug text;
BEGIN
    PERFORM queengate.lock_changes();
    IF EXISTS (SELECT FROM queengate.tenants WHERE id = p_tenant AND status = 'deleting')
        OR EXISTS (SELECT FROM queengate.clusters WHERE id = p_cluster AND status = 'deleting') THEN
        RAISE EXCEPTION 'the deletion has begun, and cannot be undone' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    IF p_cluster IS NULL THEN
        UPDATE queengate.tenants SET delete_at = p_at WHERE id = p_tenant AND (delete_at IS NULL) <> (p_at IS NULL) RETURNING slug INTO v_slug;
    ELSE
        UPDATE queengate.clusters SET delete_at = p_at, released_at = CASE WHEN p_at IS NOT NULL AND queengate.may_release_cluster(id) THEN clock_timestamp() END
            WHERE id = p_cluster AND tenant_id = p_tenant AND (delete_at IS NULL) <> (p_at IS NULL) RETURNING slug INTO v_slug;
    END IF;
    IF v_slug IS NOT NULL THEN
        PERFORM queengate.audit(p_tenant, p_cluster,
            CASE WHEN p_cluster IS NULL THEN 'tenant' ELSE 'cluster' END || CASE WHEN p_at IS NULL THEN '_deletion_undone' ELSE '_deletion_scheduled' END,
            v_slug, jsonb_strip_nulls(jsonb_build_object('delete_at', p_at)));
    END IF;
    RETURN v_slug IS NOT NULL;
END
$$;

-- schedule_deletion keeps the time of a deletion that is already scheduled.
CREATE OR REPLACE FUNCTION queengate.schedule_deletion(p_tenant uuid, p_cluster uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF p_cluster IS NULL AND EXISTS (SELECT FROM queengate.users WHERE tenant_id = p_tenant AND is_operator) THEN
        RAISE EXCEPTION 'the tenant has operator accounts; only an operator can delete it' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.set_delete_at(p_tenant, p_cluster, date_trunc('second', now()) + queengate.undo_period());
END
$$;

-- charge_old_terms precedes an undo. If a cluster's plan or price has changed since its deletion, the time in between gets a row of
-- the history with the old ones, because the tenant hears of the change only at the undo. The exception is a tenant without payment
-- details whom the operator has moved to another plan: a charge would prevent the undo.
CREATE OR REPLACE FUNCTION queengate.charge_old_terms(p_tenant uuid, p_cluster uuid) RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO queengate.plan_history (tenant_id, cluster_id, cluster, plan, price, since, until)
    SELECT t.id, c.id, c.slug, last.plan, last.price, gap.since, now
    FROM queengate.tenants t JOIN queengate.clusters c ON c.tenant_id = t.id LEFT JOIN queengate.plan_offers o USING (plan_code)
    LEFT JOIN queengate.billing_accounts a ON a.tenant_id = t.id, queengate.billing_clock() now,
        LATERAL (SELECT * FROM queengate.plan_history WHERE cluster_id = c.id ORDER BY since DESC, id DESC LIMIT 1) last,
        LATERAL (SELECT greatest(last.until, a.since, date_trunc('month', now, t.time_zone)) AS since) gap
    WHERE t.id = p_tenant AND c.status <> 'deleting' AND last.until IS NOT NULL AND gap.since < now
        AND CASE WHEN p_cluster IS NULL THEN c.delete_at IS NULL ELSE c.id = p_cluster AND t.delete_at IS NULL END
        AND (last.plan, last.price) IS DISTINCT FROM (c.plan_code, o.price)
        AND (last.plan = c.plan_code OR current_setting('queengate.require_payment', true) IS DISTINCT FROM 'true'
            OR NOT queengate.needs_payment(t.id, last.plan))
$$;

-- undo_deletion charges the fee for the time in between, as far as it lies in the current month. Otherwise a nightly deletion
-- would cut the fee, whatever the rules for switching plans.
CREATE OR REPLACE FUNCTION queengate.undo_deletion(p_tenant uuid, p_cluster uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.charge_old_terms(p_tenant, p_cluster);
    IF NOT queengate.set_delete_at(p_tenant, p_cluster, NULL) THEN
        RETURN;
    END IF;
    UPDATE queengate.plan_history h
    SET since = least(h.since, greatest(last.until, a.since, date_trunc('month', h.since, t.time_zone)))
    FROM queengate.tenants t JOIN queengate.billing_accounts a ON a.tenant_id = t.id JOIN queengate.clusters c ON c.tenant_id = t.id,
        LATERAL (SELECT * FROM queengate.plan_history WHERE cluster_id = c.id AND until IS NOT NULL ORDER BY since DESC, id DESC LIMIT 1) last
    WHERE t.id = p_tenant AND c.id = coalesce(p_cluster, c.id) AND h.cluster_id = c.id AND h.until IS NULL
        AND h.plan = last.plan AND h.price = last.price;
END
$$;

-- postpone_deletion moves a deletion that was due at p_at a day into the future, and emails those who were told of it. The email has
-- the form of a finding. raise_status_events notifies the webhooks.
CREATE OR REPLACE FUNCTION queengate.postpone_deletion(p_tenant uuid, p_cluster uuid, p_slug text, p_at timestamptz) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET timezone = 'UTC'
AS $$
DECLARE
    c_later CONSTANT timestamptz := date_trunc('second', greatest(p_at, now())) + interval '24 hours';
    v_event jsonb := CASE WHEN p_cluster IS NULL THEN jsonb_build_object('kind', 'closed_account', 'tenant', p_slug)
        ELSE jsonb_build_object('kind', 'deletion', 'cluster', p_slug) END;
BEGIN
    UPDATE queengate.tenants SET delete_at = c_later WHERE id = p_tenant AND p_cluster IS NULL;
    UPDATE queengate.clusters SET delete_at = c_later WHERE id = p_cluster;
    PERFORM queengate.audit(p_tenant, p_cluster, 'deletion_postponed', p_slug, jsonb_build_object('delete_at', c_later));
    v_event := v_event || jsonb_build_object('tenant_id', p_tenant, 'path', '/dashboard/organization', 'summary', format(
        'The deletion of the %s and all its data has been postponed to %s. To keep it, an owner must undo the deletion before then, '
        'even if an owner has done so before',
        CASE WHEN p_cluster IS NULL THEN 'account' ELSE 'cluster' END, to_char(c_later, 'FMDD FMMonth YYYY "at" HH24:MI "UTC"')));
    INSERT INTO queengate.mail_queue (email, topic, user_id, cluster_id, type, data)
    SELECT u.email, 'account', u.id, r.cluster_id, 'finding.opened', v_event FROM queengate.users u JOIN (
        SELECT DISTINCT ON (user_id) * FROM (
            SELECT user_id, NULL::uuid AS cluster_id FROM queengate.mail_choices WHERE tenant_id = p_tenant AND billing
            UNION ALL
            SELECT p.user_id, c.id FROM queengate.clusters c JOIN queengate.problem_recipients p ON p.cluster_id = c.id
            WHERE c.tenant_id = p_tenant AND c.id = coalesce(p_cluster, c.id)) recipients
        ORDER BY user_id, cluster_id NULLS FIRST) r ON r.user_id = u.id
    FOR KEY SHARE OF u;
END
$$;

-- postpone_next_deletions takes the 50 earliest pending postponements. It skips a deletion that was undone or rescheduled meanwhile.
CREATE OR REPLACE FUNCTION queengate.postpone_next_deletions() RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    d queengate.pending_postponements;
BEGIN
    PERFORM queengate.lock_changes();
    FOR d IN DELETE FROM queengate.pending_postponements
        WHERE ctid = ANY (ARRAY(SELECT ctid FROM queengate.pending_postponements ORDER BY delete_at LIMIT 50)) RETURNING *
    LOOP
        PERFORM queengate.postpone_deletion(id, NULL, slug, delete_at) FROM queengate.tenants WHERE id = d.id AND delete_at = d.delete_at AND status <> 'deleting';
        PERFORM queengate.postpone_deletion(t.id, c.id, c.slug, c.delete_at) FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id
        WHERE c.id = d.id AND c.delete_at = d.delete_at AND 'deleting' NOT IN (c.status, t.status);
    END LOOP;
END
$$;

-- postpone_all_deletions follows a restore of this database, which may have lost the undo of any scheduled deletion. Without
-- p_again it skips those that were postponed before, so that daily downtime cannot put them off for ever.
-- It postpones one batch. start_due_deletions does the others, and starts no deletion until then.
CREATE OR REPLACE FUNCTION queengate.postpone_all_deletions(p_again boolean) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO queengate.pending_postponements SELECT coalesce(d.cluster, d.tenant), d.delete_at FROM (
        SELECT id AS tenant, NULL::uuid AS cluster, delete_at FROM queengate.tenants
        UNION ALL
        SELECT tenant_id, id, delete_at FROM queengate.clusters) d
    WHERE d.delete_at IS NOT NULL AND (p_again OR NOT EXISTS (
        SELECT FROM queengate.operations o WHERE o.action = 'deletion_postponed' AND o.tenant_id = d.tenant
            AND o.cluster_id IS NOT DISTINCT FROM d.cluster AND (o.meta ->> 'delete_at')::timestamptz = d.delete_at))
    ON CONFLICT DO NOTHING;
    PERFORM queengate.postpone_next_deletions();
END
$$;

-- start_due_deletions hands deletions whose time has come to the wipe, at most 20 of each kind. Every gateway calls it every ten
-- seconds. A deletion that is more than an hour late is postponed by a day instead: after an outage, a restore or a jump of the
-- clock, the owner may have been unable to undo it, or the undo may have been lost. So is that of a tenant with operator accounts.
CREATE OR REPLACE FUNCTION queengate.start_due_deletions() RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_due record;
BEGIN
    PERFORM pg_advisory_xact_lock('queengate.wipes'::regclass::oid::bigint); -- so that a writer waits for only one gateway's batch
    PERFORM queengate.postpone_after_epochs();
    IF NOT EXISTS (SELECT FROM queengate.pending_postponements)
        AND NOT EXISTS (SELECT FROM queengate.tenants WHERE delete_at <= now() AND status <> 'deleting')
        AND NOT EXISTS (SELECT FROM queengate.clusters WHERE delete_at <= now() AND status <> 'deleting') THEN
        RETURN;
    END IF;
    PERFORM queengate.lock_changes();
    IF EXISTS (SELECT FROM queengate.pending_postponements) THEN
        PERFORM queengate.postpone_next_deletions();
        RETURN;
    END IF;
    FOR v_due IN
        (SELECT id AS tenant, NULL::uuid AS cluster, slug, delete_at FROM queengate.tenants WHERE delete_at <= now() AND status <> 'deleting' LIMIT 20)
        UNION ALL
        (SELECT tenant_id, id, slug, delete_at FROM queengate.clusters WHERE delete_at <= now() AND status <> 'deleting' LIMIT 20)
    LOOP
        IF v_due.delete_at < now() - interval '1 hour'
            OR v_due.cluster IS NULL AND EXISTS (SELECT FROM queengate.users WHERE tenant_id = v_due.tenant AND is_operator) THEN
            PERFORM queengate.postpone_deletion(v_due.tenant, v_due.cluster, v_due.slug, v_due.delete_at);
        ELSIF v_due.cluster IS NULL THEN
            PERFORM queengate.count_restart((queengate.account(user_id)).email) FROM queengate.tenant_owners WHERE tenant_id = v_due.tenant;
            PERFORM queengate.set_tenant_status(v_due.tenant, 'deleting');
        ELSE
            PERFORM queengate.set_cluster_status(v_due.cluster, 'deleting');
        END IF;
    END LOOP;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
