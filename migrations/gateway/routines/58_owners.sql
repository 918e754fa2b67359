-- Owners of tenants, and accounts that leave their tenant.
--
-- An owner holds the admin role on every cluster of the tenant as an ordinary row of cluster_roles, so queue routes need
-- not know about owners.

-- ownership_is_safe is grant_is_safe for ownership: whoever may know the account's password must be able to name owners.
CREATE OR REPLACE FUNCTION queengate.ownership_is_safe(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT NOT EXISTS (SELECT FROM queengate.users u, unnest(queengate.password_holders(u)) holder
        WHERE u.id = p_user AND NOT (queengate.is_operator(holder) OR queengate.key_manages_users(holder)
            OR EXISTS (SELECT FROM queengate.tenant_owners WHERE user_id = holder AND tenant_id = u.tenant_id)))
$$;

-- Triggers check and complete a new ownership, so that they also cover plain SQL.
CREATE OR REPLACE FUNCTION queengate.complete_ownership() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_TABLE_NAME = 'clusters' THEN
        PERFORM queengate.grant_cluster_role(NEW.id, (queengate.account(user_id)).email, 'admin')
        FROM queengate.tenant_owners WHERE tenant_id = NEW.tenant_id;
    ELSIF queengate.ownership_is_safe(NEW.user_id) THEN
        UPDATE queengate.tenants SET first_admin_owns = false WHERE id = NEW.tenant_id AND first_admin_owns;
        PERFORM queengate.grant_cluster_role(id, (queengate.account(NEW.user_id)).email, 'admin')
        FROM queengate.clusters WHERE tenant_id = NEW.tenant_id;
    ELSE
        RAISE EXCEPTION 'someone who is not an owner may know this account''s password; reset the password first'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER a_lock BEFORE INSERT OR UPDATE OR DELETE ON queengate.tenant_owners
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.lock_changes_first();
CREATE OR REPLACE TRIGGER owner_roles AFTER INSERT OR UPDATE ON queengate.tenant_owners
    FOR EACH ROW EXECUTE FUNCTION queengate.complete_ownership();
CREATE OR REPLACE TRIGGER owner_roles AFTER INSERT ON queengate.clusters
    FOR EACH ROW EXECUTE FUNCTION queengate.complete_ownership();

-- add_owner changes nothing if the user is an owner already.
CREATE OR REPLACE FUNCTION queengate.add_owner(p_tenant uuid, p_user uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF (queengate.account(p_user)).tenant_id IS DISTINCT FROM p_tenant THEN
        RAISE EXCEPTION 'the user does not belong to the tenant' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO queengate.tenant_owners (tenant_id, user_id) VALUES (p_tenant, p_user) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        PERFORM queengate.audit(p_tenant, NULL, 'owner_added', p_user::text);
    END IF;
END
$$;

-- remove_owner leaves the user's roles. A tenant's own users cannot remove its last owner who can log in; operators can.
CREATE OR REPLACE FUNCTION queengate.remove_owner(p_tenant uuid, p_user uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.require_other_recovery_owner(p_user) FROM queengate.tenant_owners
        WHERE tenant_id = p_tenant AND user_id = p_user AND queengate.actor_is_tenant_user();
    DELETE FROM queengate.tenant_owners WHERE tenant_id = p_tenant AND user_id = p_user;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'owner not found' USING ERRCODE = 'no_data_found';
    END IF;
    IF queengate.actor_is_tenant_user() AND NOT EXISTS (
        SELECT FROM queengate.tenant_owners o JOIN queengate.users u ON u.id = o.user_id WHERE o.tenant_id = p_tenant AND queengate.can_log_in(u)) THEN
        RAISE EXCEPTION 'cannot remove the last owner; add another owner who can log in, or close the account'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.audit(p_tenant, NULL, 'owner_removed', p_user::text);
END
$$;

-- adopt_first_admin makes a new tenant's first admin its owner, after an invitation or a bootstrap. Setting a member's roles does
-- not call it, because scripts rely on getting exactly those. The user must administer every cluster, so that the admin of one does
-- not gain the others. Since nobody else is an admin, the role came from the operator.
CREATE OR REPLACE FUNCTION queengate.adopt_first_admin(p_tenant uuid, p_user uuid) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.add_owner(p_tenant, p_user) FROM queengate.tenants
    WHERE id = p_tenant AND first_admin_owns AND queengate.ownership_is_safe(p_user) AND NOT EXISTS (
        SELECT FROM queengate.clusters c LEFT JOIN queengate.cluster_roles r ON r.cluster_id = c.id AND r.role = 'admin'
        WHERE c.tenant_id = p_tenant AND r.user_id IS DISTINCT FROM p_user)
$$;

-- set_tenant_self_service keeps a value that is given as NULL. A cap of 0 returns to the gateways' setting.
CREATE OR REPLACE FUNCTION queengate.set_tenant_self_service(p_tenant uuid, p_max_clusters integer, p_first_admin_owns boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.tenants;
    v_new queengate.tenants;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_old FROM queengate.tenants WHERE id = p_tenant;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown tenant %', p_tenant USING ERRCODE = 'no_data_found';
    END IF;
    UPDATE queengate.tenants SET max_clusters = nullif(coalesce(p_max_clusters, max_clusters), 0),
        first_admin_owns = coalesce(p_first_admin_owns, first_admin_owns) WHERE id = p_tenant RETURNING * INTO v_new;
    PERFORM queengate.audit(p_tenant, NULL, 'tenant_self_service_set', v_old.slug, jsonb_build_object(
        'from', jsonb_build_object('max_clusters', v_old.max_clusters, 'first_admin_owns', v_old.first_admin_owns),
        'to', jsonb_build_object('max_clusters', v_new.max_clusters, 'first_admin_owns', v_new.first_admin_owns)));
END
$$;

-- leave_tenant removes all roles of a user. The rules for owners and for a cluster's last admin apply.
CREATE OR REPLACE FUNCTION queengate.leave_tenant(p_user uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF queengate.is_owner(p_user) THEN
        RAISE EXCEPTION 'an owner cannot leave; hand over ownership first, or close the account' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    DELETE FROM queengate.former_admins WHERE user_id = p_user;
    PERFORM queengate.revoke_billing_role(p_user);
    PERFORM queengate.set_member_roles(cluster_id, p_user, '{}') FROM queengate.cluster_roles WHERE user_id = p_user GROUP BY cluster_id;
END
$$;

-- remove_person withdraws an address's invitations to a tenant, and ends its ownership and all its roles there. An account of
-- another tenant is not changed.
CREATE OR REPLACE FUNCTION queengate.remove_person(p_tenant uuid, p_email text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user uuid;
BEGIN
    PERFORM queengate.lock_changes();
    PERFORM queengate.revoke_invite(c.id, l.id) FROM queengate.clusters c JOIN queengate.login_links l ON l.cluster_id = c.id
        WHERE c.tenant_id = p_tenant AND l.email = queengate.stored_email(p_email);
    SELECT id INTO v_user FROM queengate.users WHERE tenant_id = p_tenant AND email = queengate.stored_email(p_email);
    IF FOUND THEN
        PERFORM queengate.remove_owner(p_tenant, v_user) WHERE queengate.is_owner(v_user);
        PERFORM queengate.leave_tenant(v_user);
        PERFORM queengate.audit(p_tenant, NULL, 'person_removed', v_user::text);
    END IF;
END
$$;

-- may_change_tenant reports whether nothing binds an account to its tenant: it has no rights, or the tenant is being closed.
CREATE OR REPLACE FUNCTION queengate.may_change_tenant(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.users u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id
        WHERE u.id = p_user AND NOT u.is_operator AND (t.delete_at IS NOT NULL OR t.status = 'deleting'
            OR NOT queengate.is_owner(u.id) AND NOT EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = u.id)))
$$;

-- change_tenant moves an account, which keeps nothing of its old tenant. The caller has checked may_change_tenant, and that
-- the account's holder agrees.
CREATE OR REPLACE FUNCTION queengate.change_tenant(p_user uuid, p_tenant uuid) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users := queengate.account(p_user);
BEGIN
    DELETE FROM queengate.tenant_owners WHERE user_id = p_user;
    DELETE FROM queengate.former_admins WHERE user_id = p_user;
    PERFORM queengate.revoke_billing_role(p_user);
    PERFORM queengate.revoke_cluster_role(cluster_id, v_user.email) FROM queengate.cluster_roles WHERE user_id = p_user GROUP BY cluster_id;
    DELETE FROM queengate.login_links WHERE p_user IN (user_id, issued_by);
    PERFORM queengate.end_sessions(p_user);
    UPDATE queengate.users SET tenant_id = p_tenant,
        former_tenants = ARRAY(SELECT id FROM queengate.tenants WHERE id = ANY (v_user.former_tenants || v_user.tenant_id))
        WHERE id = p_user;
    PERFORM queengate.audit(v_user.tenant_id, NULL, 'user_left', p_user::text);
    PERFORM queengate.audit(p_tenant, NULL, 'user_joined', p_user::text);
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
