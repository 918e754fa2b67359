// Package spooling keeps pushed messages on disk while the database cannot take them, and stores them when it can.
//
// It owns the record format, the count of spooled messages per partition, and the drain. The files themselves belong to
// internal/spool, and the broker decides which pushes to spool.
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

	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/spool"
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
	Log      *slog.Logger
	Keys     *seal.Ring
	Payloads *payload.Cipher

	// Resolve finds or creates partitions, in the order of pairs.
	Resolve func(caller *authn.Identity, pairs []store.Pair) ([]store.Partition, error)
	// Store pushes runs of different partitions concurrently, and returns when all their Results are filled in.
	Store func(runs []Run)
	// Strand saves the encoded records of a tenant that has left the cell, for a gateway to forward.
	Strand func(tenant uuid.UUID, records [][]byte) error
	// OnStored is called for each message that the drain has stored.
	OnStored func(tenant uuid.UUID, queue string)

	Available    func() bool          // the database passed its last health check
	Probe        func() error         // runs one read on the database
	DrainAllowed func() (bool, error) // false while the operator has stopped pushes
	Lingering    func() (int, error)  // counts the broken sessions whose pushes may still commit
}

// Run is consecutive messages of one partition, to be stored by Deps.Store.
type Run struct {
	Partition store.Partition
	Lookback  time.Duration // how far back to search for these messages, if they may be stored already; otherwise 0
	Frames    []segment.Frame
	Results   []fuse.Result // one per frame
}

// Key identifies a partition by name.
type Key struct {
	Tenant uuid.UUID
	Pair   store.Pair
}

// Spool is a broker's outage spool. It is safe for concurrent use.
type Spool struct {
	deps    Deps
	wakeC   chan struct{} // capacity 1: there may be something to drain
	dropped atomic.Int64
	outage  atomic.Bool // see Outage

	mu     sync.Mutex  // guards the fields below
	counts map[Key]int // spooled messages
	total  int
}

// New returns a Spool. Call Load before using it.
func New(deps Deps) *Spool {
	if disk, ok := deps.Disk.(*spool.Spool); ok {
		// If a push took two batches, other brokers could store messages between its items.
		disk.KeepTogether(samePush)
	}
	return &Spool{deps: deps, wakeC: make(chan struct{}, 1), counts: map[Key]int{}}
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
	err := s.deps.Disk.Each(func(data []byte) {
		if rec, err := DecodeRecord(data); err == nil {
			s.Adjust(Key{rec.Tenant, rec.Pair}, 1)
		}
	})
	s.Wake()
	return err
}

// Adjust changes the count of a partition's spooled messages by n.
func (s *Spool) Adjust(key Key, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total += n
	if s.counts[key] += n; s.counts[key] <= 0 {
		delete(s.counts, key)
	}
	if len(s.counts) == 0 {
		s.counts = map[Key]int{} // frees the old map, which never shrinks
	}
}

// Append writes encoded records and wakes the drain. counts has their number per partition.
func (s *Spool) Append(records [][]byte, counts map[Key]int) error {
	defer s.Wake() // also after a failure, because only the drain resets outage
	// Count first, so that a push during the write is spooled behind these records.
	for key, n := range counts {
		s.Adjust(key, n)
	}
	err := s.deps.Disk.Append(records...)
	if err != nil {
		for key, n := range counts {
			s.Adjust(key, -n)
		}
	}
	return err
}

// Has reports whether a partition has messages in the spool.
func (s *Spool) Has(k Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.counts[k] > 0
}

// Messages returns the number of spooled messages.
func (s *Spool) Messages() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total
}

// MessagesOf returns the number of a tenant's spooled messages.
func (s *Spool) MessagesOf(tenant uuid.UUID) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, count := range s.counts {
		if key.Tenant == tenant {
			n += count
		}
	}
	return n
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
	return s.deps.Disk.Stats()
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

// AppendError is the error for a message that failed both in the database and in Append.
func AppendError(dbErr, diskErr error) error {
	e := wire.Wrap(wire.DatabaseUnavailable, errors.Join(dbErr, diskErr))
	e.Detail = "the database is unavailable and the spool cannot be written"
	if errors.Is(diskErr, spool.ErrFull) {
		e.Detail = "the database is unavailable and the spool is full"
	}
	e.Outcome = wire.OutcomeNone
	if OutcomeUnknown(dbErr) || errors.Is(diskErr, spool.ErrUnknown) {
		e.Outcome = wire.OutcomeUnknown
	}
	return e
}
