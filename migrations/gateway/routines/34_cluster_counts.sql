-- Triggers keep cluster_counts exact, so that sums for a cell or plan read no clusters. Writers of clusters hold lock_changes().

-- capacity_overrides keeps the overrides that cell_load and cell_capacity read.
CREATE OR REPLACE FUNCTION queengate.capacity_overrides(p_overrides jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(jsonb_object_agg(key, value), '{}') FROM jsonb_each(p_overrides) WHERE key IN ('max_msgs_per_sec', 'max_retained_bytes')
$$;

-- count_clusters adds the rows of the transition table, multiplied by its argument. It runs once per statement, because
-- updating one count for every row of a bulk insert would take quadratic time.
CREATE OR REPLACE FUNCTION queengate.count_clusters() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    MERGE INTO queengate.cluster_counts k
    USING (SELECT cell, plan_code, queengate.capacity_overrides(overrides) AS overrides, count(*) * TG_ARGV[0]::integer AS clusters
        FROM changed GROUP BY 1, 2, 3) d ON (k.cell, k.plan_code, k.overrides) = (d.cell, d.plan_code, d.overrides)
    WHEN MATCHED AND k.clusters + d.clusters = 0 THEN DELETE
    WHEN MATCHED THEN UPDATE SET clusters = k.clusters + d.clusters
    WHEN NOT MATCHED THEN INSERT VALUES (d.cell, d.plan_code, d.overrides, d.clusters);
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER count_inserted AFTER INSERT ON queengate.clusters REFERENCING NEW TABLE AS changed
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.count_clusters('1');
CREATE OR REPLACE TRIGGER count_new AFTER UPDATE ON queengate.clusters REFERENCING NEW TABLE AS changed
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.count_clusters('1');
CREATE OR REPLACE TRIGGER count_old AFTER UPDATE ON queengate.clusters REFERENCING OLD TABLE AS changed
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.count_clusters('-1');
CREATE OR REPLACE TRIGGER count_deleted AFTER DELETE ON queengate.clusters REFERENCING OLD TABLE AS changed
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.count_clusters('-1');

-- For clusters that are older than the triggers. Creating those has locked the table against writers.
DELETE FROM queengate.cluster_counts;
INSERT INTO queengate.cluster_counts
SELECT cell, plan_code, queengate.capacity_overrides(overrides), sum(count)
FROM (SELECT cell, plan_code, overrides, count(*) FROM queengate.clusters GROUP BY 1, 2, 3) c GROUP BY 1, 2, 3;
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
