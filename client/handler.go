package client

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// Handler handles one message. Returning nil completes it. An error or a panic fails it: it is retried after a backoff,
// and becomes a dead letter when the queue's retries are used up. [AsRejected], [AsReleased] and [Snooze] choose another
// outcome. The later messages of its partition wait for it, unless the queue is unordered.
//
// ctx ends when the lease is lost (cause [ErrLeaseLost]; see also [JobCancelled]), after
// [ConsumeOptions].HandlerTimeout (cause [ErrHandlerTimeout]), or when a stopping consumer waits no longer. In the last
// case, any error or panic releases the message without using a retry.
type Handler func(ctx context.Context, m *Message) error

// BatchHandler handles the messages of one pop, which are in order within each partition. See [Handler].
//
// Returning nil completes all of them, and [AsReleased] or [Snooze] postpones all. [FailedAt] names a message that failed.
// After any other error, the handler is called again with one message at a time, so that only a message that fails alone
// uses a retry or becomes a dead letter.
type BatchHandler func(ctx context.Context, messages []Message) error

// ErrHandlerTimeout says that a handler ran longer than [ConsumeOptions].HandlerTimeout.
var ErrHandlerTimeout = errors.New("the handler timed out")

// HandlerError is an error or panic of a handler, as given to [ConsumeOptions].OnError.
type HandlerError struct {
	Messages []Message // what the handler was given
	Panic    any       // nil for an error
	Stack    []byte    // of the panic
	cause    error
}

// Error quotes the error or the panic.
func (e *HandlerError) Error() string {
	if e.Panic != nil {
		return fmt.Sprintf("panic: %v", e.Panic)
	}
	return e.cause.Error()
}

// Unwrap returns the error of the handler, nil for a panic.
func (e *HandlerError) Unwrap() error { return e.cause }

// recoveryFrames matches the start of a stack from debug.Stack, up to the code that panicked.
var recoveryFrames = regexp.MustCompile(`^(?s:.*?)\npanic\(.*\n.*\n`)

// location returns the stack of the panic or the error, innermost call first, or "" if there is none.
func (e *HandlerError) location() string {
	if recorded, ok := errors.AsType[interface {
		error
		fmt.Formatter
	}](e.cause); ok {
		return strings.TrimSpace(strings.TrimPrefix(fmt.Sprintf("%+v", recorded), fmt.Sprintf("%v", recorded)))
	}
	return recoveryFrames.ReplaceAllString(string(e.Stack), "")
}

// statusError is a handler's error that chooses the status of its message.
type statusError struct {
	status Status
	delay  time.Duration
	hold   bool
	cause  error
}

func (e *statusError) Error() string { return e.cause.Error() }
func (e *statusError) Unwrap() error { return e.cause }

var errSnoozed = errors.New("snoozed")

// AsRejected makes a handler's message a dead letter at once. err is the reason; nil rejects it too.
func AsRejected(err error) error {
	if err == nil {
		err = errors.New("rejected by the handler")
	}
	return &statusError{status: Rejected, cause: err}
}

// AsReleased has a handler's message delivered again in a second, without using a retry. err is reported; it may be nil.
func AsReleased(err error) error {
	if err == nil {
		err = errors.New("released by the handler")
	}
	return &statusError{status: Released, delay: time.Second, cause: err}
}

// Snooze has a handler's message delivered again after d, which is limited to the range from 100 ms to a day. It uses no
// retry and is not reported as an error. On an ordered queue the whole partition waits.
func Snooze(d time.Duration) error { return snooze(d, false) }

// SnoozePartition is [Snooze] that makes the whole partition wait on an unordered queue too, as after a response of 429. The
// group gets none of its jobs until d has passed or all jobs are retried.
func SnoozePartition(d time.Duration) error { return snooze(d, true) }

func snooze(d time.Duration, hold bool) error {
	return &statusError{status: Released, hold: hold, delay: min(max(d, 100*time.Millisecond), wire.MaxRetryDelay), cause: errSnoozed}
}

// indexError is a batch handler's error that names the failed message.
type indexError struct {
	index int
	cause error
}

func (e *indexError) Error() string { return e.cause.Error() }
func (e *indexError) Unwrap() error { return e.cause }

// FailedAt says that a [BatchHandler] has finished messages[:i] and failed at messages[i]. The finished messages are
// completed, err decides the outcome of messages[i] as in a [Handler], and the rest are delivered again without using a
// retry; on an unordered queue, the handler is called with each of them. A handler that has not finished the earlier messages
// must return a plain error instead.
func FailedAt(i int, err error) error {
	if err == nil {
		err = errors.New("failed in the handler")
	}
	return &indexError{i, err}
}

// outcome is what a call of a handler means for its messages.
type outcome struct {
	status Status
	delay  time.Duration // with Released
	hold   bool          // the delay is for the whole partition
	reason string
	err    error // as the handler returned it
}

const (
	// abandonAfter is how long a handler may take to return after its timeout or StopTimeout.
	abandonAfter = 500 * time.Millisecond
	// slowHandler is the interval of warnings about a handler that has not returned.
	slowHandler = 5 * time.Minute
	// maxReason bounds the text that is sent with a failure, in bytes.
	maxReason = 4096
)

// invoke calls a handler, reports its error and returns the outcome.
func (d *delivery) invoke(messages []Message, h func(context.Context) error) outcome {
	ctx, span := d.c.startProcess(d.ctx, messages)
	if d.o.HandlerTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, d.o.HandlerTimeout, ErrHandlerTimeout)
		defer cancel()
	}
	failure := d.await(ctx, messages, h)
	defer span.endProcess(failure)
	if failure.cause == nil && failure.Panic == nil {
		return outcome{status: Completed}
	}
	out := outcome{status: Failed, err: failure.cause}
	chosen, ok := errors.AsType[*statusError](failure.cause)
	timedOut := errors.Is(context.Cause(ctx), ErrHandlerTimeout)
	switch {
	case ctx.Err() != nil && !timedOut && (!ok || chosen.status != Released):
		// The consumer interrupted it. The error need not wrap that of ctx: a killed subprocess reports its signal.
		out.status = Released
	case ok:
		out.status, out.delay, out.hold = chosen.status, chosen.delay, chosen.hold
	case failure.Panic != nil:
	case timedOut:
		failure.cause = fmt.Errorf("%w after %s: %w", ErrHandlerTimeout, d.o.HandlerTimeout, failure.cause)
	}
	if !errors.Is(failure.cause, errSnoozed) {
		d.report(failure)
	}
	// The server would refuse the whole ack for a reason that it cannot store.
	reason := failure.Error()
	if d.o.IncludeStack {
		reason = strings.TrimSpace(reason + "\n" + failure.location())
	}
	out.reason = strings.ToValidUTF8(strings.ReplaceAll(reason[:min(len(reason), maxReason)], "\x00", ""), "\uFFFD")
	return out
}

var (
	errAbandoned = errors.New("the handler ignores its context and is still running")
	errGoexit    = errors.New("the handler ended its goroutine")
)

// await runs h in a goroutine of its own, so that the consumer can leave a stuck handler behind.
func (d *delivery) await(ctx context.Context, messages []Message, h func(context.Context) error) *HandlerError {
	done := make(chan *HandlerError, 1)
	go func() {
		growStack(0)
		result := &HandlerError{Messages: messages, cause: errGoexit}
		defer func() {
			if p := recover(); p != nil {
				result.Panic, result.Stack, result.cause = p, debug.Stack(), nil
			}
			done <- result
		}()
		if result.cause = h(ctx); result.cause != nil {
			// An error that holds a nil pointer panics when it is used. Here that counts as the handler's panic.
			_, _ = result.cause.Error(), errors.Is(result.cause, errGoexit)
		}
	}()
	began, stopped := time.Now(), d.handling.Done()
	var abandon <-chan time.Time
	if d.o.HandlerTimeout > 0 {
		abandon = time.After(max(d.o.HandlerTimeout, d.o.HandlerTimeout+abandonAfter)) // the sum may overflow
	}
	d.slow.Reset(slowHandler)
	for {
		select {
		case result := <-done:
			return result
		case <-stopped:
			stopped, abandon = nil, time.After(abandonAfter)
		case <-abandon:
			if d.expired.Load() { // a release would start the message on a second worker
				d.endPartitions()
			}
			return &HandlerError{Messages: messages, cause: errAbandoned}
		case <-d.slow.C:
			d.logger(&messages[0]).WarnContext(ctx, "queengate: handler is still running and holds its lease", "running", time.Since(began))
		}
	}
}

// growStack enlarges a new goroutine's stack while it has few frames to copy. Growing it twice while a payload is decoded
// costs a quick job about a tenth of its CPU time.
//
//go:noinline
func growStack(i int) byte {
	var room [4 << 10]byte
	return room[i]
}
