package migrations_test

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/benchdata"
)

const neighbours = 2000

// neighbourRows gives each seeded tenant a row in the tables that writers read.
const neighbourRows = `SET LOCAL search_path = queengate; SET LOCAL session_replication_role = replica;
	CREATE TEMP VIEW s AS SELECT id, slug, broker_tenant_uuid, sha256(slug::bytea) AS hash, now() + interval '1 day' AS later FROM clusters WHERE id = tenant_id;
	INSERT INTO api_keys (cluster_id, name, public_id, hash, scopes) SELECT id, slug, lpad(slug, 8, 'x'), hash, '{read}' FROM s;
	INSERT INTO billing_accounts SELECT id, now(), now() FROM s;
	INSERT INTO billing_members SELECT id, id FROM s;
	INSERT INTO certificates (name, cluster_id, due_at, ca) SELECT slug, id, later, '' FROM s;
	INSERT INTO custom_domains (cluster_id, name, verified_at) SELECT id, slug || '.example', now() FROM s;
	INSERT INTO deleted_clusters SELECT gen_random_uuid(), id, slug FROM s;
	INSERT INTO findings SELECT id, 'f', '', 'open', now(), '{}' FROM s;
	INSERT INTO former_admins SELECT id, id FROM s;
	INSERT INTO identities SELECT 'sso', slug, id FROM s;
	INSERT INTO issuers (tenant_id, name, issuer, audience, rules) SELECT id, slug, 'https://example.com', 'a', '[]' FROM s;
	INSERT INTO issuer_failures SELECT id, '', now() FROM issuers;
	INSERT INTO issuer_keys SELECT id, issuer, '', algorithms, '', now() FROM issuers;
	INSERT INTO login_links (token_hash, email, user_id, issued_by, expires_at) SELECT hash, slug || '@example.com', id, id, later FROM s;
	INSERT INTO mail_queue (email, topic, user_id, cluster_id, type, data) SELECT slug, 'security', id, id, '', '{}' FROM s;
	INSERT INTO mail_settings SELECT id FROM s;
	INSERT INTO moves (kind, cluster_id, cluster, broker_tenant, source, target, max_bytes_per_sec, max_pause_ms, bytes_total)
		SELECT 'move', id, slug, broker_tenant_uuid, 'eu1', 'eu2', 1, 1, 0 FROM s;
	INSERT INTO operations (tenant_id, cluster_id, actor, action) SELECT id, id, 'user', 'cluster_deleted' FROM s;
	INSERT INTO outbox (kind, payload) SELECT 'seed', jsonb_build_object('tenant_id', id) FROM s;
	INSERT INTO recovery_codes SELECT id, hash FROM s;
	INSERT INTO restricted_owners SELECT hash, id, slug, NULL, 'paused' FROM s;
	INSERT INTO revoked_tokens SELECT slug, later FROM s;
	INSERT INTO sessions SELECT id, hash, id, 'sso', '', '', now(), later FROM s;
	INSERT INTO sso_providers SELECT id, id, slug, slug, hash, '{}', id, 'viewer' FROM s;
	INSERT INTO sso_identities SELECT id, id, id, slug FROM s;
	INSERT INTO token_cutoffs (tenant_id, subject, not_before) SELECT id, id, '-infinity' FROM s;
	INSERT INTO usage SELECT id, unnest('{hour,month}'::text[]), now(), id, 'push', 0, 1, 1, 1, 1, 1, 1, 1, 1, 1 FROM s;
	INSERT INTO usage_pending SELECT id, '{}', id, 'push', '{}' FROM s;
	INSERT INTO webhooks SELECT id, id, '', '{}', true, '' FROM s;
	INSERT INTO webhook_deliveries (webhook_id, cluster_id, type, data) SELECT id, id, '', '{}' FROM s;
	ANALYZE`

// writes has one statement per line. Together they must reach every routine that takes the write lock.
const writes = `create_cell('eu3', 'http://127.0.0.1:1'), set_cell('eu3'), set_cell_placement('eu3', NULL, 'eu', 1), set_cell_disk('eu3', 1), delete_cell('eu3')
set_cell_database('eu2', '20270101-000000-000000')
create_plan('p', 'P'), set_plan_cell_class('p', 'dedicated'), delete_plan('p'), set_plan('free'), set_plan_policies('free')
set_plan_offer('free', '{"currency": "EUR"}', true)
apply_price_changes()
create_operator('op@example.com'), recover_operator('op@example.com', @password, true), set_operator('op@example.com', true)
set_operator_totp_requirement(true)
revoke_operator_key(issue_operator_key('k', sha256('o'), 'OOOOOOOO', '{plans}'))
bootstrap_tenant('new', NULL, 'new', 'free', least_loaded_cell('free'), 'new@example.com'), warn_of_new_cluster(@cluster)
begin_signup('s', 'signup@example.com', 'sso', 'signup')
complete_signup('s', 'signup', 'S', 'UTC', 'free', '{eu1}', NULL, NULL, false, NULL)
add_owner(@tenant, @user), create_own_cluster(@tenant, 'own', 'free', '{}', 9, '{eu1}'), rights_warning(@tenant, @cluster, true, true)
set_tenant_name(@tenant, 'A'), set_tenant_external_id(@tenant, 'x'), set_tenant_self_service(@tenant, 5, NULL), set_billing_role(@tenant, ARRAY[@user])
switch_plan(@cluster, 'dev', '{dev}'), assign_plan(@cluster, 'free'), set_limit_override(@cluster, NULL), set_limit_modes(@cluster, NULL)
set_cluster_spread(@cluster, 2), set_cluster_policies(@cluster), set_cluster_cors(@cluster, '{*}'), mute_finding(@user, @cluster, 'f')
add_domain(@cluster, 'a.example'), verify_domain(@cluster, 'a.example'), remove_domain(@cluster, 'a.example')
create_webhook(@key, @cluster, '', NULL, true, ''), delete_webhook(@key), create_webhook(@key, NULL, '', NULL, true, '')
set_api_key_limits(@cluster, @key, '{}'), set_api_key_restriction(@cluster, @key, NULL), rotate_api_key(@cluster, @key, sha256('k'), NULL), revoke_api_key(@cluster, @key)
put_issuer(@tenant, 'i', 'https://example.com', '"a"', '[]', NULL, '{RS256}', NULL), set_issuer_active(@tenant, 'i', true)
revoke_issuer_tokens(@tenant, 'i')
revoke_issuer_token(@tenant, 'i', 'j', now()), delete_issuer(@tenant, 'i'), revoke_tenant_tokens(@tenant), revoke_user_tokens('ann@acme.example')
start_session(@user, 't', 'sso', '', '', '1 hour', NULL, NULL)
rehash_password(@user, '', ''), sso_user('sso', 'ann', 'ann@acme.example', NULL)
begin_totp(@user, NULL, 's'), encrypt_totp(@user, 's', 'e')
use_totp_step(@user, 1), enable_totp(@user, NULL), set_totp_requirement(@tenant, true)
set_recovery_codes(@user, '{c}'), use_recovery_code(@user, 'c'), remove_exposed_credentials(account(@user)), actor_is_tenant_user()
issue_reset(@user, 'r', '1 hour', NULL, NULL), reset_password('r', @password), rewrite_email('a@b', 'c@d'), report_email_conflict('{a@b}'), reclaim_email('a@b')
revoke_invite(@cluster, (issue_invite(@cluster, 'bo@acme.example', 'viewer', 'i', '1 hour', @user, NULL)).id)
issue_invite(@cluster, 'bo@acme.example', 'viewer', 'i', '1 hour', @user, NULL), leave_tenant(accept_invite('i', NULL, NULL, NULL))
set_sso_provider(@tenant, 'i', 'c', 's', '{}', 'acme-main', 'viewer'), issue_sso_link(@tenant, 'cy@acme.example', 'c', '1 hour')
link_sso_identity(@tenant, id, 'cy', 'c', NULL), record_sso_error(@tenant, id, '') FROM sso_providers WHERE tenant_id = @tenant
start_session(user_id, 'cy', 'sso', '', '', '1 hour', NULL, id) FROM sso_identities WHERE tenant_id = @tenant
set_sso_requirement(@tenant, false, NULL), delete_sso_provider(@tenant), set_sso_provider(@tenant, 'i', 'c', 's', '{}', 'acme-main', 'viewer')
remove_person(@tenant, 'bo@acme.example')
act_as('system'), delete_user(id), remove_owner(@tenant, @user) FROM users WHERE email = 'bo@acme.example'
cancel_move(start_move(@cluster, 'eu2', true, 1, 1, 0)), cancel_move(start_import('acme', 'imported', 'free', 'eu1', @key, 1, 0, NULL))
claim_move(@key, '1 hour', start_export(@cluster, NULL, 1, 1, 0))
advance_move(id, holder, attempt, state, 'done', NULL, NULL) FROM moves WHERE finished_at IS NULL AND state = 'copying'
assign_cluster(broker_tenant_uuid, 'eu1', 'eu2', 1), spare_newer_data(id, broker_tenant_uuid, 1) FROM cluster(@cluster)
schedule_deletion(@tenant, @cluster), postpone_all_deletions(false), undo_deletion(@tenant, @cluster)
set_delete_at(@tenant, @cluster, now()), start_due_deletions()
* FROM deletion_jobs WHERE id = @cluster
begin_wipe(f, @cluster, 0), note_wipe(f, @cluster, 0, true, '', 0, 0, '0') FROM take_lease('wipe', 'h', '1 hour') f, generate_series(1, 2)
delete_cluster(take_lease('wipe', 'h', '1 hour'), @cluster)
set_tenant_status(@tenant, 'deleting'), delete_tenant(@tenant, true)`

func TestARestorePostponesDeletionsInBatchesAndStartsNoneMeanwhile(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	w.exec(benchdata.TenantsSQL(120, "free", "eu1"))
	w.exec("UPDATE queengate.clusters SET delete_at = now() - substr(slug, 2)::integer * interval '1 s' WHERE id = tenant_id")
	for _, step := range []struct{ sql, want string }{
		{"begin_epoch('restored', 'restore', NULL)", "50 postponed, 70 due, 0 started"},
		{"undo_deletion(id, id) FROM queengate.clusters WHERE slug = 's1'", "50 postponed, 69 due, 0 started"},
		{"start_due_deletions()", "100 postponed, 19 due, 0 started"},
		{"start_due_deletions()", "119 postponed, 0 due, 0 started"},
		{"set_delete_at(id, id, now()), queengate.start_due_deletions() FROM queengate.clusters WHERE slug = 's1'", "119 postponed, 0 due, 1 started"},
	} {
		w.exec("SELECT queengate." + step.sql)
		if got := scan[string](w, `SELECT format('%s postponed, %s due, %s started', count(*) FILTER (WHERE delete_at > now()),
			count(*) FILTER (WHERE delete_at <= now() AND status <> 'deleting'), count(*) FILTER (WHERE status = 'deleting')) FROM queengate.clusters`); got != step.want {
			t.Fatalf("after %s: %s, want %s", step.sql, got, step.want)
		}
	}
}

// Deleting a row looks for the rows that refer to it, under the write lock.
func TestEveryReferenceHasAnIndex(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	if got := scan[[]string](newWorld(t), `SELECT array_agg(conname::text) FROM pg_constraint k WHERE contype = 'f'
		AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = k.conrelid AND indkey[0] = ANY (k.conkey))`); len(got) > 0 {
		t.Errorf("no index begins with a column of %v", got)
	}
}
