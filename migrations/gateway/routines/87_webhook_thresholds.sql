-- Alerts on a cluster's lag and dead letters. Gateways compare the figures with the thresholds and report the changes.

CREATE OR REPLACE FUNCTION queengate.set_webhook_thresholds(p_id uuid, p_thresholds jsonb) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.webhooks SET thresholds = p_thresholds WHERE id = p_id;
    SELECT queengate.audit(c.tenant_id, c.id, 'webhook_thresholds_set', p_id::text,
        p_thresholds || jsonb_build_object('host', queengate.webhook_host(w.url)))
    FROM queengate.webhooks w JOIN queengate.clusters c ON c.id = w.cluster_id WHERE w.id = p_id;
$$;

-- set_alert opens or closes an alert of one webhook, and queues an event if that changed its state.
CREATE OR REPLACE FUNCTION queengate.set_alert(
    p_cluster uuid, p_webhook uuid, p_name text, p_firing boolean, p_type text, p_data jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    SELECT p_data || jsonb_build_object('state', CASE WHEN p_firing THEN 'firing' ELSE 'resolved' END,
        'tenant', t.slug, 'tenant_id', t.id, 'cluster', c.slug, 'cluster_id', c.id) INTO p_data
    FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE c.id = p_cluster FOR KEY SHARE OF c;
    PERFORM FROM queengate.webhooks WHERE id = p_webhook AND cluster_id = p_cluster AND active FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN;
    ELSIF p_firing THEN
        INSERT INTO queengate.webhook_alerts (webhook_id, name, cluster_id) VALUES (p_webhook, p_name, p_cluster) ON CONFLICT DO NOTHING;
    ELSE
        DELETE FROM queengate.webhook_alerts WHERE webhook_id = p_webhook AND cluster_id = p_cluster AND name = p_name;
    END IF;
    IF FOUND THEN
        INSERT INTO queengate.webhook_deliveries (webhook_id, cluster_id, type, data) VALUES (p_webhook, p_cluster, p_type, p_data);
    END IF;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
