package kv

import (
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Commits are shared within a tenant only: a batch waits for key locks, and must not keep other tenants waiting.
const (
	maxSessions = 5       // batches in the database, of at least four tenants
	maxWaiting  = 1 << 14 // requests, shared by fair.Budget's rule
	batchKeys   = 256     // a batch takes calls until it has this many keys
	listKeys    = 32      // what a list adds to that, for its extra statement
)

// A tenant's second batch runs while its first waits for the disk. It starts only if it is large enough to be worth a
// commit, and only on a broker so quiet that no other tenant has two.
const (
	secondBatchCalls = 24
	quietWorkers     = 2
)

var errOverloaded = &wire.Error{Code: wire.KVUnavailable, Detail: "too many key-value requests are waiting; try again"}

type request struct {
	call *store.KVCall
	done chan struct{}
}

// tenantQueue is a tenant's waiting requests. It exists while the tenant has workers.
type tenantQueue struct {
	requests []*request
	workers  int // goroutines in commitAll
}

// addWorkerLocked counts one more worker for q, if it needs and may have one.
func (a *API) addWorkerLocked(q *tenantQueue) bool {
	first := q.workers == 0 && len(q.requests) > 0
	second := q.workers == 1 && len(q.requests) >= secondBatchCalls && a.workers <= quietWorkers
	if !first && !second {
		return false
	}
	q.workers++
	a.workers++
	return true
}

// run adds a call to its tenant's next batch and waits for the outcome.
func (a *API) run(tenant uuid.UUID, call *store.KVCall) error {
	r := &request{call, make(chan struct{})}
	a.mu.Lock()
	if !a.budget.Hold(tenant, 1) {
		a.mu.Unlock()
		return errOverloaded
	}
	q := a.waiting[tenant]
	if q == nil {
		q = &tenantQueue{}
		a.waiting[tenant] = q
	}
	q.requests = append(q.requests, r)
	start := a.addWorkerLocked(q)
	a.mu.Unlock()
	if start {
		go a.commitAll(tenant)
	}
	<-r.done
	return call.Err
}

func (a *API) commitAll(tenant uuid.UUID) {
	for batch := a.nextBatch(tenant); len(batch) > 0; batch = a.nextBatch(tenant) {
		err := a.commit(tenant, batch)
		for _, r := range batch {
			if err != nil {
				r.call.Err = err
			}
			close(r.done)
		}
		clear(batch) // the queue shares its array
	}
}

// nextBatch returns a worker's next batch, or nil if the worker is no longer needed.
func (a *API) nextBatch(tenant uuid.UUID) []*request {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.waiting[tenant]
	q.workers--
	a.workers--
	if !a.addWorkerLocked(q) {
		if q.workers == 0 {
			delete(a.waiting, tenant)
		}
		return nil
	}
	queue, n := q.requests, 0
	for keys := 0; n < len(queue) && keys < batchKeys; n++ {
		for _, op := range queue[n].call.Ops {
			if keys += op.KeyCount(); op.Kind.Lists() {
				keys += listKeys
			}
		}
	}
	q.requests = queue[n:]
	a.budget.Release(tenant, int64(n))
	return queue[:n]
}

func (a *API) commit(tenant uuid.UUID, batch []*request) (err error) {
	defer func() {
		if p := recover(); p != nil { // no request handler is on this stack
			err = fmt.Errorf("panic in a key-value batch: %v", p)
		}
	}()
	if !a.sessions.Enter(tenant, 0, httpapi.DBTimeout, nil) {
		return errOverloaded
	}
	defer a.sessions.Leave()
	if err := a.Available(); err != nil {
		return err
	}
	calls := make([]*store.KVCall, len(batch))
	for i, r := range batch {
		calls[i] = r.call
	}
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	began := time.Now()
	a.DB.RunKV(ctx, tenant, calls)
	a.Observe(len(calls), time.Since(began))
	return nil
}
