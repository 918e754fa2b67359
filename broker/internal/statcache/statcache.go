// Package statcache reuses the responses of statistics routes whose cost grows with a tenant's partitions and cursors.
// Only slow responses of large tenants are kept, so everybody else reads their own writes. current.go has the requests that an
// older response does not satisfy.
package statcache

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/wire"
)

const (
	// largeTenant is the number of rows from which a tenant's responses may be reused. Time alone would not do: on a
	// busy machine, small tenants are slow too.
	largeTenant = 5000
	// slowResponse is the computing time from which a response is kept: 3% of a core if it is polled every second.
	slowResponse = 30 * time.Millisecond
	// reuseFactor times its computing time is how long a response is used, so a poller costs about 2% of a core.
	reuseFactor = 50
	maxReuse    = time.Minute
	// graceFactor times its computing time is how much longer a response is kept, to be served while it is replaced. A caller that polls
	// less often waits for a new one.
	graceFactor = 10
	// backgroundResponse is the computing time from which no request waits for a kept response to be replaced.
	backgroundResponse = 250 * time.Millisecond
	// maxBytes bounds all kept responses. fair.Budget divides it among tenants.
	maxBytes = 64 << 20
)

// Routes are those that read every partition or cursor of a queue or a tenant.
var Routes = map[wire.Op]bool{
	wire.OpOverview: true, wire.OpNamespaces: true, wire.OpTasks: true, wire.OpListPartitions: true,
	wire.OpListQueues: true, wire.OpGetQueue: true, wire.OpQueueDepth: true, wire.OpPreviewRetention: true, wire.OpQueueStorage: true,
	wire.OpListGroups: true, wire.OpLaggingGroups: true, wire.OpGetGroup: true, wire.OpBlockedPartitions: true, wire.OpTimerQueues: true,
	wire.OpStatusQueues: true, wire.OpStatusQueue: true, wire.OpPartitionLiveness: true, wire.OpClusterMetrics: true,
}

// Store is the part of *store.Store that this package uses.
type Store interface {
	TenantHasRows(ctx context.Context, tenant uuid.UUID, n int64) (bool, error)
	QueueSetVersion(ctx context.Context, tenant uuid.UUID) (string, error)
}

// Cache holds the responses of one broker. It is safe for concurrent use.
type Cache struct {
	db        Store
	log       *slog.Logger
	refreshes sync.WaitGroup

	mu      sync.Mutex      // guards all below, and the entries
	running context.Context // of Run; nil before and after
	tenants map[uuid.UUID]map[string]*entry
	budget  *fair.Budget[uuid.UUID]

	computations map[*computation]struct{} // those under way
}

// computation is the work on one response.
type computation struct {
	tenant   uuid.UUID
	outdated bool // Forget was called meanwhile, so the response may lack that change
}

// request is a call of a statistics route.
type request struct {
	*httpapi.Exchange
	handle httpapi.Handler
	uri    string // the key of its entry
	queues string // see queueSetVersion; read only if a response was kept
}

// entry is the response for one request URI.
type entry struct {
	body        []byte
	contentType string
	at          time.Time // when its computation began
	took        time.Duration
	refresh     time.Time // from when a request computes it again
	expiry      *time.Timer
	current     bool          // only requests that began before it may get it
	queues      string        // the version of the tenant's queues that it lists
	computing   chan struct{} // the lock of serveCurrent, which passes from an entry to its replacement
}

// New returns an empty cache.
func New(db Store, log *slog.Logger) *Cache {
	return &Cache{
		db: db, log: log, tenants: map[uuid.UUID]map[string]*entry{}, budget: fair.NewBudget[uuid.UUID](maxBytes),
		computations: map[*computation]struct{}{},
	}
}

// Run lets the cache replace responses in the background until ctx ends. ctx must come from dbwork.Connections.Attach.
func (c *Cache) Run(ctx context.Context) error {
	set := func(running context.Context) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running = running
	}
	set(ctx)
	<-ctx.Done()
	set(nil)
	c.refreshes.Wait()
	return nil
}

// Serve responds with a kept response, or else runs handle in the request's turn and keeps what it responds.
func (c *Cache) Serve(x *httpapi.Exchange, handle httpapi.Handler) (err error) {
	r := request{Exchange: x, handle: handle, uri: string(x.Ctx.RequestURI())}
	if x.Caller.WithholdPayloads { // its responses have no error texts
		r.uri = "withheld " + r.uri
	}
	if e := c.kept(r); e != nil {
		if r.queues, err = c.queueSetVersion(x); err != nil {
			return err
		}
		if !r.accepts(e) {
			return c.serveCurrent(r, e.computing)
		}
	}
	old, use := c.lookup(r, nil)
	if !use && old != nil && old.took >= backgroundResponse {
		use = c.startRefresh(r, old)
	}
	if !use {
		if err := x.TakeTurn(); err != nil {
			return err
		}
		defer x.EndTurn()
		old, use = c.lookup(r, old) // an equal request may have run meanwhile
	}
	if use {
		reply(x, old)
		return nil
	}
	return c.renew(r, old)
}

// renew computes the response, and replaces old with it. It only drops old if that response is not worth keeping.
func (c *Cache) renew(r request, old *entry) (err error) {
	work := &computation{tenant: r.Caller.Tenant}
	c.mu.Lock()
	c.computations[work] = struct{}{}
	c.mu.Unlock()
	var e *entry
	defer func() { // also after a panic
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.computations, work)
		if !work.outdated && (e != nil || c.tenants[work.tenant][r.uri] == old) {
			c.replaceLocked(work.tenant, r.uri, e)
		}
	}()
	e, err = c.compute(r)
	return err
}

// startRefresh replaces old in the background, and reports whether it could start to.
func (c *Cache) startRefresh(r request, old *entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		return false
	}
	running := c.running
	r.Exchange = r.CopyForBackground(running)
	c.refreshes.Go(func() {
		defer r.DiscardResponse()
		err := c.renewInBackground(r, old)
		if err == nil {
			return
		}
		c.remove(r.Caller.Tenant, r.uri, old)
		if running.Err() == nil {
			c.log.Warn("cannot refresh statistics; the next request will compute them", "request_id", r.RequestID, "err", err)
		}
	})
	return true
}

// renewInBackground is renew without a request that has a turn or recovers from a panic.
func (c *Cache) renewInBackground(r request, old *entry) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if err := r.TakeTurn(); err != nil {
		return err
	}
	defer r.EndTurn()
	return c.renew(r, old)
}

// compute runs the handler and returns its response if that is worth keeping.
func (c *Cache) compute(r request) (*entry, error) {
	x := r.Exchange
	x.SlowReads = true
	begin := time.Now()
	err := r.handle(x)
	took := time.Since(begin)
	if err != nil || took < slowResponse || x.Ctx.Response.StatusCode() != fasthttp.StatusOK || x.ResponseSize() > maxBytes || !c.large(x) {
		return nil, err
	}
	body, err := x.CopyResponse()
	if err != nil {
		return nil, err
	}
	contentType := string(x.Ctx.Response.Header.ContentType())
	return &entry{body: body, contentType: contentType, at: begin, took: took, current: x.MustBeCurrent, queues: x.QueueSet}, nil
}

// Forget drops a tenant's responses, after a change that its administrator expects to see.
func (c *Cache) Forget(tenant uuid.UUID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for uri := range c.tenants[tenant] {
		c.removeLocked(tenant, uri)
	}
	for work := range c.computations {
		if work.tenant == tenant {
			work.outdated = true
		}
	}
}

func (c *Cache) large(x *httpapi.Exchange) bool {
	ctx, cancel := x.DBContext()
	defer cancel()
	has, err := c.db.TenantHasRows(ctx, x.Caller.Tenant, largeTenant)
	if err != nil { // the response is good in any case
		c.log.Warn("cannot measure the tenant's size; its statistics are not cached", "request_id", x.RequestID, "err", err)
	}
	return has && err == nil
}

// lookup returns the entry for a request and whether to use it. The first request that finds it due must replace it, and
// passes it as mine when it looks again; the others use it meanwhile.
func (c *Cache) lookup(r request, mine *entry) (e *entry, use bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e = c.tenants[r.Caller.Tenant][r.uri]
	if e == nil || !r.accepts(e) {
		return nil, false
	}
	if e == mine {
		return e, false
	}
	if now := time.Now(); now.After(e.refresh) {
		e.refresh = now.Add(maxReuse)
		return e, false
	}
	return e, true
}

// replaceLocked drops the entry of a request, and keeps e instead unless it is nil.
func (c *Cache) replaceLocked(tenant uuid.UUID, uri string, e *entry) {
	old := c.tenants[tenant][uri]
	c.removeLocked(tenant, uri)
	if e == nil || !c.budget.Hold(tenant, e.size(uri)) {
		return
	}
	e.computing = make(chan struct{}, 1)
	if old != nil {
		e.computing = old.computing
	}
	if c.tenants[tenant] == nil {
		c.tenants[tenant] = map[string]*entry{}
	}
	c.tenants[tenant][uri] = e
	reuse := min(e.took*reuseFactor, maxReuse)
	e.refresh = time.Now().Add(reuse)
	e.expiry = time.AfterFunc(reuse+min(e.took*graceFactor, maxReuse), func() { c.remove(tenant, uri, e) })
}

// remove drops e, unless it has been replaced.
func (c *Cache) remove(tenant uuid.UUID, uri string, e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tenants[tenant][uri] == e {
		c.removeLocked(tenant, uri)
	}
}

func (c *Cache) removeLocked(tenant uuid.UUID, uri string) {
	e := c.tenants[tenant][uri]
	if e == nil {
		return
	}
	e.expiry.Stop()
	c.budget.Release(tenant, e.size(uri))
	if delete(c.tenants[tenant], uri); len(c.tenants[tenant]) == 0 {
		delete(c.tenants, tenant)
	}
}

func (e *entry) size(uri string) int64 { return int64(len(uri) + len(e.body)) }

// freshEnd ends the responses that also state their age in the body.
const freshEnd = `"statsAge":0}`

// reply sends a kept response. One that is older than the request states its age in seconds, rounded up.
func reply(x *httpapi.Exchange, e *entry) {
	body := e.body
	if e.at.Before(x.Begin) {
		age := strconv.Itoa(int(time.Since(e.at)/time.Second) + 1)
		if front, ok := bytes.CutSuffix(body, []byte(freshEnd)); ok {
			body = slices.Concat(front, []byte(`"statsAge":`+age+`}`))
		}
		x.Ctx.Response.Header.Set(fasthttp.HeaderAge, age)
	}
	x.Ctx.Response.Header.SetContentType(e.contentType)
	x.Ctx.Response.SetBodyRaw(body)
}
