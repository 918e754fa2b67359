-- Requiring a second factor of a tenant's members, or of operators: docs/design/control-plane.md.
--
-- Queue routes check a session's bearer tokens without the database. Whenever a user joins users_missing_totp, their sessions
-- therefore end, which revokes those tokens. Their next session gets no token before they have enrolled.

CREATE OR REPLACE FUNCTION queengate.set_totp_requirement(p_tenant uuid, p_required boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_slug text;
BEGIN
    PERFORM queengate.lock_changes();
    UPDATE queengate.tenants SET require_totp = p_required WHERE id = p_tenant AND require_totp <> p_required RETURNING slug INTO v_slug;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM queengate.users_missing_totp WHERE tenant_id = p_tenant AND id::text = current_setting('queengate.actor_id', true)) THEN
        RAISE EXCEPTION 'turn on two-factor authentication for your own account first' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.audit(p_tenant, NULL, 'totp_requirement_set', v_slug, jsonb_build_object('from', NOT p_required, 'to', p_required));
    PERFORM queengate.revoke_sessions(array_agg(s.id)) FROM queengate.users_missing_totp u JOIN queengate.sessions s ON s.user_id = u.id
        WHERE u.tenant_id = p_tenant;
END
$$;

CREATE OR REPLACE FUNCTION queengate.operators_need_totp() RETURNS boolean
LANGUAGE sql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.service_settings WHERE require_operator_totp)
$$;

CREATE OR REPLACE FUNCTION queengate.set_operator_totp_requirement(p_required boolean) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_blocked uuid[];
BEGIN
    PERFORM queengate.lock_changes();
    v_blocked := ARRAY(SELECT id FROM queengate.users WHERE is_operator AND NOT totp_enabled AND p_required);
    IF p_required = queengate.operators_need_totp() THEN
        RETURN;
    ELSIF current_setting('queengate.actor_id', true) = ANY (v_blocked::text[]) THEN
        RAISE EXCEPTION 'turn on two-factor authentication for your own account first' USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    INSERT INTO queengate.service_settings (require_operator_totp) VALUES (p_required)
        ON CONFLICT (only_row) DO UPDATE SET require_operator_totp = p_required;
    PERFORM queengate.audit(NULL, NULL, 'operator_totp_requirement_set', NULL, jsonb_build_object('from', NOT p_required, 'to', p_required));
    PERFORM queengate.end_sessions(id) FROM unnest(v_blocked) id;
END
$$;

CREATE OR REPLACE FUNCTION queengate.end_sessions_missing_totp() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.end_sessions(id) FROM queengate.users_missing_totp WHERE id = NEW.id;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER totp_requirement AFTER UPDATE OF totp_enabled, is_operator ON queengate.users
    FOR EACH ROW WHEN (OLD.totp_enabled OR OLD.is_operator OR NEW.is_operator) EXECUTE FUNCTION queengate.end_sessions_missing_totp();
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
