package migrations_test

import (
	"os"
	"testing"

	"github.com/queengate/queengate/migrations"
)

func TestOnlyANewInstallationStartsWithAByteRate(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Gateway)
	mebibytes := func() (text string) {
		const sql = `SELECT coalesce(string_agg(code || ' ' || max_bytes_per_sec / 2^20 || '/' || bytes_burst / 2^20, ', '
			ORDER BY max_bytes_per_sec), '') FROM queengate.plans`
		if err := conn.QueryRow(t.Context(), sql).Scan(&text); err != nil {
			t.Fatal(err)
		}
		return text
	}
	if got, want := mebibytes(), "free 1/16, dev 2/16, pro 10/20, dedicated-s 50/100"; got != want {
		t.Errorf("a new installation has %q, want %q", got, want)
	}
	migration, err := os.ReadFile("gateway/00086_byte_rate.sql")
	if err != nil {
		t.Fatal(err)
	}
	exec(t, conn, `ALTER TABLE queengate.plans DROP max_bytes_per_sec, DROP bytes_burst;
		ALTER TABLE queengate.api_keys DROP max_bytes_per_sec CASCADE, DROP bytes_burst;
		CREATE TRIGGER a_lock BEFORE INSERT ON queengate.api_keys EXECUTE FUNCTION queengate.lock_changes_first();
		CREATE TRIGGER z_log BEFORE INSERT ON queengate.api_keys EXECUTE FUNCTION queengate.lock_changes_first();
		ALTER TABLE queengate.demand DROP bytes, DROP refused_for_bytes`)
	exec(t, conn, string(migration))
	if got := mebibytes(); got != "" {
		t.Errorf("an upgrade sets %q, want nothing", got)
	}
}
