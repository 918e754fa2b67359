// Package control serves the admin API (/api/admin/v1) and the tenant console API (/api/console).
//
// Applications should not use this package; they call these APIs through client/control.
//
// One route table drives routing, authorization, validation and the OpenAPI document. Handlers read the control database
// directly and write only through its SQL routines, in one transaction per request that names the caller for the audit log.
package control

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/controlplane/billing"
	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/controlplane/monitor"
	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/controlplane/payment"
	"github.com/queengate/queengate/controlplane/webhook"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/audit"
	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/proxy/refusals"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// Options are the dependencies of an API.
type Options struct {
	Log     *slog.Logger
	Pool    *pgxpool.Pool // of the control database
	Cache   *plans.Cache
	Gateway *proxy.Gateway
	Login   *login.Service
	Version string
	// Secret encrypts the responses kept for Idempotency-Key. All gateways need the same one.
	Secret []byte
	// Domains are the suffixes of cluster hosts. Custom domains cannot lie under them.
	Domains []string
	// Resolvers (host:port) look up the ownership records of custom domains. Empty: the system's.
	Resolvers []string
	// Webhooks checks the URLs of webhooks and creates their secrets.
	Webhooks *webhook.Service
	// Monitor computes findings.
	Monitor *monitor.Monitor
	// Usage is where the gateway counts usage. The caller runs it. Nil: this gateway counts none.
	Usage *meter.Journal
	// AuditFile keeps audit entries that the control database has not accepted yet. Empty: they stay in memory.
	AuditFile string
	// Mover checks moves and is woken for new ones. The caller runs it. Nil: moves are refused.
	Mover *move.Mover
	// Metrics receives the capacity of cells and the size of the control database. Nil: they are not exported.
	Metrics prometheus.Registerer

	// Payment is the operator's payment page. Nil: priced plans start without it.
	Payment *payment.Page
	// DashboardURL is where the payment page sends users back to. It ends with a slash.
	DashboardURL string
	// SupportURL is returned to the members of a suspended cluster.
	SupportURL string
	// MaxClusters caps the clusters of a tenant that has no cap of its own. It binds only owners.
	MaxClusters int
	// KafkaAddr is the host:port that Kafka clients dial, without a host if that is the one of HTTP requests. Empty: Kafka is off.
	KafkaAddr string
}

// API is the admin API and the console API. It is safe for concurrent use.
type API struct {
	opts    Options
	routes  []route
	schemas huma.Registry
	openAPI func() ([]byte, error)
	started time.Time
	// The database serializes writers. Queueing them here keeps the pool free for readers, and lets tenants take turns.
	writer *fair.Semaphore[uuid.UUID]
	// readers has a slot for each connection of the pool, so that reads wait by tenant here and not in order of arrival there.
	readers *fair.Semaphore[uuid.UUID]
	// scrapes has an element for each response with the metrics of all clusters that is in memory.
	scrapes chan struct{}
	// budgets maps the id of a console user to a *rate.Limiter.
	budgets sync.Map

	audit        *audit.Log
	demand       *demand.Recorder
	refusals     *refusals.Log
	usageFlushes *rate.Limiter

	activity    memo[wire.Activity]        // by window
	maintenance memo[wire.CellMaintenance] // by cell
	databases   memo[wire.CellDatabase]    // by cell
	cellSizes   memo[int64]                // for placement
	capacity    memo[capacityReport]
	attention   memo[findings.Attention] // by cluster
}

// New returns an API, and makes the gateway record usage, refusals, demand and audit entries for it. It does no I/O.
func New(o Options) *API {
	a := &API{opts: o, routes: allRoutes(), started: time.Now(), writer: newWriter(), scrapes: make(chan struct{}, maxScrapes)}
	if o.Pool != nil {
		a.readers = fair.NewSemaphore[uuid.UUID](int(o.Pool.Config().MaxConns), 1, fair.NoLimit, nil)
	}
	a.schemas = newSchemas(a.routes)
	a.openAPI = sync.OnceValues(a.buildOpenAPI)
	a.demand, a.refusals = demand.NewRecorder(o.Pool), refusals.New(o.Pool)
	a.audit = audit.New(o.Log, o.Pool, o.AuditFile)
	if o.Gateway != nil { // the manual's build needs only the OpenAPI document
		o.Gateway.RecordTo(a.demand, a.refusals)
		o.Gateway.AuditTo(a.audit)
		o.Gateway.MeterTo(o.Usage)
	}
	a.usageFlushes = rate.NewLimiter(1, 10)
	if o.Metrics != nil {
		o.Metrics.MustRegister(metric.OnScrape(a.collectCapacity))
	}
	return a
}

// Admin returns the handler of the paths under wire.AdminPrefix.
func (a *API) Admin() http.Handler { return a.router(false) }

// Console returns the handler of the paths under wire.ConsolePrefix.
func (a *API) Console() http.Handler { return a.router(true) }

const (
	keyUseInterval = 10 * time.Second
	sweepInterval  = 10 * time.Minute
)

// Run saves audit entries, refusals, demand and the last use of API keys, issues statements, starts scheduled deletions and deletes
// expired rows, until ctx ends.
func (a *API) Run(ctx context.Context) error {
	var recording sync.WaitGroup
	defer recording.Wait()
	recording.Go(func() { a.saveRecordings(ctx) })
	recording.Go(func() { a.audit.Run(ctx) })
	recording.Go(func() { billing.Run(ctx, a.opts.Log, pg.Wrap(a.opts.Pool)) })
	recording.Go(func() { a.startDueDeletions(ctx) })
	keyUse, sweep := time.Tick(keyUseInterval), time.Tick(sweepInterval)
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-keyUse:
			err = a.saveKeyUse(ctx)
		case <-sweep:
			err = a.sweep(ctx)
			a.ReadyCells(ctx) // records their sizes for imports, which place clusters without a gateway
		}
		if err != nil && ctx.Err() == nil {
			a.opts.Log.Warn("control database housekeeping failed; will retry", "err", err)
		}
	}
}

func (a *API) saveKeyUse(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return a.opts.Gateway.FlushUsedKeys(func(keys []uuid.UUID) error {
		_, err := pg.Wrap(a.opts.Pool).Exec(ctx, "SELECT queengate.touch_api_keys($1, now())", keys)
		return err
	})
}

func (a *API) sweep(ctx context.Context) (err error) {
	a.budgets.Clear()
	for _, routine := range []string{"sweep_admin_api", "sweep_revoked_tokens", "prune_inval_log", "sweep_data_operations", "sweep_records"} {
		err = errors.Join(err, purge(ctx, func(ctx context.Context) error {
			_, err := pg.Wrap(a.opts.Pool).Exec(ctx, "SELECT queengate."+routine+"()")
			return err
		}))
	}
	return err
}

// purge gives a deletion a time limit of its own, so that a slow one leaves time for the next.
func purge(ctx context.Context, deleteExpired func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return deleteExpired(ctx)
}
