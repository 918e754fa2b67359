package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

// runMigrate brings the schemas of a database to this version.
func runMigrate(ctx context.Context, in *invocation) error {
	var set string
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&set, "set", "all", "which `schema`: broker, gateway or all")
	})
	if err != nil {
		return err
	}
	if !slices.Contains([]string{"all", string(migrations.Broker), string(migrations.Gateway)}, set) {
		return usageError{fmt.Errorf("--set = %s: want broker, gateway or all", set)}
	}
	for _, s := range schemas(c) {
		if set != "all" && set != string(s.set) {
			continue
		}
		if s.at.DSN == "" {
			return usageError{errors.New("postgres.dsn is missing: want the address of a PostgreSQL")}
		}
		began := time.Now()
		if err := s.apply(ctx); err != nil {
			return err
		}
		fmt.Fprintf(in.stdout, "%s schema is up to date (%d ms)\n", s.set, time.Since(began).Milliseconds())
	}
	return nil
}

// schema is a migration set and the database it belongs in.
type schema struct {
	set migrations.Set
	at  pg.Config
}

func schemas(c *config.Config) []schema {
	return []schema{{migrations.Broker, c.Postgres.Conn()}, {migrations.Gateway, c.ControlDatabase().Conn()}}
}

func (s schema) apply(ctx context.Context) error { return cell.Migrate(ctx, s.at, s.set) }
