package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/migrations"
)

// databaseTimeout is how long a start waits for the database to respond.
const databaseTimeout = 10 * time.Second

// openPool opens a pool and checks that the database answers, so that a wrong address fails the start and not the
// first request.
func openPool(ctx context.Context, key string, at pg.Config, size int32, app string) (*pgxpool.Pool, error) {
	pool, err := newPool(ctx, key, at, size, app)
	if err != nil {
		return nil, err
	}
	if err := ping(ctx, key, pool); err != nil {
		pool.Close()
		return nil, err
	}
	return pool, nil
}

// newPool returns a pool of the control database without waiting for the server.
func newPool(ctx context.Context, key string, at pg.Config, size int32, app string) (*pgxpool.Pool, error) {
	if at.DSN == "" {
		return nil, usageError{fmt.Errorf("%s is missing: want the address of a PostgreSQL", key)}
	}
	at.MaxConn, at.AppName, at.Admit = size, app, cell.SameControlDatabase(at.Admit)
	pool, err := pg.Open(ctx, at)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return pool, nil
}

func ping(ctx context.Context, key string, pool *pgxpool.Pool) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	if err := pool.Ping(ctx); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// openControlDatabase returns the gateway's pool without waiting for the server.
func (p *process) openControlDatabase(ctx context.Context) (*pgxpool.Pool, error) {
	at := p.config.ControlDatabase().Conn()
	at.Log, at.Admit = p.log, p.lineage.Admit
	pool, err := newPool(ctx, "postgres.control_dsn", at, p.config.ControlPool, "queengate-gateway")
	if err != nil {
		return nil, err
	}
	p.onClose(func() error { pool.Close(); return nil })
	return pool, nil
}

// queueDatabase is a broker's database. It refuses an outdated schema, a replaced primary and another installation's database.
type queueDatabase struct {
	*cell.Database
	identity  *cell.Identity
	log       *slog.Logger
	connected atomic.Bool // at least once
}

// openQueueDatabase returns the broker's database without waiting for the server.
func (p *process) openQueueDatabase(ctx context.Context) (*queueDatabase, error) {
	c := p.config
	at := c.QueueDatabase()
	if at.DSN == "" {
		return nil, usageError{errors.New("postgres.dsn is missing: want the address of a PostgreSQL")}
	}
	at.TimelineFile, at.Log, at.MaxConn, at.AppName = c.Broker.TimelinePath(), p.log, c.BrokerPool, "queengate-broker"
	identity := cell.SameQueueDatabase(p.log, c.Broker.SpoolDir)
	at.Admit = identity.Admit
	d, err := cell.OpenDatabase(ctx, at, c.Broker.Migrate)
	if err != nil {
		return nil, fmt.Errorf("postgres.dsn: %w", err)
	}
	p.onClose(func() error { d.Close(); return nil })
	return &queueDatabase{Database: d, identity: identity, log: p.log}, nil
}

// transient reports whether err is an outage, which may end without an operator's help.
func transient(err error) bool {
	return err != nil && pg.Away(err) && !errors.Is(err, migrations.ErrOutdated) && !errors.Is(err, migrations.ErrTooOld)
}

// databaseRetry is the pause between attempts to reach a database that was unavailable at the start.
const databaseRetry = 2 * time.Second

// Run waits for a database that was unavailable at the start, and migrates it if broker.migrate is set. If the schema then
// turns out to be outdated, the broker logs that and stays not ready until the database is migrated.
func (d *queueDatabase) Run(ctx context.Context) error {
	last := ""
	for range wait.NowAndEvery(ctx, databaseRetry) {
		err := d.Prepare(ctx)
		if err == nil {
			d.connected.Store(true)
			if last != "" {
				d.log.Info("connected to the database")
			}
			break
		}
		if text := err.Error(); text != last && ctx.Err() == nil {
			last = text
			d.log.Warn("the database cannot be used yet", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}

// health returns the check of b's database. A broker that can spool stays ready during an outage, but not before its first
// connection, so that a rollout with a wrong address stops.
func (d *queueDatabase) health(b *broker.Broker) obs.Health {
	return func(context.Context) (string, error) {
		switch problem, inService := b.DatabaseProblem(); {
		case !inService || !d.connected.Load():
			problem = cmp.Or(problem, "not connected yet")
			return problem, errors.New(problem)
		case problem != "":
			return obs.Degraded(problem), nil
		}
		return fmt.Sprintf("%d connections", d.Pool.Stat().TotalConns()), nil
	}
}

// warnOfNewCluster prints a warning if another tenant recently had the slug of a new cluster, or if users lose rights through it.
func warnOfNewCluster(ctx context.Context, in *invocation, control *pgxpool.Pool, slug string) {
	var warning string
	const query = `SELECT concat_ws('. Also, ', nullif(queengate.reissued_slug_warning($1), ''),
		(SELECT nullif(queengate.rights_warning(tenant_id, id, false, true), '') FROM queengate.clusters WHERE slug = $1))`
	if err := pg.Wrap(control).QueryRow(ctx, query, slug).Scan(&warning); err != nil {
		warning = fmt.Sprintf("cannot check whether another tenant had the slug %s, or users lose rights: %v", slug, err)
	}
	if warning != "" {
		fmt.Fprintln(in.stderr, "warning:", warning)
	}
}
