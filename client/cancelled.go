package client

import (
	"errors"
	"fmt"
	"slices"
)

// JobCancelled reports whether m's lease has ended because m itself was cancelled, so that it will not be delivered again.
// err is context.Cause(ctx) in a handler, or the error of settling, extending or committing m. Such an error also matches
// [ErrLeaseLost]. A transaction that settles the messages of several leases does not report a cancel.
func JobCancelled(err error, m *Message) bool {
	if e, ok := errors.AsType[*AckError](err); ok {
		return slices.ContainsFunc(e.Results, func(r AckResult) bool {
			return r.TransactionID == m.TransactionID && r.CancelledOffset != nil && *r.CancelledOffset == m.Offset
		})
	}
	return errors.Is(err, cancelledJob(m.Offset))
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

// lossCause returns the cause with which a handler's context ends after err.
func lossCause(err error) error {
	if cancel, ok := errors.AsType[cancelledJob](err); ok {
		return cancel
	}
	return ErrLeaseLost
}
