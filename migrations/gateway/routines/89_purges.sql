-- The expiry of long-lived records, and the delay of the purges: docs/operations/sizing.md.

-- sweep_records deletes at most 10,000 expired rows of each table, and 500 keys. Every gateway calls it every ten minutes.
CREATE OR REPLACE FUNCTION queengate.sweep_records() RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    c_step   CONSTANT integer := 10000;
    c_before CONSTANT timestamptz := now() - interval '7 years'; -- as long as monthly usage is kept
    v_keys   uuid[] := ARRAY(SELECT id FROM queengate.api_keys WHERE least(revoked_at, expires_at) < c_before LIMIT 500);
BEGIN
    DELETE FROM queengate.outbox WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.outbox WHERE created_at < now() - interval '1 year' LIMIT c_step FOR UPDATE SKIP LOCKED));
    DELETE FROM queengate.login_failures WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.login_failures WHERE at < now() - interval '1 year' LIMIT c_step FOR UPDATE SKIP LOCKED));
    -- A cluster's last job of each route and outcome tells reconcile where its data must be, and gateways where messages can be stranded.
    DELETE FROM queengate.moves WHERE id = ANY (ARRAY(
        SELECT m.id FROM queengate.moves m WHERE m.finished_at < now() - interval '90 days' AND EXISTS (
            SELECT FROM queengate.moves n WHERE n.broker_tenant = m.broker_tenant AND (n.attempt, n.created_at) > (m.attempt, m.created_at)
                AND (n.source, n.target, n.state, n.attempts = 0) IS NOT DISTINCT FROM (m.source, m.target, m.state, m.attempts = 0))
        LIMIT c_step FOR UPDATE SKIP LOCKED));
    -- Reconcile and the mail limits read the entries that stay. A tenant or cluster has each of them once.
    DELETE FROM queengate.operations WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.operations
        WHERE at < c_before AND action NOT IN ('tenant_signed_up', 'tenant_deleted', 'cluster_deleted', 'cell_data_wiped')
        ORDER BY at LIMIT c_step FOR UPDATE SKIP LOCKED));
    DELETE FROM queengate.plan_history WHERE id = ANY (ARRAY(
        SELECT id FROM queengate.plan_history WHERE until < c_before LIMIT c_step FOR UPDATE SKIP LOCKED));
    DELETE FROM queengate.restricted_owners WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM queengate.restricted_owners r WHERE updated_at < now() - interval '1 year'
            AND NOT EXISTS (SELECT FROM queengate.tenants WHERE id = r.tenant_id) LIMIT c_step FOR UPDATE SKIP LOCKED));
    DELETE FROM queengate.usage_months WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM queengate.usage_months WHERE month < c_before LIMIT c_step FOR UPDATE SKIP LOCKED));
    DELETE FROM queengate.usage_warnings WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM queengate.usage_warnings WHERE month < c_before LIMIT c_step FOR UPDATE SKIP LOCKED));
    -- Keys come last, because deleting them takes lock_changes(). Waiting for it with the rows above locked could deadlock.
    IF v_keys <> '{}' AND pg_try_advisory_xact_lock(778120011) THEN
        DELETE FROM queengate.api_keys WHERE id = ANY (v_keys);
        DELETE FROM queengate.deleted_keys WHERE id = ANY (v_keys);
    END IF;
END
$$;

-- purge_delays has, for the tables that grow with traffic, how many seconds ago the oldest row expired. Each is an index probe.
CREATE OR REPLACE VIEW queengate.purge_delays AS
    SELECT name, greatest(extract(epoch FROM now()) - extract(epoch FROM expiry), 0)::bigint AS seconds FROM (VALUES
        ('usage', (SELECT min(start) AT TIME ZONE 'UTC' + interval '7 days' FROM queengate.usage WHERE period = 'minute')),
        ('refusals', (SELECT min(at) + interval '24 hours' FROM queengate.refusals)),
        ('data_operations', (SELECT min(at) + interval '1 year' FROM queengate.data_operations)),
        ('idempotent_responses', (SELECT min(expires_at) FROM queengate.idempotent_responses)),
        ('outbox', (SELECT min(created_at) + interval '1 year' FROM queengate.outbox WHERE consumed_at IS NULL))) t (name, expiry);
REVOKE ALL ON queengate.purge_delays FROM PUBLIC;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
