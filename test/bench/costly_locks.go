package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"
)

// Sizes of the queues whose removal holds locks for long. They fit the plan pro.
const (
	clearedPartitions = 5000
	clearedGroups     = 20
	deletedTimers     = 450_000
	lockedClients     = 4
	// lockedClientsLead is how long the clients run before the removal starts.
	lockedClientsLead = 500 * time.Millisecond
)

// clearLargeQueue measures a quiet tenant while the costly one clears a queue whose workers keep acknowledging.
func (t *costlyTenant) clearLargeQueue(ctx context.Context, _ time.Duration) (sample, error) {
	queue := fresh("cleared")
	err := t.broker.fill(queue, clearedPartitions, clearedPartitions)
	for g := 0; g < clearedGroups && err == nil; g++ {
		err = errors.Join(
			t.call(fmt.Sprintf("/api/v1/pop/queue/%s?consumerGroup=g%d&subscriptionMode=all", queue, g), "", nil),
			t.call(fmt.Sprintf("/api/v1/consumer-groups/g%d/queues/%s/seek", g, queue), `{"timestamp":"2000-01-01T00:00:00Z"}`, nil),
		)
	}
	var p popped
	if err = errors.Join(err, t.call(fmt.Sprintf("/api/v1/pop/queue/%s?consumerGroup=g0&batch=%d&partitions=%[2]d", queue, lockedClients), "", &p)); err != nil {
		return sample{}, err
	}
	var acks []costlyLoad
	for _, m := range p.Messages {
		ack := fmt.Appendf(nil, `{"transactionId":%q,"partitionId":%q,"leaseId":%q,"consumerGroup":"g0","status":"completed"}`, m.TransactionID, m.PartitionID, m.LeaseID)
		acks = append(acks, costlyLoad{t.gateway.post("/api/v1/ack", ack), 1, time.Second / quietRate})
	}
	return t.besideRemoval(ctx, "/api/v1/queues/"+queue+"/clear", acks)
}

// deleteLargeQueue measures a quiet tenant while the costly one deletes a queue with many timers, and schedules into another.
func (t *costlyTenant) deleteLargeQueue(ctx context.Context, _ time.Duration) (sample, error) {
	queue := fresh("deleted")
	for n := 0; n < deletedTimers; n += timersPerCall {
		if err := t.call("/api/v1/timers", timersBody(queue, n, timersPerCall), nil); err != nil {
			return sample{}, err
		}
	}
	schedule := t.gateway.post("/api/v1/timers", []byte(timersBody("kept", 0, 1)))
	return t.besideRemoval(ctx, "/api/v1/resources/queues/"+queue, []costlyLoad{{schedule, lockedClients, time.Second / quietRate}})
}

// timersBody schedules n timers for an hour later, with keys that count from first.
func timersBody(queue string, first, n int) string {
	return "[" + list(n, func(i int) string {
		return fmt.Sprintf(`{"op":"schedule","queue":%q,"timerKey":"k%d","txn":"k%[2]d","delayMs":3600000,"payload":"MQ=="}`, queue, first+i)
	}) + "]"
}

// besideRemoval reports a quiet tenant's slowest call of each kind during a DELETE of path. The loads need the locks that it holds.
func (t *costlyTenant) besideRemoval(ctx context.Context, path string, loads []costlyLoad) (s sample, err error) {
	calls, hangUp, err := t.w.gateway.quietCalls()
	if err != nil {
		return s, err
	}
	defer hangUp()
	admin, err := t.broker.dial()
	if err != nil {
		return s, err
	}
	defer admin.Close()
	if err := t.w.awaitIdle(ctx); err != nil {
		return s, err
	}
	stop, err := t.start(loads, &responseLog{served: make(chan struct{})})
	if err != nil {
		return s, err
	}
	removing, removed := context.WithCancel(ctx)
	defer removed()
	s.figures = make([]figure, len(calls)+1)
	err = workers(len(calls)+1, func(i int) error {
		if i < len(calls) {
			slowest, err := calls[i].slowest(removing)
			s.figures[i] = figure{"slowest " + calls[i].name + " beside it", "ms", ms(slowest), 0, 0}
			return err
		}
		defer removed()
		begin := time.Now().Add(lockedClientsLead)
		err := errors.Join(sleepUntil(ctx, begin), admin.expect(200, path, bytes.Replace(t.broker.get(path), []byte("GET"), []byte("DELETE"), 1)))
		s.figures[i] = figure{"duration of the removal", "ms", ms(time.Since(begin)), 0, 0}
		return err
	})
	return s, errors.Join(err, stop())
}

// quietCall is a request of the quiet tenant on a connection of its own.
type quietCall struct {
	name    string
	prepare func() error // not timed; may be nil
	send    func() error
}

// quietCalls returns an ack, a timer and a KV write, each of which has run once.
func (t *target) quietCalls() (calls []quietCall, hangUp func(), err error) {
	queue := fresh("quiet")
	conns, hangUp, err := t.connect(3)
	if err != nil {
		return nil, nil, err
	}
	worker, push := &consumer{t: t, c: conns[0], request: t.get("/api/v1/pop/queue/" + queue + "?wait=true")}, t.pushRequest(queue, 1)
	timer := t.post("/api/v1/timers", []byte(timersBody(queue, 0, 1)))
	put := t.post("/api/v1/kv", []byte(`{"operations":[{"op":"put","ns":"quiet","key":"k","value":1,"ttlSeconds":60}]}`))
	calls = []quietCall{
		{"ack", func() error { return errors.Join(conns[0].expect(201, "push", push.next(time.Now())), worker.pop()) }, worker.ack},
		{"timer", nil, func() error { return conns[1].expect(200, "timer", timer) }},
		{"KV put", nil, func() error { return conns[2].expect(200, "KV put", put) }},
	}
	for _, c := range calls {
		if _, err := c.measure(); err != nil {
			hangUp()
			return nil, nil, err
		}
	}
	return calls, hangUp, nil
}

func (c quietCall) measure() (time.Duration, error) {
	if c.prepare != nil {
		if err := c.prepare(); err != nil {
			return 0, err
		}
	}
	begin := time.Now()
	err := c.send()
	return time.Since(begin), err
}

// slowest repeats the call until ctx ends, and returns its longest duration.
func (c quietCall) slowest(ctx context.Context) (slowest time.Duration, err error) {
	for err == nil && sleepUntil(ctx, time.Now().Add(time.Second/quietRate)) == nil {
		var took time.Duration
		took, err = c.measure()
		slowest = max(slowest, took)
	}
	return slowest, err
}
