// Package lease holds the types with which the broker and its store extend leases, in shared commits and after an outage, and
// release those that no client has received.
package lease

import (
	"context"
	"time"

	"github.com/google/uuid"
)

// Cursor identifies a consumer group's position in a partition.
type Cursor struct {
	Partition int64
	Group     string
}

// Lookup asks for a lease on one cursor. With the zero Cursor, it asks for a lease on an unordered queue.
type Lookup struct {
	Cursor
	Tenant, ID uuid.UUID
	Arrived    time.Time // local time at which the lease must have been live
}

// Held is the state of a lease on one cursor.
type Held struct {
	Cursor
	Tenant, ID   uuid.UUID
	PartitionUID uuid.UUID
	First, Last  int64 // offsets
	Expires      time.Time
	Expiries     int64 // earlier leases of its messages that expired
}

// Renewal asks to extend a lease.
type Renewal struct {
	*Held
	Seconds int32 // from now; 0: the larger of a minute and the queue's lease time
}

// Result is the outcome of a Renewal. The zero value means that the lease has ended.
type Result struct {
	Expires time.Time // zero unless it was extended
	Busy    bool      // its cursor is locked, and nothing was changed
	Late    bool      // it has ended and is past its expiry, which does not count towards maxDeliveries
}

// ExtendFunc extends a lease on the given partitions, or wherever it is if there are none. It returns the number of partitions and
// the earliest new expiry.
type ExtendFunc func(tenant, id uuid.UUID, seconds int32, partitions []int64) (int, time.Time, error)

type extendKey struct{}

// WithExtendFunc makes the store's Extend and ExtendKnown call f instead of committing alone. The broker can thus keep calling
// those public methods, so that a wrapper of the store sees every extension and a custom store needs no new method.
func WithExtendFunc(ctx context.Context, f ExtendFunc) context.Context {
	return context.WithValue(ctx, extendKey{}, f)
}

// ExtendFuncOf returns the function that WithExtendFunc added, or nil.
func ExtendFuncOf(ctx context.Context) ExtendFunc {
	f, _ := ctx.Value(extendKey{}).(ExtendFunc)
	return f
}
