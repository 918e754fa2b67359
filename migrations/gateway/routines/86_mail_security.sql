-- Security emails tell people of the audit entries that affect their login or their rights. They follow from the entry, so every API,
-- command and routine causes them. A queued one has only an address, so it outlasts its user and no setting applies to it.

-- role_notice words a granted or revoked role. set_member_roles writes an entry for each role, and only its last one gets a notice,
-- which describes the whole change.
CREATE OR REPLACE FUNCTION queengate.role_notice(
    p_entry queengate.operations, p_user uuid, p_tenant text, p_cluster text, p_gain_is_news boolean) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_change CONSTANT jsonb := nullif(current_setting('queengate.role_change', true), '');
    c_roles  CONSTANT text[] := queengate.roles_of(p_user, p_entry.cluster_id);
    c_before CONSTANT text[] := ARRAY(SELECT jsonb_array_elements_text(
        coalesce(c_change -> 'from', to_jsonb(array_remove(c_roles, p_entry.meta ->> 'role')) || coalesce(p_entry.meta -> 'roles', '[]'))) ORDER BY 1);
    c_after  CONSTANT text := array_to_string(c_roles, ' and ');
BEGIN
    IF NOT (c_change -> 'to' @> to_jsonb(c_roles) AND c_change -> 'to' <@ to_jsonb(c_roles)) THEN
        RETURN NULL;
    ELSIF c_roles @> c_before AND (NOT p_gain_is_news OR queengate.is_owner(p_user)) THEN
        RETURN NULL;
    ELSIF c_before = '{}' THEN
        RETURN format('You were given the role%s %s on the cluster %s', CASE WHEN cardinality(c_roles) > 1 THEN 's' END, c_after, p_cluster);
    ELSIF c_roles <> '{}' THEN
        RETURN format('Your role on the cluster %s was changed from %s to %s', p_cluster, array_to_string(c_before, ' and '), c_after);
    ELSIF EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = p_user) THEN
        RETURN format('You were removed from the cluster %s', p_cluster);
    END IF;
    RETURN format('You were removed from the cluster %s, and have no role left in %s', p_cluster, p_tenant);
END
$$;

-- personal_notice words an entry whose target is p_user, or returns NULL if it is not mailed. Notices become subjects, so they contain no
-- name that a user has chosen, except for a slug.
CREATE OR REPLACE FUNCTION queengate.personal_notice(p_entry queengate.operations, p_user queengate.users, p_tenant text, p_cluster text) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- A new right is no news to someone who has just accepted it, or whose login is still being set up.
    c_gain_is_news CONSTANT boolean := (queengate.can_log_in(p_user) OR queengate.sso_linked(p_user.id)) AND p_entry.actor_id IS DISTINCT FROM p_user.id::text;
BEGIN
    RETURN CASE p_entry.action
        WHEN 'password_changed' THEN CASE WHEN p_user.password_hash IS NULL THEN 'Your password was removed in favor of single sign-on'
            ELSE 'A new password was set for your login' END
        WHEN 'totp_enabled' THEN 'Two-factor authentication was turned on for your login'
        WHEN 'totp_disabled' THEN 'Two-factor authentication was turned off for your login'
        WHEN 'recovery_codes_created' THEN 'New recovery codes were created for your login'
        WHEN 'recovery_code_used' THEN format('One of your recovery codes was used, which leaves %s', p_entry.meta ->> 'left')
        WHEN 'identity_linked' THEN 'Single sign-on was linked to your login'
        WHEN 'user_tokens_revoked' THEN 'Your sessions and tokens were revoked'
        WHEN 'user_deleted' THEN 'Your login was deleted'
        WHEN 'user_joined' THEN format('Your login was moved to the organization %s', p_tenant)
        WHEN 'operator_set' THEN CASE WHEN p_entry.meta -> 'from' = p_entry.meta -> 'to' THEN NULL
            WHEN p_user.is_operator THEN 'You were made an operator' ELSE 'You are no longer an operator' END
        WHEN 'owner_added' THEN CASE WHEN c_gain_is_news THEN format('You were made an owner of %s', p_tenant) END
        WHEN 'owner_removed' THEN format('You are no longer an owner of %s', p_tenant)
        WHEN 'billing_role_granted' THEN CASE WHEN c_gain_is_news THEN format('You were given the billing role of %s', p_tenant) END
        WHEN 'billing_role_revoked' THEN format('You no longer have the billing role of %s', p_tenant)
        WHEN 'cluster_role_granted' THEN queengate.role_notice(p_entry, p_user.id, p_tenant, p_cluster, c_gain_is_news)
        WHEN 'cluster_role_revoked' THEN queengate.role_notice(p_entry, p_user.id, p_tenant, p_cluster, c_gain_is_news)
    END;
END
$$;

-- shared_notice is personal_notice for an entry that affects everyone in its cluster, or else in its tenant. Only owners are told of
-- single sign-on.
CREATE OR REPLACE FUNCTION queengate.shared_notice(p_entry queengate.operations, p_tenant text, p_cluster text) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET timezone = 'UTC'
AS $$
DECLARE
    c_date      CONSTANT text := 'FMDD FMMonth YYYY "at" HH24:MI "UTC"';
    c_newcomers CONSTANT text := CASE WHEN starts_with(p_entry.action, 'cluster_') AND queengate.invites_newcomers(p_entry.cluster_id)
        THEN '. Single sign-on invites newcomers to this cluster. They get no invitation once it is deleted, unless an owner chooses another' END;
BEGIN
    RETURN CASE p_entry.action
        WHEN 'tenant_deletion_scheduled' THEN format('The account of %s was closed. Its data and your login will be deleted on %s, unless an owner reopens it',
            p_tenant, to_char((p_entry.meta ->> 'delete_at')::timestamptz, c_date))
        WHEN 'tenant_deletion_undone' THEN format('The account of %s was reopened', p_tenant)
        WHEN 'tenant_status_changed' THEN CASE p_entry.target
            WHEN 'deleting' THEN format('The account of %s is being deleted. That includes its data and your login', p_tenant) END
        WHEN 'totp_requirement_set' THEN format('%s %s requires two-factor authentication',
            p_tenant, CASE p_entry.meta ->> 'to' WHEN 'true' THEN 'now' ELSE 'no longer' END)
        WHEN 'sso_set' THEN format('The single sign-on settings of %s were changed', p_tenant)
        WHEN 'sso_deleted' THEN format('Single sign-on was removed from %s', p_tenant)
        WHEN 'sso_requirement_set' THEN format('%s %s requires single sign-on', p_tenant, CASE p_entry.meta ->> 'to' WHEN 'true' THEN 'now' ELSE 'no longer' END)
        WHEN 'billing_role_enabled' THEN format('Only owners and members with the billing role now manage the billing of %s', p_tenant)
        WHEN 'billing_role_disabled' THEN format('Owners and admins of all clusters now manage the billing of %s', p_tenant)
        WHEN 'cluster_deletion_scheduled' THEN format('The deletion of the cluster %s was requested. An owner can undo it until %s%s',
            p_cluster, to_char((p_entry.meta ->> 'delete_at')::timestamptz, c_date), c_newcomers)
        WHEN 'cluster_deletion_undone' THEN format('The deletion of the cluster %s was undone', p_cluster)
        WHEN 'cluster_status_changed' THEN CASE p_entry.target WHEN 'deleting' THEN format('The cluster %s is being deleted%s', p_cluster, c_newcomers) END
    END;
END
$$;

-- notice_actor says who caused an entry. As in the audit log, the operator's staff have no names.
CREATE OR REPLACE FUNCTION queengate.notice_actor(p_entry queengate.operations, p_reader uuid) RETURNS text
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN p_entry.actor_id = p_reader::text THEN 'you, or someone with access to your login'
        WHEN p_entry.actor = 'system' THEN 'the service or its operator'
        ELSE coalesce((SELECT email::text FROM queengate.users WHERE tenant_id = p_entry.tenant_id AND id::text = p_entry.actor_id), 'the operator') END
$$;

-- queue_security_mail replaces an equal notice that is still unsent, so that repeating one change cannot bury another.
CREATE OR REPLACE FUNCTION queengate.queue_security_mail(p_entry queengate.operations, p_user queengate.users, p_notice text) RETURNS void
LANGUAGE plpgsql STRICT
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_data CONSTANT jsonb := jsonb_build_object('notice', p_notice, 'actor', queengate.notice_actor(p_entry, p_user.id));
BEGIN
    DELETE FROM queengate.mail_queue WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.mail_queue WHERE email = p_user.email AND topic = 'security' AND data @> c_data FOR UPDATE SKIP LOCKED));
    INSERT INTO queengate.mail_queue (email, topic, type, data)
    VALUES (p_user.email, 'security', p_entry.action, c_data || jsonb_build_object('repeated', FOUND));
END
$$;

-- mail_affected_admins tells those who stop or start being an admin of every cluster, because the entry adds or deletes one.
CREATE OR REPLACE FUNCTION queengate.mail_affected_admins(p_entry queengate.operations) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_adds   CONSTANT boolean := p_entry.action IN ('cluster_created', 'cluster_deletion_undone');
    c_notice CONSTANT text := CASE WHEN c_adds THEN '%s has another cluster. Unless you are made an admin of it, you have no access to %s'
        ELSE 'You will be an admin of every cluster of %s. Once another cluster is deleted, that gives you access to %s' END;
BEGIN
    PERFORM queengate.queue_security_mail(p_entry, u, format(c_notice, t.slug, queengate.tenant_admin_rights(t.id)))
    FROM queengate.tenants t JOIN queengate.users u ON u.tenant_id = t.id
    WHERE t.id = p_entry.tenant_id AND t.status <> 'deleting'
        AND u.email::text IN (SELECT queengate.admins_affected_by(p_entry.tenant_id, p_entry.cluster_id, NOT c_adds));
END
$$;

-- mail_audit_entry tells removed members of their tenant's deletion too, since their logins are deleted with it. It sends nothing about
-- the transaction that creates a login.
CREATE OR REPLACE FUNCTION queengate.mail_audit_entry() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_tenant  CONSTANT text := (SELECT slug FROM queengate.tenants WHERE id = NEW.tenant_id);
    c_cluster CONSTANT text := (SELECT slug FROM queengate.clusters WHERE id = NEW.cluster_id);
    c_shared  CONSTANT text := queengate.shared_notice(NEW, c_tenant, c_cluster);
BEGIN
    IF c_shared IS NOT NULL THEN
        PERFORM queengate.queue_security_mail(NEW, u, c_shared) FROM queengate.users u WHERE u.tenant_id = NEW.tenant_id
            AND (starts_with(NEW.action, 'tenant_') OR queengate.is_owner(u.id) OR NOT starts_with(NEW.action, 'sso_')
                AND EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = u.id AND cluster_id = coalesce(NEW.cluster_id, cluster_id)));
    ELSIF NEW.action = 'operator_totp_requirement_set' THEN
        PERFORM queengate.queue_security_mail(NEW, u, format('Operators %s need two-factor authentication',
            CASE NEW.meta ->> 'to' WHEN 'true' THEN 'now' ELSE 'no longer' END)) FROM queengate.users u WHERE u.is_operator;
    ELSIF NEW.target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        PERFORM queengate.queue_security_mail(NEW, u, queengate.personal_notice(NEW, u, c_tenant, c_cluster))
        FROM queengate.users u WHERE u.id = NEW.target::uuid AND u.created_at <> now();
    END IF;
    IF NEW.action IN ('cluster_created', 'cluster_deletion_undone', 'cluster_deletion_scheduled')
        OR NEW.action = 'cluster_status_changed' AND NEW.target = 'deleting' THEN
        PERFORM queengate.mail_affected_admins(NEW);
    END IF;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER security_mail AFTER INSERT ON queengate.operations FOR EACH ROW EXECUTE FUNCTION queengate.mail_audit_entry();
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
