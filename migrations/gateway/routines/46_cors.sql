-- set_cluster_cors replaces the origins that may call a cluster from a browser. '*' allows all, an empty list none.
-- Origins are stored as browsers send them: in lower case, without a default port or a trailing slash.
CREATE OR REPLACE FUNCTION queengate.set_cluster_cors(p_cluster uuid, p_origins text[]) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
    v_origins text[] := '{}';
    v_origin  text;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    IF cardinality(p_origins) > 50 THEN
        RAISE EXCEPTION 'cors_origins: at most 50 origins are allowed'
            USING ERRCODE = 'invalid_parameter_value', COLUMN = 'cors_origins';
    END IF;
    FOREACH v_origin IN ARRAY coalesce(p_origins, '{}') LOOP
        v_origin := regexp_replace(rtrim(lower(v_origin COLLATE "C"), '/'), '^(https://.*):443$|^(http://.*):80$', '\1\2');
        IF v_origin IS NULL OR v_origin !~ '^([*]|[a-z][a-z0-9+.-]{0,31}://([a-z0-9._-]{1,253}|\[[0-9a-f:]{2,39}\])(:[0-9]{1,5})?)$' THEN
            RAISE EXCEPTION 'cors_origins: "%" is not an origin; use * or the form https://app.example.com', left(v_origin, 300)
                USING ERRCODE = 'invalid_parameter_value', COLUMN = 'cors_origins';
        END IF;
        v_origins := array_remove(v_origins, v_origin) || v_origin;
    END LOOP;
    UPDATE queengate.clusters SET cors_origins = v_origins WHERE id = p_cluster;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'cluster_cors_set', v_cluster.slug,
        jsonb_build_object('from', v_cluster.cors_origins, 'to', v_origins));
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
