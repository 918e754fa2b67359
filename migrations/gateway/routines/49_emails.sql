-- Email addresses. Gateways store the form that parse.Email returns, which needs Punycode and so cannot be computed here.
-- Accounts in another form, from an earlier release or from SQL, keep working until a gateway rewrites them.

-- lower_email ignores the database's locale. A server without ICU lowers only ASCII letters.
CREATE OR REPLACE FUNCTION queengate.lower_email(p_email text) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF octet_length(p_email) > length(p_email) AND to_regcollation('"und-x-icu"') IS NOT NULL THEN
        RETURN lower(btrim(p_email) COLLATE "und-x-icu");
    END IF;
    RETURN lower(btrim(p_email) COLLATE "C");
END
$$;

-- stored_email returns the form in which an address is stored, or would be. An account spelled like p_email wins, so two
-- accounts that differ only in spelling both stay reachable. p_parsed is the result of parse.Email, if the caller has it.
CREATE OR REPLACE FUNCTION queengate.stored_email(p_email text, p_parsed text DEFAULT NULL) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_exact text := lower(btrim(p_email) COLLATE "C");
    v_lower text := queengate.lower_email(p_email);
BEGIN
    RETURN coalesce((SELECT email::text FROM queengate.users WHERE email IN (v_exact, v_lower) ORDER BY email <> v_exact LIMIT 1),
        p_parsed, v_lower);
END
$$;

-- rewrite_email changes the spelling of an address in its account and its links. The caller has checked that no other
-- account shares the new form.
CREATE OR REPLACE FUNCTION queengate.rewrite_email(p_old text, p_new text) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.lock_changes();
    WITH changed AS (UPDATE queengate.users SET email = p_new WHERE email = p_old RETURNING id, tenant_id)
    SELECT queengate.audit(tenant_id, NULL, 'email_normalized', id::text) FROM changed;
    -- Of two invitations to one cluster, the one under the new form stays.
    DELETE FROM queengate.login_links l
        WHERE email = p_old AND EXISTS (SELECT FROM queengate.login_links WHERE email = p_new AND cluster_id = l.cluster_id);
    UPDATE queengate.login_links SET email = p_new WHERE email = p_old;
$$;

-- report_email_conflict records once, for operators, that several accounts are spellings of one address.
CREATE OR REPLACE FUNCTION queengate.report_email_conflict(p_emails text[]) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT queengate.lock_changes();
    SELECT queengate.audit(NULL, NULL, 'email_conflict_found', ids)
    FROM (SELECT string_agg(id::text, ' ' ORDER BY id) AS ids FROM queengate.users WHERE email = ANY (p_emails)) u
    WHERE NOT EXISTS (SELECT FROM queengate.operations WHERE action = 'email_conflict_found' AND target = ids);
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
