-- The warnings that clusters' requests have got. They are listed as findings for two days, so that a nightly job stays in the list.

-- recent_warnings numbers a cluster's warnings. Each sender's newest comes before any sender's second, so one client cannot hide another.
CREATE OR REPLACE FUNCTION queengate.recent_warnings(p_cluster uuid)
RETURNS TABLE (place bigint, sender text, user_agent text, route text, warning text, last_at timestamptz)
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT row_number() OVER (ORDER BY nth, last_at DESC, sender), sender, user_agent, route, warning, last_at FROM (
        SELECT *, row_number() OVER (PARTITION BY sender ORDER BY last_at DESC, user_agent, route, warning) AS nth
        FROM queengate.request_warnings WHERE cluster_id = p_cluster AND last_at > now() - interval '2 days') w
$$;

-- add_request_warnings saves what one gateway has seen, and keeps the first 50 recent warnings of those clusters.
CREATE OR REPLACE FUNCTION queengate.add_request_warnings(p_warnings jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_clusters uuid[] := ARRAY(
        SELECT id FROM queengate.clusters WHERE id IN (SELECT cluster_id FROM jsonb_to_recordset(p_warnings) n (cluster_id uuid))
        ORDER BY id FOR KEY SHARE);
BEGIN
    PERFORM pg_advisory_xact_lock(778120090, 0); -- gateways take turns, since each updates and then deletes rows of several clusters
    INSERT INTO queengate.request_warnings
    SELECT DISTINCT cluster_id, sender, user_agent, route, warning, now()
    FROM jsonb_populate_recordset(NULL::queengate.request_warnings, p_warnings) WHERE cluster_id = ANY (v_clusters)
    ON CONFLICT (cluster_id, sender, user_agent, route, warning) DO UPDATE SET last_at = excluded.last_at;
    DELETE FROM queengate.request_warnings WHERE cluster_id = ANY (v_clusters) AND (cluster_id, sender, user_agent, route, warning) NOT IN (
        SELECT c.id, sender, user_agent, route, warning FROM unnest(v_clusters) c (id), queengate.recent_warnings(c.id) WHERE place <= 50);
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
