-- Account and membership changes made through the APIs. Unlike set_operator and revoke_cluster_role, these routines
-- protect the last operator and the last admin of a cluster.

CREATE OR REPLACE FUNCTION queengate.account(p_user uuid) RETURNS queengate.users
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users;
BEGIN
    SELECT * INTO v_user FROM queengate.users WHERE id = p_user;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown user' USING ERRCODE = 'no_data_found';
    END IF;
    RETURN v_user;
END
$$;

CREATE OR REPLACE FUNCTION queengate.is_operator(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.users WHERE id = p_user AND is_operator)
$$;

CREATE OR REPLACE FUNCTION queengate.is_owner(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.tenant_owners WHERE user_id = p_user)
$$;

-- actor_is_tenant_user reports whether the transaction acts for a user who is not an operator, or for a cluster's API key.
CREATE OR REPLACE FUNCTION queengate.actor_is_tenant_user() RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT current_setting('queengate.actor', true) IS NOT DISTINCT FROM 'user'
        AND NOT EXISTS (SELECT FROM queengate.users WHERE is_operator AND id::text = current_setting('queengate.actor_id', true))
        OR current_setting('queengate.actor', true) IS NOT DISTINCT FROM 'api_key' AND EXISTS (SELECT FROM queengate.api_keys
            WHERE id = substring(current_setting('queengate.actor_id', true) FROM '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$')::uuid)
$$;

CREATE OR REPLACE FUNCTION queengate.administers(p_user uuid, p_cluster uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.is_operator(p_user)
        OR EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = p_user AND cluster_id = p_cluster AND role = 'admin')
$$;

-- can_log_in does not count an identity at the tenant's own provider, which a wrong setting can make useless.
CREATE OR REPLACE FUNCTION queengate.can_log_in(p_user queengate.users) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_user.password_hash IS NOT NULL OR EXISTS (SELECT FROM queengate.identities WHERE user_id = p_user.id)
$$;

-- key_manages_users reports whether an operator key is valid now and has the users scope.
CREATE OR REPLACE FUNCTION queengate.key_manages_users(p_key uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.operator_keys
        WHERE id = p_key AND revoked_at IS NULL AND coalesce(expires_at > now(), true) AND 'users' = ANY (scopes))
$$;

-- key_manages_members reports whether an API key of the cluster is valid now and has the members scope.
CREATE OR REPLACE FUNCTION queengate.key_manages_members(p_key uuid, p_cluster uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.api_keys WHERE id = p_key AND cluster_id = p_cluster
        AND revoked_at IS NULL AND coalesce(expires_at > now(), true) AND 'members' = ANY (scopes))
$$;

-- tenant_key returns p_key if it is a cluster's API key. Such a key counts as a tenant admin wherever it is shown a link.
CREATE OR REPLACE FUNCTION queengate.tenant_key(p_key uuid) RETURNS uuid
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT id FROM queengate.api_keys WHERE id = p_key
$$;

-- limited_key returns p_key if that operator key lacks a scope. A key with all scopes equals an operator.
CREATE OR REPLACE FUNCTION queengate.limited_key(p_key uuid) RETURNS uuid
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT id FROM queengate.operator_keys WHERE id = p_key AND NOT scopes @> '{plans,tenants,clusters,cells,users,audit,usage}'
$$;

-- password_holders returns the tenant admins and limited operator keys that may know the account's password.
CREATE OR REPLACE FUNCTION queengate.password_holders(p_user queengate.users) RETURNS uuid[]
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT array_remove(p_user.password_exposed_to || p_user.password_also_exposed_to, NULL)
$$;

-- exposed_to_admin reports whether the link that set the password was shown to a tenant admin.
CREATE OR REPLACE FUNCTION queengate.exposed_to_admin(p_user queengate.users) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_user.password_exposed_to IS NOT NULL AND queengate.limited_key(p_user.password_exposed_to) IS NULL
$$;

-- email_unconfirmed reports whether only a tenant admin vouches for the account's address.
CREATE OR REPLACE FUNCTION queengate.email_unconfirmed(p_user queengate.users) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.exposed_to_admin(p_user) AND NOT p_user.is_operator
        AND NOT EXISTS (SELECT FROM queengate.identities WHERE user_id = p_user.id)
$$;

-- reclaim_hint continues an error about an address that is taken. It is empty unless reclaim_email would help.
CREATE OR REPLACE FUNCTION queengate.reclaim_hint(p_email text) RETURNS text
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce((SELECT ', but a tenant admin may have registered the address without its owner; set reclaim_email to delete that account'
        FROM queengate.users u WHERE email = p_email AND queengate.email_unconfirmed(u)), '')
$$;

-- require_other_operator raises if removing the user, or all users of the tenant, would remove the last operator.
CREATE OR REPLACE FUNCTION queengate.require_other_operator(p_user uuid, p_tenant uuid DEFAULT NULL) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF (SELECT bool_and((u.id = p_user OR u.tenant_id = p_tenant) IS TRUE)
        FROM queengate.users u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id
        WHERE u.is_operator AND t.status IS DISTINCT FROM 'deleting') THEN
        RAISE EXCEPTION 'cannot remove the last operator; add another operator first'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;

-- set_member_roles replaces a user's roles on a cluster. An empty array removes the member.
CREATE OR REPLACE FUNCTION queengate.set_member_roles(p_cluster uuid, p_user uuid, p_roles text[]) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
    v_email   text;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    v_email := (queengate.account(p_user)).email;
    IF 'admin' <> ALL (p_roles) AND v_cluster.status <> 'deleting'
        AND (SELECT bool_and(user_id = p_user) FROM queengate.cluster_roles WHERE cluster_id = p_cluster AND role = 'admin') THEN
        RAISE EXCEPTION 'cannot remove the last admin of cluster %; add another admin first', v_cluster.slug
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM set_config('queengate.role_change', -- for role_notice
        jsonb_build_object('from', queengate.roles_of(p_user, p_cluster), 'to', p_roles)::text, true);
    PERFORM queengate.grant_cluster_role(p_cluster, v_email, role) FROM unnest(p_roles) role;
    PERFORM queengate.revoke_cluster_role(p_cluster, v_email, role) FROM queengate.cluster_roles
        WHERE cluster_id = p_cluster AND user_id = p_user AND role <> ALL (p_roles);
    PERFORM set_config('queengate.role_change', '', true);
    -- An older invitation must not undo this change.
    DELETE FROM queengate.login_links WHERE cluster_id = p_cluster AND email = v_email;
END
$$;

-- create_operator creates an operator outside any tenant.
CREATE OR REPLACE FUNCTION queengate.create_operator(p_email text, p_password_hash text DEFAULT NULL, p_name text DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_id uuid;
BEGIN
    PERFORM queengate.lock_changes();
    INSERT INTO queengate.users (email, password_hash, name, is_operator) VALUES (queengate.stored_email(p_email), p_password_hash, p_name, true)
        ON CONFLICT (email) DO NOTHING RETURNING id INTO v_id;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'user % exists', p_email USING ERRCODE = 'unique_violation';
    END IF;
    PERFORM queengate.audit(NULL, NULL, 'user_created', v_id::text,
        jsonb_build_object('password', p_password_hash IS NOT NULL, 'operator', true));
    RETURN v_id;
END
$$;

-- recover_operator makes the account an operator that can log in with this password alone, creating it if necessary.
-- With p_if_missing it does nothing, and returns false, if any operator can log in.
CREATE OR REPLACE FUNCTION queengate.recover_operator(p_email text, p_password_hash text, p_if_missing boolean) RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_id uuid;
BEGIN
    PERFORM queengate.lock_changes();
    IF p_if_missing AND EXISTS (SELECT FROM queengate.users u WHERE is_operator AND queengate.can_log_in(u)) THEN
        RETURN false;
    END IF;
    SELECT id INTO v_id FROM queengate.users WHERE email = queengate.stored_email(p_email);
    IF NOT FOUND THEN
        PERFORM queengate.create_operator(p_email, p_password_hash);
        RETURN true;
    END IF;
    PERFORM queengate.set_password(v_id, p_password_hash, NULL);
    PERFORM queengate.disable_totp(v_id);
    PERFORM queengate.update_user(v_id, NULL, true);
    RETURN true;
END
$$;

-- update_user changes the arguments that are not NULL.
CREATE OR REPLACE FUNCTION queengate.update_user(p_user uuid, p_name text, p_operator boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users;
BEGIN
    PERFORM queengate.lock_changes();
    v_user := queengate.account(p_user);
    IF p_name <> coalesce(v_user.name::text, '') THEN
        UPDATE queengate.users SET name = p_name WHERE id = p_user;
        PERFORM queengate.audit(v_user.tenant_id, NULL, 'user_renamed', p_user::text);
    END IF;
    IF p_operator <> v_user.is_operator THEN
        IF NOT p_operator THEN
            PERFORM queengate.require_other_operator(p_user);
        END IF;
        PERFORM queengate.set_operator(v_user.email, p_operator);
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION queengate.delete_user(p_user uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users;
BEGIN
    PERFORM queengate.lock_changes();
    v_user := queengate.account(p_user);
    PERFORM queengate.require_other_operator(p_user);
    PERFORM queengate.set_member_roles(cluster_id, p_user, '{}') FROM queengate.cluster_roles WHERE user_id = p_user GROUP BY cluster_id;
    PERFORM queengate.end_sessions(p_user);
    PERFORM queengate.cut_off(v_user.tenant_id, NULL, NULL, p_user::text, clock_timestamp());
    DELETE FROM queengate.login_links l USING queengate.clusters c
        WHERE c.id = l.cluster_id AND c.tenant_id = v_user.tenant_id AND l.email = v_user.email;
    DELETE FROM queengate.identities WHERE user_id = p_user;
    PERFORM queengate.audit(v_user.tenant_id, NULL, 'user_deleted', p_user::text); -- while its email can still find the address
    DELETE FROM queengate.users WHERE id = p_user;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
