package migrations_test

import (
	"os"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestAnUpgradeRepairsErrorTextsThatEndInsideACharacter(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	migration, err := os.ReadFile("broker/00042_error_texts_and_kv_offset.sql")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgtest.NewSQLASCII(t).Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	exec(t, conn.Conn(), `INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_, error, retry_count)
		SELECT gen_random_uuid(), gen_random_uuid(), 'q', 1, 'p', 'g', n, left(repeat('x', n) || repeat('😀', 2000), 4096), 0 FROM generate_series(0, 3) n;
		DROP FUNCTION queen.cut_text; ALTER TABLE queen.kv_usage DROP COLUMN version_offset`)
	exec(t, conn.Conn(), string(migration))
	var got string
	err = conn.QueryRow(t.Context(), "SELECT array_agg(length(convert_to(error, 'SQL_ASCII'), 'UTF8') ORDER BY offset_)::text FROM queen.log_dlq").Scan(&got)
	if want := "{1024,1024,1025,1026}"; err != nil || got != want {
		t.Errorf("the texts have %s characters, want %s; error %v", got, want, err)
	}
}
