-- Events and email about plans, prices and statements. Triggers raise them, so they also cover plain SQL.

-- raise_plan_event reports a new row of the plan history that differs from the one before. A cluster's first row matters only to the
-- operator, and only with a price. A cluster's admin may lack the right to read prices, so its webhooks and audit log get none.
CREATE OR REPLACE FUNCTION queengate.raise_plan_event() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old    queengate.plan_history;
    v_tenant queengate.tenants;
    v_event  jsonb;
    v_prices jsonb;
BEGIN
    SELECT * INTO v_old FROM queengate.plan_history WHERE cluster_id = NEW.cluster_id AND id < NEW.id ORDER BY id DESC LIMIT 1;
    IF (coalesce(v_old.plan, NEW.plan), v_old.price::jsonb) IS NOT DISTINCT FROM (NEW.plan, NEW.price::jsonb) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO v_tenant FROM queengate.tenants WHERE id = NEW.tenant_id;
    v_event := jsonb_build_object('tenant', v_tenant.slug, 'tenant_id', NEW.tenant_id, 'cluster', NEW.cluster, 'cluster_id', NEW.cluster_id,
        'plan', NEW.plan, 'previous_plan', v_old.plan);
    v_prices := jsonb_build_object('price', NEW.price, 'previous_price', v_old.price);
    PERFORM queengate.queue_deliveries(NEW.cluster_id, 'cluster.plan_changed', v_event,
        v_event || v_prices || jsonb_build_object('external_id', v_tenant.external_id), NULL)
    FROM queengate.clusters WHERE id = NEW.cluster_id; -- a cluster gets its pending prices even as it is deleted
    IF v_old.plan IS NOT NULL THEN
        PERFORM queengate.queue_billing_mail(NEW.tenant_id, 'cluster.plan_changed', v_event || v_prices);
    END IF;
    IF v_old.plan = NEW.plan THEN -- a change of plan has its own entry
        v_prices := jsonb_build_object('plan', NEW.plan, 'from', coalesce(v_old.price::jsonb, '{}'), 'to', coalesce(NEW.price::jsonb, '{}'));
        INSERT INTO queengate.operations (tenant_id, actor, actor_id, action, target, meta)
        SELECT NEW.tenant_id, actor, actor_id, 'price_changed', NEW.cluster, v_prices FROM queengate.price_changes WHERE id = NEW.price_change;
        IF NOT FOUND THEN -- a deletion was undone
            PERFORM queengate.audit(NEW.tenant_id, NULL, 'price_changed', NEW.cluster, v_prices);
        END IF;
    END IF;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER plan_event AFTER INSERT ON queengate.plan_history
    FOR EACH ROW EXECUTE FUNCTION queengate.raise_plan_event();

-- keep_final_recipients saves the addresses that get a tenant's statements when its deletion is scheduled, after which its users may
-- join other tenants, and again when it begins. Undoing the deletion forgets them.
CREATE OR REPLACE FUNCTION queengate.keep_final_recipients() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_closing boolean := NEW.status = 'deleting' OR NEW.delete_at IS NOT NULL;
BEGIN
    PERFORM queengate.reprice_cluster(id) FROM queengate.clusters WHERE tenant_id = NEW.id; -- which may open the billing account
    DELETE FROM queengate.final_recipients WHERE tenant_id = NEW.id
        AND (NOT v_closing OR email IN (SELECT u.email FROM queengate.users u WHERE u.tenant_id = NEW.id));
    INSERT INTO queengate.final_recipients (tenant_id, email)
    SELECT a.tenant_id, m.email FROM queengate.billing_accounts a JOIN queengate.mail_choices m USING (tenant_id)
    WHERE v_closing AND a.tenant_id = NEW.id AND m.billing;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER final_recipients AFTER UPDATE OF status, delete_at ON queengate.tenants
    FOR EACH ROW WHEN (OLD.status <> 'deleting') EXECUTE FUNCTION queengate.keep_final_recipients();

-- mail_statement includes the line items once a tenant is being closed, since its people will be unable to log in and read them.
CREATE OR REPLACE FUNCTION queengate.mail_statement() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tenant queengate.tenants;
    v_event  jsonb := jsonb_build_object('statement_id', NEW.id, 'tenant', NEW.tenant, 'tenant_id', NEW.tenant_id, 'month', NEW.month,
        'currency', NEW.currency, 'total', NEW.total::text);
BEGIN
    SELECT * INTO v_tenant FROM queengate.tenants WHERE id = NEW.tenant_id AND status <> 'deleting';
    IF NOT FOUND OR v_tenant.delete_at IS NOT NULL THEN
        v_event := v_event || jsonb_build_object('lines', NEW.lines);
    END IF;
    PERFORM queengate.queue_billing_mail(v_tenant.id, 'statement.issued', v_event);
    INSERT INTO queengate.mail_queue (email, topic, type, data)
    SELECT r.email, 'account', 'statement.issued', v_event || '{"final": true}' FROM queengate.final_recipients r
    WHERE r.tenant_id = NEW.tenant_id AND NOT EXISTS (SELECT FROM queengate.users u WHERE u.tenant_id = v_tenant.id AND u.email = r.email);
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER mail AFTER INSERT ON queengate.statements
    FOR EACH ROW EXECUTE FUNCTION queengate.mail_statement();

-- billing_webhook_delay returns the age in seconds of the oldest event about charges that an operator's webhook has not accepted, or 0.
-- Any other event counts if its response of 410 has disabled a webhook for statements, since no more are queued for that one.
CREATE OR REPLACE FUNCTION queengate.billing_webhook_delay() RETURNS bigint
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(extract(epoch FROM now() - min(oldest.created_at)), 0)::bigint FROM queengate.webhooks w, LATERAL (
        SELECT created_at FROM queengate.webhook_deliveries d WHERE d.webhook_id = w.id AND d.status <> 'delivered'
            AND (d.type IN ('statement.issued', 'cluster.plan_changed', 'cluster.status_changed')
                OR NOT w.active AND d.attempts @> '[{"status": 410}]' AND (w.events = '{}' OR 'statement.issued' = ANY (w.events)))
        ORDER BY created_at LIMIT 1) oldest
    WHERE w.cluster_id IS NULL AND EXISTS (SELECT FROM queengate.billing_accounts)
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
