package main

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

type item struct {
	Data                          json.RawMessage
	Partition, TransactionID, Bad string
	Headers                       *client.Headers
	CancelAfterMs, DelayMs        millis
	At                            time.Time
	DedupUntil                    wire.DedupUntil
	Replace                       bool
}

func (c *command) toItem(i item) client.Item {
	var payload any = i.Data
	var text string
	switch {
	case i.Bad != "":
		payload = object{"nan": math.NaN(), "surrogate": json.RawMessage(`"\ud83d"`), "missing": json.RawMessage{}}[i.Bad]
	case c.Raw && json.Unmarshal(i.Data, &text) == nil:
		payload = json.RawMessage(text)
	}
	return client.Item{
		Queue: c.Queue, Partition: i.Partition, TransactionID: i.TransactionID, Headers: i.Headers, Payload: payload,
		Delay: i.DelayMs.duration(), At: i.At, DedupUntil: i.DedupUntil, Replace: i.Replace,
	}
}

// queueChanges has the protocol's names for the retention periods.
type queueChanges struct {
	client.QueueOptions
	RetentionSeconds, CompletedRetentionSeconds *int
}

func (q queueChanges) options() client.QueueOptions {
	if q.RetentionSeconds != nil {
		q.Retention = new(time.Duration(*q.RetentionSeconds) * time.Second)
	}
	if q.CompletedRetentionSeconds != nil {
		q.CompletedRetention = new(time.Duration(*q.CompletedRetentionSeconds) * time.Second)
	}
	return q.QueueOptions
}

func (c *command) timer() client.Timer {
	t := client.Timer{Key: c.Key, Delay: c.DelayMs.duration(), Item: c.toItem(c.Item)}
	t.At, t.Item.At = t.Item.At, time.Time{}
	return t
}

func pushResult(r client.PushResult) object {
	out := object{"transactionId": r.TransactionID, "status": r.Status}
	if r.MessageID != "" {
		out["messageId"] = r.MessageID
	}
	if r.Offset >= 0 {
		out["offset"] = r.Offset
	}
	return out
}

func (c *command) message(m client.Message) object {
	out := object{"transactionId": m.TransactionID, "partition": m.Partition, "data": m.Data, "headers": m.Headers, "deliveryAttempt": m.DeliveryAttempt}
	out["failures"], out["lastAttempt"] = m.Failures, m.LastAttempt
	if c.Raw {
		out["data"] = string(m.Data)
	}
	return out
}

func (c *command) popOptions() client.PopOptions {
	return client.PopOptions{Partition: c.Partition, Group: c.Group, SubscriptionMode: c.From, Batch: c.Batch, Wait: c.WaitMs.duration(), Lease: c.LeaseMs.duration()}
}

func (s *session) run(ctx context.Context) (any, error) {
	c := s.c
	switch s.Op {
	case "push":
		results, err := c.PushAll(ctx, each(s.Items, s.toItem)...)
		if err != nil {
			return nil, pushFailure{err, results}
		}
		return each(results, pushResult), nil
	case "pushEach":
		return s.pushEach(ctx), nil
	case "batch":
		return s.batch(ctx), nil
	case "pop":
		o := s.popOptions()
		if s.Queue == "" {
			o.Namespace = s.NS
		}
		messages, err := c.Pop(ctx, s.Queue, o)
		s.popped.Store(new(messages[min(s.Use, len(messages)):]))
		if err == nil && s.Ack {
			err = c.Ack(ctx, messages...)
		}
		return each(messages, s.message), err
	case "ack", "fail", "extend", "commit":
		return nil, s.usePopped(ctx)
	case "acquire", "renew", "release":
		return true, s.usePermit(ctx)
	case "consume":
		return nil, s.consume(ctx)
	case "spans":
		return each(recorder.Ended(), describeSpan), nil
	case "drain":
		return s.drain(ctx)
	case "load":
		return s.load(ctx), nil
	case "transaction":
		r, err := s.transaction(s.Steps).AckAndCommit(ctx)
		return object{"alreadyDone": r.AlreadyDone, "skipped": r.Skipped}, err
	case "configure":
		o, err := c.Configure(ctx, s.Queue, s.Options.options())
		return object{"retryLimit": o.RetryLimit, "maxDeliveries": o.MaxDeliveries, "rateLimit": o.RateLimit}, err
	case "schedule":
		_, err := c.Schedule(ctx, s.timer())
		return nil, err
	case "timer":
		t, err := c.Timer(ctx, s.Queue, s.Key)
		if t == nil {
			return nil, err
		}
		return object{"data": json.RawMessage(t.Payload)}, nil
	case "timers":
		return pages(func(after string) ([]wire.Timer, string, error) { return c.Timers(ctx, s.Queue, s.Prefix, after, 0) },
			func(t wire.Timer) any { return t.Key })
	case "cancelTimer":
		return c.CancelTimer(ctx, s.Queue, s.Key)
	case "putSchedule", "getSchedule", "pauseSchedule", "resumeSchedule", "runSchedule", "deleteSchedule", "listSchedules":
		return s.runSchedules(ctx)
	case "pause", "resume", "jobs", "jobCounts", "waitingFor", "retryJob", "retryAllJobs", "cancelJob", "cancelFirstJob":
		return s.runJobs(ctx)
	case "lock":
		return s.lock(ctx)
	case "deadLetters":
		return pages(func(cursor string) ([]client.DeadLetter, string, error) {
			return c.DeadLetters(ctx, client.DeadLetterFilter{Queue: s.Queue}, 0, cursor)
		}, func(l client.DeadLetter) any {
			return object{"id": l.ID, "transactionId": l.TransactionID, "data": l.Data, "error": l.Reason}
		})
	case "replay":
		_, err := c.ReplayDeadLetter(ctx, s.DeadLetter, nil)
		return nil, err
	case "purge":
		return c.PurgeDeadLetters(ctx, s.Queue, "", "")
	}
	return s.keyValue(ctx)
}

func (s *session) keyValue(ctx context.Context) (any, error) {
	kv := s.c.KV(s.NS)
	switch s.Op {
	case "kvPut":
		r, err := kv.Do(ctx, client.KVOp{Op: wire.KVPut, Key: s.Key, Value: s.Value, TTL: s.TTLMs.duration(), Expect: s.Expect})
		return object{"applied": r.Applied, "version": r.Version, "value": r.Value}, err
	case "kvGet":
		r, err := kv.Get(ctx, s.Key)
		if !r.Found {
			return nil, err
		}
		return object{"value": r.Value, "version": r.Version}, nil
	case "kvIncr":
		r, err := kv.Incr(ctx, s.Key, s.Delta, s.TTLMs.duration())
		return r.Value, err
	case "kvDelete":
		r, err := kv.Delete(ctx, s.Key)
		return r.Applied, err
	case "kvList":
		keys := []string{}
		for entry, err := range kv.List(ctx, s.Prefix) {
			if err != nil {
				return nil, err
			}
			keys = append(keys, entry.Key)
		}
		return keys, nil
	}
	return s.runOptional(ctx)
}

func pages[T any](page func(cursor string) ([]T, string, error), show func(T) any) ([]any, error) {
	all := []any{}
	for cursor := ""; ; {
		rows, next, err := page(cursor)
		if all, cursor = append(all, each(rows, show)...), next; err != nil || next == "" {
			return all, err
		}
	}
}

func (s *session) pushEach(ctx context.Context) []object {
	results, slots := make([]object, len(s.Items)), make(chan struct{}, s.Concurrency)
	var calls sync.WaitGroup
	for i, it := range s.Items {
		slots <- struct{}{}
		calls.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			if it.CancelAfterMs > 0 {
				time.AfterFunc(it.CancelAfterMs.duration(), cancel)
			}
			if r, err := s.c.Push(ctx, s.toItem(it)); err != nil {
				results[i] = object{"error": describe(pushFailure{err, r})}
			} else {
				results[i] = pushResult(r[0])
			}
		})
	}
	calls.Wait()
	return results
}

func (s *session) batch(ctx context.Context) object {
	b := s.c.NewBatcher(client.BatcherOptions{Linger: time.Minute})
	results := make([]object, len(s.Items))
	pending := map[int]*client.Pending{}
	for i, it := range s.Items {
		if p, err := b.Add(ctx, s.toItem(it)); err != nil {
			results[i] = object{"error": describe(err)}
		} else {
			pending[i] = p
		}
	}
	closeErr := b.Close(ctx)
	for i, p := range pending {
		r, err := p.Wait(ctx)
		if results[i] = pushResult(r); err != nil {
			results[i] = object{"error": describe(pushFailure{err, []client.PushResult{r}})}
		}
	}
	return object{"results": results, "closeError": describe(closeErr)}
}

func (s *session) transaction(steps []command) *client.Transaction {
	tx := s.c.Transaction()
	for i := range steps {
		switch step := &steps[i]; step.Op {
		case "push":
			tx.Push(step.toItem(step.Item))
		case "once":
			tx.Once(step.NS, step.Key, step.TTLMs.duration())
		case "schedule":
			tx.Schedule(step.timer())
		case "kvPut":
			tx.KV(client.KVOp{Op: wire.KVPut, Namespace: step.NS, Key: step.Key, Value: step.Value, TTL: step.TTLMs.duration()})
		}
	}
	return tx
}

func (s *session) lock(ctx context.Context) (object, error) {
	var failure error
	acquire := func() (client.Permit, bool) {
		p, err := s.c.AcquireLock(ctx, s.Name, client.LockOptions{TTL: s.TTLMs.duration()})
		if !errors.Is(err, client.ErrLockHeld) {
			failure = errors.Join(failure, err)
		}
		return p, err == nil
	}
	permit, first := acquire()
	_, second := acquire()
	permit, err := s.c.RenewLock(ctx, permit, s.TTLMs.duration())
	if err == nil {
		err = s.c.ReleaseLock(ctx, permit)
	}
	_, again := acquire()
	return object{"first": first, "second": second, "again": again}, errors.Join(failure, err)
}
