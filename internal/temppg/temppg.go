// Package temppg provides temporary databases for the tests of applications.
package temppg

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/migrations"
)

// Variable names a running PostgreSQL to use instead of a private one. Its existing databases are never changed.
const Variable = "QUEENGATE_POSTGRES_DSN"

// Server is a PostgreSQL in which to create databases. It is safe for concurrent use.
type Server struct {
	dsn      string
	template string          // the name of a migrated database
	dir      *datadir.Dir    // nil unless it is private
	private  *embedpg.Server // likewise
}

// Start returns the server that Variable names, or else starts a private one in a temporary folder.
func Start(ctx context.Context) (_ *Server, err error) {
	s := &Server{dsn: strings.TrimSpace(os.Getenv(Variable))}
	if s.dsn == "" {
		err = s.startPrivate(ctx)
	} else if s.template, err = s.Create(ctx); err == nil {
		err = migrate(ctx, s.DSN(s.template))
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Server) startPrivate(ctx context.Context) error {
	folder, err := os.MkdirTemp("", "queengate-postgres-")
	if err != nil {
		return err
	}
	if s.dir, err = datadir.Open(folder); err != nil {
		return errors.Join(err, os.RemoveAll(folder))
	}
	schema := migrations.Fingerprint(migrations.Broker) + migrations.Fingerprint(migrations.Gateway)
	s.private, err = embedpg.StartTemporary(ctx, s.dir, schema, func(dsn string) error { return migrate(ctx, dsn) })
	if err != nil {
		return err
	}
	s.dsn, s.template = s.private.DSN()+"&dbname=postgres", embedpg.Database // a template must have no sessions
	return nil
}

func migrate(ctx context.Context, dsn string) error {
	config, err := pg.Parse(pg.Config{DSN: dsn})
	if err != nil {
		return err
	}
	if err := migrations.Apply(ctx, config.ConnConfig, migrations.Broker); err != nil {
		return err
	}
	return migrations.Apply(ctx, config.ConnConfig, migrations.Gateway)
}

// Close stops a private server and deletes its folder. In another server, it drops only the template.
func (s *Server) Close() (err error) {
	if s.private != nil {
		err = s.private.Stop()
	}
	if s.dir != nil {
		return errors.Join(err, s.dir.Close(), os.RemoveAll(s.dir.Path()))
	}
	if s.template != "" {
		return s.Drop(context.Background(), s.template)
	}
	return nil
}

// Create creates a database with the schemas of broker and gateway, and returns its name.
func (s *Server) Create(ctx context.Context) (string, error) {
	name := "queengate_test_" + strings.ToLower(rand.Text())
	sql := "CREATE DATABASE " + name + " TEMPLATE " + cmp.Or(s.template, "template0")
	// It is not cancelled, because the caller could not drop a database whose creation has an unknown outcome.
	if err := s.exec(context.WithoutCancel(ctx), sql); err != nil {
		return "", fmt.Errorf("create a database for tests: %w", err)
	}
	return name, nil
}

// Drop deletes a database that Create has returned, even if it still has connections.
func (s *Server) Drop(ctx context.Context, name string) error {
	return s.exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)")
}

// credentials matches a URL up to the end of its password, which may contain a question mark.
var credentials = regexp.MustCompile(`^\w+://[^@/]*@`)

// DSN returns the address of a database. In both forms of an address, a later dbname replaces the earlier one.
func (s *Server) DSN(name string) string {
	afterPassword := credentials.ReplaceAllString(s.dsn, "")
	switch {
	case !strings.HasPrefix(s.dsn, "postgres://") && !strings.HasPrefix(s.dsn, "postgresql://"):
		return s.dsn + " dbname=" + name
	case strings.Contains(afterPassword, "?"):
		return s.dsn + "&dbname=" + name
	}
	return s.dsn + "?dbname=" + name
}

func (s *Server) exec(ctx context.Context, sql string) error {
	config, err := pg.Parse(pg.Config{DSN: s.dsn})
	if err != nil {
		return fmt.Errorf("%s: %w", Variable, err)
	}
	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, sql)
	return err
}
