-- Login throttling, shared by all gateways. An attempt is counted before the password is checked and refunded if it was
-- right, so parallel guesses cannot exceed the limit. Anyone can reach these routines, so they do not take
-- lock_changes(); they lock the client's row first and the account's second.

CREATE OR REPLACE FUNCTION queengate.attempt_key(p_kind text, p_name text) RETURNS bytea
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sha256(convert_to(p_kind || ':' || queengate.lower_email(p_name), 'UTF8'))
$$;

-- attempt_delay returns how long the caller must wait, or zero. Each p_action has separate counters.
CREATE OR REPLACE FUNCTION queengate.attempt_delay(p_action text, p_client text, p_email text) RETURNS interval
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT greatest(max(blocked_until) - clock_timestamp(), interval '0') FROM queengate.login_attempts
    WHERE key IN (queengate.attempt_key(p_action || ' client', p_client), queengate.attempt_key(p_action || ' account', p_email))
$$;

-- count_attempt returns attempt_delay, and counts an attempt if that is zero. After 10 attempts of a client or 5 on an
-- account, the delay doubles from one second to 15 minutes. An account's count expires after 15 idle minutes. A client's
-- expires 15 minutes after its first attempt, so that the typos of a busy office do not add up.
CREATE OR REPLACE FUNCTION queengate.count_attempt(p_action text, p_client text, p_email text) RETURNS interval
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_window  CONSTANT interval := '15 minutes';
    v_client  bytea := queengate.attempt_key(p_action || ' client', p_client);
    v_account bytea := queengate.attempt_key(p_action || ' account', p_email);
    v_delay   interval := queengate.attempt_delay(p_action, p_client, p_email);
BEGIN
    IF v_delay > '0' THEN
        RETURN v_delay; -- a blocked caller adds no rows
    END IF;
    INSERT INTO queengate.login_attempts AS a (key, expires_at) VALUES (v_client, now() + v_window), (v_account, now() + v_window)
        ON CONFLICT (key) DO UPDATE SET failures = 0, expires_at = EXCLUDED.expires_at WHERE a.expires_at < now();
    v_delay := queengate.attempt_delay(p_action, p_client, p_email); -- again, now that both rows are locked
    IF v_delay > '0' THEN
        RETURN v_delay;
    END IF;
    UPDATE queengate.login_attempts a SET failures = failures + 1, blocked_until = CASE WHEN failures + 1 >= k.free
            THEN clock_timestamp() + least(interval '1 second' * 2 ^ least(failures + 1 - k.free, 10), v_window) END
        FROM (VALUES (v_client, 10), (v_account, 5)) k (key, free) WHERE a.key = k.key;
    UPDATE queengate.login_attempts SET expires_at = coalesce(blocked_until, now()) + v_window WHERE key = v_account;
    RETURN v_delay;
END
$$;

-- refund_attempt takes back one login attempt. p_complete says that every factor was right, and clears the account's count.
CREATE OR REPLACE FUNCTION queengate.refund_attempt(p_client text, p_email text, p_complete boolean) RETURNS void
LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE queengate.login_attempts SET failures = greatest(failures - 1, 0), blocked_until = NULL
        WHERE key = queengate.attempt_key('login client', p_client);
    UPDATE queengate.login_attempts SET failures = CASE WHEN p_complete THEN 0 ELSE greatest(failures - 1, 0) END, blocked_until = NULL
        WHERE key = queengate.attempt_key('login account', p_email)
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
