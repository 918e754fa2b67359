-- Usage outlives its cluster and tenant, and has a column for KV storage.
-- Why: a tenant that is deleted between two exports must still be billed, and an exported record must never change.
-- Locks: ACCESS EXCLUSIVE on the usage tables and clusters, SHARE ROW EXCLUSIVE on api_keys and tenants, for milliseconds.
-- Back out: delete the usage of deleted clusters, add the two foreign keys again, and drop the triggers, views and tables.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

ALTER TABLE queengate.usage_pending DROP CONSTRAINT usage_pending_cluster_id_fkey;
ALTER TABLE queengate.usage DROP CONSTRAINT usage_cluster_id_fkey,
    ADD COLUMN kv_bytes bigint NOT NULL DEFAULT 0; -- the highest sample

CREATE OR REPLACE VIEW queengate.usage_all AS
SELECT * FROM queengate.usage
UNION ALL
SELECT cluster_id, p.period, starts[p.i], key_id, op, 0::bigint, n[1], n[2], n[3], n[4], n[5], n[6], n[7], n[8], n[9], coalesce(n[10], 0)
FROM queengate.usage_pending, (VALUES (1, 'minute'), (2, 'hour'), (3, 'day'), (4, 'month')) AS p (i, period);

-- The labels that usage records show of deleted rows. queengate.prune_usage deletes them after the last record.
CREATE TABLE queengate.deleted_tenants (
    id         uuid PRIMARY KEY,
    slug       queengate.slug NOT NULL,
    time_zone  queengate.time_zone NOT NULL,
    deleted_at timestamptz NOT NULL DEFAULT now()
);
CREATE TABLE queengate.deleted_clusters (
    id         uuid PRIMARY KEY,
    tenant_id  uuid NOT NULL,
    slug       queengate.slug NOT NULL,
    deleted_at timestamptz NOT NULL DEFAULT now()
);
CREATE TABLE queengate.deleted_keys (
    id         uuid PRIMARY KEY,
    cluster_id uuid NOT NULL,
    public_id  text NOT NULL,
    name       queengate.label NOT NULL
);

-- +goose StatementBegin
CREATE FUNCTION queengate.keep_usage_labels() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    CASE TG_TABLE_NAME
        WHEN 'tenants' THEN INSERT INTO queengate.deleted_tenants VALUES (OLD.id, OLD.slug, OLD.time_zone);
        WHEN 'clusters' THEN INSERT INTO queengate.deleted_clusters VALUES (OLD.id, OLD.tenant_id, OLD.slug);
        WHEN 'api_keys' THEN INSERT INTO queengate.deleted_keys VALUES (OLD.id, OLD.cluster_id, OLD.public_id, OLD.name);
    END CASE;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

CREATE TRIGGER keep_usage_labels AFTER DELETE ON queengate.api_keys FOR EACH ROW EXECUTE FUNCTION queengate.keep_usage_labels();
CREATE TRIGGER keep_usage_labels AFTER DELETE ON queengate.clusters FOR EACH ROW EXECUTE FUNCTION queengate.keep_usage_labels();
CREATE TRIGGER keep_usage_labels AFTER DELETE ON queengate.tenants FOR EACH ROW EXECUTE FUNCTION queengate.keep_usage_labels();

-- Everything that usage can belong to. deleted_at is NULL for what still exists.
CREATE VIEW queengate.billed_tenants AS
SELECT id, slug, time_zone, NULL::timestamptz AS deleted_at FROM queengate.tenants UNION ALL SELECT * FROM queengate.deleted_tenants;
CREATE VIEW queengate.billed_clusters AS
SELECT id, tenant_id, slug, NULL::timestamptz AS deleted_at FROM queengate.clusters UNION ALL SELECT * FROM queengate.deleted_clusters;
CREATE VIEW queengate.billed_keys AS
SELECT id, cluster_id, public_id, name FROM queengate.api_keys UNION ALL SELECT * FROM queengate.deleted_keys;

REVOKE ALL ON queengate.deleted_tenants, queengate.deleted_clusters, queengate.deleted_keys,
    queengate.billed_tenants, queengate.billed_clusters, queengate.billed_keys FROM PUBLIC;
REVOKE ALL ON FUNCTION queengate.keep_usage_labels() FROM PUBLIC;
