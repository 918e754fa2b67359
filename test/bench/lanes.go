package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	laneCallers = 256
	// laneWarmUp lets the broker learn how long its statements take, and whether lanes help.
	laneWarmUp = 4 * time.Second
)

// A laneLoad is one kind of shared statement.
type laneLoad struct {
	name   string
	writes string // the rest of a CREATE TRIGGER for the rows that it writes
	fill   func(t *target, queue string) error
	run    func(ctx context.Context, t *target, queue string, d time.Duration) (sample, error)
}

// lanes measures what statements that run side by side gain. A sleep per row stands in for a database with idle cores.
// Without it the rows show what lanes cost on this machine's cores, and behind a slow network.
func (w *world) lanes() group {
	const messages = 200_000
	few := func(t *target, queue string) error { return t.fill(queue, 2*laneCallers, 2*laneCallers) }
	backlog := func(t *target, queue string) error { return t.fill(queue, 2*laneCallers, messages) }
	push := func(ctx context.Context, t *target, queue string, d time.Duration) (sample, error) {
		return t.pushOn(ctx, queue, production{producers: laneCallers, batch: 1}, d)
	}
	drain := func(ctx context.Context, t *target, queue string, d time.Duration) (sample, error) {
		return t.empty(ctx, queue, drainage{consumers: laneCallers, query: "batch=1", messages: messages / 2}, d)
	}
	g := group{name: "lanes"}
	compare := func(l laneLoad, delay time.Duration, goal float64) {
		g.cases = append(g.cases,
			kase{l.name + "-1", l.name + ", 256 callers, one lane", w.onLanes(l, 15, delay)},
			kase{l.name + "-4", l.name + ", 256 callers, four lanes", w.onLanes(l, 32, delay)})
		g.ratios = append(g.ratios, ratio{l.name + ", four lanes / one", l.name + "-4", l.name + "-1", 0, goal})
	}
	compare(laneLoad{"slow-push", "INSERT ON queen.log_segments FOR EACH ROW", few, push}, 0, 3)
	compare(laneLoad{"slow-claim", "UPDATE ON queen.log_consumers FOR EACH ROW WHEN (NEW.worker_id IS NOT NULL)", backlog, drain}, 0, 3)
	compare(laneLoad{"slow-ack", "UPDATE ON queen.log_consumers FOR EACH ROW WHEN (NEW.committed > OLD.committed)", backlog, drain}, 0, 3)
	compare(laneLoad{"local-push", "", few, push}, 0, 0.97)
	compare(laneLoad{"local-drain", "", backlog, drain}, 0, 0.97)
	compare(laneLoad{"remote-push", "", few, push}, time.Millisecond, 0)
	compare(laneLoad{"remote-drain", "", backlog, drain}, time.Millisecond, 0)
	g.cases = append(g.cases, w.jobLanes()...)
	return g
}

const sleepPerRow = `CREATE FUNCTION public.sleep_per_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.002); RETURN NULL; END';
CREATE TRIGGER sleep_per_row AFTER %s EXECUTE FUNCTION public.sleep_per_row()`

// onLanes runs a load on a new broker with a pool of the given size, whose database responds after delay.
func (w *world) onLanes(l laneLoad, pool int, delay time.Duration) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (s sample, err error) {
		dsn, err := w.openCell(ctx)
		if err != nil {
			return s, err
		}
		db, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return s, err
		}
		defer func() {
			_, dropped := db.Exec(ctx, "DROP FUNCTION IF EXISTS public.sleep_per_row CASCADE")
			err = errors.Join(err, dropped, db.Close(ctx))
		}()
		if delay > 0 {
			network, address := pgconn.NetworkAddress(db.Config().Host, db.Config().Port)
			link, err := newSlowLink(network, address, delay)
			if err != nil {
				return s, err
			}
			defer link.Close()
			dsn += fmt.Sprint(" host=127.0.0.1 sslmode=disable port=", link.port())
		}
		return w.started(ctx, dsn, [][]string{{fmt.Sprint("QUEENGATE_POSTGRES_BROKER_POOL=", pool)}}, func(all []*lone) (sample, error) {
			t, err := newTarget(w, "http://"+all[0].addr, nil, "")
			if err != nil {
				return sample{}, err
			}
			queue := fresh("lanes")
			if err := l.fill(t, queue); err != nil {
				return sample{}, err
			}
			if l.writes != "" {
				if _, err := db.Exec(ctx, fmt.Sprintf(sleepPerRow, l.writes)); err != nil {
					return sample{}, err
				}
			}
			if _, err := l.run(ctx, t, queue, laneWarmUp); err != nil {
				return sample{}, err
			}
			return l.run(ctx, t, queue, d)
		})
	}
}
