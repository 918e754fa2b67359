//go:build system

package enginetest_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine/enginetest"
	"github.com/queengate/queengate/internal/temppg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// useClusters pushes the same id in parallel tests, each of which must see only its own message.
func useClusters(t *testing.T) {
	var server enginetest.Server
	t.Run("clusters", func(t *testing.T) {
		for i := range 3 {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				t.Parallel()
				c := server.NewCluster(t)
				if _, err := c.Push(t.Context(), client.Item{Queue: "orders", TransactionID: "same", Payload: i}); err != nil {
					t.Fatal(err)
				}
				got, err := c.Pop(t.Context(), "orders", client.PopOptions{Wait: testkit.Patience})
				if err != nil || len(got) != 1 || string(got[0].Data) != fmt.Sprint(i) {
					t.Errorf("got %v, %v", got, err)
				}
			})
		}
	})
	if err := server.Close(); err != nil {
		t.Error(err)
	}
}

func TestPrivatePostgresLeavesOnlyItsSnapshot(t *testing.T) {
	folder, err := os.MkdirTemp("", "enginetest-") // under root, PostgreSQL's user could not reach t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(folder)
	if err := os.Chmod(folder, 0o711); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", folder)
	t.Setenv(temppg.Variable, "")
	var path string
	snapshot := func() os.FileInfo {
		t.Helper()
		useClusters(t)
		left, _ := filepath.Glob(folder + "/*/*")
		if len(left) != 1 || filepath.Ext(left[0]) != ".tar" {
			t.Fatalf("want only a snapshot, got %v", left)
		}
		path = left[0]
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	first := snapshot()
	if !snapshot().ModTime().Equal(first.ModTime()) {
		t.Error("the second start did not use the snapshot")
	}
	if err := os.Truncate(path, first.Size()/3); err != nil {
		t.Fatal(err)
	}
	if snapshot().Size() < first.Size()/2 {
		t.Error("a damaged snapshot was not replaced")
	}
}

func TestRunningPostgresIsLeftAsItWas(t *testing.T) {
	dsn := pgtest.NewServer(t, nil).DSN()
	t.Setenv(temppg.Variable, dsn)
	useClusters(t)

	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	var left int
	const sql = `SELECT count(*) FROM pg_database WHERE datname LIKE 'queengate\_test\_%'`
	if err := conn.QueryRow(t.Context(), sql).Scan(&left); err != nil || left != 0 {
		t.Errorf("left %d databases: %v", left, err)
	}
}

func TestCloseWithoutUse(t *testing.T) {
	if err := new(enginetest.Server).Close(); err != nil {
		t.Error(err)
	}
}
