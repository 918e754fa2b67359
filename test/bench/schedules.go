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
	n, err := w.addTenant(ctx, slug, neighbourRate, `{"max_req_per_sec":null,"req_burst":null,"max_msgs_per_sec":null,"msgs_burst":null,"max_schedules":null}`)
	if err != nil {
		return s, err
	}
	const ofTenant = " cluster_id = (SELECT id FROM queengate.clusters WHERE slug = $1)"
	defer func() {
		_, deleteErr := w.db.Exec(ctx, "DELETE FROM queengate.schedules WHERE"+ofTenant, slug)
		err = errors.Join(err, deleteErr)
	}()
	for first := 0; first < dueSchedules; first += schedulesPerConn {
		if err := n.gateway.putSchedules(first); err != nil {
			return s, err
		}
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
	if _, err := w.db.Exec(ctx, "UPDATE queengate.schedules SET next_tick = date_trunc('minute', now()), due_at = now() WHERE"+ofTenant, slug); err != nil {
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
		if err := w.db.QueryRow(ctx, "SELECT count(*) FROM queengate.schedules WHERE last_result->>'status' = 'pushed' AND"+ofTenant, slug).Scan(&pushed); err != nil {
			return s, err
		}
	}
	s.figures = append(isolationFigures(alone, beside), figure{"time until the last tick is stored", "s", time.Since(begin).Seconds(), 0, 0})
	return s, nil
}

// putSchedules creates the schedules from a number on. They are due once a year.
func (t *target) putSchedules(first int) error {
	c, err := t.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	for i := first; i < first+schedulesPerConn && err == nil; i++ {
		body := fmt.Appendf(nil, `{"queue":"ticks","partition":"p%d","cron":"0 0 1 1 *","payload":%s}`, i%100, nextPayload())
		err = c.expect(200, "put a schedule", t.put(fmt.Sprint("/api/v1/schedules/s", i), body))
	}
	return err
}

// put is post with the method PUT.
func (t *target) put(path string, body []byte) []byte {
	return append([]byte("PUT"), t.post(path, body)[len("POST"):]...)
}
