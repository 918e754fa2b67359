-- The settings of a tenant's own single sign-on, and its requirement: docs/design/control-plane.md.

CREATE OR REPLACE FUNCTION queengate.audit_sso(p_tenant uuid, p_action text, p_meta jsonb) RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.audit(id, NULL, p_action, slug, p_meta) FROM queengate.tenants WHERE id = p_tenant
$$;

-- remove_sso_provider also deletes the provider's identities.
CREATE OR REPLACE FUNCTION queengate.remove_sso_provider(p_tenant uuid) RETURNS queengate.sso_providers
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.sso_providers;
BEGIN
    SELECT * INTO v_old FROM queengate.sso_providers WHERE tenant_id = p_tenant;
    IF v_old.required THEN
        RAISE EXCEPTION 'this unlinks every member; make single sign-on optional first' USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF FOUND AND queengate.actor_is_tenant_user() AND NOT EXISTS (SELECT FROM queengate.recovery_owners(p_tenant)) THEN
        RAISE EXCEPTION 'this unlinks every member, and no owner could log in; first add an owner who has a password'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    DELETE FROM queengate.sso_providers WHERE tenant_id = p_tenant;
    RETURN v_old;
END
$$;

-- set_sso_provider keeps the secret if p_secret is NULL. p_join_cluster is a slug or an id.
CREATE OR REPLACE FUNCTION queengate.set_sso_provider(
    p_tenant uuid, p_issuer text, p_client_id text, p_secret bytea, p_claims jsonb, p_join_cluster text, p_join_role text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old     queengate.sso_providers;
    v_cluster queengate.clusters;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_cluster FROM queengate.clusters WHERE tenant_id = p_tenant AND p_join_cluster IN (id::text, slug) AND status <> 'deleting';
    IF NOT FOUND AND p_join_cluster IS NOT NULL THEN
        RAISE EXCEPTION 'the organization has no such cluster' USING ERRCODE = 'invalid_parameter_value', COLUMN = 'join.cluster';
    END IF;
    SELECT * INTO v_old FROM queengate.sso_providers WHERE tenant_id = p_tenant;
    IF (v_old.issuer, v_old.client_id) = (p_issuer, p_client_id) THEN
        UPDATE queengate.sso_providers SET client_secret = coalesce(p_secret, client_secret), required_claims = p_claims,
            join_cluster = v_cluster.id, join_role = p_join_role, last_error = NULL WHERE tenant_id = p_tenant;
    ELSIF p_secret IS NULL THEN -- the stored secret must not reach another provider
        RAISE EXCEPTION 'required for a new issuer or client' USING ERRCODE = 'invalid_parameter_value', COLUMN = 'client_secret';
    ELSE
        PERFORM queengate.remove_sso_provider(p_tenant);
        INSERT INTO queengate.sso_providers (tenant_id, issuer, client_id, client_secret, required_claims, join_cluster, join_role)
            VALUES (p_tenant, p_issuer, p_client_id, p_secret, p_claims, v_cluster.id, p_join_role);
    END IF;
    PERFORM queengate.audit_sso(p_tenant, 'sso_set', jsonb_strip_nulls(jsonb_build_object('issuer', p_issuer, 'client_id', p_client_id,
        'new_secret', p_secret IS NOT NULL, 'required_claims', p_claims, 'join_cluster', v_cluster.slug, 'join_role', p_join_role)));
END
$$;

CREATE OR REPLACE FUNCTION queengate.delete_sso_provider(p_tenant uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_old queengate.sso_providers;
BEGIN
    PERFORM queengate.lock_changes();
    v_old := queengate.remove_sso_provider(p_tenant);
    IF v_old.id IS NULL THEN
        RAISE EXCEPTION 'single sign-on is not set up' USING ERRCODE = 'no_data_found';
    END IF;
    PERFORM queengate.audit_sso(p_tenant, 'sso_deleted', jsonb_build_object('issuer', v_old.issuer));
END
$$;

-- encrypt_sso_secret replaces a client secret by p_new, unless it is no longer p_old.
CREATE OR REPLACE FUNCTION queengate.encrypt_sso_secret(p_tenant uuid, p_old bytea, p_new bytea) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.sso_providers SET client_secret = p_new WHERE tenant_id = p_tenant AND client_secret = p_old
$$;

-- Anyone can cause record_sso_error, so it takes neither the write lock nor a place in the queue for the row.
CREATE OR REPLACE FUNCTION queengate.record_sso_error(p_tenant uuid, p_provider uuid, p_cause text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.sso_providers SET last_error = jsonb_build_object('at', now(), 'cause', p_cause) WHERE tenant_id = (
        SELECT tenant_id FROM queengate.sso_providers WHERE tenant_id = p_tenant AND id = p_provider FOR NO KEY UPDATE SKIP LOCKED)
$$;

-- invites_newcomers reports whether single sign-on invites people without an account to the cluster.
CREATE OR REPLACE FUNCTION queengate.invites_newcomers(p_cluster uuid) RETURNS boolean
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.sso_providers WHERE join_cluster = p_cluster)
$$;

-- needs_sso reports whether the user can log in only through their tenant's provider.
CREATE OR REPLACE FUNCTION queengate.needs_sso(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.users u JOIN queengate.sso_providers p USING (tenant_id)
        WHERE u.id = p_user AND p.required AND NOT u.is_operator AND NOT (u.totp_enabled AND queengate.is_owner(u.id)))
$$;

CREATE OR REPLACE FUNCTION queengate.end_sessions_without_sso(p_user uuid) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF queengate.needs_sso(p_user) THEN
        PERFORM queengate.end_sessions(p_user, id) FROM queengate.sessions WHERE user_id = p_user AND sso_identity IS NULL;
    END IF;
END
$$;

-- set_sso_requirement takes the caller's session, which proves that the provider works.
CREATE OR REPLACE FUNCTION queengate.set_sso_requirement(p_tenant uuid, p_required boolean, p_session uuid) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    IF p_required = EXISTS (SELECT FROM queengate.sso_providers WHERE tenant_id = p_tenant AND required) THEN
        RETURN;
    END IF;
    IF p_required AND NOT EXISTS (
        SELECT FROM queengate.sessions s JOIN queengate.users u ON u.id = s.user_id JOIN queengate.sso_identities i ON i.user_id = u.id
        WHERE s.id = p_session AND s.sso_identity = i.id AND i.tenant_id = p_tenant
            AND queengate.is_owner(u.id) AND u.totp_enabled AND u.password_hash IS NOT NULL) THEN
        RAISE EXCEPTION 'to require single sign-on, log in through the provider as an owner who also has a password and two-factor authentication'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    UPDATE queengate.sso_providers SET required = p_required WHERE tenant_id = p_tenant;
    PERFORM queengate.audit_sso(p_tenant, 'sso_requirement_set', jsonb_build_object('from', NOT p_required, 'to', p_required));
    PERFORM queengate.revoke_sessions(array_agg(s.id)) FROM queengate.users u JOIN queengate.sessions s ON s.user_id = u.id
        WHERE u.tenant_id = p_tenant AND s.sso_identity IS NULL AND queengate.needs_sso(u.id);
END
$$;

CREATE OR REPLACE FUNCTION queengate.sso_exemption_changed() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_TABLE_NAME = 'users' THEN
        PERFORM queengate.end_sessions_without_sso(OLD.id);
    ELSE
        PERFORM queengate.end_sessions_without_sso(OLD.user_id);
    END IF;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER sso_exemption AFTER UPDATE OF totp_enabled, is_operator, tenant_id ON queengate.users
    FOR EACH ROW EXECUTE FUNCTION queengate.sso_exemption_changed();
CREATE OR REPLACE TRIGGER sso_exemption AFTER UPDATE OR DELETE ON queengate.tenant_owners
    FOR EACH ROW EXECUTE FUNCTION queengate.sso_exemption_changed();

-- recovery_owners returns the owners who could log in while the tenant's provider is broken.
CREATE OR REPLACE FUNCTION queengate.recovery_owners(p_tenant uuid) RETURNS SETOF uuid
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT u.id FROM queengate.tenant_owners o JOIN queengate.users u ON u.id = o.user_id
    WHERE o.tenant_id = p_tenant AND queengate.can_log_in(u) AND NOT queengate.needs_sso(u.id)
$$;

CREATE OR REPLACE FUNCTION queengate.is_last_recovery_owner(p_user uuid) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.sso_providers JOIN queengate.tenant_owners USING (tenant_id)
        WHERE user_id = p_user AND ARRAY(SELECT queengate.recovery_owners(tenant_id)) = ARRAY[p_user])
$$;

CREATE OR REPLACE FUNCTION queengate.require_other_recovery_owner(p_user uuid) RETURNS void
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF queengate.is_last_recovery_owner(p_user) THEN
        RAISE EXCEPTION 'no other owner could log in if single sign-on failed; first add an owner who has a password%',
            (SELECT CASE WHEN required THEN ' and two-factor authentication, or make single sign-on optional' ELSE '' END
                FROM queengate.sso_providers WHERE tenant_id = (queengate.account(p_user)).tenant_id)
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
