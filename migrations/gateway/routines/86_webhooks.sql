-- Webhooks and their deliveries. Lock order: cluster, webhook, delivery.

-- webhook_host names a webhook in emails, events and the audit log, since the rest of its URL may be a secret.
CREATE OR REPLACE FUNCTION queengate.webhook_host(p_url text) RETURNS text
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(substring(p_url FROM '//(?:[^/?#]*@)?([^/?#]*)'), '')
$$;

-- audit_webhook records only the host of a URL. p_old_url is the URL before an update.
CREATE OR REPLACE FUNCTION queengate.audit_webhook(p_id uuid, p_action text, p_old_url text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.audit(c.tenant_id, c.id, p_action, p_id::text,
        jsonb_build_object('host', queengate.webhook_host(w.url), 'events', w.events, 'active', w.active) || CASE WHEN p_old_url <> w.url
            THEN jsonb_build_object('url_changed', true, 'previous_host', queengate.webhook_host(p_old_url)) ELSE '{}' END)
    FROM queengate.webhooks w LEFT JOIN queengate.clusters c ON c.id = w.cluster_id WHERE w.id = p_id
$$;

CREATE OR REPLACE FUNCTION queengate.audit_webhook(p_id uuid, p_action text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.audit_webhook(p_id, p_action, NULL)
$$;

CREATE OR REPLACE FUNCTION queengate.create_webhook(
    p_id uuid, p_cluster uuid, p_url text, p_events text[], p_active boolean, p_secret bytea) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF (SELECT count(*) FROM queengate.webhooks WHERE cluster_id = p_cluster OR cluster_id IS NULL AND p_cluster IS NULL) >= 10 THEN
        RAISE EXCEPTION 'the limit of 10 webhooks is reached: delete one first' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    INSERT INTO queengate.webhooks (id, cluster_id, url, events, active, secret)
    VALUES (p_id, p_cluster, p_url, coalesce(p_events, '{}'), coalesce(p_active, true), p_secret);
    PERFORM queengate.audit_webhook(p_id, 'webhook_created');
END
$$;

-- update_webhook keeps the fields whose argument is NULL. It ends a pause, since the receiver may have been fixed.
-- A new URL, enabling and disabling also end a failure.
CREATE OR REPLACE FUNCTION queengate.update_webhook(p_id uuid, p_url text, p_events text[], p_active boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_old_url CONSTANT text := (SELECT url FROM queengate.webhooks WHERE id = p_id);
BEGIN
    UPDATE queengate.webhooks SET url = coalesce(p_url, url), events = coalesce(p_events, events), active = coalesce(p_active, active),
        paused_until = DEFAULT, gone = gone AND p_active IS NOT TRUE,
        failing_since = CASE WHEN url = coalesce(p_url, url) AND active = coalesce(p_active, active) THEN failing_since END,
        last_error = CASE WHEN url = coalesce(p_url, url) AND active = coalesce(p_active, active) THEN last_error END
    WHERE id = p_id;
    PERFORM queengate.audit_webhook(p_id, 'webhook_updated', c_old_url);
END
$$;

CREATE OR REPLACE FUNCTION queengate.rotate_webhook_secret(p_id uuid, p_secret bytea) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.webhooks SET secret = p_secret, previous_secret = secret, previous_until = now() + interval '24 hours' WHERE id = p_id;
    SELECT queengate.audit_webhook(p_id, 'webhook_secret_rotated');
$$;

CREATE OR REPLACE FUNCTION queengate.delete_webhook(p_id uuid) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.audit_webhook(p_id, 'webhook_deleted');
    DELETE FROM queengate.webhooks WHERE id = p_id;
$$;

-- delete_webhook_deliveries deletes some deliveries of a webhook that is about to be deleted, and reports whether more may be left.
CREATE OR REPLACE FUNCTION queengate.delete_webhook_deliveries(p_id uuid) RETURNS boolean
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    WITH gone AS (
        DELETE FROM queengate.webhook_deliveries WHERE id = ANY (ARRAY(
            SELECT id FROM queengate.webhook_deliveries WHERE webhook_id = p_id LIMIT 10000 FOR UPDATE SKIP LOCKED)) RETURNING 1)
    SELECT count(*) = 10000 FROM gone
$$;

-- test_webhook queues a test event and returns the id of its delivery.
CREATE OR REPLACE FUNCTION queengate.test_webhook(p_id uuid) RETURNS uuid
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.audit_webhook(p_id, 'webhook_tested');
    INSERT INTO queengate.webhook_deliveries (webhook_id, cluster_id, type, data)
    SELECT id, cluster_id, 'webhook.test', jsonb_build_object('webhook_id', id) FROM queengate.webhooks WHERE id = p_id
    RETURNING id;
$$;

-- resend_webhook_delivery makes a delivery due and restarts its retry schedule.
CREATE OR REPLACE FUNCTION queengate.resend_webhook_delivery(p_webhook uuid, p_id uuid) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.webhook_deliveries SET status = 'pending', next_attempt_at = now(), failures = 0
    WHERE id = p_id AND webhook_id = p_webhook;
    SELECT queengate.audit_webhook(p_webhook, 'webhook_resent');
$$;

-- claim_webhook_delivery leases a webhook that has a due delivery, and returns the earliest one. The tenant with the fewest running
-- attempts goes first, and then the least recently served webhook. The operator's webhooks count as a tenant with none.
-- Leasing the webhook means that a slow receiver occupies one sender in the whole fleet, whatever its backlog.
CREATE OR REPLACE FUNCTION queengate.claim_webhook_delivery(p_lease interval) RETURNS TABLE (
    id uuid, webhook_id uuid, leased_until timestamptz, url text, of_operator boolean, secret bytea, previous_secret bytea,
    failures integer, type text, created_at timestamptz, data jsonb)
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_webhook uuid;
BEGIN
    IF queengate.notifications_held() THEN
        RETURN;
    END IF;
    WITH running AS MATERIALIZED (
        SELECT c.tenant_id, count(*) AS attempts FROM queengate.webhooks w JOIN queengate.clusters c ON c.id = w.cluster_id
        WHERE w.leased_until > now() AND w.id IN (SELECT d.webhook_id FROM queengate.webhook_deliveries d WHERE d.next_attempt_at <= now())
        GROUP BY c.tenant_id)
    SELECT w.id INTO v_webhook FROM queengate.webhooks w
    LEFT JOIN (queengate.clusters c JOIN running r ON r.tenant_id = c.tenant_id) ON c.id = w.cluster_id
    WHERE w.active AND w.leased_until <= now() AND w.paused_until <= now()
        AND w.id IN (SELECT d.webhook_id FROM queengate.webhook_deliveries d WHERE d.next_attempt_at <= now())
    ORDER BY r.attempts NULLS FIRST, w.leased_until LIMIT 1 FOR NO KEY UPDATE OF w SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- A second statement sees the outcome that the previous lease holder recorded.
    RETURN QUERY UPDATE queengate.webhooks w SET leased_until = clock_timestamp() + p_lease
    FROM (SELECT * FROM queengate.webhook_deliveries x
        WHERE x.webhook_id = v_webhook AND x.next_attempt_at <= now() ORDER BY x.next_attempt_at LIMIT 1) d
    WHERE w.id = v_webhook
    RETURNING d.id, w.id, w.leased_until, w.url, w.cluster_id IS NULL, w.secret,
        CASE WHEN w.previous_until > now() THEN w.previous_secret END, d.failures, d.type, d.created_at, d.data;
END
$$;

-- pause_webhook holds back all deliveries of a webhook. Call it before record_webhook_attempt ends the lease. It does
-- nothing if the URL has changed since the claim.
CREATE OR REPLACE FUNCTION queengate.pause_webhook(p_webhook uuid, p_url text, p_for interval) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.webhooks SET paused_until = greatest(paused_until, now() + p_for) WHERE id = p_webhook AND url = p_url;
$$;

-- disable_gone_webhook follows a 410. The monitor reports a cluster's webhook as a finding. Operators have no findings, so they are
-- mailed here, in the form of a finding.
CREATE OR REPLACE FUNCTION queengate.disable_gone_webhook(p_id uuid) RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    WITH disabled AS (UPDATE queengate.webhooks SET gone = true WHERE id = p_id AND active RETURNING cluster_id, url)
    INSERT INTO queengate.mail_queue (email, topic, type, data)
    SELECT u.email, 'account', 'finding.opened', jsonb_build_object('operator', true, 'path', '/dashboard/admin/webhooks/detail?id=' || p_id,
        'summary', format('The operator webhook %s to %s was disabled, because it responded with 410 Gone',
            left(p_id::text, 8), queengate.webhook_host(w.url)))
    FROM disabled w, queengate.users u WHERE w.cluster_id IS NULL AND u.is_operator;
    SELECT queengate.update_webhook(p_id, NULL, NULL, false);
$$;

-- record_webhook_attempt stores the outcome of a claim and ends its lease. It does nothing if another gateway has taken
-- the lease over. p_retry_in applies if p_status is pending. A response of 410 Gone disables the webhook.
CREATE OR REPLACE FUNCTION queengate.record_webhook_attempt(
    p_id uuid, p_webhook uuid, p_leased_until timestamptz, p_attempt jsonb, p_status text, p_retry_in interval) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE queengate.webhooks SET leased_until = now(),
        failing_since = CASE WHEN p_status <> 'delivered' THEN coalesce(failing_since, now()) END,
        last_error = CASE WHEN p_status <> 'delivered' THEN coalesce(p_attempt ->> 'error', 'HTTP ' || (p_attempt ->> 'status')) END
    WHERE id = p_webhook AND leased_until = p_leased_until;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE queengate.webhook_deliveries SET status = p_status, failures = failures + (p_status <> 'delivered')::integer,
        next_attempt_at = CASE WHEN p_status = 'pending' THEN now() + p_retry_in END, attempts = (p_attempt || attempts) - 20
    WHERE id = p_id;
    IF p_attempt @> '{"status": 410}' THEN
        PERFORM queengate.disable_gone_webhook(p_webhook);
    END IF;
END
$$;

-- prune_webhooks keeps deliveries for 30 days, and 1,000 per webhook and cluster, preferring pending ones. Counting per
-- cluster keeps one tenant from pushing the others' events out of an operator's webhook. Events about a whole tenant count per
-- tenant, since all statements are issued at once. Only a new delivery can exceed a count, so it counts where one is under two hours old.
CREATE OR REPLACE FUNCTION queengate.prune_webhooks() RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
    DELETE FROM queengate.webhook_deliveries WHERE created_at < now() - interval '30 days';
    DELETE FROM queengate.webhook_deliveries WHERE id = ANY (ARRAY(
        WITH recent AS (SELECT DISTINCT cluster_id FROM queengate.webhook_deliveries WHERE created_at > now() - interval '2 hours')
        SELECT id FROM (
            SELECT id, row_number() OVER (PARTITION BY webhook_id, cluster_id, data -> 'tenant_id' ORDER BY status = 'pending' DESC, created_at DESC) AS n
            FROM (SELECT * FROM queengate.webhook_deliveries WHERE cluster_id = ANY (ARRAY(TABLE recent))
                UNION ALL
                SELECT * FROM queengate.webhook_deliveries WHERE cluster_id IS NULL AND EXISTS (SELECT FROM recent WHERE cluster_id IS NULL)) d) d
        WHERE n > 1000));
    DELETE FROM queengate.webhook_alerts WHERE expires_at < now();
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
