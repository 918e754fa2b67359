package migrations_test

import (
	"os"
	"testing"

	"github.com/queengate/queengate/migrations"
)

func TestOnlyTenantsCreatedAfterTheUpgradeGetAnOwner(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Gateway)
	migration, err := os.ReadFile("gateway/00059_owners.sql")
	if err != nil {
		t.Fatal(err)
	}
	exec(t, conn, `INSERT INTO queengate.cells (slug, base_url) VALUES ('local', 'http://localhost');
		SELECT queengate.create_tenant('old');
		DROP TABLE queengate.tenant_owners CASCADE;
		ALTER TABLE queengate.tenants DROP status_reason, DROP delete_at CASCADE, DROP max_clusters, DROP first_admin_owns;
		ALTER TABLE queengate.clusters DROP status_reason, DROP delete_at CASCADE`)
	exec(t, conn, string(migration))
	exec(t, conn, `SELECT queengate.bootstrap_tenant(slug, NULL, slug, 'free', 'local', slug || '@example.com') FROM unnest('{old,new}'::text[]) slug`)
	if got := queryText(t, conn, "SELECT string_agg((queengate.account(user_id)).email, ' ') FROM queengate.tenant_owners"); got != "new@example.com" {
		t.Errorf("the owners are %q", got)
	}
}
