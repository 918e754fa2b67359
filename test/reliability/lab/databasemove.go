package lab

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
)

// startServer starts a further server with an empty database.
func (l *Lab) startServer(ctx context.Context, name string) (*Postgres, error) {
	p, err := l.newPostgres(name)
	if err != nil {
		return nil, err
	}
	l.further = append(l.further, p)
	if err := p.Init(ctx); err != nil {
		return nil, err
	}
	if err := p.Start(ctx); err != nil {
		return nil, err
	}
	return p, p.Exec(ctx, "CREATE DATABASE "+database)
}

func (p *Postgres) makeReadOnly(ctx context.Context) error {
	return p.Exec(ctx, "ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()",
		"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name LIKE 'queengate-%'")
}

func (p *Postgres) dumpInto(ctx context.Context, target *Postgres, flags ...string) error {
	file := filepath.Join(target.home(), "dump")
	if err := p.run(ctx, "pg_dump", append(flags, "-Fc", "-f", file, dsn(p.Port))...); err != nil {
		return err
	}
	return target.run(ctx, "pg_restore", "--single-transaction", "-d", dsn(target.Port), file)
}

// MoveControl makes the control database read-only and copies it to a new server. Each gateway gets the new address with its next
// start. It needs Config.ControlServer.
func (l *Lab) MoveControl(ctx context.Context) error {
	target, err := l.startServer(ctx, "pg-new-control")
	if err != nil {
		return err
	}
	if err := l.controlServer.makeReadOnly(ctx); err != nil {
		return err
	}
	if err := l.controlServer.dumpInto(ctx, target); err != nil {
		return err
	}
	l.controlServer = target
	return nil
}

// MoveCell switches the cell's database to a new server by the manual's blue/green steps. It needs Config.ControlServer and
// wal_level = logical.
func (l *Lab) MoveCell(ctx context.Context) error {
	blue := l.Current()
	green, err := l.startServer(ctx, "pg-green")
	if err != nil {
		return err
	}
	if err := green.subscribe(ctx, blue); err != nil {
		return err
	}
	if err := blue.makeReadOnly(ctx); err != nil {
		return err
	}
	end, err := blue.Query(ctx, "SELECT pg_current_wal_lsn()::text")
	if err != nil {
		return err
	}
	if err := blue.awaitTrue(ctx, database, "SELECT confirmed_flush_lsn >= '"+end+"' FROM pg_replication_slots WHERE slot_name = 'queengate'"); err != nil {
		return err
	}
	setSequences, err := blue.Query(ctx, `SELECT string_agg(format('SELECT setval(''%I.%I'', %s);', schemaname, sequencename, last_value), '')
		FROM pg_sequences WHERE last_value IS NOT NULL`)
	if err != nil {
		return err
	}
	if err := errors.Join(green.psql(ctx, setSequences), green.psql(ctx, "DROP SUBSCRIPTION queengate"), blue.Stop(ctx, syscall.SIGINT)); err != nil {
		return err
	}
	l.successor = green
	for _, b := range l.Brokers {
		b.PG[0].target.Store(new(green.addr()))
	}
	return nil
}

// subscribe makes an empty database a logical replica, and waits until it has all tables.
func (p *Postgres) subscribe(ctx context.Context, source *Postgres) error {
	if err := errors.Join(source.dumpInto(ctx, p, "--schema-only"), source.psql(ctx, "CREATE PUBLICATION queengate FOR ALL TABLES")); err != nil {
		return err
	}
	const create = "CREATE SUBSCRIPTION queengate CONNECTION '%s' PUBLICATION queengate WITH (synchronous_commit = on)"
	if err := p.psql(ctx, fmt.Sprintf(create, dsn(source.Port))); err != nil {
		return err
	}
	return p.awaitTrue(ctx, database, "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")
}
