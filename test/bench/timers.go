package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	timersDue       = 100_000
	timersPending   = 1_000_000
	timersPerCall   = 250
	timerSchedulers = 4
)

// timers measures a burst of due timers against single pushes, and what many pending timers cost.
func (w *world) timers() group {
	return group{
		name: "timers", alone: true,
		cases: []kase{
			{"timers-push-b1", "push of 1, 64 producers", w.onTimerRig(1, func(r timerRig, ctx context.Context, d time.Duration) (sample, error) {
				return w.spreadPush(ctx, []*lone{r.broker}, production{producers: producers, batch: 1}, d)
			})},
			{"timers-burst", "100,000 timers due together, 64 partitions", w.onTimerRig(1, timerRig.burst)},
			{"timers-brokers1", "5,000 timers due together, one broker", w.timersOnBrokers(1)},
			{"timers-brokers6", "the same on six brokers", w.timersOnBrokers(6)},
			{"timers-pending", "a broker with 1,000 and with 1,000,000 pending timers", w.onTimerRig(1, timerRig.pending)},
		},
		ratios: []ratio{{"timers fired / single pushes", "timers-burst", "timers-push-b1", 1, 1}},
	}
}

// timerRig is one of some fresh brokers, and a session on its database.
type timerRig struct {
	w      *world
	broker *lone
	db     *pgx.Conn
}

func (w *world) onTimerRig(n int, run func(timerRig, context.Context, time.Duration) (sample, error)) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		return w.together(ctx, n, false, func(brokers []*lone) (sample, error) {
			db, err := pgx.Connect(ctx, w.cellDSN)
			if err != nil {
				return sample{}, err
			}
			defer db.Close(ctx)
			s, err := run(timerRig{w, brokers[0], db}, ctx, d)
			if err == nil {
				_, err = db.Exec(ctx, "TRUNCATE queen.timers, queen.timer_counts")
			}
			return s, err
		})
	}
}

func (r timerRig) schedule(queue string, count int, delay time.Duration) error {
	ops := make([]map[string]any, count)
	for i := range ops {
		n := messageSerial.Add(1)
		key := fmt.Sprint("order-", n)
		ops[i] = map[string]any{
			"op": "schedule", "queue": queue, "partition": fmt.Sprint("p", i%producers), "timerKey": key, "txn": key,
			"delayMs": ms(delay), "payload": payloadOf(n),
		}
	}
	body, err := json.Marshal(ops)
	if err != nil {
		return err
	}
	return r.broker.call("POST", "/api/v1/timers", string(body), 200)
}

// fill schedules timers for tomorrow.
func (r timerRig) fill(count int) error {
	queue := fresh("timers")
	return side(timerSchedulers, func(int) (err error) {
		for n := 0; err == nil && n < count/timerSchedulers; n += timersPerCall {
			err = r.schedule(queue, timersPerCall, 24*time.Hour)
		}
		return err
	})
}

func (r timerRig) burst(ctx context.Context, _ time.Duration) (sample, error) {
	if err := r.fill(timersDue); err != nil {
		return sample{}, err
	}
	if _, err := r.db.Exec(ctx, "UPDATE queen.timers SET deliver_at = now()"); err != nil {
		return sample{}, err
	}
	window := r.w.open()
	err := r.schedule("wake", 1, 0) // the broker has not heard of the update
	if err == nil {
		err = r.awaitFired(ctx)
	}
	return window.close(timersDue), err
}

func (r timerRig) awaitFired(ctx context.Context) (err error) {
	for left := 1; err == nil && left > 0; {
		time.Sleep(10 * time.Millisecond)
		err = r.db.QueryRow(ctx, "SELECT sum(timers) FROM queen.timer_counts").Scan(&left)
	}
	return err
}

// countTimerReads wraps queen.due_timers, so that a sequence counts its rows.
const countTimerReads = `CREATE SEQUENCE public.timer_reads;
ALTER FUNCTION queen.due_timers RENAME TO uncounted_timers;
DO $$ BEGIN EXECUTE format('CREATE FUNCTION queen.due_timers(integer[], bigint[], integer, bigint) RETURNS %s LANGUAGE sql AS %L',
	pg_get_function_result('queen.uncounted_timers'::regproc),
	'SELECT * FROM queen.uncounted_timers($1, $2, $3, $4) WHERE nextval(''public.timer_reads'') > 0'); END $$`

const stopCountingTimerReads = `DROP FUNCTION queen.due_timers; DROP SEQUENCE public.timer_reads; ALTER FUNCTION queen.uncounted_timers RENAME TO due_timers`

// timersOnBrokers measures the work that brokers repeat when they all wake for the same timers.
func (w *world) timersOnBrokers(brokers int) func(context.Context, time.Duration) (sample, error) {
	const count, notice = 5000, 4 * time.Second // every broker polls within that time
	return w.onTimerRig(brokers, func(r timerRig, ctx context.Context, _ time.Duration) (s sample, err error) {
		if err := r.fill(count); err != nil {
			return s, err
		}
		if _, err := r.db.Exec(ctx, countTimerReads); err != nil {
			return s, err
		}
		defer func() {
			_, stopped := r.db.Exec(ctx, stopCountingTimerReads)
			err = errors.Join(err, stopped)
		}()
		due := time.Now().Add(notice)
		if _, err := r.db.Exec(ctx, "UPDATE queen.timers SET deliver_at = $1", due); err != nil {
			return s, err
		}
		time.Sleep(time.Until(due) - 100*time.Millisecond)
		window := w.open()
		if err := r.awaitFired(ctx); err != nil {
			return s, err
		}
		fired, reads := window.close(count), 0.0
		err = r.db.QueryRow(ctx, "SELECT last_value FROM public.timer_reads").Scan(&reads)
		s.figures = []figure{
			{"reads per timer", "", reads / count, 1.2, 1.2},
			{"CPU of PostgreSQL per timer", "µs", 1000 * ms(fired.postgres), 0, 0},
			{"CPU of queengate per timer", "µs", 1000 * ms(fired.ours), 0, 0},
		}
		return s, err
	})
}

func (r timerRig) pending(ctx context.Context, d time.Duration) (s sample, err error) {
	for _, count := range []int{1000, timersPending} {
		if err := r.fill(count); err != nil {
			return s, err
		}
		for _, upkeep := range []string{"VACUUM ANALYZE", "CHECKPOINT"} { // or the fill's would count as idle CPU
			if _, err := r.db.Exec(ctx, upkeep); err != nil {
				return s, err
			}
		}
		const idleSeconds = 10
		window := r.w.open()
		time.Sleep(idleSeconds * time.Second)
		idle := window.close(idleSeconds)
		mem, err := r.broker.memory()
		if err != nil {
			return s, err
		}
		with := fmt.Sprintf(", %d pending", count)
		s.figures = append(s.figures,
			figure{"idle CPU of queengate" + with, "ms/s", ms(idle.ours), 0, 0},
			figure{"idle CPU of PostgreSQL" + with, "ms/s", ms(idle.postgres), 0, 0},
			figure{"live heap of the broker" + with, "MiB", mem.heap / (1 << 20), 0, 0})
	}
	late, err := r.lateness(d) // last, because its traffic keeps the change feed busy for a minute
	s.figures = append(s.figures, figure{"p99 from due to popped, with all pending", "ms", ms(late), 100, 100})
	return s, err
}

// lateness returns the p99 of the time from when a client wanted a timer to fire until its long poll had the message.
func (r timerRig) lateness(d time.Duration) (time.Duration, error) {
	late, queue, end := make([][]time.Duration, 32), fresh("late"), time.Now().Add(d)
	err := side(len(late), func(i int) (err error) {
		queue := fmt.Sprint(queue, "-", i)
		for first := true; err == nil && time.Now().Before(end); first = false {
			due := time.Now().Add(rand.N(200 * time.Millisecond))
			if err = r.schedule(queue, 1, time.Until(due)); err == nil {
				err = r.broker.call("GET", "/api/v1/pop/queue/"+queue+"?wait=true&autoAck=true", "", 200)
			}
			if !first { // the first creates the queue
				late[i] = append(late[i], time.Since(due))
			}
		}
		return err
	})
	_, p99 := percentiles(slices.Concat(late...))
	return p99, err
}
