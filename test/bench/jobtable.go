package main

import (
	"context"
	"sync/atomic"
	"time"
)

// A job table as applications write one: SKIP LOCKED with a visibility timeout.
const (
	createJobs = `DROP TABLE IF EXISTS jobs;
CREATE TABLE jobs (id bigserial PRIMARY KEY, queue text NOT NULL, visible_at timestamptz NOT NULL DEFAULT clock_timestamp(), payload bytea NOT NULL);
CREATE INDEX ON jobs (queue, visible_at)`
	fillJobs = `INSERT INTO jobs (queue, payload) SELECT 'in', p FROM generate_series(1, $2::int), unnest($1::bytea[]) p LIMIT $2::int`
	claimJob = `UPDATE jobs SET visible_at = now() + interval '1 minute'
WHERE id = (SELECT id FROM jobs WHERE queue = 'in' AND visible_at <= now() ORDER BY visible_at LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id, payload`
	finishJob = `WITH done AS (DELETE FROM jobs WHERE id = $1 RETURNING id) INSERT INTO jobs (queue, payload) SELECT 'out', $2 FROM done`
)

// jobTable measures workers that claim a job in one commit, then delete it and insert its successor in another.
func (w *world) jobTable(ctx context.Context, d time.Duration) (sample, error) {
	if _, err := w.anchor.Exec(ctx, createJobs); err != nil {
		return sample{}, err
	}
	if _, err := w.anchor.Exec(ctx, fillJobs, payloads(), singles); err != nil {
		return sample{}, err
	}
	if _, err := w.anchor.Exec(ctx, "ANALYZE jobs"); err != nil {
		return sample{}, err
	}
	var done atomic.Int64
	work := func(d time.Duration) error {
		return workers(stepWorkers, func(int) error {
			for began := time.Now(); time.Since(began) < d && done.Load() < singles-stepWorkers; done.Add(1) {
				var id int64
				var payload []byte
				if err := w.anchor.QueryRow(ctx, claimJob).Scan(&id, &payload); err != nil {
					return err
				}
				if _, err := w.anchor.Exec(ctx, finishJob, id, payload); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := work(stepWarmUp); err != nil {
		return sample{}, err
	}
	before, at := done.Load(), w.open()
	err := work(d)
	return at.close(done.Load() - before), err
}
