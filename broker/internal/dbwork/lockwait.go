package dbwork

import (
	"context"
	"time"

	"github.com/queengate/queengate/internal/pg"
)

// LockWait says how long the statements of a batch may wait for a lock. The zero value allows no wait.
type LockWait struct {
	Timeout time.Duration // the store raises it while commits are slow, because a lock is held until its commit ends
	Alone   bool          // the batch has calls of one tenant, and no other tenant waits for it
}

// LockTimeout reports whether a store call gave up waiting for a lock.
func LockTimeout(err error) bool { return pg.LockTimeout(err) }

type lockWaitKey struct{}

// WithLockWait limits the lock waits of a store call. The caller must repeat the work that a lock has prevented. The limit is
// in the context so that it passes through wrapped stores.
func WithLockWait(ctx context.Context, w LockWait) context.Context {
	return context.WithValue(ctx, lockWaitKey{}, w)
}

// LockWaitOf returns the limit that WithLockWait has set, if any.
func LockWaitOf(ctx context.Context) (w LockWait, limited bool) {
	w, limited = ctx.Value(lockWaitKey{}).(LockWait)
	return w, limited
}
