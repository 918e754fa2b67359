//go:build deploy

package deploy

import (
	"fmt"
	"testing"
)

// installPostgres puts conda-forge's build in the place of Debian's, whose minor release may be too new for pg_upgrade.
func installPostgres(major int) string {
	return fmt.Sprintf("rm -rf /usr/lib/postgresql/%[1]d; ln -s %[2]s/postgresql-%[1]d /usr/lib/postgresql/%[1]d", major, cache)
}

// TestPostgreSQLMajorUpgrade restores before and after the upgrade. Each restore promotes the server, so both versions have a timeline 2.
func TestPostgreSQLMajorUpgrade(t *testing.T) {
	t.Parallel()
	const ready = "retry curl -fs http://127.0.0.1:6632/readyz"
	backup, upgrade := blocks(t, "backup.md", "Point-in-time recovery"), blocks(t, "upgrading.md", "On one server")
	restore := blocks(t, "backup.md", "1. Stop Queengate")[0] + commands(t, "backup.md", "2a. Restore to a point in time") +
		commands(t, "backup.md", "3. Start Queengate")
	m := boot(t)
	m.run(t, commands(t, "first-server.md", "1. Install"), "pg_dropcluster --stop 15 main", installPostgres(15), "pg_createcluster --start 15 main",
		commands(t, "first-server.md", "2. Set up the server"), commands(t, "first-server.md", "3. Create a tenant and send a message"), saveKey,
		commands(t, "backup.md", "Keys and settings"), backup[0], backup[1], ready,
		"push one; TARGET=$(date -u +%FT%T.%6NZ); push undone", restore,
		"push two; archive; ls /backup/wal/00000002.history.gz")

	m.run(t, installPostgres(17), upgrade[0],
		`api push --json '{"items": [{"queue": "checks", "payload": "spooled"}]}'   # prints: buffered`,
		commands(t, "backup.md", "Start a new archive"), upgrade[1], ready, "retry messages one two spooled",
		backup[1], backup[2], "(", commands(t, "backup.md", "Rehearse a restore"), ")", upgrade[2], // the rehearsal changes PATH
		"push three; TARGET=$(TZ=CET-1 date +%FT%T.%6N%:z); push undone", restore, `
		push four; messages one two spooled three four
		archive; ls /backup/wal/00000002.history.gz
		runuser -u postgres -- psql -Atc 'SELECT failed_count, version() FROM pg_stat_archiver'   # prints: 0|PostgreSQL 17.`)
}

func TestPostgreSQLMajorUpgradeUnderUp(t *testing.T) {
	t.Parallel()
	const up = `systemd-run --unit=up -p KillMode=mixed queengate up
		retry curl -fs -o /dev/null http://127.0.0.1:9090/readyz
		retry queenctl context import /var/lib/queengate/credentials.json`
	steps := blocks(t, "upgrading.md", "Under `queengate up`")
	boot(t).run(t, `apt-get update && apt-get install -y ./queengate_*.deb
		useradd --system postgres && mkdir /usr/lib/postgresql`, installPostgres(15), up, `
		sql() { /usr/lib/postgresql/15/bin/psql "$(jq -r .postgres_dsn /var/lib/queengate/credentials.json)" -Atc "$1"; }
		sql "SELECT queengate.schedule_deletion(queengate.create_tenant('leaving'), NULL)"
		queenctl push orders '"kept"'
		systemctl stop up`, installPostgres(17), steps[0], up, steps[1], `
		sql 'SELECT version()'   # prints: PostgreSQL 17.
		queenctl tail orders   # prints: kept
		queenctl push later '"added"'
		queenctl tail later   # prints: added
		epochs_reported() { test "$(sql 'SELECT count(report_id) FROM queen.epochs')" = 0; }
		retry epochs_reported
		sql "SELECT 'false alarms: ' || count(*) FROM queengate.operations WHERE action IN ('data_rolled_back', 'deletion_postponed')"   # prints: false alarms: 0`)
}
