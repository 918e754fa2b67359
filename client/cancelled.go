package client

import (
	"context"
	"errors"
	"fmt"
)

// JobCancelled reports whether a handler's context has ended because its message m was cancelled, so that m will not be
// delivered again. Outside a consumer, see [AckResult].CancelledOffset.
func JobCancelled(ctx context.Context, m *Message) bool {
	lease, ok := ctx.Value(leaseContextKey{}).(context.Context)
	return ok && errors.Is(context.Cause(lease), cancelledJob(m.Offset))
}

type leaseContextKey struct{}

// handlerContext returns the context of a lease's handlers. A cancel that ends it is kept for JobCancelled, and its cause is
// ErrLeaseLost itself, because programs may compare that with ==.
func handlerContext(parent context.Context) (context.Context, context.CancelCauseFunc) {
	lease, endLease := context.WithCancelCause(context.Background())
	ctx, cancel := context.WithCancelCause(context.WithValue(parent, leaseContextKey{}, lease))
	return ctx, func(cause error) {
		if endLease(cause); errors.Is(cause, ErrLeaseLost) {
			cause = ErrLeaseLost
		}
		cancel(cause)
	}
}

// cancelledJob is the loss of a lease through the cancel of its job at this offset.
type cancelledJob int64

func (offset cancelledJob) Error() string {
	return fmt.Sprintf("%v: the job at offset %d was cancelled", ErrLeaseLost, int64(offset))
}

func (cancelledJob) Unwrap() error { return ErrLeaseLost }

// leaseLoss returns the error for a lease that the server has refused. cancelledOffset may be nil.
func leaseLoss(cancelledOffset *int64) error {
	if cancelledOffset == nil {
		return ErrLeaseLost
	}
	return cancelledJob(*cancelledOffset)
}

// lossCause returns why a lease was lost, given the error that says so.
func lossCause(err error) error {
	if cancel, ok := errors.AsType[cancelledJob](err); ok {
		return cancel
	}
	return ErrLeaseLost
}
