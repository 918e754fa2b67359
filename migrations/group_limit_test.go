package migrations_test

import (
	"os"
	"testing"

	"github.com/queengate/queengate/migrations"
)

func TestOnlyANewInstallationStartsWithALimitOnGroups(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Gateway)
	limitedPlans := func() (n int) {
		if err := conn.QueryRow(t.Context(), "SELECT count(max_consumer_groups) FROM queengate.plans").Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	if n := limitedPlans(); n != 4 {
		t.Errorf("a new installation limits %d plans, want 4", n)
	}
	migration, err := os.ReadFile("gateway/00035_group_limit_and_redrives.sql")
	if err != nil {
		t.Fatal(err)
	}
	exec(t, conn, "ALTER TABLE queengate.plans DROP COLUMN max_consumer_groups; DROP TABLE queengate.usage_redrives")
	exec(t, conn, string(migration))
	if n := limitedPlans(); n != 0 {
		t.Errorf("an upgrade limits %d plans, want none", n)
	}
}
