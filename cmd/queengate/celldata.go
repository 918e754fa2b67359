package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/settings/conf"
)

// This file opens a cell's data for the commands that rewrite what is encrypted.

// openFolderOfUp locks the data folder of `up`, and starts its private PostgreSQL if c names no other. dir is nil if c is for a broker
// or gateway.
func openFolderOfUp(ctx context.Context, c *config.Config) (dir *datadir.Dir, closeFolder func() error, err error) {
	if !namesFolderOfUp(c) {
		return nil, func() error { return nil }, nil
	}
	if dir, err = datadir.Open(c.Data); err != nil {
		return nil, nil, err
	}
	if c.Postgres.DSN != "" {
		return dir, dir.Close, nil
	}
	server := embedpg.New(slog.New(slog.DiscardHandler), dir)
	if err := server.Start(ctx); err != nil {
		return nil, nil, errors.Join(err, dir.Close())
	}
	c.Postgres.DSN = conf.Secret(server.DSN())
	return dir, func() error { return errors.Join(server.Stop(), dir.Close()) }, nil
}

// namesFolderOfUp tells the data folder of `up` from that of a gateway, even after an incomplete restore.
func namesFolderOfUp(c *config.Config) bool {
	if c.Data == "" || c.Gateway.CellKey != "" {
		return false
	}
	for _, name := range []string{credentialsFile, "postgres", "keys"} {
		if _, err := os.Stat(filepath.Join(c.Data, name)); err == nil {
			return true
		}
	}
	return false
}

// openQueuesWithKeys returns a cell's database, which the caller closes, and its encryption keys. dir is from openFolderOfUp.
func openQueuesWithKeys(ctx context.Context, c *config.Config, dir *datadir.Dir, application string) (*cell.Database, *seal.Ring, error) {
	if dir != nil {
		if err := loadEncryptionKey(dir, &c.Broker); err != nil {
			return nil, nil, err
		}
	} else if c.Broker.EncryptionKey == "" { // these may be a gateway's settings, for which every message is unreadable
		const missing = "broker.encryption_key is missing: run this with a broker's settings and its new key, or with --data"
		return nil, nil, usageError{errors.New(missing)}
	}
	keys, err := c.Broker.Keyring()
	if err != nil {
		return nil, nil, usageError{err}
	}
	at := c.QueueDatabase()
	at.AppName = application
	queues, err := cell.OpenDatabase(ctx, at, dir != nil)
	if err != nil {
		return nil, nil, fmt.Errorf("postgres.dsn: %w", err)
	}
	if err := queues.Prepare(ctx); err != nil {
		queues.Close()
		return nil, nil, fmt.Errorf("postgres.dsn: %w", err)
	}
	return queues, keys, nil
}

// connectedServers lists the database's sessions that have one of these application names, or returns "".
func connectedServers(ctx context.Context, pool *pgxpool.Pool, applications ...string) (connected string, _ error) {
	const query = `SELECT coalesce(string_agg(DISTINCT concat_ws(' at ', application_name, host(client_addr)), ', '), '')
		FROM pg_stat_activity WHERE datname = current_database() AND application_name = ANY ($1)`
	if err := pool.QueryRow(ctx, query, applications).Scan(&connected); err != nil {
		return "", fmt.Errorf("look for running servers: %w", err)
	}
	return connected, nil
}
