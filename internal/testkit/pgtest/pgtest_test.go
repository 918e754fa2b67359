package pgtest

import (
	"context"
	"testing"

	"github.com/queengate/queengate/migrations"
)

func TestEachDatabaseIsMigratedAndItsOwn(t *testing.T) {
	t.Parallel()
	a, b := New(t, migrations.Broker, migrations.Gateway), New(t, migrations.Broker, migrations.Gateway)
	ctx := context.Background()
	if _, err := a.Exec(ctx, "CREATE TABLE queen.mine (n int)"); err != nil {
		t.Fatal(err)
	}
	var there bool
	if err := b.QueryRow(ctx, "SELECT to_regclass('queen.mine') IS NOT NULL").Scan(&there); err != nil {
		t.Fatal(err)
	}
	if there {
		t.Error("a table made in one test's database is seen in another's")
	}
}

func TestAReusedDatabaseLooksNew(t *testing.T) {
	const insert = "INSERT INTO queen.log_partitions (queue_id, name) VALUES (1, 'p') RETURNING id, current_database()"
	databases := map[string]bool{}
	changes := []string{"DELETE FROM queen.config_version", "SELECT", "ALTER TABLE queen.log_partitions RENAME name TO other", "SELECT", "SELECT"}
	for _, change := range changes {
		t.Run(change, func(t *testing.T) {
			pool := Reused(t)
			var id, shards int
			var name string
			err := pool.QueryRow(t.Context(), insert+", (SELECT count(*) FROM queen.config_version)").Scan(&id, &name, &shards)
			if err != nil || id != 1 || shards != 16 {
				t.Fatalf("got id %d, %d seeded rows and error %v; want 1, 16 and none", id, shards, err)
			}
			databases[name] = true
			if _, err := pool.Exec(t.Context(), change); err != nil {
				t.Fatal(err)
			}
		})
	}
	if len(databases) == len(changes) {
		t.Error("no database was reused")
	}
}
