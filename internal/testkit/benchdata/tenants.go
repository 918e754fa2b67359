package benchdata

import "fmt"

// TenantsSQL returns statements that add the tenants s1 to sN to a control database, each with a cluster of that name and an
// owner. A tenant, its cluster and its owner have the same id. The statements need a superuser, because they do the
// triggers' work in bulk, and running gateways do not hear of the rows. The plan must have no price yet.
func TenantsSQL(n int, plan, cell string) string {
	return fmt.Sprintf(`SET session_replication_role = replica;
		CREATE TEMP TABLE seeded AS SELECT md5('s' || n)::uuid AS id, 's' || n AS slug FROM generate_series(1, %d) n;
		INSERT INTO queengate.tenants (id, slug, name, external_id) SELECT id, slug, slug, slug FROM seeded;
		INSERT INTO queengate.clusters (id, tenant_id, slug, plan_code, cell) SELECT id, id, slug, '%s', '%s' FROM seeded;
		INSERT INTO queengate.cluster_counts AS k VALUES ('%[3]s', '%[2]s', '{}', %[1]d)
			ON CONFLICT (cell, plan_code, overrides) DO UPDATE SET clusters = k.clusters + excluded.clusters;
		INSERT INTO queengate.plan_history (tenant_id, cluster_id, cluster, plan, since)
			SELECT id, id, slug, '%[2]s', (SELECT queengate.billing_clock()) FROM seeded;
		INSERT INTO queengate.users (id, tenant_id, email) SELECT id, id, slug || '@example.com' FROM seeded;
		INSERT INTO queengate.tenant_owners SELECT id, id FROM seeded;
		INSERT INTO queengate.cluster_roles SELECT id, id, id, 'admin' FROM seeded;
		DROP TABLE seeded;
		RESET session_replication_role;`, n, plan, cell)
}
