-- Indexes for moves, price changes and the holders of lock_changes(). Why: they read whole tables while revocations waited.
-- Locks: SHARE on one table at a time while its index is built. An operator can build the indexes beforehand with CONCURRENTLY.
-- Back out: nothing; older gateways work with these indexes.
-- +goose NO TRANSACTION
-- +goose Up
CREATE INDEX IF NOT EXISTS cluster_roles_tenant ON queengate.cluster_roles (tenant_id);
CREATE INDEX IF NOT EXISTS deleted_clusters_slug ON queengate.deleted_clusters (slug);
CREATE INDEX IF NOT EXISTS deleted_clusters_tenant ON queengate.deleted_clusters (tenant_id);
CREATE INDEX IF NOT EXISTS login_links_email ON queengate.login_links (email);
CREATE INDEX IF NOT EXISTS moves_source ON queengate.moves (source) WHERE finished_at IS NULL;
CREATE INDEX IF NOT EXISTS moves_state ON queengate.moves (state, created_at) WHERE finished_at IS NULL;
CREATE INDEX IF NOT EXISTS moves_target ON queengate.moves (target) WHERE finished_at IS NULL;
CREATE INDEX IF NOT EXISTS outbox_tenant ON queengate.outbox ((payload ->> 'tenant_id'));
CREATE INDEX IF NOT EXISTS plan_history_plan ON queengate.plan_history (plan, id) WHERE until IS NULL;
CREATE INDEX IF NOT EXISTS revoked_tokens_issuer ON queengate.revoked_tokens (split_part(jti, ' ', 1));
CREATE INDEX IF NOT EXISTS usage_pending_unpriced ON queengate.usage_pending (cluster_id) WHERE history_id < 0;
CREATE INDEX IF NOT EXISTS users_operators ON queengate.users (id) WHERE is_operator;
