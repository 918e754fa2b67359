// Package mail sends all of a gateway's email: login links first, then notifications.
//
// The control database is the queue, and any gateway leases an email and sends it. One that dies before it has recorded the result causes
// a second copy, which has the same Message-ID.
package mail

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
)

const (
	pollInterval    = 2 * time.Second
	pruneInterval   = time.Minute
	databaseTimeout = 20 * time.Second
	// leaseTime is how long a crashed gateway delays an email. A running attempt renews its lease.
	leaseTime = time.Minute
	// stopGrace lets running attempts finish at shutdown, so that a restart rarely repeats one.
	stopGrace = 2 * time.Second
)

// Options are the settings and dependencies of a Sender.
type Options struct {
	eventtext.Site
	Log     *slog.Logger
	Pool    *pgxpool.Pool // of the control database
	Metrics prometheus.Registerer
	Server  mailer.Server // without its Addr, nothing is sent
	Keys    keyring.Ring  // for keyring.MailLinks; required to queue links
}

// Sender is one gateway's part in sending email. It is safe for concurrent use.
type Sender struct {
	opts       Options
	db         pg.Timed
	attempts   *prometheus.CounterVec
	schedule   schedule
	failures   failureLog
	wakeUp     chan struct{}
	renewEvery time.Duration

	// sending outlasts the requests that start attempts. It ends shortly after the context of Run.
	sending context.Context
	abort   context.CancelFunc
	// running is read-locked by each attempt. Unlike a WaitGroup, it lets a request start one while Run waits.
	running sync.RWMutex
}

// New returns a Sender. It does no I/O.
func New(o Options) *Sender {
	s := &Sender{
		opts: o, db: pg.Timed{Pool: o.Pool, Timeout: databaseTimeout}, wakeUp: make(chan struct{}, 1), renewEvery: leaseTime / 4,
		schedule: schedule{rejections: map[class]rejections{}},
		failures: failureLog{log: o.Log, logged: map[string]time.Time{}},
		attempts: promauto.With(o.Metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_mail_attempts_total", Help: "Attempts to send an email, by result: delivered, refused (a reply about the mailbox) or failed (any other failure).",
		}, []string{"result"}),
	}
	s.sending, s.abort = context.WithCancel(context.Background())
	for _, r := range []result{delivered, refused, failed} {
		s.attempts.WithLabelValues(string(r)) // so that an alert sees the first
	}
	return s
}

// Run sends and prunes the queued email until ctx ends.
func (s *Sender) Run(ctx context.Context) {
	var dispatcher sync.WaitGroup
	if s.opts.Server.Addr != "" {
		dispatcher.Go(func() { s.dispatch(ctx) })
	}
	for range wait.Every(ctx, pruneInterval) {
		if err := s.db.Exec(ctx, "SELECT queengate.prune_mail(), queengate.prune_link_mail()"); err != nil && ctx.Err() == nil {
			s.failures.warn("cannot prune the email queue; will retry", err)
		}
	}
	dispatcher.Wait()
	defer time.AfterFunc(stopGrace, s.abort).Stop()
	s.running.Lock()
	defer s.running.Unlock()
	s.abort()
}

func (s *Sender) dispatch(ctx context.Context) {
	for ctx.Err() == nil {
		idle := s.schedule.pauseLeft()
		if idle <= 0 {
			e, at, err := s.claim(ctx, false)
			if e != nil {
				s.start(e, at)
				continue
			}
			if err != nil && ctx.Err() == nil {
				s.failures.warn("cannot read the email queue; will retry", err)
			}
			idle = pollInterval
		}
		select {
		case <-ctx.Done():
		case <-s.wakeUp:
		case <-time.After(idle):
		}
	}
}

func (s *Sender) wake() {
	select {
	case s.wakeUp <- struct{}{}:
	default:
	}
}

// Step sends the next email that is due, even during a pause, and returns the result. It replaces Run where the caller controls the clock.
func (s *Sender) Step(ctx context.Context) (claimed bool, _ error) {
	e, at, err := s.claim(ctx, true)
	if e == nil {
		return false, err
	}
	return true, <-s.start(e, at)
}

// claim leases the next email and takes a connection for it. It returns nil if none is due, or no connection is free for it.
func (s *Sender) claim(ctx context.Context, ignorePauses bool) (e email, at slot, err error) {
	for _, r := range s.schedule.next(ignorePauses) {
		if r.links {
			e, at, err = s.claimLink(ctx, r)
		} else {
			e, at, err = s.claimNotification(ctx, r)
		}
		if err == nil {
			s.schedule.started(at)
		}
		if !errors.Is(err, pgx.ErrNoRows) {
			return e, at, err
		}
	}
	return nil, slot{}, nil
}
