-- Custom domains and ACME state (docs/operations/certificates.md). Why: all gateways share one set of certificates.
-- Locks: SHARE ROW EXCLUSIVE on tenants and clusters for milliseconds. Back out: drop the five tables.
-- +goose Up

-- Any number of clusters may claim a name, so a claim cannot block the real owner. Only one claim is verified.
CREATE TABLE queengate.custom_domains (
    id          uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    cluster_id  uuid NOT NULL REFERENCES queengate.clusters ON DELETE CASCADE,
    -- 242 leaves room for the "_queengate." label of the ownership record.
    name        text NOT NULL CHECK (length(name) <= 242
        AND name ~ '^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$'),
    token       text NOT NULL DEFAULT 'queengate-' || replace(gen_random_uuid()::text, '-', ''),
    created_at  timestamptz NOT NULL DEFAULT now(),
    verified_at timestamptz,
    UNIQUE (cluster_id, name)
);
CREATE UNIQUE INDEX custom_domains_verified ON queengate.custom_domains (name) WHERE verified_at IS NOT NULL;

CREATE TRIGGER a_lock BEFORE INSERT OR UPDATE OR DELETE ON queengate.custom_domains
    FOR EACH STATEMENT EXECUTE FUNCTION queengate.lock_changes_first();
CREATE TRIGGER z_log AFTER INSERT OR UPDATE OR DELETE ON queengate.custom_domains
    FOR EACH ROW EXECUTE FUNCTION queengate.log_change('domain', 'name');

-- Chain and key are one value, so a renewal replaces both or neither.
CREATE TABLE queengate.certificates (
    name         text PRIMARY KEY,
    cluster_id   uuid REFERENCES queengate.clusters ON DELETE CASCADE, -- NULL: a wildcard or a shared host
    bundle       bytea, -- encrypted PEM; NULL until the first order succeeds
    version      uuid NOT NULL DEFAULT gen_random_uuid(), -- changes with bundle
    not_after    timestamptz,
    due_at       timestamptz NOT NULL, -- of the next order: a renewal or a retry
    ca           text NOT NULL, -- directory URL of the last order
    attempted_at timestamptz NOT NULL DEFAULT now(),
    checked_at   timestamptz NOT NULL DEFAULT now(), -- when the CA was last asked for renewal information
    failures     integer NOT NULL DEFAULT 0, -- consecutive
    last_error   text NOT NULL DEFAULT '' -- shown to the tenant
);
CREATE INDEX certificates_cluster ON queengate.certificates (cluster_id);

-- certmagic's key-value storage: ACME accounts and pending challenges, encrypted.
CREATE TABLE queengate.acme_storage (
    key         text PRIMARY KEY,
    value       bytea NOT NULL,
    modified_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE queengate.acme_locks (
    name       text PRIMARY KEY,
    holder     uuid NOT NULL,
    expires_at timestamptz NOT NULL
);

-- Token buckets for orders. A bucket holds what it has gained since empty_at.
CREATE TABLE queengate.acme_order_buckets (
    tenant_id uuid UNIQUE NULLS NOT DISTINCT REFERENCES queengate.tenants ON DELETE CASCADE, -- NULL: all orders
    empty_at  timestamptz NOT NULL
);

REVOKE ALL ON queengate.custom_domains, queengate.certificates, queengate.acme_storage, queengate.acme_locks,
    queengate.acme_order_buckets FROM PUBLIC;
