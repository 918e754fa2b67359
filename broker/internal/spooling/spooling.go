// Package spooling keeps pushed messages on disk while the database cannot take them, and stores them when it can.
//
// It owns the record format, the tenants' shares, the drain and its backpressure. The files themselves belong to
// broker/spool, and the broker decides when the database is unavailable.
//
// The drain stores each partition's messages in order. A message whose earlier write had an unknown outcome is searched for
// first, so it is not stored twice. A message that can never be stored goes to the quarantine; any other error leaves it in
// the spool for the next attempt.
package spooling

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Disk holds the encoded records; *spool.Spool implements it.
type Disk interface {
	Append(records ...[]byte) error
	Next(records int, bytes int64) (*spool.Batch, error)
	Quarantine(data []byte, reason string) error
	Each(f func(data []byte)) error
	Empty() bool
	Stats() spool.Stats
}

// Deps connects a Spool to its broker.
type Deps struct {
	Disk     Disk // nil disables the spool
	Tenancy  bool // the spool is shared among tenants
	Log      *slog.Logger
	Keys     *seal.Ring
	Payloads *payload.Cipher

	// Resolve finds or creates partitions, in the order of pairs.
	Resolve func(caller *authn.Identity, pairs []store.Pair) ([]store.Partition, error)
	// Store pushes runs of different partitions concurrently, and returns when all their Results are filled in. It is called for
	// several tenants at once.
	Store func(runs []Run)
	// Strand saves the encoded records of a tenant that has left the cell, for a gateway to forward.
	Strand func(tenant uuid.UUID, records [][]byte) error
	// OnStored is called for each message that the drain has stored.
	OnStored func(tenant uuid.UUID, queue string)

	Available    func() bool          // the database passed its last health check
	IsOutage     func(error) bool     // the error of a write means that the whole database is unavailable
	Probe        func() error         // runs one read on the database
	DrainAllowed func() (bool, error) // false while the operator has stopped pushes
	Lingering    func() (int, error)  // counts the broken sessions whose pushes may still commit
}

// Run is consecutive messages of one partition, to be stored by Deps.Store.
type Run struct {
	Partition store.Partition
	Lookback  time.Duration // how far back to search for these messages, if they may be stored already; otherwise 0
	Frames    []segment.Frame
	Results   []groupcommit.Result // one per frame
}

// Key identifies a partition by name.
type Key struct {
	Tenant uuid.UUID
	Pair   store.Pair
}

// Spool is a broker's outage spool. It is safe for concurrent use.
type Spool struct {
	deps     Deps
	wakeC    chan struct{} // capacity 1: there may be something to drain
	dropped  atomic.Int64
	refused  atomic.Int64 // messages beyond their tenant's share
	outage   atomic.Bool  // see Outage
	warnedAt atomic.Int64 // of the last log line about a refusal, in Unix nanoseconds

	mu       sync.Mutex // guards the fields below
	contents contents
	writing  int64 // bytes of the appends in progress
	pressure backpressure
	reads    map[uuid.UUID]int // by tenant: its reads of hashes in progress
}

// New returns a Spool. Call Load before using it.
func New(deps Deps) *Spool {
	if disk, ok := deps.Disk.(*spool.Spool); ok {
		// If a push took two batches, other brokers could store messages between its items.
		disk.KeepTogether(samePush)
	}
	return &Spool{deps: deps, wakeC: make(chan struct{}, 1), pressure: newBackpressure(), reads: map[uuid.UUID]int{}}
}

// Enabled reports whether there is a disk. Without one, Append and Run must not be called.
func (s *Spool) Enabled() bool { return s.deps.Disk != nil }

// Outage reports whether the last push or drain found the database unavailable. Only the drain resets it.
func (s *Spool) Outage() bool { return s.outage.Load() }

// NoteOutage records that a push found the database unavailable, so that later pushes do not wait for it.
func (s *Spool) NoteOutage() { s.outage.Store(true) }

// Dropped returns how many messages were dropped because their tenant was removed.
func (s *Spool) Dropped() int64 { return s.dropped.Load() }

// Load counts the messages that an earlier process has left on disk.
func (s *Spool) Load() error {
	if s.deps.Disk == nil {
		return nil
	}
	defer s.Wake()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.deps.Disk.Each(func(data []byte) {
		if rec, err := DecodeRecord(data); err == nil {
			s.contents.add(Key{rec.Tenant, rec.Pair}, sizeOf(data))
		}
	})
}

// Messages returns the number of spooled messages.
func (s *Spool) Messages() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.contents.total.Messages
}

// MessagesOf returns the number of a tenant's spooled messages.
func (s *Spool) MessagesOf(tenant uuid.UUID) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.contents.tenants[tenant].Messages
}

// anyTenant reports whether f is true for a tenant with spooled messages.
func (s *Spool) anyTenant(f func(uuid.UUID) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for tenant := range s.contents.tenants {
		if f(tenant) {
			return true
		}
	}
	return false
}

// Wake makes the drain check the spool now.
func (s *Spool) Wake() {
	select {
	case s.wakeC <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// Stats returns the statistics of the disk, or zeros without one.
func (s *Spool) Stats() spool.Stats {
	if s.deps.Disk == nil {
		return spool.Stats{}
	}
	stats := s.deps.Disk.Stats()
	stats.Refused += s.refused.Load()
	return stats
}

// Spoolable reports whether a push that failed with err should be spooled: the database is unavailable, or the outcome is
// unknown.
func Spoolable(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && (e.Code == wire.DatabaseUnavailable || e.Outcome == wire.OutcomeUnknown)
}

// OutcomeUnknown reports an error after which the write may have committed.
func OutcomeUnknown(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Outcome == wire.OutcomeUnknown
}
