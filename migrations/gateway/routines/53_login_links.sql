-- Invitations and password resets. The issuer's rights are checked when a link is issued and again when it is used.

-- may_reset reports whether the admin already has every right of the user, and so gains nothing from a reset link. Not even
-- an owner may reset an owner: with the link, a stolen session could pass the fresh login that a deletion needs.
CREATE OR REPLACE FUNCTION queengate.may_reset(p_admin uuid, p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.is_operator(p_admin) OR NOT queengate.is_operator(p_user) AND NOT queengate.is_owner(p_user)
        AND (queengate.is_owner(p_admin) OR NOT EXISTS (SELECT FROM queengate.billing_members WHERE user_id = p_user))
        AND (SELECT bool_and(queengate.administers(p_admin, cluster_id)) FROM queengate.cluster_roles WHERE user_id = p_user) IS TRUE
$$;

CREATE OR REPLACE FUNCTION queengate.link_usable(p_link queengate.login_links) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_link.expires_at > now() AND CASE
        WHEN queengate.key_manages_members(p_link.issued_by_key, p_link.cluster_id) THEN true
        WHEN p_link.issued_by_key IS NOT NULL THEN queengate.key_manages_users(p_link.issued_by_key)
            AND NOT (queengate.is_operator(p_link.user_id) AND queengate.limited_key(p_link.issued_by_key) IS NOT NULL)
        WHEN p_link.issued_by IS NULL THEN true
        WHEN p_link.user_id IS NULL THEN queengate.administers(p_link.issued_by, p_link.cluster_id)
        ELSE queengate.may_reset(p_link.issued_by, p_link.user_id) END
        AND NOT EXISTS (SELECT FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id
            WHERE c.id = p_link.cluster_id AND 'deleting' IN (c.status, t.status))
$$;

-- link_exposed_to returns the tenant admin, API key or limited operator key that was shown the link, if any.
CREATE OR REPLACE FUNCTION queengate.link_exposed_to(p_link queengate.login_links) RETURNS uuid
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(p_link.issued_by, queengate.tenant_key(p_link.issued_by_key), queengate.limited_key(p_link.issued_by_key))
    WHERE NOT p_link.mailed AND NOT queengate.is_operator(p_link.issued_by)
$$;

-- link_issuer names who issued a link, or returns NULL if its recipient asked for it. The operator's staff have no names. Neither has an
-- admin whose address is unconfirmed, since it may belong to someone else.
CREATE OR REPLACE FUNCTION queengate.link_issuer(p_link queengate.login_links) RETURNS text
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN queengate.tenant_key(p_link.issued_by_key) IS NOT NULL THEN 'an admin'
        WHEN p_link.issued_by_key IS NOT NULL THEN 'the operator' ELSE (
        SELECT CASE WHEN u.is_operator THEN 'the operator' WHEN queengate.email_unconfirmed(u) THEN 'an admin' ELSE u.email::text END
        FROM queengate.users u WHERE u.id = p_link.issued_by) END
$$;

-- valid_link returns a usable link, or raises. p_kind is 'invite', 'reset', or NULL for either.
CREATE OR REPLACE FUNCTION queengate.valid_link(p_token_hash bytea, p_kind text DEFAULT NULL) RETURNS queengate.login_links
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_link queengate.login_links;
BEGIN
    SELECT * INTO v_link FROM queengate.login_links WHERE token_hash = p_token_hash;
    IF NOT FOUND OR NOT queengate.link_usable(v_link) OR (p_kind = 'invite') <> (v_link.user_id IS NULL) THEN
        RAISE EXCEPTION 'this link has expired or was already used; ask for a new one' USING ERRCODE = 'no_data_found';
    END IF;
    RETURN v_link;
END
$$;

-- limit_links bounds the rows and the email that a tenant's admins and API keys can cause.
CREATE OR REPLACE FUNCTION queengate.limit_links(p_tenant uuid, p_issuer uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_issuer IS NOT NULL AND NOT queengate.is_operator(p_issuer) AND (
        SELECT count(*) FROM queengate.operations o WHERE tenant_id = p_tenant AND at > now() - interval '1 hour'
            AND action IN ('member_invited', 'password_reset_issued')
            AND (actor = 'user' OR actor_id IN (SELECT k.id::text FROM queengate.api_keys k WHERE k.cluster_id = o.cluster_id))) >= 200 THEN
        RAISE EXCEPTION 'a tenant can issue 200 invitations and reset links per hour; try again later'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;

-- issue_invite replaces any earlier invitation of the address to the cluster.
CREATE OR REPLACE FUNCTION queengate.issue_invite(
    p_cluster uuid, p_email text, p_role text, p_token_hash bytea, p_ttl interval, p_issuer uuid, p_issuer_key uuid)
    RETURNS queengate.login_links
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tenant uuid;
    v_link   queengate.login_links;
BEGIN
    PERFORM queengate.lock_changes();
    v_tenant := (queengate.cluster(p_cluster)).tenant_id;
    PERFORM queengate.limit_links(v_tenant, coalesce(p_issuer, queengate.tenant_key(p_issuer_key)));
    DELETE FROM queengate.login_links WHERE cluster_id = p_cluster AND email = queengate.stored_email(p_email);
    INSERT INTO queengate.login_links (token_hash, email, cluster_id, role, issued_by, issued_by_key, expires_at)
        VALUES (p_token_hash, queengate.stored_email(p_email), p_cluster, p_role, p_issuer, p_issuer_key, now() + p_ttl) RETURNING * INTO v_link;
    IF NOT queengate.link_usable(v_link) THEN
        RAISE EXCEPTION 'the cluster is being deleted, or you no longer administer it'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.audit(v_tenant, p_cluster, 'member_invited', v_link.id::text, jsonb_build_object('role', p_role));
    RETURN v_link;
END
$$;

CREATE OR REPLACE FUNCTION queengate.revoke_invite(p_cluster uuid, p_invite uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    DELETE FROM queengate.login_links WHERE cluster_id = p_cluster AND id = p_invite;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown invitation' USING ERRCODE = 'no_data_found';
    END IF;
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'invite_revoked', p_invite::text);
END
$$;

-- accept_invite grants the role and returns the user. The caller must have authenticated an existing account, and passes it as
-- p_user. With p_user NULL the account is created. An existing account keeps its password, unless it comes from another tenant
-- in which someone may know that password.
CREATE OR REPLACE FUNCTION queengate.accept_invite(p_token_hash bytea, p_user uuid, p_password_hash text, p_name text) RETURNS uuid
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_link   queengate.login_links;
    v_user   queengate.users;
    v_tenant uuid;
    v_id     uuid := coalesce(p_user, gen_random_uuid());
BEGIN
    PERFORM queengate.lock_changes();
    v_link := queengate.valid_link(p_token_hash, 'invite');
    v_tenant := (queengate.cluster(v_link.cluster_id)).tenant_id;
    SELECT * INTO v_user FROM queengate.users WHERE email = v_link.email;
    IF v_user.id IS DISTINCT FROM p_user OR FOUND AND v_user.tenant_id IS DISTINCT FROM v_tenant AND NOT queengate.may_change_tenant(p_user) THEN
        RAISE EXCEPTION 'this email address cannot join the tenant; leave or close your current organization first, or ask for an invitation to another address'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.act_as('user', v_id::text);
    IF p_user IS NULL THEN
        INSERT INTO queengate.users (id, tenant_id, email, name, password_hash, password_exposed_to)
            VALUES (v_id, v_tenant, v_link.email, p_name, p_password_hash,
                CASE WHEN p_password_hash IS NOT NULL THEN queengate.link_exposed_to(v_link) END);
        PERFORM queengate.audit(v_tenant, NULL, 'user_created', v_id::text, jsonb_build_object('password', p_password_hash IS NOT NULL));
    ELSIF v_user.tenant_id IS DISTINCT FROM v_tenant THEN
        IF NOT queengate.grant_is_safe(p_user, v_link.cluster_id, v_link.role) THEN
            IF p_password_hash IS NULL THEN
                RAISE EXCEPTION 'someone in your former organization may know your password; choose a new one'
                    USING ERRCODE = 'object_not_in_prerequisite_state';
            END IF;
            PERFORM queengate.set_password(p_user, p_password_hash, queengate.link_exposed_to(v_link));
        END IF;
        PERFORM queengate.change_tenant(p_user, v_tenant);
    END IF;
    DELETE FROM queengate.login_links WHERE id = v_link.id;
    PERFORM queengate.audit(v_tenant, v_link.cluster_id, 'invite_accepted', v_link.id::text);
    PERFORM set_config('queengate.invited', concat(v_id, v_link.cluster_id, v_link.role), true); -- for check_grant
    PERFORM queengate.grant_cluster_role(v_link.cluster_id, v_link.email, v_link.role);
    PERFORM set_config('queengate.invited', '', true);
    PERFORM queengate.adopt_first_admin(v_tenant, v_id) WHERE v_link.role = 'admin';
    RETURN v_id;
END
$$;

-- issue_reset replaces the user's earlier reset links. Anyone can request a link without an issuer, so such a link does
-- not replace one from an admin.
CREATE OR REPLACE FUNCTION queengate.issue_reset(p_user uuid, p_token_hash bytea, p_ttl interval, p_issuer uuid, p_issuer_key uuid)
    RETURNS queengate.login_links
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users;
    v_link queengate.login_links;
BEGIN
    PERFORM queengate.lock_changes();
    v_user := queengate.account(p_user);
    IF p_issuer IS NOT NULL AND NOT queengate.may_reset(p_issuer, p_user) THEN
        RAISE EXCEPTION 'this account has rights beyond the clusters you administer; ask an operator to reset it'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    PERFORM queengate.limit_links(v_user.tenant_id, p_issuer);
    DELETE FROM queengate.login_links
        WHERE user_id = p_user AND (coalesce(p_issuer, p_issuer_key) IS NOT NULL OR coalesce(issued_by, issued_by_key) IS NULL);
    INSERT INTO queengate.login_links (token_hash, email, user_id, issued_by, issued_by_key, expires_at)
        VALUES (p_token_hash, v_user.email, p_user, p_issuer, p_issuer_key, now() + p_ttl) RETURNING * INTO v_link;
    PERFORM queengate.audit(v_user.tenant_id, NULL, 'password_reset_issued', p_user::text);
    RETURN v_link;
END
$$;

CREATE OR REPLACE FUNCTION queengate.reset_password(p_token_hash bytea, p_password_hash text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_link queengate.login_links;
BEGIN
    PERFORM queengate.lock_changes();
    v_link := queengate.valid_link(p_token_hash, 'reset');
    PERFORM queengate.act_as('user', v_link.user_id::text);
    PERFORM queengate.set_password(v_link.user_id, p_password_hash, queengate.link_exposed_to(v_link));
END
$$;

CREATE OR REPLACE FUNCTION queengate.mark_link_mailed(p_token_hash bytea) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.login_links SET mailed = true WHERE token_hash = p_token_hash
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
