package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/client"
)

func (s *session) consume(ctx context.Context) error {
	o := client.ConsumeOptions{
		PopOptions: s.popOptions(), Workers: s.Concurrency, HandlerTimeout: s.TimeoutMs.duration(), StopTimeout: s.StopTimeoutMs.duration(),
		IncludeStack: s.IncludeStack,
	}
	if s.BackoffMs > 0 {
		o.Backoff = func(int) time.Duration { return s.BackoffMs.duration() }
	}
	var deliveries atomic.Int32
	handler := func(ctx context.Context, m *client.Message) error { return s.handle(ctx, m, int(deliveries.Add(1))) }
	if s.Numbers {
		return client.QueueOf[float64](s.c, s.Queue).Consume(ctx, func(ctx context.Context, m *client.Message, _ float64) error { return handler(ctx, m) }, o)
	}
	return s.c.Consume(ctx, s.Queue, handler, o)
}

// handle reports a message to the suite and does what it replies.
func (s *session) handle(ctx context.Context, m *client.Message, delivery int) error {
	replies := make(chan command, 1)
	s.replies.Store(delivery, replies)
	s.emit(object{"event": "message", "delivery": delivery, "message": s.message(*m)})
	if s.Quick != "" && strings.HasPrefix(m.TransactionID, s.Quick) {
		return nil
	}
	var reply command
	select {
	case reply = <-replies:
	case <-ctx.Done():
		s.emit(object{"event": "cancelled", "delivery": delivery, "text": cancelText(ctx, m)})
		if !s.Stubborn {
			return errors.New("signal: killed") // like a subprocess, it does not wrap the error of ctx
		}
		reply = <-replies
	}
	switch reply.Action {
	case "throw":
		return errors.New(reply.Text)
	case "reject":
		return client.AsRejected(tracedError{errors.New(reply.Text), debug.Stack()})
	case "crash":
		panic(reply.Text)
	case "block":
		time.Sleep(reply.DelayMs.duration())
	case "later":
		return client.Snooze(reply.DelayMs.duration())
	case "hold":
		return client.SnoozePartition(reply.DelayMs.duration())
	case "pushEach":
		for _, r := range (&session{command: reply, clientState: s.clientState}).pushEach(ctx) {
			if r["error"] != nil {
				return fmt.Errorf("push: %v", r["error"])
			}
		}
	case "commit":
		r, err := s.transaction(reply.Steps).AckAndCommit(ctx, *m)
		s.emit(object{"event": "committed", "delivery": delivery, "alreadyDone": r.AlreadyDone, "error": describe(err), "text": cancelText(ctx, m)})
		return err
	}
	return nil
}

// tracedError prints its stack with %+v, as the errors of github.com/pkg/errors do.
type tracedError struct {
	error
	stack []byte
}

func (e tracedError) Format(f fmt.State, _ rune) {
	fmt.Fprint(f, e.Error())
	if f.Flag('+') {
		fmt.Fprintf(f, "\n%s", e.stack)
	}
}

func cancelText(ctx context.Context, m *client.Message) string {
	if client.JobCancelled(ctx, m) {
		return "job"
	}
	return ""
}

// drain handles a number of messages for a benchmark, and reports the memory after a fifth of them and after all.
func (s *session) drain(ctx context.Context) (object, error) {
	var handled atomic.Int64
	var early, late []byte
	err := client.QueueOf[string](s.c, s.Queue).Consume(ctx, func(context.Context, *client.Message, string) (err error) {
		switch int(handled.Add(1)) {
		case s.Count / 5:
			early, err = os.ReadFile("/proc/self/statm")
		case s.Count:
			late, err = os.ReadFile("/proc/self/statm")
			s.stop()
		}
		return err
	}, client.ConsumeOptions{PopOptions: s.popOptions()})
	return object{"early": string(early), "late": string(late)}, err
}

// load runs a batcher and a consumer for a benchmark.
func (s *session) load(ctx context.Context) object {
	var pushed, consumed, failed atomic.Int64
	var firstError atomic.Value
	fail := func(err error) {
		if err != nil && failed.Add(1) == 1 {
			firstError.Store(err.Error())
		}
	}
	running, stop := context.WithCancel(ctx)
	b := s.c.NewBatcher(client.BatcherOptions{Buffer: s.Buffer})
	pending := make(chan *client.Pending, max(s.Buffer, 1000))
	var wg sync.WaitGroup
	wg.Go(func() {
		o := client.ConsumeOptions{PopOptions: client.PopOptions{Group: s.Group, SubscriptionMode: client.FromAll, Batch: s.Batch}, Workers: s.Concurrency, OnError: fail}
		fail(client.QueueOf[string](s.c, s.Queue).Consume(running, func(context.Context, *client.Message, string) error {
			consumed.Add(1)
			return nil
		}, o))
	})
	wg.Go(func() {
		payload := strings.Repeat("x", s.PayloadBytes)
		for n := 0; running.Err() == nil; n++ {
			if p, err := b.Add(running, client.Item{Queue: s.Queue, Partition: fmt.Sprint("p", n%max(s.Partitions, 1)), Payload: payload}); err == nil {
				pending <- p
			} else if running.Err() == nil {
				fail(err)
			}
		}
		close(pending)
	})
	wg.Go(func() {
		for p := range pending {
			if _, err := p.Wait(ctx); err == nil {
				pushed.Add(1)
			} else {
				fail(err)
			}
		}
	})
	time.Sleep(s.DurationMs.duration())
	result := object{"pushed": pushed.Load(), "consumed": consumed.Load()}
	stop()
	wg.Wait()
	fail(b.Close(ctx))
	result["errors"], result["firstError"] = failed.Load(), firstError.Load()
	return result
}
