// Package monitor decides when to read a cluster and what has changed in it. It queues the resulting events in the control
// database, from which the packages webhook and mail send them. It also stores each cluster's current findings and backlog there, for
// the admin API. The rules are in package findings.
//
// One gateway at a time runs the checks. A change commits with its event, and only if nobody else has made it, so any gateway can take over.
package monitor

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const (
	databaseTimeout = 20 * time.Second
	cellTimeout     = 10 * time.Second
)

// Cells sends requests to the brokers. *cells.Client implements it, and documents the methods.
type Cells interface {
	Read(ctx context.Context, c *plans.Cluster, path string, out any) (age time.Duration, err error)
	Levels(ctx context.Context, cell string, tenants []uuid.UUID, each func(tenant uuid.UUID, limit string, level int64)) error
	StorageChanges(ctx context.Context, cell string, since usagewire.Cursor) (usagewire.Changes, error)
	Maintenance(ctx context.Context, cell string, change wire.CellMaintenance) (wire.CellMaintenance, error)
}

// Options are the settings and dependencies of a Monitor.
type Options struct {
	Log       *slog.Logger
	Pool      *pgxpool.Pool // of the control database
	Metrics   prometheus.Registerer
	Interval  time.Duration // between checks
	SendsMail bool
	Site      eventtext.Site
	Cells     Cells
	Snapshot  func() *plans.Snapshot
	// FileCertificates returns the certificates that this gateway reads from files.
	FileCertificates func() []*x509.Certificate
}

// Monitor is one gateway's part in raising events. Attention is safe for concurrent use, also beside Run.
type Monitor struct {
	opts  Options
	db    pg.Timed
	id    string // as the holder of the lease
	now   func() time.Time
	reads *prometheus.CounterVec
	cells map[string]*cell // by slug. Losing them only causes every cluster to be read again
}

// New returns a Monitor. It does no I/O.
func New(o Options) *Monitor {
	return &Monitor{
		opts: o, db: pg.Timed{Pool: o.Pool, Timeout: databaseTimeout}, id: uuid.NewString(), now: time.Now,
		reads: promauto.With(o.Metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_finding_checks_total", Help: "Checks of a cluster's queues for findings to report, by result: ok or failed.",
		}, []string{"result"}),
	}
}

// Run starts a check at every interval until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	var checks sync.WaitGroup
	var failing atomic.Bool
	for range wait.NowAndEvery(ctx, m.opts.Interval) {
		var cells errgroup.Group
		err := m.check(ctx, &cells)
		checks.Go(func() {
			err := errors.Join(err, cells.Wait())
			if logged := failing.Swap(err != nil); err != nil && !logged && ctx.Err() == nil {
				m.opts.Log.Warn("cannot check some clusters for findings and alerts; will retry", "err", err)
			}
		})
	}
	checks.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = m.db.Exec(last, "SELECT queengate.release_lease('finding_checks', $1)", m.id) // or else it expires
	return nil
}

// check reports what the control database shows, and starts the checks of the cells in a group.
func (m *Monitor) check(ctx context.Context, cells *errgroup.Group) error {
	var leader, hasWebhooks bool
	err := m.db.Scan(ctx, "SELECT queengate.lead_monitor($1, $2), EXISTS (SELECT FROM queengate.webhooks)",
		[]any{m.id, 2*m.opts.Interval + cellTimeout}, &leader, &hasWebhooks)
	if err != nil {
		return err
	}
	if hasWebhooks {
		err = m.checkFileCertificates(ctx) // each gateway has its own files
	}
	if !leader {
		m.cells = nil
		return err
	}
	if hasWebhooks {
		err = errors.Join(err, m.db.Exec(ctx, "SELECT queengate.raise_expiry_events()"), m.db.Exec(ctx, "SELECT queengate.prune_webhooks()"))
	}
	all, loadErr := m.loadTargets(ctx, hasWebhooks)
	if loadErr != nil {
		return errors.Join(err, loadErr)
	}
	err = errors.Join(err, m.checkControl(ctx, all))
	m.startCells(ctx, cells, all)
	return err
}

// startCells leaves out a cell whose last check is still running, so that one that hangs delays no other.
func (m *Monitor) startCells(ctx context.Context, group *errgroup.Group, all targets) {
	byCell := map[string][]*target{}
	for _, t := range all {
		byCell[t.Cell] = append(byCell[t.Cell], t)
	}
	known := m.cells
	m.cells = map[string]*cell{}
	for slug, clusters := range byCell {
		c := known[slug]
		if c == nil {
			c = &cell{Monitor: m, slug: slug}
		}
		if m.cells[slug] = c; c.busy.TryLock() {
			group.Go(func() error {
				costly, err := c.checkClusters(ctx, clusters)
				c.busy.Unlock()
				return errors.Join(err, c.checkCostly(ctx, costly))
			})
		}
		group.Go(func() error { return m.checkExpired(ctx, clusters) })
	}
}

func (m *Monitor) checkFileCertificates(ctx context.Context) error {
	for _, cert := range m.opts.FileCertificates() {
		name := cert.Subject.CommonName
		if len(cert.DNSNames) > 0 {
			name = cert.DNSNames[0]
		}
		data := map[string]string{"name": name, "source": "file"}
		if err := m.db.Exec(ctx, "SELECT queengate.raise_expiry_event(NULL, 'certificate.expiring', $1, $2, $3)", name, cert.NotAfter, data); err != nil {
			return err
		}
	}
	return nil
}
