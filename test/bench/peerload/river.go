package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// riverQueue is one queue of River, a job library for PostgreSQL. Its consumers are the workers of one client, which
// fetches jobs and records their completion in batches.
type riverQueue struct {
	pool    *pgxpool.Pool
	workers int
	start   sync.Once
	client  *river.Client[pgx.Tx]
}

type riverJob struct {
	Body json.RawMessage `json:"body"`
}

func (riverJob) Kind() string { return "job" }

func openRiver(dsn string, workers int) (system, error) {
	pool, err := pgxpool.New(context.Background(), dsn)
	if err != nil {
		return nil, err
	}
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err == nil {
		_, err = migrator.Migrate(context.Background(), rivermigrate.DirectionUp, nil)
	}
	return &riverQueue{pool: pool, workers: workers}, err
}

func (r *riverQueue) producer() (func(int, [][]byte) error, error) {
	client, err := river.NewClient(riverpgxv5.New(r.pool), &river.Config{})
	return func(_ int, bodies [][]byte) error {
		jobs := make([]river.InsertManyParams, len(bodies))
		for i, body := range bodies {
			jobs[i].Args = riverJob{body}
		}
		_, err := client.InsertManyFast(context.Background(), jobs)
		return err
	}, err
}

// consume starts all workers at its first call. The default pause of 100 ms between fetches would cap the rate, so it is at
// River's minimum.
func (r *riverQueue) consume(_ int, acked func([]byte, time.Time)) (err error) {
	r.start.Do(func() {
		workers := river.NewWorkers()
		river.AddWorker(workers, river.WorkFunc(func(_ context.Context, _ *river.Job[riverJob]) error {
			acked(nil, time.Now())
			return nil
		}))
		r.client, err = river.NewClient(riverpgxv5.New(r.pool), &river.Config{
			Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: r.workers}}, Workers: workers,
			FetchCooldown: river.FetchCooldownMin, FetchPollInterval: river.FetchPollIntervalMin,
		})
		if err == nil {
			err = r.client.Start(context.Background())
		}
	})
	return err
}

func (r *riverQueue) deleteQueues() error {
	stopErr := r.client.Stop(context.Background())
	_, err := r.pool.Exec(context.Background(), "TRUNCATE river_job")
	return errors.Join(stopErr, err)
}
