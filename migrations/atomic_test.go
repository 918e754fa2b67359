package migrations_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

func queryText(t *testing.T, conn *pgx.Conn, sql string, args ...any) (text string) {
	t.Helper()
	if err := conn.QueryRow(t.Context(), sql, args...).Scan(&text); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return text
}

// blockMigration starts a migration, and returns when conn's open transaction keeps it from its last write.
func blockMigration(ctx context.Context, t *testing.T, conn *pgx.Conn, set migrations.Set) <-chan error {
	t.Helper()
	exec(t, conn, "BEGIN; SELECT FROM public.queengate_routines WHERE name LIKE '%/generation' FOR UPDATE")
	done := make(chan error, 1)
	go func() { done <- migrations.Apply(ctx, conn.Config(), set) }()
	testkit.Eventually(t, testkit.Patience, "the migration to wait", func() bool {
		return len(done) > 0 || queryText(t, conn, "SELECT count(*)::text FROM pg_locks WHERE NOT granted AND transactionid = pg_current_xact_id()::xid") != "0"
	})
	if len(done) > 0 {
		t.Fatalf("the migration did not wait: %v", <-done)
	}
	return done
}

const outdateRoutines = "UPDATE public.queengate_routines SET hash = '1'"
