package store

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// Option changes a Store that New returns.
type Option func(*options)

type options struct {
	leaseAsync        bool
	requireScheduling bool
	wide              *fair.Semaphore[uuid.UUID] // a slot per wide scan that may run at once
}

// maxWideScans bounds the acknowledgements that read far more of the hash sidecar than their batch: they are answered,
// but never by more than these sessions at a time.
const maxWideScans = 2

func defaultOptions() options {
	return options{wide: fair.NewSemaphore[uuid.UUID](maxWideScans, 1, fair.NoLimit, nil)}
}

// RequireScheduling is for the store of a broker. It refuses every call whose context does not come from that broker's
// fair scheduling, so that new code cannot go around it unnoticed.
func RequireScheduling() Option { return func(o *options) { o.requireScheduling = true } }

// LeaseAsyncCommit lets a bundle that only grants leases commit without waiting for the disk
// (broker.lease_async_commit). A crash of the database may then forget a lease it granted, and two
// workers overlap on one batch; the test of the lease at the ack still protects the cursor. A seal that is forgotten
// is made again. Every other move of a cursor, registrations and seeds always wait.
func LeaseAsyncCommit(on bool) Option { return func(o *options) { o.leaseAsync = on } }
