package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"
)

// jobWorkers is how many workers run single jobs that do nothing.
const jobWorkers = 64

// jobs measures an unordered queue beside ordered partitions, a job table, River and RabbitMQ.
func (w *world) jobs() group {
	servers := &peerServers{dir: filepath.Join(filepath.Dir(w.data), "job-peers"), addrs: map[string]string{}}
	peer := peerLoad{Producers: 4, Batch: 100, Consumers: jobWorkers, Queues: 1, Prefetch: 1, Messages: 20_000, Drain: true}
	river := func(ctx context.Context, d time.Duration) (sample, error) {
		servers.postgres = w.anchorDSN
		return servers.run("river", peer)(ctx, d)
	}
	ordered := onFresh("jobs", func(q string) func(context.Context, time.Duration) (sample, error) {
		return w.broker.drain(q, drainage{consumers: jobWorkers, query: "batch=1", lanes: jobWorkers, messages: singles})
	})
	return group{
		name: "jobs", finish: servers.stop,
		cases: []kase{
			{"unordered", "pop 1 and ack, 64 workers on one unordered partition", w.unorderedJobs(1, nil)},
			{"ordered", "the same on 64 ordered partitions", ordered},
			{"jobs-table", "the same on a job table", w.jobTableOnce},
			{"jobs-river", "the same on River", river},
			{"jobs-rabbitmq", "the same on RabbitMQ with a prefetch of 1", servers.run("rabbitmq", peer)},
			{"unordered-retries", "unordered, with 10,000 retries waiting in two partitions", w.unorderedJobs(2, w.besideRetries)},
			{"unordered-snapshot", "unordered, after 30,000 jobs under a held snapshot", w.unorderedJobs(1, w.underSnapshot)},
		},
		ratios: []ratio{
			{"unordered / job table", "unordered", "jobs-table", 0, 1},
			{"unordered / 64 ordered partitions", "unordered", "ordered", 0, 0.8},
			{"unordered / River", "unordered", "jobs-river", 0, 0},
			{"unordered / RabbitMQ", "unordered", "jobs-rabbitmq", 0, 0},
			{"with retries waiting / without", "unordered-retries", "unordered", 0, 0.5},
			{"under a snapshot / without", "unordered-snapshot", "unordered", 0, 0.5},
		},
	}
}

// jobsSetting prepares a filled unordered queue and calls measure while its condition holds.
type jobsSetting func(ctx context.Context, queue string, measure func() error) error

func singleJobs(messages int) drainage {
	return drainage{consumers: jobWorkers, query: "batch=1", messages: messages}
}

// unorderedJobs measures how fast workers finish the jobs of a queue. setting may be nil.
func (w *world) unorderedJobs(partitions int, setting jobsSetting) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (s sample, err error) {
		queue := fresh("jobs")
		if err := w.broker.configure(queue, `{"unordered":true}`); err != nil {
			return s, err
		}
		if err := w.broker.fill(queue, partitions, 2*singles); err != nil {
			return s, err
		}
		measure := func() (err error) {
			s, err = w.broker.empty(ctx, queue, singleJobs(singles), d)
			return err
		}
		if setting == nil {
			err = measure()
		} else {
			err = setting(ctx, queue, measure)
		}
		return s, err
	}
}

// besideRetries first fails 10,000 jobs. In one partition, so many would stop new deliveries.
func (w *world) besideRetries(ctx context.Context, queue string, measure func() error) error {
	if err := w.broker.failJobs(ctx, queue, 10_000); err != nil {
		return err
	}
	return measure()
}

// failJobs leaves n jobs of an unordered queue waiting for a retry in an hour.
func (t *target) failJobs(ctx context.Context, queue string, n int) error {
	failing := singleJobs(n)
	failing.settle = func(c *consumer) error {
		if len(c.got.messages) == 0 {
			return nil
		}
		m := c.got.messages[0]
		return c.post(200, "/api/v1/ack", fmt.Appendf(nil,
			`{"transactionId":%q,"partitionId":%q,"leaseId":%q,"status":"failed","delayMs":3600000}`, m.txn, m.partition, c.got.lease))
	}
	_, err := t.empty(ctx, queue, failing, 5*time.Minute)
	return err
}

// underSnapshot holds a snapshot, as pg_dump does, and runs jobs under it before the measurement.
func (w *world) underSnapshot(ctx context.Context, queue string, measure func() error) error {
	return pgx.BeginTxFunc(ctx, w.db, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT set_config('idle_in_transaction_session_timeout', '0', true)"); err != nil {
			return err
		}
		if _, err := w.broker.empty(ctx, queue, singleJobs(30_000), time.Minute); err != nil {
			return err
		}
		return measure()
	})
}
