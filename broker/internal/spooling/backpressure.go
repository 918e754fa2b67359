package spooling

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/wire"
)

const (
	// smallRemainder is the cost of spooled messages, about two batches, from which pushes wait for the drain to finish.
	smallRemainder = 2 * drainBytes
	// maxDrainWait leaves the SDKs several attempts within their 30 seconds.
	maxDrainWait = 5 * time.Second
	// maxWaitingBytes bounds the memory of waiting pushes, each of which counts waiterBytes besides its payloads.
	maxWaitingBytes = 256 << 20
	waiterBytes     = 16 << 10
)

// Results of Spool.AwaitDrain. Compare them with ==.
var (
	ErrBehind = &wire.Error{
		Code: wire.DatabaseUnavailable, RetryAfter: time.Second, Outcome: wire.OutcomeNone,
		Detail: "earlier messages of a partition are still in the spool",
	}
	ErrThrottled = &wire.Error{
		Code: wire.BrokerOverloaded, RetryAfter: time.Second, Outcome: wire.OutcomeNone,
		Detail: "the broker is still storing earlier messages from its spool; nothing was stored, retry later",
	}
)

// backpressure makes a working drain finish however fast producers push. See docs/design/spool.md.
type backpressure struct {
	active    bool               // the drain has stored its last batch and is working on the next
	credit    int64              // cost that may still be spooled: half of what was drained, minus what was spooled meanwhile
	throttled bool               // a push has lacked credit during this batch
	changed   chan struct{}      // closed and replaced after each batch
	stalled   map[uuid.UUID]bool // not nil while the drain reads ahead: the tenants that it is stuck on
	waiting   *fair.Budget[uuid.UUID]
}

func newBackpressure() backpressure {
	return backpressure{changed: make(chan struct{}), waiting: fair.NewBudget[uuid.UUID](maxWaitingBytes)}
}

func (b *backpressure) wakeWaiters() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// Push describes a request for AwaitDrain.
type Push struct {
	Tenant     uuid.UUID
	Partitions []store.Pair
	Size       Size
	MaySpool   bool
}

// AwaitDrain keeps a push from overtaking spooled messages of its partitions. It returns nil if the push may go to the
// database, ErrBehind if it can only be spooled, and ErrThrottled if it must be refused. It blocks for at most maxDrainWait,
// and only while the drain makes progress.
func (s *Spool) AwaitDrain(p *Push) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.admitLocked(p)
	if err != ErrThrottled || !s.pressure.waiting.Hold(p.Tenant, p.Size.Bytes+waiterBytes) {
		return err
	}
	defer s.pressure.waiting.Release(p.Tenant, p.Size.Bytes+waiterBytes)
	timeout := time.After(maxDrainWait)
	for expired := false; err == ErrThrottled && !expired; err = s.admitLocked(p) {
		changed := s.pressure.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-timeout:
			expired = true
		}
		s.mu.Lock()
	}
	return err
}

// admitLocked is AwaitDrain without the wait.
func (s *Spool) admitLocked(p *Push) error {
	held, pressure := &s.contents, &s.pressure
	switch {
	case !slices.ContainsFunc(p.Partitions, func(pair store.Pair) bool { return held.partitions[Key{p.Tenant, pair}].Messages > 0 }):
		return nil
	case pressure.stalled != nil && !pressure.stalled[p.Tenant] && held.tenants[p.Tenant].cost() <= smallRemainder:
		return ErrThrottled
	case !pressure.active:
		return ErrBehind
	case held.total.cost() <= smallRemainder:
		return ErrThrottled
	case !p.MaySpool:
		return ErrBehind
	}
	// Light tenants need no credit. Together they hold under a quarter of the spool, so it still shrinks.
	light := held.tenants[p.Tenant].plus(p.Size).cost()*int64(len(held.tenants)) < held.total.cost()/4
	if pressure.credit <= 0 && !light {
		pressure.throttled = true
		return ErrThrottled
	}
	pressure.credit -= p.Size.cost()
	return ErrBehind
}

// batchStored starts or continues backpressure, and returns the record limit for the next batch.
func (s *Spool) batchStored(drained Size) (nextRecords int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	nextRecords = drainRecords
	if s.pressure.throttled {
		nextRecords = catchUpRecords
	}
	s.pressure.active, s.pressure.throttled = true, false
	s.pressure.credit += drained.cost() / 2
	s.pressure.wakeWaiters()
	return nextRecords
}

// setStalled tells waiting pushes of the progress within a slow batch.
func (s *Spool) setStalled(tenants map[uuid.UUID]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if tenants != nil || s.pressure.stalled != nil {
		s.pressure.wakeWaiters()
	}
	s.pressure.stalled = tenants
}

// drainStopped ends backpressure, because the spool is empty or cannot be drained now.
func (s *Spool) drainStopped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The drain never sees a record that was damaged after it was counted. That count would divert its partition forever.
	if s.writing == 0 && s.deps.Disk.Empty() {
		s.contents = contents{}
	}
	s.pressure.active, s.pressure.credit = false, 0
	s.pressure.wakeWaiters()
}
