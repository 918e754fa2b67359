// Package move moves a cluster from one cell to another while it serves, and exports and imports clusters.
// docs/design/moves.md explains the steps.
//
// It reaches cells through their brokers, with the cell key, and keeps its jobs in the control database. Gateways run
// moves; the commands export and import run their own jobs, and gateways clean up after one that was interrupted.
package move

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/metric"
)

const (
	// DefaultBytesPerSec and DefaultMaxPause apply to a job that names no limits.
	DefaultBytesPerSec = 64 << 20
	DefaultMaxPause    = 10 * time.Second
	// LongestPause is the highest maximum pause that a job may name.
	LongestPause = 2 * time.Minute

	pollInterval = 2 * time.Second
)

// Options are the dependencies of a Mover.
type Options struct {
	Log     *slog.Logger
	Pool    *pgxpool.Pool         // of the control database
	Key     ed25519.PrivateKey    // the cell key
	Brokers map[string][]string   // addresses by cell, instead of those in the control database
	Metrics prometheus.Registerer // optional
	Lineage func() string         // a gateway's presence.Tracker.Claim; nil in a command
}

// Mover runs jobs. It is safe for concurrent use.
type Mover struct {
	Options
	wake     chan struct{}
	stranded sync.Map // the last count of stranded messages, by cell
}

// New returns a Mover. It does no I/O.
func New(o Options) *Mover {
	m := &Mover{Options: o, wake: make(chan struct{}, 1)}
	metric.GaugeFunc(o.Metrics, "queengate_stranded_messages", "Buffered messages of moved clusters that wait in their old cells to be forwarded.", m.countStranded)
	return m
}

// Wake makes Run look for jobs now. It does not block.
func (m *Mover) Wake() {
	select {
	case m.wake <- struct{}{}:
	default: // already requested
	}
}

// Run runs the jobs that no other process runs, and forwards stranded messages, until ctx ends.
func (m *Mover) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { m.forwardStranded(ctx) })
	for tick := time.Tick(pollInterval); ; {
		j, err := m.claim(ctx, nil, copyToCell)
		if j != nil {
			running.Go(func() {
				j.run(ctx)
				m.Wake() // a queued move may have waited for this one
			})
			continue
		}
		if err != nil && ctx.Err() == nil {
			m.Log.Debug("cannot look for cluster moves; will retry", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		case <-m.wake:
		}
	}
}

// claim leases the job with the id, or any job if that is nil. It returns nil if there is none to run.
func (m *Mover) claim(ctx context.Context, id *uuid.UUID, copy func(context.Context, *job) error) (*job, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	holder := uuid.New()
	var claimed *uuid.UUID
	if err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT queengate.claim_move($1, $2, $3)`, holder, leaseTime, id).Scan(&claimed); err != nil || claimed == nil {
		return nil, err
	}
	return &job{mover: m, id: *claimed, holder: holder, copy: copy}, nil
}
