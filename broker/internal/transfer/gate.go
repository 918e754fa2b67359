package transfer

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

const (
	// refreshAge is the age from which a request starts a refresh of the fences, and maxAge that from which it waits for it.
	refreshAge = 1500 * time.Millisecond
	maxAge     = 3 * time.Second
	// refreshWait bounds that wait, and refreshPause the rate of refreshes.
	refreshWait  = time.Second
	refreshPause = 20 * time.Millisecond
)

// ErrMoving refuses a request of a tenant that is paused or not in this cell. Gateways retry it.
var ErrMoving = &wire.Error{Code: wire.ClusterMoving, RetryAfter: time.Second, Outcome: wire.OutcomeNone}

// GateDeps connects a Gate to its broker.
type GateDeps struct {
	DB           Store // nil: no tenant is ever refused
	Log          *slog.Logger
	DBContext    func() (context.Context, context.CancelFunc)
	DatabaseLost func() bool
	OnClosed     func(tenant uuid.UUID) // ends the tenant's waiting requests
	OnReopened   func(tenant uuid.UUID) // drops what is cached of the tenant, whose ids may have changed
}

// Gate refuses the requests of fenced tenants. The database refuses their writes anyway; without the gate, reads and acks
// would be answered as if the tenant had no data. It is safe for concurrent use.
type Gate struct {
	deps    GateDeps
	wake    chan struct{}
	fences  atomic.Pointer[fences]
	checked atomic.Pointer[time.Time] // when fences was last known to be current

	loading sync.Mutex

	mu       sync.RWMutex // guards all below
	requests map[uuid.UUID]*atomic.Int64
	loaded   chan struct{} // closed when the next load ends
}

type fences struct {
	byTenant map[uuid.UUID]movewire.Fence // nil before the first load
	version  int64
}

// NewGate returns a gate that has not read the fences yet.
func NewGate(deps GateDeps) *Gate {
	g := &Gate{deps: deps, wake: make(chan struct{}, 1), requests: map[uuid.UUID]*atomic.Int64{}, loaded: make(chan struct{})}
	g.fences.Store(&fences{version: -1})
	g.checked.Store(&time.Time{})
	return g
}

// Run reads the fences whenever they may have changed, until ctx ends. It runs no SQL on an idle broker.
func (g *Gate) Run(ctx context.Context) error {
	for g.deps.DB != nil {
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		}
		if err := g.load(ctx); err != nil && ctx.Err() == nil {
			g.deps.Log.Debug("cannot read the fences of moving clusters; will retry", "err", err)
		}
		time.Sleep(refreshPause)
	}
	return nil
}

func (g *Gate) load(ctx context.Context) error {
	g.loading.Lock()
	defer g.loading.Unlock()
	g.mu.Lock()
	done := g.loaded
	g.loaded = make(chan struct{})
	g.mu.Unlock()
	defer close(done)

	began := time.Now()
	dbCtx, cancel := g.deps.DBContext()
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	now, version, err := g.deps.DB.Fences(dbCtx)
	if err != nil {
		return err
	}
	before := g.fences.Load().byTenant
	for tenant, f := range now {
		if before != nil && f != before[tenant] && !f.Closed() {
			g.deps.OnReopened(tenant)
		}
	}
	g.fences.Store(&fences{now, version})
	g.checked.Store(&began)
	for tenant, f := range now {
		if f != before[tenant] && f.Closed() {
			g.deps.OnClosed(tenant)
		}
	}
	return nil
}

func (g *Gate) requestLoad() {
	select {
	case g.wake <- struct{}{}:
	default: // already requested
	}
}

// Observe takes the configuration version that the change feed has read, which saves a busy broker its own polling.
func (g *Gate) Observe(version int64, at time.Time) {
	known := g.fences.Load()
	if version == known.version {
		g.checked.Store(&at)
		return
	}
	if version < known.version { // a restored database can reach the known version again, with other fences
		g.fences.CompareAndSwap(known, &fences{known.byTenant, -1})
	}
	g.requestLoad()
}

// Unchanged records that no fence changed between two configuration versions, so that Observe need not reload them.
func (g *Gate) Unchanged(from, to int64) {
	if known := g.fences.Load(); from <= known.version && known.version < to {
		g.fences.CompareAndSwap(known, &fences{known.byTenant, to})
	}
}

// Closed reports whether the tenant's requests are refused, as far as this broker knows.
func (g *Gate) Closed(tenant uuid.UUID) bool { return g.fences.Load().byTenant[tenant].Closed() }

// Guard returns handle behind the gate.
func (g *Gate) Guard(op wire.Op, handle httpapi.Handler) httpapi.Handler {
	if g.deps.DB == nil {
		return handle
	}
	// A pause does not wait for requests that may wait themselves. A claim commits before the freeze or finds nothing.
	waits := op == wire.OpPop || op == wire.OpPopPartition || op == wire.OpPopDiscover || op == wire.OpEphemeralPop
	// Nor for these, whose result is discarded if the pause has begun meanwhile.
	fetches := op == wire.OpFetch || op == kafkawire.Fetch.Op || op == kafkawire.JoinGroup.Op || op == kafkawire.SyncGroup.Op
	return func(x *httpapi.Exchange) error {
		if !x.Route.Tenant {
			return handle(x)
		}
		tenant := x.Caller.Tenant
		g.refresh(tenant, x.Begin, waits || op == wire.OpPush)
		if !waits && !fetches {
			running := g.running(tenant)
			running.Add(1) // before the check, so that Quiesce sees either the request or its refusal
			defer running.Add(-1)
		}
		if g.Closed(tenant) {
			return ErrMoving
		}
		err := handle(x)
		if fetches && g.Closed(tenant) {
			return ErrMoving // it may have read after the freeze
		}
		return err
	}
}

// refresh waits for current fences if the tenant seems closed, or if they are too old to rely on. Pushes and pops do not
// rely on them, because the database refuses those.
func (g *Gate) refresh(tenant uuid.UUID, now time.Time, fencedByDatabase bool) {
	age, closed := now.Sub(*g.checked.Load()), g.Closed(tenant)
	if age < refreshAge && !closed || g.deps.DatabaseLost() {
		return
	}
	g.mu.RLock()
	loaded := g.loaded
	g.mu.RUnlock()
	g.requestLoad()
	if closed || age >= maxAge && !fencedByDatabase {
		select {
		case <-loaded:
		case <-time.After(refreshWait):
		}
	}
}

// running returns the count of a tenant's requests in flight.
func (g *Gate) running(tenant uuid.UUID) *atomic.Int64 {
	g.mu.RLock()
	n := g.requests[tenant]
	g.mu.RUnlock()
	if n != nil {
		return n
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.requests[tenant] == nil {
		g.requests[tenant] = new(atomic.Int64)
	}
	return g.requests[tenant]
}
