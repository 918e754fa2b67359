// Package worker runs each job of a queue in a command or an HTTP endpoint, for queenctl work. The SDK's consumer does all
// leasing and retrying. docs/reference/queenctl-work.md describes the behaviour.
package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// Handler is a command or an endpoint.
type Handler interface {
	// run handles a job and returns its result as a client.Handler does. It calls pause if the worker must take no more jobs.
	run(ctx context.Context, m *client.Message, pause func(cause error)) error
	// await returns when the handler can take jobs, or with the error that ends the worker. cause is nil at the start, and
	// afterwards the argument of pause.
	await(ctx context.Context, cause error) error
}

// Options are the settings of Run.
type Options struct {
	client.PopOptions
	Queue       string
	Concurrency int
	JobTimeout  time.Duration // 0: none
	StopTimeout time.Duration
	Log         *slog.Logger
}

// exitWait is the time after the stop timeout for ending commands and releasing jobs. With a command's default, the
// worker exits before Kubernetes kills it at 30 seconds.
const exitWait = 2*killAfter + 4*time.Second

// errGiveBack releases a job without using a retry and without a line in the log.
var errGiveBack = client.Snooze(0)

type worker struct {
	Options
	client  *client.Client
	handler Handler
	slots   chan struct{}   // one for each running job, across consumers
	jobs    context.Context // ends at the stop timeout
}

// Run handles jobs until ctx ends, and then returns nil. It stops in the same way, but returns the cause, if the handler
// cannot start or the server refuses a pop for good.
func Run(ctx context.Context, c *client.Client, h Handler, o Options) error {
	// A closed output must not kill the worker and its commands. With signal.Ignore, they would inherit that setting.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	jobs, interruptJobs := context.WithCancel(context.WithoutCancel(ctx))
	defer interruptJobs()
	w := &worker{Options: o, client: c, handler: h, slots: make(chan struct{}, o.Concurrency), jobs: jobs}

	go w.warnOfMissingQueue(running)

	// The SDK's consumer cannot pause, so a pause stops it, and another starts afterwards. A stopped consumer still finishes
	// its running jobs.
	var consumers sync.WaitGroup
	for cause := error(nil); running.Err() == nil; {
		if err := h.await(running, cause); err != nil {
			stop(err)
			break
		}
		o.Log.Info("taking jobs", "queue", o.Queue, "concurrency", o.Concurrency)
		polling, pause := context.WithCancelCause(running)
		consumers.Go(func() {
			if err := w.consume(polling, pause); err != nil {
				stop(err)
			}
		})
		<-polling.Done()
		cause = context.Cause(polling)
	}

	o.Log.Info("stopping", "running_jobs", len(w.slots))
	if !waitFor(&consumers, o.StopTimeout) {
		if n := len(w.slots); n > 0 {
			o.Log.Warn("stop timeout reached; interrupting and releasing jobs", "running_jobs", n)
		}
		if interruptJobs(); !waitFor(&consumers, exitWait) {
			o.Log.Warn("cannot release all jobs; they return when their leases expire")
		}
	}
	if cause := context.Cause(running); !errors.Is(cause, context.Cause(ctx)) {
		return cause
	}
	return nil
}

// warnOfMissingQueue only warns, because the first push creates a queue. Unlike the routes that describe a queue, a fetch needs no
// scope but consume.
func (w *worker) warnOfMissingQueue(ctx context.Context) {
	const pastTheEnd = 1 << 50 // so that it reads no message
	results, err := w.client.Fetch(ctx, client.FetchRange{Queue: w.Queue, Offset: pastTheEnd})
	if err == nil && results[0].Error == wire.UnknownTopicOrPartition {
		w.Log.Warn("the queue does not exist; waiting for a push to create it", "queue", w.Queue)
	}
}

func waitFor(group *sync.WaitGroup, limit time.Duration) bool {
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// consume runs one consumer. It uses neither of the SDK's timeouts, because half a second after those the SDK reports a job
// whose command may still be running.
func (w *worker) consume(polling context.Context, pause func(error)) error {
	o := client.ConsumeOptions{PopOptions: w.PopOptions, Workers: w.Concurrency, StopTimeout: math.MaxInt64}
	return w.client.Consume(polling, w.Queue, func(ctx context.Context, m *client.Message) error {
		if !w.takeSlot(ctx, polling, m) {
			return errGiveBack
		}
		defer func() { <-w.slots }()
		return w.handle(ctx, m, pause)
	}, o)
}

// takeSlot has to wait only while jobs from before a pause are running.
func (w *worker) takeSlot(ctx, polling context.Context, m *client.Message) bool {
	select {
	case w.slots <- struct{}{}:
		return true
	default:
	}
	select {
	case w.slots <- struct{}{}:
	case <-ctx.Done():
		return false
	case <-polling.Done():
		return false
	}
	// In an outage, ctx can outlast the lease, and no job may start without one.
	if _, err := w.client.Extend(polling, m.LeaseID, w.Lease); err != nil {
		<-w.slots
		return false
	}
	return true
}

// handle runs a job until it ends, times out or is interrupted by a lost lease or the stop timeout.
func (w *worker) handle(ctx context.Context, m *client.Message, pause func(error)) error {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	defer context.AfterFunc(w.jobs, interrupt)()
	limited := ctx
	if w.JobTimeout > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeoutCause(ctx, w.JobTimeout, fmt.Errorf("timed out after %s", w.JobTimeout))
		defer cancel()
	}
	err := w.handler.run(limited, m, pause)
	if err == nil || !errors.Is(limited.Err(), context.Canceled) {
		return err
	}
	if _, remote := w.handler.(*endpoint); remote && errors.Is(context.Cause(ctx), client.ErrLeaseLost) {
		return client.Snooze(w.Lease) // the application may still be running the aborted request
	}
	return errGiveBack
}
