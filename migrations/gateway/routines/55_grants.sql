-- The check on every right that an account gains.
--
-- Whoever is shown an invitation or reset link can use it, and an operator key can set a new account's password. They
-- "may know the password". A right given to that account would reach them too, so they must be able to grant it
-- themselves. Triggers apply the rule, so that no routine or statement can miss it.

-- grant_is_safe takes a cluster and a role, or two NULLs for operator rights.
CREATE OR REPLACE FUNCTION queengate.grant_is_safe(p_user uuid, p_cluster uuid, p_role text) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.cluster_roles -- the account gains nothing
            WHERE user_id = p_user AND cluster_id = p_cluster AND (role IN ('admin', p_role) OR p_role = 'viewer'))
        OR p_cluster IS NOT NULL AND EXISTS (SELECT FROM queengate.tenant_owners JOIN queengate.clusters c USING (tenant_id)
            WHERE user_id = p_user AND c.id = p_cluster)
        OR NOT EXISTS (SELECT FROM queengate.users u, unnest(queengate.password_holders(u)) holder
            WHERE u.id = p_user
                AND (p_cluster IS NULL OR NOT (queengate.administers(holder, p_cluster) OR queengate.key_manages_users(holder)
                    OR queengate.key_manages_members(holder, p_cluster))))
$$;

CREATE OR REPLACE FUNCTION queengate.check_grant() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_TABLE_NAME = 'users' THEN
        IF NOT queengate.grant_is_safe(NEW.id, NULL, NULL) THEN
            RAISE EXCEPTION 'a tenant admin or an operator key may know this account''s password; reset the password first'
                USING ERRCODE = 'object_not_in_prerequisite_state';
        END IF;
    -- An accepted invitation is the exception: its link came from someone who can grant the role.
    ELSIF current_setting('queengate.invited', true) IS DISTINCT FROM concat(NEW.user_id, NEW.cluster_id, NEW.role)
        AND NOT queengate.grant_is_safe(NEW.user_id, NEW.cluster_id, NEW.role) THEN
        RAISE EXCEPTION 'someone who does not administer this cluster may know this account''s password; send an invitation, or reset the password first'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN NEW;
END
$$;
CREATE OR REPLACE TRIGGER check_grant BEFORE INSERT OR UPDATE ON queengate.cluster_roles
    FOR EACH ROW EXECUTE FUNCTION queengate.check_grant();
CREATE OR REPLACE TRIGGER check_grant BEFORE UPDATE OF is_operator ON queengate.users
    FOR EACH ROW WHEN (NEW.is_operator AND NOT OLD.is_operator) EXECUTE FUNCTION queengate.check_grant();

-- reclaim_email frees an address that a tenant admin may have registered without its owner, by deleting that account,
-- even if it is a cluster's last admin. Any other account stays.
CREATE OR REPLACE FUNCTION queengate.reclaim_email(p_email text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_user queengate.users;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_user FROM queengate.users u WHERE email = queengate.stored_email(p_email) AND queengate.email_unconfirmed(u);
    IF FOUND THEN
        PERFORM queengate.revoke_cluster_role(cluster_id, v_user.email) FROM queengate.cluster_roles
            WHERE user_id = v_user.id GROUP BY cluster_id;
        PERFORM queengate.delete_user(v_user.id);
        PERFORM queengate.audit(v_user.tenant_id, NULL, 'email_reclaimed', v_user.id::text);
    END IF;
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
