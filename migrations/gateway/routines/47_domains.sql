-- Custom domains of clusters. Names are lower-case ASCII, without a trailing dot.

-- add_domain records a claim, which has no effect until it is verified. Repeating it keeps the token.
CREATE OR REPLACE FUNCTION queengate.add_domain(p_cluster uuid, p_name text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cluster queengate.clusters;
BEGIN
    PERFORM queengate.lock_changes();
    v_cluster := queengate.cluster(p_cluster);
    INSERT INTO queengate.custom_domains (cluster_id, name) VALUES (p_cluster, p_name)
        ON CONFLICT (cluster_id, name) DO NOTHING;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    IF (SELECT count(*) FROM queengate.custom_domains WHERE cluster_id = p_cluster) > 20 THEN
        RAISE EXCEPTION 'a cluster has at most 20 custom domains: remove one first'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    PERFORM queengate.audit(v_cluster.tenant_id, p_cluster, 'domain_added', p_name);
END
$$;

-- verify_domain routes the name to the cluster; the caller has checked the ownership record. Whoever controls the DNS
-- now wins: another cluster's verified claim is deleted, so its old token cannot take the name back. A failed
-- certificate order becomes due again.
CREATE OR REPLACE FUNCTION queengate.verify_domain(p_cluster uuid, p_name text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_domain   queengate.custom_domains;
    v_previous uuid;
BEGIN
    PERFORM queengate.lock_changes();
    SELECT * INTO v_domain FROM queengate.custom_domains WHERE cluster_id = p_cluster AND name = p_name;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown domain %', p_name USING ERRCODE = 'no_data_found';
    END IF;
    IF v_domain.verified_at IS NULL THEN
        DELETE FROM queengate.custom_domains WHERE name = p_name AND verified_at IS NOT NULL
            RETURNING cluster_id INTO v_previous;
        IF FOUND THEN
            UPDATE queengate.certificates SET cluster_id = p_cluster WHERE name = p_name AND cluster_id = v_previous;
            -- The actor may belong to another tenant and is not disclosed.
            PERFORM queengate.record_operation((queengate.cluster(v_previous)).tenant_id, v_previous, 'system', NULL,
                'domain_moved', p_name);
        END IF;
        UPDATE queengate.custom_domains SET verified_at = now() WHERE id = v_domain.id;
    END IF;
    UPDATE queengate.certificates SET due_at = now() WHERE name = p_name AND cluster_id = p_cluster AND failures > 0;
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'domain_verified', p_name);
END
$$;

-- remove_domain deletes the cluster's claim, with its certificate and private key.
CREATE OR REPLACE FUNCTION queengate.remove_domain(p_cluster uuid, p_name text) RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.lock_changes();
    DELETE FROM queengate.custom_domains WHERE cluster_id = p_cluster AND name = p_name;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown domain %', p_name USING ERRCODE = 'no_data_found';
    END IF;
    DELETE FROM queengate.certificates WHERE cluster_id = p_cluster AND name = p_name;
    PERFORM queengate.audit((queengate.cluster(p_cluster)).tenant_id, p_cluster, 'domain_removed', p_name);
END
$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
