package pg_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// Variables of the process that vanishes: this test binary, started again.
const (
	vanishAt  = "QUEENGATE_PGTEST_VANISH_AT"
	vanishHow = "QUEENGATE_PGTEST_VANISH_HOW"
)

// vanish locks a row as a broker does, says so and stays until it is killed.
func vanish(dsn, sql string) error {
	ctx := context.Background()
	pool, err := pg.Open(ctx, pg.Config{DSN: dsn, MaxConn: 1})
	if err != nil {
		return err
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "BEGIN"); err != nil {
		return err
	}
	rows, err := conn.Query(ctx, sql)
	if err != nil {
		return err
	}
	rows.Next()
	fmt.Println("locked")
	select {}
}

// TestMain turns into the process that vanishes when it is asked to.
func TestMain(m *testing.M) {
	if dsn := os.Getenv(vanishAt); dsn != "" {
		fmt.Println(vanish(dsn, os.Getenv(vanishHow)))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// A frozen broker keeps its sockets, and its kernel keeps acknowledging data, so only the session timeouts release its
// locks. The next writer must get the row within its lock_timeout of five seconds.
func TestAVanishedBrokerHoldsARowForAtMostFiveSeconds(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec("CREATE TABLE partitions AS SELECT i AS id, repeat('x', 1000) AS body FROM generate_series(0, 40000) i")
	server.Exec("ALTER DATABASE postgres SET synchronize_seqscans = off") // or one case's scan would begin where the other's is
	dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres connect_timeout=30", server.Port)
	// The cases run in parallel, so they lock different rows. Each tests the row whose id is its index.
	for id, c := range []struct{ name, sql string }{
		{"between two statements", "SELECT id, body FROM partitions WHERE id = 0 FOR UPDATE"},
		{"with an unread result", "SELECT id, body FROM partitions WHERE id > 0 FOR UPDATE"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			broker := exec.Command(os.Args[0])
			broker.Env = append(os.Environ(), vanishAt+"="+dsn, vanishHow+"="+c.sql)
			out, err := broker.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := broker.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() {
				_ = broker.Process.Kill()
				_ = broker.Wait() // the error only says that it was killed
			}()
			if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || strings.TrimSpace(line) != "locked" {
				t.Fatalf("the broker: %q, %v", line, err)
			}
			if err := broker.Process.Signal(syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			conn, err := pgx.Connect(ctx, dsn)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(context.Background())
			if _, err := conn.Exec(ctx, "SET lock_timeout = '5s'"); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Exec(ctx, "SELECT FROM partitions WHERE id = $1 FOR UPDATE NOWAIT", id); pg.State(err) != "55P03" {
				t.Fatalf("the row is not held: %v", err)
			}
			if _, err := conn.Exec(ctx, "SELECT FROM partitions WHERE id = $1 FOR UPDATE", id); err != nil {
				t.Errorf("the row is still held: %v", err)
			}
		})
	}
}
