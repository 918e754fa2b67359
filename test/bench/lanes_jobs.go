package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const (
	laneQueues   = 16
	jobsPerQueue = 20_000
)

// jobLanes measures 16 job queues on a broker with the default pool. The workers pop and ack, or ask for the next job with each ack.
func (w *world) jobLanes() (cases []kase) {
	const slow = "INSERT OR DELETE ON queen.log_spans FOR EACH ROW"
	for _, c := range []struct{ name, writes, query string }{
		{"jobs-slow", slow, ""}, {"jobs-slow-next", slow, withNext}, {"jobs-local", "", ""}, {"jobs-local-next", "", withNext},
	} {
		run := func(ctx context.Context, t *target, prefix string, d time.Duration) (sample, error) {
			return t.workOnJobQueues(ctx, prefix, c.query+"batch=1", d)
		}
		cases = append(cases, kase{c.name, c.name + ", 256 workers on 16 queues", w.onLanes(laneLoad{c.name, c.writes, (*target).fillJobQueues, run}, 32, 0)})
	}
	return cases
}

func (t *target) fillJobQueues(prefix string) error {
	for i := range laneQueues {
		queue := fmt.Sprint(prefix, "-", i)
		if err := errors.Join(t.configure(queue, `{"unordered":true}`), t.fill(queue, 1, jobsPerQueue)); err != nil {
			return err
		}
	}
	return nil
}

func (t *target) workOnJobQueues(ctx context.Context, prefix, query string, d time.Duration) (s sample, err error) {
	var jobs atomic.Int64
	busy := make([]float64, 50)
	load := drainage{consumers: laneCallers / laneQueues, query: query, messages: jobsPerQueue / 2, settle: func(c *consumer) error {
		jobs.Add(int64(len(c.got.messages)))
		return c.ack()
	}}
	before, err := t.w.writingCommits(ctx)
	if err != nil {
		return s, err
	}
	window := t.w.open()
	err = side(laneQueues+1, func(i int) (err error) {
		if i == laneQueues {
			err = t.w.sampleBusyBackends(ctx, d, busy)
		} else {
			_, err = t.empty(ctx, fmt.Sprint(prefix, "-", i), load, d)
		}
		return err
	})
	all := window.close(jobs.Load())
	after, countErr := t.w.writingCommits(ctx)
	s.figures = []figure{
		{"jobs", "1/s", all.rate, 0, 0},
		{"busy backends, median", "", busy[len(busy)/2], 0, 0},
		{"busy backends, most", "", busy[len(busy)-1], 0, 0},
		{"commits per 100 jobs", "", 100 * float64(after-before) / float64(max(jobs.Load(), 1)), 0, 0},
		{"CPU of PostgreSQL per job", "µs", 1000 * ms(all.postgres), 0, 0},
	}
	return s, errors.Join(err, countErr)
}

// sampleBusyBackends fills counts, ascending, with the backends that claim or ack jobs during d and wait for no lock.
func (w *world) sampleBusyBackends(ctx context.Context, d time.Duration, counts []float64) error {
	began := time.Now()
	for i := range counts {
		time.Sleep(time.Until(began.Add(d * time.Duration(i+1) / time.Duration(len(counts)))))
		err := w.db.QueryRow(ctx, `SELECT count(*) FROM pg_stat_activity
			WHERE datname = $1 AND state = 'active' AND wait_event_type IS DISTINCT FROM 'Lock' AND query LIKE '%_spans(%'`, cellDatabase).Scan(&counts[i])
		if err != nil {
			return err
		}
	}
	slices.Sort(counts)
	return nil
}
