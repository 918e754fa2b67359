-- Findings as events. One gateway computes the findings and decides their changes of state; these routines apply each change once.

-- queue_deliveries queues an event for the subscribed webhooks of a cluster with p_data, and for the operator's with p_operator_data.
-- NULL data queues nothing. Webhooks that receive the type p_unless are left out. The caller has locked the cluster.
CREATE OR REPLACE FUNCTION queengate.queue_deliveries(p_cluster uuid, p_type text, p_data jsonb, p_operator_data jsonb, p_unless text) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO queengate.webhook_deliveries (webhook_id, cluster_id, type, data)
    SELECT w.id, p_cluster, p_type, CASE WHEN w.cluster_id IS NULL THEN p_operator_data ELSE p_data END FROM queengate.webhooks w
    WHERE (w.cluster_id = p_cluster AND p_data IS NOT NULL OR w.cluster_id IS NULL AND p_operator_data IS NOT NULL)
        AND w.active AND (w.events = '{}' OR p_type = ANY (w.events)) AND (p_unless IS NULL OR w.events <> '{}' AND p_unless <> ALL (w.events))
    ORDER BY w.id FOR KEY SHARE;
END
$$;

-- watch_clusters returns the clusters whose findings somebody receives, and forgets the findings of the others. p_mail says whether
-- gateways can send email.
CREATE OR REPLACE FUNCTION queengate.watch_clusters(p_mail boolean) RETURNS uuid[]
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    WITH listening AS (
        SELECT cluster_id FROM queengate.webhooks WHERE active AND (events = '{}' OR events && '{finding.opened,finding.resolved}')
    ), watched AS (
        SELECT cluster_id FROM listening WHERE cluster_id IS NOT NULL
        UNION SELECT id FROM queengate.clusters WHERE EXISTS (SELECT FROM listening WHERE cluster_id IS NULL)
        UNION SELECT cluster_id FROM queengate.problem_recipients WHERE p_mail
    ), forgotten AS (
        DELETE FROM queengate.findings WHERE cluster_id NOT IN (TABLE watched)
    )
    SELECT ARRAY(TABLE watched)
$$;

-- move_finding changes the state of a finding, where '' means that it is not stored, and reports whether it had the state p_from.
-- p_finding replaces what is stored unless it is NULL.
CREATE OR REPLACE FUNCTION queengate.move_finding(p_cluster uuid, p_id text, p_source text, p_from text, p_to text, p_finding jsonb) RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM FROM queengate.clusters WHERE id = p_cluster FOR KEY SHARE; -- first, as in the cluster's deletion
    IF NOT FOUND THEN
        RETURN false;
    ELSIF p_from = '' THEN
        INSERT INTO queengate.findings (cluster_id, id, source, state, finding) VALUES (p_cluster, p_id, p_source, p_to, p_finding) ON CONFLICT DO NOTHING;
    ELSIF p_to = '' THEN
        DELETE FROM queengate.findings WHERE cluster_id = p_cluster AND id = p_id AND state = p_from;
    ELSE
        UPDATE queengate.findings SET state = p_to, since = now(), finding = coalesce(p_finding, finding)
        WHERE cluster_id = p_cluster AND id = p_id AND state = p_from;
    END IF;
    RETURN FOUND;
END
$$;

-- raise_finding_event queues finding.opened or finding.resolved for webhooks and, with p_mail, for email. Call it in the transaction of
-- move_finding. A webhook that gets the same news from an older type of event is left out, and so is the operator for a cell's maintenance.
CREATE OR REPLACE FUNCTION queengate.raise_finding_event(p_cluster uuid, p_type text, p_data jsonb, p_mail boolean) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.queue_deliveries(p_cluster, p_type, p_data, CASE WHEN p_data ->> 'kind' <> 'maintenance' THEN p_data END, CASE
        WHEN p_data ->> 'kind' IN ('status', 'deletion', 'closed_account') THEN 'cluster.status_changed'
        WHEN p_type = 'finding.resolved' THEN NULL
        WHEN p_data ->> 'kind' = 'limit' THEN 'quota.threshold_reached'
        WHEN p_data ->> 'kind' = 'expiring_key' THEN 'key.expiring' END);

    INSERT INTO queengate.mail_queue (email, topic, user_id, cluster_id, type, data)
    SELECT u.email, x.topic, u.id, p_cluster, p_type, p_data FROM queengate.users u,
        (SELECT CASE WHEN p_data ->> 'kind' IN ('status', 'deletion', 'closed_account') THEN 'account' ELSE 'problems' END AS topic) x
    WHERE p_mail AND u.id IN (SELECT user_id FROM queengate.problem_recipients WHERE cluster_id = p_cluster AND (all_kinds OR x.topic = 'account'))
    FOR KEY SHARE OF u;
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
