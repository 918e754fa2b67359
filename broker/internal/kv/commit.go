package kv

import (
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/wire"
)

// Commits are shared within a tenant only: a batch waits for key locks, and must not keep other tenants waiting.
const (
	maxWaiting = 1 << 14 // requests, shared by fair.Budget's rule
	batchKeys  = 256     // a batch takes calls until it has this many keys
	listKeys   = 32      // what a list adds to that, for its extra statement
)

var errOverloaded = &wire.Error{Code: wire.KVUnavailable, Detail: "too many key-value requests are waiting; try again"}

type request struct {
	call   *store.KVCall
	client *netconn.HangUp
	done   chan struct{}
}

// run adds a call to its tenant's next batch and waits for the outcome. A hang-up before that batch withdraws the call.
func (a *API) run(client *netconn.HangUp, tenant uuid.UUID, call *store.KVCall) error {
	r := &request{call, client, make(chan struct{})}
	a.mu.Lock()
	if !a.budget.Hold(tenant, 1) {
		a.mu.Unlock()
		return errOverloaded
	}
	queue, running := a.waiting[tenant]
	a.waiting[tenant] = append(queue, r)
	a.mu.Unlock()
	if !running {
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

func (a *API) nextBatch(tenant uuid.UUID) []*request {
	a.mu.Lock()
	defer a.mu.Unlock()
	queue, n := a.waiting[tenant], 0
	if len(queue) == 0 {
		delete(a.waiting, tenant)
		return nil
	}
	for keys := 0; n < len(queue) && keys < batchKeys; n++ {
		for _, op := range queue[n].call.Ops {
			if keys += op.KeyCount(); op.Kind.Lists() {
				keys += listKeys
			}
		}
	}
	a.waiting[tenant] = queue[n:]
	a.budget.Release(tenant, int64(n))
	return queue[:n]
}

func (a *API) commit(tenant uuid.UUID, batch []*request) (err error) {
	defer func() {
		if p := recover(); p != nil { // no request handler is on this stack
			err = fmt.Errorf("panic in a key-value batch: %v", p)
		}
	}()
	if err := a.Available(); err != nil {
		return err
	}
	calls := make([]*store.KVCall, 0, len(batch))
	for _, r := range batch {
		if r.client.Gone() {
			r.call.Err = netconn.ErrWithdrawn
		} else {
			calls = append(calls, r.call)
		}
	}
	if len(calls) == 0 {
		return nil
	}
	ctx, cancel := a.DBContext(tenant)
	defer cancel()
	began := time.Now()
	a.DB.RunKV(ctx, tenant, calls)
	a.Observe(len(calls), time.Since(began))
	return nil
}
