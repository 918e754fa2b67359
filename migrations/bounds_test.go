package migrations_test

import "testing"

// purgedTables lists tables of the control database by the routine that deletes their old rows. Those of a cell are in
// broker/store/bounds_test.go.
var purgedTables = map[string][]string{
	"sweep_records":         {"api_keys", "login_failures", "moves", "operations", "outbox", "plan_history", "restricted_owners", "usage_months", "usage_warnings"},
	"sweep_logins":          {"sessions", "session_keys", "login_links", "login_attempts"},
	"sweep_admin_api":       {"idempotent_responses", "operator_keys"},
	"sweep_revoked_tokens":  {"revoked_tokens"},
	"prune_inval_log":       {"inval_log"},
	"sweep_data_operations": {"data_operations"},
	"prune_webhooks":        {"webhook_deliveries", "webhook_alerts"},
	"prune_mail":            {"mail_queue", "mailboxes"},
	"prune_link_mail":       {"mail_links"},
	"end_mail_days":         {"mail_days"},
	"roll_up_usage":         {"usage_pending"},
	"begin_signup":          {"signups"},
	"say_alone":             {"gateways_alone"},
	"register_gateway":      {"running_gateways"},
	"close_billing_month":   {"billable_usage"},
	"apply_price_changes":   {"price_changes"},

	"postpone_next_deletions": {"pending_postponements"},

	"prune_usage": {
		"usage", "usage_idle", "usage_batches", "usage_redrives", "deleted_clusters", "deleted_keys", "deleted_tenants", "rule_names",
	},
}

// boundedTables lists the other tables by what limits them.
var boundedTables = map[string][]string{
	"expire, see package certstore":                                       {"acme_limits", "acme_locks", "certificates"},
	"an account per CA, and challenges that expire":                       {"acme_storage"},
	"50 for each cluster, see add_request_warnings":                       {"request_warnings"},
	"expires after a day, see refusals.Log.Sweep":                         {"refusals"},
	"expires, see demand.Recorder.Compact":                                {"demand"},
	"created by operators":                                                {"cells", "cell_sizes", "plans", "plan_offers"},
	"created by operators, 100 sign-ups an hour, or owners up to a cap":   {"tenants", "clusters"},
	"created by operators, or by invitations, which have an hourly limit": {"users"},
	"a row per tenant":                                                    {"acme_order_buckets", "billing_accounts", "sso_providers"},
	"a row per cluster":                                                   {"backlogs", "cluster_counts", "expiry_checks", "wipes"},
	"a row per cluster and source, or limit and mode":                     {"current_findings", "refusal_counts"},
	"a few rows per user":                                                 {"billing_members", "cluster_roles", "former_admins", "identities", "recovery_codes", "sso_identities", "tenant_owners"},
	"at most one row":                                                     {"service_settings"},
	"a row per task":                                                      {"leases"},
	"the last 1,000, see begin_epoch":                                     {"epochs"},
	"the last six, see package presence":                                  {"incarnation_heartbeats"},
	"20 per cluster":                                                      {"custom_domains"},
	"100 per user and cluster":                                            {"muted_findings"},
	"10 per cluster":                                                      {"webhooks"},
	"100 of a kind per cluster, see package monitor":                      {"findings", "finding_history"},
	"a row per user, and per admin of a closed tenant until its last statement": {"mail_settings", "final_recipients"},
	"8 per tenant": {"issuers", "issuer_keys", "issuer_failures"},
	"10,000 per issuer, and a row per user and cluster":           {"token_cutoffs"},
	"the plan limit on schedules":                                 {"schedules"},
	"a row per tenant, month and currency, kept for the accounts": {"statements"},
}

func TestEveryControlTableHasABoundOrAPurge(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	declared := map[string]bool{}
	for routine, tables := range purgedTables {
		for _, table := range tables {
			declared[table] = true
			if !scan[bool](w, `SELECT EXISTS (SELECT FROM pg_proc WHERE proname = $1 AND prosrc ~ $2)`, routine, `DELETE FROM queengate\.`+table+`\M`) {
				t.Errorf("%s does not purge %s", routine, table)
			}
		}
	}
	for _, tables := range boundedTables {
		for _, table := range tables {
			declared[table] = true
		}
	}
	for _, table := range scan[[]string](w, "SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'queengate'") {
		if !declared[table] {
			t.Errorf("nothing bounds queengate.%s: limit it or let it expire, and add it to boundedTables or purgedTables", table)
		}
		delete(declared, table)
	}
	for table := range declared {
		t.Errorf("%s is listed but does not exist", table)
	}
}

func TestOldRecordsExpireUnlessARestoreNeedsThem(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`CREATE VIEW ages AS SELECT id, tenant_id, years, now() - years * interval '1 year' AS at
			FROM queengate.clusters, unnest('{6,8}'::int[]) years WHERE slug = 'acme-main';
		INSERT INTO queengate.operations (at, actor, action, target) SELECT at, 'system', unnest('{plan_changed,cluster_deleted}'::text[]), years FROM ages;
		INSERT INTO queengate.outbox (kind, payload, created_at) VALUES ('old', '{}', now() - interval '13 months'), ('young', '{}', now() - interval '11 months');
		INSERT INTO queengate.usage_months SELECT id, date_trunc('month', at), '', years FROM ages;
		INSERT INTO queengate.usage_warnings SELECT id, date_trunc('month', at), 80, years, 10 FROM ages;
		INSERT INTO queengate.plan_history (tenant_id, cluster_id, cluster, plan, since, until) SELECT tenant_id, id, 'y' || years, 'free', at, at FROM ages;
		INSERT INTO queengate.api_keys (cluster_id, name, public_id, hash, scopes, revoked_at)
			SELECT id, years, 'BBBBBBB' || years, sha256(years::text::bytea), '{read}', at FROM ages;
		INSERT INTO queengate.moves (kind, cluster, broker_tenant, attempt, source, target, state, finished_at, max_bytes_per_sec, max_pause_ms, bytes_total)
			SELECT 'move', 'acme-main', md5('')::uuid, attempt, source, target, state, now() - days * interval '1 day', 1, 1, 0 FROM (VALUES
				(1, 'a', 'b', 'done', 200), (2, 'b', 'a', 'done', 200), (3, 'a', 'b', 'done', 200), (4, 'b', 'a', 'failed', 200),
				(5, 'b', NULL, 'done', 91), (6, 'b', NULL, 'done', 89), (7, 'b', NULL, 'done', 1)) m (attempt, source, target, state, days)`)
	const overdue = "name FROM queengate.purge_delays WHERE seconds > 0"
	want := func(query, want string) {
		t.Helper()
		if got := scan[string](w, "SELECT array_to_string(ARRAY(SELECT "+query+" ORDER BY 1), ' ')"); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}
	want(overdue, "outbox")
	w.exec("SELECT queengate.sweep_records()")
	want(overdue, "")
	want("action || target FROM queengate.operations WHERE at < now() - interval '1 year'", "cluster_deleted6 cluster_deleted8 plan_changed6")
	want("kind FROM queengate.outbox", "young")
	want("messages FROM queengate.usage_months", "6")
	want("messages FROM queengate.usage_warnings", "6")
	want("cluster FROM queengate.plan_history", "acme-main rival-one y6")
	want("name FROM queengate.api_keys UNION SELECT name FROM queengate.deleted_keys", "6 first")
	want("attempt FROM queengate.moves", "2 3 4 6 7")
}
