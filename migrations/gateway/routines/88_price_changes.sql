-- A new price applies from the second in which it is set, but reaches the plan history in batches: docs/design/control-plane.md.
-- Whatever changes a cluster's history calls reprice_cluster first.

-- pending_prices returns the price changes that a cluster's history lacks, oldest first.
CREATE OR REPLACE FUNCTION queengate.pending_prices(p_cluster uuid) RETURNS SETOF queengate.price_changes
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY SELECT p.* FROM queengate.price_changes p
    JOIN (SELECT id, plan FROM queengate.plan_history WHERE cluster_id = p_cluster AND until IS NULL LIMIT 1) h USING (plan)
    WHERE h.id <= p.last_history_id ORDER BY p.id;
END
$$;

-- next_price_batch returns up to 25 clusters whose history lacks a change of the plan's price. NULL is any plan.
CREATE OR REPLACE FUNCTION queengate.next_price_batch(p_plan text) RETURNS uuid[]
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET enable_sort = off -- with BETWEEN and ORDER BY, this rules out the primary key, which has all the rows that are done
SET jit = off
AS $$
BEGIN
    RETURN ARRAY(SELECT h.cluster_id FROM queengate.price_changes p, LATERAL (
        SELECT cluster_id FROM queengate.plan_history WHERE plan BETWEEN p.plan AND p.plan AND id <= p.last_history_id AND until IS NULL
        ORDER BY plan, id) h
    WHERE p.plan = coalesce(p_plan, p.plan) LIMIT 25);
END
$$;

-- open_billing_account starts a tenant's statements, unless they have started. Their first month is that of p_at, or of an
-- earlier price that has yet to reach another of its clusters.
CREATE OR REPLACE FUNCTION queengate.open_billing_account(p_tenant uuid, p_at timestamptz) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM queengate.billing_accounts WHERE tenant_id = p_tenant) THEN
        SELECT least(p_at, min(p.since)) INTO p_at FROM queengate.clusters c, queengate.pending_prices(c.id) p
        WHERE c.tenant_id = p_tenant AND p.price IS NOT NULL;
        INSERT INTO queengate.billing_accounts
        SELECT id, date_trunc('month', p_at AT TIME ZONE time_zone), date_trunc('month', p_at, time_zone) FROM queengate.tenants WHERE id = p_tenant
        ON CONFLICT DO NOTHING;
    END IF;
END
$$;

-- reprice_cluster adds all pending prices to a cluster's history, and hands the new rows the usage that record_usage has saved
-- for them. Without any it locks nothing.
CREATE OR REPLACE FUNCTION queengate.reprice_cluster(p_cluster uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_change queengate.price_changes;
    h        record;
    v_id     bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM queengate.pending_prices(p_cluster)) THEN
        RETURN;
    END IF;
    PERFORM queengate.lock_changes();
    FOR v_change IN SELECT * FROM queengate.pending_prices(p_cluster) LOOP
        UPDATE queengate.plan_history SET until = greatest(v_change.since, since) WHERE cluster_id = p_cluster AND until IS NULL RETURNING * INTO h;
        INSERT INTO queengate.plan_history (tenant_id, cluster_id, cluster, plan, price, since, price_change)
        VALUES (h.tenant_id, p_cluster, h.cluster, h.plan, v_change.price, h.until, v_change.id) RETURNING id INTO v_id;
        CONTINUE WHEN v_change.price IS NULL;
        UPDATE queengate.usage_pending SET history_id = v_id WHERE cluster_id = p_cluster AND history_id < 0 AND history_id = -v_change.id;
        PERFORM queengate.open_billing_account(h.tenant_id, v_change.since);
    END LOOP;
END
$$;

-- begin_price_change records a plan's new price and applies the first batch. If that was all, nobody ever sees the record.
CREATE OR REPLACE FUNCTION queengate.begin_price_change(p_plan text, p_old jsonb, p_new jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_id bigint;
BEGIN
    IF p_old IS NOT DISTINCT FROM p_new THEN
        RETURN;
    END IF;
    PERFORM queengate.check_first_price(p_plan) WHERE queengate.is_priced(p_new) AND NOT queengate.is_priced(p_old);
    INSERT INTO queengate.price_changes (plan, price, since, last_history_id, actor, actor_id)
    VALUES (p_plan, p_new, queengate.billing_clock(), (SELECT coalesce(max(id), 0) FROM queengate.plan_history),
        coalesce(nullif(current_setting('queengate.actor', true), ''), 'system'), nullif(current_setting('queengate.actor_id', true), ''))
    RETURNING id INTO v_id;
    PERFORM queengate.reprice_cluster(id) FROM unnest(queengate.next_price_batch(p_plan)) id;
    DELETE FROM queengate.price_changes WHERE id = v_id AND queengate.next_price_batch(p_plan) = '{}';
END
$$;

-- apply_price_changes applies one batch, and reports whether to call it again. Callers take turns before they ask for the write
-- lock, so that a writer never waits for more than one batch.
CREATE OR REPLACE FUNCTION queengate.apply_price_changes() RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock('queengate.price_changes'::regclass::oid::bigint);
    PERFORM queengate.reprice_cluster(id) FROM unnest(queengate.next_price_batch(NULL)) id;
    IF FOUND THEN
        RETURN true;
    END IF;
    -- Usage that was being saved while its cluster was repriced.
    UPDATE queengate.usage_pending u SET history_id = h.id FROM queengate.plan_history h
    WHERE u.history_id < 0 AND h.cluster_id = u.cluster_id AND h.price_change = -u.history_id;
    DELETE FROM queengate.price_changes WHERE queengate.next_price_batch(plan) = '{}';
    RETURN false;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
