package certstore

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/wait"
)

const lockPoll = 250 * time.Millisecond

// heldLock is a lease that this process keeps extending. Unlike an advisory lock it occupies no connection and works
// through a transaction pooler.
type heldLock struct {
	holder uuid.UUID
	stop   context.CancelFunc
	done   chan struct{}
}

// Lock waits for the named lock, or until ctx ends.
func (s *Store) Lock(ctx context.Context, name string) error {
	for {
		if ok, err := s.TryLock(ctx, name); ok || err != nil {
			return err
		}
		if !wait.Sleep(ctx, lockPoll) {
			return ctx.Err()
		}
	}
}

// TryLock takes the named lock if it is free or expired. It is held until Unlock, even after ctx ends.
func (s *Store) TryLock(ctx context.Context, name string) (bool, error) {
	alive, stop := context.WithCancel(context.WithoutCancel(ctx))
	l := &heldLock{holder: uuid.New(), stop: stop, done: make(chan struct{})}
	if _, taken := s.held.LoadOrStore(name, l); taken {
		stop()
		return false, nil
	}
	tag, err := s.pool.Exec(ctx, `
		INSERT INTO queengate.acme_locks AS l (name, holder, expires_at) VALUES ($1, $2, now() + $3)
		ON CONFLICT (name) DO UPDATE SET holder = $2, expires_at = excluded.expires_at WHERE l.expires_at < now()`,
		name, l.holder, s.lease)
	if err != nil || tag.RowsAffected() == 0 {
		stop()
		s.held.Delete(name)
		return false, err
	}
	go func() {
		defer close(l.done)
		for wait.Sleep(alive, s.lease/4) {
			// The next round retries. Losing the lock costs at worst a duplicate order.
			_ = s.exec(alive, `UPDATE queengate.acme_locks SET expires_at = now() + $3 WHERE name = $1 AND holder = $2`,
				name, l.holder, s.lease)
		}
	}()
	return true, nil
}

// Unlock releases a lock unless another holder has taken it over. After an error the lock expires by itself.
func (s *Store) Unlock(ctx context.Context, name string) error {
	held, ok := s.held.LoadAndDelete(name)
	if !ok {
		return fmt.Errorf("lock %s is not held", name)
	}
	l := held.(*heldLock)
	l.stop()
	<-l.done
	return s.exec(ctx, `DELETE FROM queengate.acme_locks WHERE name = $1 AND holder = $2`, name, l.holder)
}
