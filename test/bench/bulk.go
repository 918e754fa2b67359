package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/benchdata"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/migrations"
)

const (
	repricedClusters = 100_000
	drainedClusters  = 5_000
)

// bulk is the group about operations on many clusters. It sends a gateway's statements, under a gateway's timeouts, to a
// control database of its own, and revokes keys meanwhile.
func (w *world) bulk() group {
	return group{
		name: "bulk",
		cases: []kase{
			{"price-change", "a first price for 100,000 clusters, each with an owner to email", w.bulkCase(repricedClusters, changePrice)},
			{"drain", "planning, queueing, claiming and switching 5,000 moves, without their copies", w.bulkCase(drainedClusters, drainCell)},
		},
		once: []string{"price-change", "drain"},
	}
}

// bulkOperation works on the clusters of the plan free in the cell source.
type bulkOperation func(context.Context, *pgxpool.Pool) ([]figure, error)

func (w *world) bulkCase(clusters int, operation bulkOperation) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, _ time.Duration) (s sample, err error) {
		cfg := w.db.Config().ConnConfig.Copy()
		cfg.Database = strings.ReplaceAll(strings.ToLower(fresh("bulk")), "-", "_")
		if _, err := w.db.Exec(ctx, "CREATE DATABASE "+cfg.Database); err != nil {
			return s, err
		}
		defer func() {
			_, dropped := w.db.Exec(ctx, "DROP DATABASE "+cfg.Database+" WITH (FORCE)")
			err = errors.Join(err, dropped)
		}()
		if err := migrations.Apply(ctx, cfg, migrations.Gateway); err != nil {
			return s, err
		}
		db, err := pg.Open(ctx, pg.Config{DSN: fmt.Sprintf("host='%s' port=%d user=%s dbname=%s", cfg.Host, cfg.Port, cfg.User, cfg.Database), MaxConn: 2})
		if err != nil {
			return s, err
		}
		defer db.Close()
		if _, err := db.Exec(ctx, `SET LOCAL statement_timeout = 0;
			SELECT queengate.create_cell(slug, 'http://127.0.0.1:1'), queengate.set_cell_placement(slug, NULL, NULL, 1e9) FROM unnest('{source,target}'::text[]) slug;
			SELECT queengate.create_webhook(gen_random_uuid(), NULL, 'https://billing.invalid', NULL, true, '');`+
			benchdata.TenantsSQL(clusters, "free", "source")+"ANALYZE"); err != nil {
			return s, err
		}

		var revoking errgroup.Group
		var slowest time.Duration
		running, stop := context.WithCancel(ctx)
		revoking.Go(func() error {
			for range wait.NowAndEvery(running, 200*time.Millisecond) {
				began := time.Now()
				if _, err := db.Exec(ctx, `SELECT queengate.revoke_api_key(id, queengate.issue_api_key(id, 'k', sha256(uuid_send(gen_random_uuid())), NULL, '{read}'))
					FROM queengate.clusters WHERE slug = 's1'`); err != nil {
					return err
				}
				slowest = max(slowest, time.Since(began))
			}
			return nil
		})
		_, before := w.cpu()
		s.figures, err = operation(ctx, db)
		_, after := w.cpu()
		stop()
		err = errors.Join(err, revoking.Wait())
		s.figures = append(s.figures,
			figure{"CPU of PostgreSQL per cluster", "ms", ms(after-before) / float64(clusters), 0, 0},
			figure{"slowest revocation", "ms", ms(slowest), 1000, 1000})
		return s, err
	}
}

// changePrice does not pause between batches, like several gateways that take turns.
func changePrice(ctx context.Context, db *pgxpool.Pool) ([]figure, error) {
	began := time.Now()
	_, err := db.Exec(ctx, `SET LOCAL queengate.require_payment = true; SELECT queengate.set_plan_offer('free', '{"currency": "EUR", "monthly_fee": "9"}', false)`)
	request, batches := time.Since(began), 0
	for more := true; more && err == nil; batches++ {
		err = db.QueryRow(ctx, "SELECT queengate.apply_price_changes()").Scan(&more)
	}
	return []figure{{"request that sets the price", "ms", ms(request), 0, 0}, {"batches", "", float64(batches), 0, 0}},
		errors.Join(err, wantRows(ctx, db, repricedClusters, "plan_history WHERE price IS NOT NULL", "billing_accounts", "mail_queue", "webhook_deliveries"))
}

func drainCell(ctx context.Context, db *pgxpool.Pool) ([]figure, error) {
	rows, _ := db.Query(ctx, "SELECT id FROM queengate.clusters") // CollectRows reports the error
	clusters, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, err
	}
	const (
		plan    = "SELECT queengate.check_move($1, 'target', false)"
		claim   = "SELECT queengate.claim_move($1, '1 hour', NULL)"
		advance = `SELECT queengate.advance_move(id, holder, attempt, unnest('{copying,activating,cleaning}'::text[]), 'done', NULL, 0) FROM (
			SELECT *, $1::uuid FROM queengate.moves WHERE finished_at IS NULL AND state = 'copying' ORDER BY created_at LIMIT 1) oldest`
	)
	for _, phase := range [][]string{
		{plan},
		{plan, "SELECT queengate.queue_move($1, 'target', false, 1, 1, 0)"},
		{claim, claim, advance}, // a gateway claims until it gets nothing
	} {
		for _, id := range clusters {
			for _, sql := range phase {
				if _, err := db.Exec(ctx, sql, id); err != nil {
					return nil, err
				}
			}
		}
	}
	return nil, wantRows(ctx, db, drainedClusters, "clusters WHERE cell = 'target'", "moves WHERE state = 'done'")
}

// wantRows checks the number of rows in each table, which may have a condition.
func wantRows(ctx context.Context, db *pgxpool.Pool, want int, tables ...string) (err error) {
	for i := 0; i < len(tables) && err == nil; i++ {
		var n int
		if err = db.QueryRow(ctx, "SELECT count(*) FROM queengate."+tables[i]).Scan(&n); err == nil && n != want {
			err = fmt.Errorf("%d rows in %s, want %d", n, tables[i], want)
		}
	}
	return err
}
