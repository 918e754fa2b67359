package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	dueSchedules     = 10_000
	schedulesPerConn = 500 // a connection has one deadline for all its requests
)

// disturbBySchedules measures a tenant's pushes alone, and while the schedules of another tenant are all due.
func (w *world) disturbBySchedules(ctx context.Context, d time.Duration) (s sample, err error) {
	d, slug := max(d, neighbourTime), fresh("cron")
	_, err = w.addScheduleTenant(ctx, slug, dueSchedules)
	defer func() { err = errors.Join(err, w.deleteSchedules(ctx, slug)) }()
	if err != nil {
		return s, err
	}
	victim, queue := w.gatewayTLS, fresh("victim")
	if err := victim.fill(queue, victimConns, victimConns); err != nil {
		return s, err
	}
	alone, err := victim.steady(ctx, queue, victimRate, d)
	if err != nil {
		return s, err
	}

	begin := time.Now()
	if err := w.makeSchedulesDue(ctx, slug); err != nil {
		return s, err
	}
	var beside []time.Duration
	for pushed := 0; pushed < dueSchedules; {
		if time.Since(begin) > 5*time.Minute {
			return s, fmt.Errorf("only %d ticks were pushed in five minutes", pushed)
		}
		more, err := victim.steady(ctx, queue, victimRate, time.Second)
		if err != nil {
			return s, err
		}
		beside = append(beside, more...)
		if pushed, err = w.pushedTicks(ctx, slug); err != nil {
			return s, err
		}
	}
	s.figures = append(isolationFigures(alone, beside), figure{"time until the last tick is stored", "s", time.Since(begin).Seconds(), 0, 0})
	return s, nil
}

// addScheduleTenant adds a tenant without rate limits that has count schedules.
func (w *world) addScheduleTenant(ctx context.Context, slug string, count int) (*neighbour, error) {
	const unlimited = `{"max_req_per_sec":null,"req_burst":null,"max_msgs_per_sec":null,"msgs_burst":null,"max_schedules":null}`
	n, err := w.addTenant(ctx, slug, neighbourRate, unlimited)
	for first := 0; first < count && err == nil; first += schedulesPerConn {
		err = n.gateway.putSchedules(first, min(first+schedulesPerConn, count))
	}
	return n, err
}

const ofCluster = " cluster_id = (SELECT id FROM queengate.clusters WHERE slug = $1)"

func (w *world) deleteSchedules(ctx context.Context, slug string) error {
	_, err := w.db.Exec(ctx, "DELETE FROM queengate.schedules WHERE"+ofCluster, slug)
	return err
}

func (w *world) makeSchedulesDue(ctx context.Context, slug string) error {
	_, err := w.db.Exec(ctx, "UPDATE queengate.schedules SET next_tick = date_trunc('minute', now()), due_at = now() WHERE"+ofCluster, slug)
	return err
}

func (w *world) pushedTicks(ctx context.Context, slug string) (count int, err error) {
	const query = "SELECT count(*) FROM queengate.schedules WHERE last_result->>'status' = 'pushed' AND" + ofCluster
	err = w.db.QueryRow(ctx, query, slug).Scan(&count)
	return count, err
}

// putSchedules creates the schedules with the numbers from first to before end. They are due once a year.
func (t *target) putSchedules(first, end int) error {
	c, err := t.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	for i := first; i < end && err == nil; i++ {
		body := fmt.Appendf(nil, `{"queue":"ticks","partition":"p%d","cron":"0 0 1 1 *","payload":%s}`, i%100, nextPayload())
		err = c.expect(200, "put a schedule", t.put(fmt.Sprint("/api/v1/schedules/s", i), body))
	}
	return err
}

// put is post with the method PUT.
func (t *target) put(path string, body []byte) []byte {
	return append([]byte("PUT"), t.post(path, body)[len("POST"):]...)
}
