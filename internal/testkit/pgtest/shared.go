package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

// Env names the variable with the address of an existing server, in key=value form, for tests to use instead of starting one.
const Env = "QUEENGATE_TEST_POSTGRES"

// sharedSettings trade durability for speed, and make room for parallel tests. None may change a result or a plan.
const sharedSettings = "--listen_addresses= --fsync=off --full_page_writes=off --max_connections=400"

// sharedCollation sorts text as most managed servers do. The other test servers have the locale C, like our own installations.
const sharedCollation = "en-US"

// SharedDSN returns the address of the server that holds the databases of this process. The first call starts it.
var SharedDSN = sync.OnceValues(func() (string, error) {
	if dsn := os.Getenv(Env); strings.Contains(dsn, "://") {
		return "", fmt.Errorf("%s must be in key=value form", Env)
	} else if dsn != "" {
		return dsn, nil
	}
	c, err := newCluster()
	if err != nil {
		return "", err
	}
	key := sharedCollation + migrations.Fingerprint(migrations.Broker) + migrations.Fingerprint(migrations.Gateway)
	if err := c.fromCache("migrated", key, c.migrate); err != nil {
		return "", errors.Join(err, os.RemoveAll(c.work))
	}
	server := c.command("postgres", append([]string{"-D", c.dir, "-k", c.work}, strings.Fields(sharedSettings)...)...)
	return c.socketDSN(), testkit.StartDaemon(server, syscall.SIGQUIT, func() error {
		conn, err := pgx.Connect(context.Background(), c.socketDSN())
		if err != nil {
			return err
		}
		return conn.Close(context.Background())
	})
})

// socketDSN spells out the defaults, so that PGPORT and PGDATABASE in the environment have no effect.
func (c *cluster) socketDSN() string {
	return "host=" + c.work + " port=5432 user=postgres dbname=postgres"
}

// migrate creates the cluster with the templates that tests clone, and leaves it stopped.
func (c *cluster) migrate() (err error) {
	if err := c.initdb("--locale-provider=icu", "--icu-locale="+sharedCollation); err != nil {
		return err
	}
	server := c.command("postgres", "-D", c.dir, "-k", c.work, "--listen_addresses=", "--fsync=off")
	var log strings.Builder
	server.Stderr = &log
	if err := server.Start(); err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, server.Process.Signal(syscall.SIGINT), server.Wait()); err != nil {
			err = fmt.Errorf("%w\n%s", err, &log)
		}
	}()
	ctx := context.Background()
	var conn *pgx.Conn
	if err := testkit.Retry(func() (err error) { conn, err = pgx.Connect(ctx, c.socketDSN()); return err }); err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, sets := range [][]migrations.Set{{migrations.Broker}, {migrations.Gateway}, {migrations.Broker, migrations.Gateway}} {
		if _, err := ensureTemplate(ctx, conn, sets); err != nil {
			return err
		}
	}
	return nil
}
