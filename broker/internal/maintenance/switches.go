// Package maintenance holds the operator's switches, which stop pushes, pops or an optional feature in a whole cell, and
// serves their routes.
//
// The switches are stored in the database and arrive with the change feed, so every broker follows within a second or
// two without a query of its own. An idle broker does not poll the feed, and reads them with its first request.
package maintenance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

const (
	// maxAge is how long a reading is trusted. The change feed brings one every second.
	maxAge = 3 * time.Second
	// retryAfter is sent with a refused push. Maintenance may take long, and clients must not retry in a tight loop.
	retryAfter = 5 * time.Second
)

// Store is the part of the message store that this package uses.
type Store interface {
	Switches(ctx context.Context) (store.Switches, error)
	SetSwitch(ctx context.Context, key string, on bool) error
}

// Deps connects the switches to a broker. The On callbacks run under the lock of Switches and must not block.
type Deps struct {
	DB        Store
	DBContext func() (context.Context, context.CancelFunc)
	DBDown    func() bool // while true, requests use the last reading

	OnPushesResumed func()
	OnPopsResumed   func()
	OnSet           func() // a switch was set through this broker
}

// Switches caches the switches for one broker. It is safe for concurrent use.
type Switches struct {
	deps Deps

	pushesStopped, popsStopped atomic.Bool
	paused                     atomic.Value // store.Paused
	readAt                     atomic.Int64 // Unix nanoseconds
	loaded                     atomic.Bool

	mu    sync.Mutex // guards setAt; held during a refresh
	setAt time.Time  // when this broker last set a switch
}

// New returns switches that have not been read yet.
func New(deps Deps) *Switches { return &Switches{deps: deps} }

// Apply takes a reading that was started at the given time. It is ignored if this broker has set a switch since.
func (s *Switches) Apply(reading store.Switches, started time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applyLocked(reading, started)
}

func (s *Switches) applyLocked(reading store.Switches, started time.Time) {
	if started.Before(s.setAt) {
		return
	}
	s.readAt.Store(started.UnixNano())
	s.loaded.Store(true)
	s.paused.Store(reading.Paused)
	if s.pushesStopped.Swap(reading.Push) && !reading.Push {
		s.deps.OnPushesResumed()
	}
	if s.popsStopped.Swap(reading.Pop) && !reading.Pop {
		s.deps.OnPopsResumed()
	}
}

func (s *Switches) fresh(now time.Time) bool { return now.UnixNano()-s.readAt.Load() < int64(maxAge) }

// Refresh reads the switches if the last reading is too old. While the database is down, the last reading stays.
func (s *Switches) Refresh(now time.Time) {
	if s.fresh(now) || s.deps.DBDown() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fresh(now) {
		return // another request has just read them
	}
	reading, started, err := s.query()
	if err != nil {
		s.readAt.Store(started.UnixNano()) // the request's own statement reports the failure; the next one need not wait here
		return
	}
	s.applyLocked(reading, started)
}

func (s *Switches) query() (reading store.Switches, started time.Time, err error) {
	ctx, cancel := s.deps.DBContext()
	defer cancel()
	started = time.Now()
	reading, err = s.deps.DB.Switches(ctx)
	return reading, started, err
}

// read returns the switches from the database, and updates the cache.
func (s *Switches) read() (store.Switches, error) {
	reading, started, err := s.query()
	if err == nil {
		s.Apply(reading, started)
	}
	return reading, err
}

// set stores a switch and applies it on this broker at once.
func (s *Switches) set(key string, on bool) error {
	ctx, cancel := s.deps.DBContext()
	defer cancel()
	if err := s.deps.DB.SetSwitch(ctx, key, on); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setAt = time.Now()
	changed := s.cached()
	changed.Set(key, on)
	s.applyLocked(changed, s.setAt)
	s.deps.OnSet()
	return nil
}

func (s *Switches) cached() store.Switches {
	paused, _ := s.paused.Load().(store.Paused)
	return store.Switches{Push: s.PushesStopped(), Pop: s.PopsStopped(), Paused: paused}
}

// Loaded reports whether the switches have been read at least once.
func (s *Switches) Loaded() bool { return s.loaded.Load() }

// PushesStopped returns the last reading of the push switch, without a refresh.
func (s *Switches) PushesStopped() bool { return s.pushesStopped.Load() }

// PopsStopped returns the last reading of the pop switch, without a refresh.
func (s *Switches) PopsStopped() bool { return s.popsStopped.Load() }

// CheckPush returns the error for a request that stores messages while pushes are stopped.
func (s *Switches) CheckPush(now time.Time) error {
	s.Refresh(now)
	if s.PushesStopped() {
		return &wire.Error{Code: wire.Maintenance, RetryAfter: retryAfter}
	}
	return nil
}

// PopsAllowed reports whether pops may deliver messages.
func (s *Switches) PopsAllowed() bool {
	s.Refresh(time.Now())
	return !s.PopsStopped()
}

// Paused reports which optional features are paused.
func (s *Switches) Paused() store.Paused {
	s.Refresh(time.Now())
	return s.cached().Paused
}

// DrainAllowed reports whether the spool may be written to the database. An idle broker does not poll the change feed,
// so this reads the switches if they were never read, or if an old reading says that pushes are stopped.
func (s *Switches) DrainAllowed() (bool, error) {
	stopped := s.PushesStopped()
	if s.Loaded() && (!stopped || s.fresh(time.Now())) {
		return !stopped, nil
	}
	if _, err := s.read(); err != nil {
		return false, err
	}
	return !s.PushesStopped(), nil
}
