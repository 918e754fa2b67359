-- Email notifications: who gets them, and what is queued. 86_mail_queue.sql takes them from the queue.

-- mail_choices has each user's settings with the defaults applied. Owners and admins get email by default, in a tenant that is
-- new or has an owner. reads_billing is the right to read statements.
CREATE OR REPLACE VIEW queengate.mail_choices AS
    SELECT u.id AS user_id, u.email::text, u.tenant_id, x.owns, x.reads_billing, coalesce(s.muted_clusters, '{}') AS muted_clusters,
        coalesce(s.problems, x.by_default AND (x.owns OR EXISTS (SELECT FROM queengate.cluster_roles r WHERE r.user_id = u.id AND r.role = 'admin'))) AS problems,
        coalesce(s.billing, x.by_default) AND x.reads_billing AS billing
    FROM queengate.users u
    LEFT JOIN queengate.tenants t ON t.id = u.tenant_id
    LEFT JOIN queengate.tenant_owners o ON o.user_id = u.id
    LEFT JOIN queengate.mail_settings s ON s.user_id = u.id,
    LATERAL (SELECT o.user_id IS NOT NULL AS owns,
        t.mail_by_default IS TRUE OR EXISTS (SELECT FROM queengate.tenant_owners a WHERE a.tenant_id = t.id) AS by_default,
        queengate.manages_billing(u.id) AS reads_billing) x;

-- problem_recipients has a row for each user and each cluster whose findings are mailed to them. Without all_kinds, they get
-- only the topic account, which has the cluster's status and deletion.
CREATE OR REPLACE VIEW queengate.problem_recipients AS
    SELECT m.user_id, m.email, c.id AS cluster_id, x.all_kinds FROM queengate.mail_choices m JOIN queengate.clusters c ON c.tenant_id = m.tenant_id,
        LATERAL (SELECT m.problems AND c.id <> ALL (m.muted_clusters) AS all_kinds) x
    WHERE (x.all_kinds OR m.billing)
        AND (m.owns OR EXISTS (SELECT FROM queengate.cluster_roles r WHERE r.user_id = m.user_id AND r.cluster_id = c.id));
REVOKE ALL ON queengate.mail_choices, queengate.problem_recipients FROM PUBLIC;

-- set_mail_settings keeps the settings whose argument is NULL. p_muted is about p_cluster.
CREATE OR REPLACE FUNCTION queengate.set_mail_settings(p_user uuid, p_problems boolean, p_billing boolean, p_cluster uuid, p_muted boolean) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO queengate.mail_settings (user_id) VALUES (p_user) ON CONFLICT DO NOTHING;
    UPDATE queengate.mail_settings SET problems = coalesce(p_problems, problems), billing = coalesce(p_billing, billing),
        muted_clusters = ARRAY(SELECT id FROM queengate.clusters
            WHERE id = ANY (muted_clusters || p_cluster) AND coalesce(CASE WHEN id = p_cluster THEN p_muted END, id = ANY (muted_clusters)))
    WHERE user_id = p_user;
    SELECT queengate.audit(u.tenant_id, (SELECT id FROM queengate.clusters WHERE id = p_cluster AND tenant_id = u.tenant_id), 'email_settings_changed',
        p_user::text, jsonb_strip_nulls(jsonb_build_object('problems', p_problems, 'billing', p_billing, 'muted', p_muted)))
    FROM queengate.users u WHERE u.id = p_user;
$$;

-- queue_billing_mail queues an event for those who may read the tenant's statements and have not switched that off. A new price calls
-- it for every cluster of the plan, so it is in PL/pgSQL, which keeps its query plan.
CREATE OR REPLACE FUNCTION queengate.queue_billing_mail(p_tenant uuid, p_type text, p_data jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO queengate.mail_queue (email, topic, user_id, type, data)
    SELECT u.email, 'account', u.id, p_type, p_data FROM queengate.users u
    WHERE u.id IN (SELECT user_id FROM queengate.mail_choices WHERE tenant_id = p_tenant AND billing) FOR KEY SHARE;
END
$$;

-- mute_covers reports whether the mute of a finding applies to its later state or event. That of a warning hides nothing critical.
CREATE OR REPLACE FUNCTION queengate.mute_covers(p_muted jsonb, p_now jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_muted ->> 'severity' = 'critical' OR p_now ->> 'severity' IS DISTINCT FROM 'critical'
$$;

-- mute_finding stops a user's emails about a stored finding, also when it returns.
CREATE OR REPLACE FUNCTION queengate.mute_finding(p_user uuid, p_cluster uuid, p_id text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    INSERT INTO queengate.muted_findings AS m
    SELECT r.user_id, cluster_id, f.id, f.finding FROM queengate.findings f JOIN queengate.problem_recipients r USING (cluster_id)
    WHERE r.user_id = p_user AND cluster_id = p_cluster AND f.id = p_id
    ON CONFLICT (user_id, cluster_id, id) DO UPDATE SET finding = excluded.finding WHERE NOT queengate.mute_covers(m.finding, excluded.finding);
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'email_settings_changed', p_user::text,
        jsonb_build_object('mute_finding', p_id)) WHERE FOUND;
    IF (SELECT count(*) FROM queengate.muted_findings WHERE user_id = p_user AND cluster_id = p_cluster) > 100 THEN
        RAISE EXCEPTION 'you can mute 100 findings of a cluster; unmute one, or mute the cluster' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION queengate.unmute_finding(p_user uuid, p_cluster uuid, p_id text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    WITH ended AS (DELETE FROM queengate.muted_findings WHERE user_id = p_user AND cluster_id = p_cluster AND id = p_id RETURNING id)
    SELECT queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'email_settings_changed', p_user::text,
        jsonb_build_object('unmute_finding', id)) FROM ended
$$;

-- finding_recipients returns the users who want email about a finding's event.
CREATE OR REPLACE FUNCTION queengate.finding_recipients(p_cluster uuid, p_topic text, p_data jsonb) RETURNS SETOF uuid
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT user_id FROM queengate.problem_recipients r WHERE cluster_id = p_cluster AND (p_topic = 'account' OR all_kinds
        AND NOT EXISTS (SELECT FROM queengate.muted_findings m WHERE m.user_id = r.user_id AND m.cluster_id = p_cluster
            AND m.id = p_data ->> 'finding_id' AND queengate.mute_covers(m.finding, p_data)))
$$;

-- daily_mail_limit applies to a user's emails about the problems of each cluster, and to an address's emails of each other topic.
CREATE OR REPLACE FUNCTION queengate.daily_mail_limit() RETURNS integer
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT 20
$$;

-- is_bad_news reports whether an event says that a problem has begun or grown, or that its work was not finished.
CREATE OR REPLACE FUNCTION queengate.is_bad_news(p_type text, p_data jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_type = 'finding.opened' OR (p_data ->> 'outcome' IN ('expired', 'dead_lettered')) IS TRUE
$$;

-- exempt_from_mail_limit lets each piece of bad news pass the daily limit once, and reports whether this one does. Each kind of finding
-- has its own allowance, so that queues with ever new names can neither cause unlimited email nor hide another kind.
CREATE OR REPLACE FUNCTION queengate.exempt_from_mail_limit(p_user uuid, p_cluster uuid, p_type text, p_data jsonb) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_class     CONSTANT text := format('%s %s %s ', p_type, p_data ->> 'kind', p_data ->> 'severity');
    c_news      CONSTANT text := c_class || concat_ws(' ', p_data ->> 'finding_id', p_data ->> 'repeat', p_data ->> 'outcome');
    c_allowance CONSTANT integer := CASE WHEN p_type = 'finding.opened' AND p_data ->> 'severity' = 'critical' THEN 50 ELSE 5 END;
BEGIN
    INSERT INTO queengate.mail_days AS d (user_id, cluster_id, exempted)
    SELECT p_user, p_cluster, ARRAY[c_news] WHERE queengate.is_bad_news(p_type, p_data)
    ON CONFLICT (user_id, cluster_id) DO UPDATE SET exempted = d.exempted || c_news
    WHERE c_news <> ALL (d.exempted) AND (SELECT count(*) FROM unnest(d.exempted) e WHERE starts_with(e, c_class)) < c_allowance;
    RETURN FOUND;
END
$$;

-- queue_finding_mail queues finding.opened or finding.resolved for those who want it. The caller has locked the cluster. Over the
-- daily limit, an event of the topic 'problems' is left to the digest, and one of the topic 'account' waits in the queue.
CREATE OR REPLACE FUNCTION queengate.queue_finding_mail(p_cluster uuid, p_topic text, p_type text, p_data jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user   record;
    v_exempt boolean;
BEGIN
    FOR v_user IN
        SELECT u.id, u.email, p_topic = 'problems' AND EXISTS (SELECT FROM queengate.mail_days d
            WHERE d.user_id = u.id AND d.cluster_id = p_cluster AND d.sent >= queengate.daily_mail_limit() AND d.ends_at > now()) AS over_limit
        FROM queengate.users u WHERE u.id = ANY (ARRAY(SELECT queengate.finding_recipients(p_cluster, p_topic, p_data)))
        ORDER BY u.id FOR KEY SHARE
    LOOP
        v_exempt := CASE WHEN v_user.over_limit OR p_topic = 'account' THEN queengate.exempt_from_mail_limit(v_user.id, p_cluster, p_type, p_data) ELSE false END;
        IF v_user.over_limit AND NOT v_exempt THEN
            UPDATE queengate.mail_days SET omitted = omitted + 1 WHERE user_id = v_user.id AND cluster_id = p_cluster;
            CONTINUE WHEN FOUND; -- otherwise the day has just ended
        END IF;
        INSERT INTO queengate.mail_queue (email, topic, user_id, cluster_id, type, data, exempt)
        VALUES (v_user.email, p_topic, v_user.id, p_cluster, p_type, p_data, v_exempt);
    END LOOP;
END
$$;

-- end_mail_days resets the limits whose 24 hours are over. If events were left out, it queues a digest: a heading and the open findings.
-- They have the form of finding.opened, so that mutes apply.
CREATE OR REPLACE FUNCTION queengate.end_mail_days() RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    WITH due AS (
        SELECT u.email, d.user_id, d.cluster_id, c.slug, d.omitted FROM queengate.mail_days d
        JOIN queengate.clusters c ON c.id = d.cluster_id JOIN queengate.users u ON u.id = d.user_id
        WHERE d.ends_at <= now() FOR KEY SHARE OF c, u SKIP LOCKED FOR UPDATE OF d SKIP LOCKED
    ), ended AS (
        DELETE FROM queengate.mail_days WHERE (user_id, cluster_id) IN (SELECT user_id, cluster_id FROM due)
    )
    INSERT INTO queengate.mail_queue (email, topic, user_id, cluster_id, type, data)
    SELECT d.email, 'problems', d.user_id, d.cluster_id, 'finding.opened', line.data || jsonb_build_object('digest', true, 'cluster', d.slug,
        'path', concat('/dashboard/', line.page, CASE WHEN line.page LIKE '%?%' THEN '&' ELSE '?' END, 'cluster=', d.slug))
    FROM due d, LATERAL (
        SELECT '' AS page, jsonb_build_object('summary', format('The daily limit left out %s. Any findings that are still open follow',
            CASE d.omitted WHEN 1 THEN '1 update' ELSE d.omitted || ' updates' END)) AS data
        UNION ALL
        SELECT finding ->> 'page', jsonb_build_object('finding_id', id, 'kind', finding -> 'kind', 'severity', finding -> 'severity', 'summary', finding -> 'text')
        FROM queengate.findings WHERE cluster_id = d.cluster_id AND state = 'open') line
    WHERE d.omitted > 0 ORDER BY d.slug, line.data ->> 'severity' NULLS FIRST, line.data ->> 'summary';
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
