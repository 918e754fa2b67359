-- The current findings, backlogs and refusal counts of clusters. Lock order: cluster, then its rows in the order of their keys.

-- save_current_findings replaces a cluster's findings from the sources that are keys of p_findings. It writes only what has changed.
-- The caller has locked the cluster.
CREATE OR REPLACE FUNCTION queengate.save_current_findings(p_cluster uuid, p_findings jsonb) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_source   text;
    v_findings jsonb;
BEGIN
    FOR v_source, v_findings IN
        SELECT n.key, n.value FROM jsonb_each(p_findings) n
        LEFT JOIN queengate.current_findings f ON f.cluster_id = p_cluster AND f.source = n.key
        WHERE n.value <> coalesce(f.findings, '[]') ORDER BY n.key
    LOOP
        IF v_findings = '[]' THEN
            DELETE FROM queengate.current_findings WHERE cluster_id = p_cluster AND source = v_source;
        ELSE
            INSERT INTO queengate.current_findings (cluster_id, source, findings) VALUES (p_cluster, v_source, v_findings)
            ON CONFLICT (cluster_id, source) DO UPDATE SET findings = excluded.findings;
        END IF;
    END LOOP;
END
$$;

-- save_cluster_reading stores one reading of a cluster's queues. A NULL p_retained_bytes keeps the last measurement.
CREATE OR REPLACE FUNCTION queengate.save_cluster_reading(p_cluster uuid, p_findings jsonb, p_backlog jsonb, p_retained_bytes bigint)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM FROM queengate.clusters WHERE id = p_cluster FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    INSERT INTO queengate.backlogs AS b (cluster_id, measured_at, retained_bytes, backlog) VALUES (p_cluster, now(), p_retained_bytes, p_backlog)
    ON CONFLICT (cluster_id) DO UPDATE SET measured_at = excluded.measured_at, backlog = excluded.backlog,
        retained_bytes = coalesce(excluded.retained_bytes, b.retained_bytes);
    PERFORM queengate.save_current_findings(p_cluster, p_findings);
END
$$;

-- save_source_findings replaces the findings of one source in all clusters. p_findings has them by cluster id. A cluster that another
-- transaction has locked waits for the next call.
CREATE OR REPLACE FUNCTION queengate.save_source_findings(p_source text, p_findings jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster  uuid;
    v_findings jsonb;
BEGIN
    FOR v_cluster, v_findings IN
        SELECT cluster_id, coalesce(n.findings, '[]')
        FROM (SELECT key::uuid, value FROM jsonb_each(p_findings)) n (cluster_id, findings)
        FULL JOIN (SELECT * FROM queengate.current_findings WHERE source = p_source) f USING (cluster_id)
        WHERE n.findings IS DISTINCT FROM f.findings ORDER BY cluster_id
    LOOP
        PERFORM FROM queengate.clusters WHERE id = v_cluster FOR KEY SHARE SKIP LOCKED;
        IF FOUND THEN
            PERFORM queengate.save_current_findings(v_cluster, jsonb_build_object(p_source, v_findings));
        END IF;
    END LOOP;
END
$$;

-- add_refusal_counts adds one gateway's new refusals. A cluster's counts restart if it has had none for 24 hours.
CREATE OR REPLACE FUNCTION queengate.add_refusal_counts(p_counts jsonb) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_clusters uuid[] := ARRAY(
        SELECT id FROM queengate.clusters WHERE id IN (SELECT cluster_id FROM jsonb_to_recordset(p_counts) n (cluster_id uuid))
        ORDER BY id FOR KEY SHARE);
BEGIN
    PERFORM pg_advisory_xact_lock(778120083, 0); -- gateways take turns, since each deletes and then updates rows of several clusters
    DELETE FROM queengate.refusal_counts WHERE cluster_id IN (
        SELECT cluster_id FROM queengate.refusal_counts WHERE cluster_id = ANY (v_clusters)
        GROUP BY 1 HAVING max(last_at) < now() - interval '24 hours');
    INSERT INTO queengate.refusal_counts AS r (cluster_id, limit_name, shadowed, requests, last_at, by_minute)
    SELECT cluster_id, limit_name, shadowed, requests, last_at, jsonb_build_object(floor(extract(epoch FROM last_at) / 60), requests)
    FROM jsonb_populate_recordset(NULL::queengate.refusal_counts, p_counts) WHERE cluster_id = ANY (v_clusters)
    ON CONFLICT (cluster_id, limit_name, shadowed) DO UPDATE
        SET requests = r.requests + excluded.requests, last_at = greatest(r.last_at, excluded.last_at), by_minute = (
            SELECT jsonb_object_agg(key, requests) FROM (
                SELECT key, sum(value::bigint) AS requests
                FROM (SELECT * FROM jsonb_each(r.by_minute) UNION ALL SELECT * FROM jsonb_each(excluded.by_minute)) both_counts
                GROUP BY key ORDER BY key::bigint DESC LIMIT 6) latest); -- five minutes touch six
END
$$;

REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
