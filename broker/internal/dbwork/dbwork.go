// Package dbwork says for whom a database call is made, so that the store can schedule it (docs/design/fairness.md).
//
// Every context that the broker gives to its store is marked by ForTenant or by Shared, and the store calls Begin before
// it takes a connection. Route handlers get a marked context from httpapi.Exchange.DBContext. A background job that
// works for one tenant wraps the context of its loop in ForTenant.
package dbwork

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// maxWait bounds the wait for a turn. It leaves a part of the usual five-second timeout to the statement.
const maxWait = 4 * time.Second

// ErrUnmarked is a programming error: the context of a database call came from neither ForTenant nor Shared.
var ErrUnmarked = errors.New("database call outside fair scheduling: use x.DBContext, dbwork.ForTenant or dbwork.Shared")

// Connections schedules the tenants' connections of one broker.
type Connections struct {
	*fair.Scheduler[uuid.UUID]
	Refusal func() error // the error of a call that got no turn
}

type (
	connectionsKey struct{}
	workKey        struct{}
)

// Attach returns a context from which ForTenant can derive contexts scheduled by c. It is not marked itself.
func (c *Connections) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, connectionsKey{}, c)
}

// work is the mark on a context.
type work struct {
	connections *Connections // nil: the work takes no turn
	tenant      uuid.UUID

	mu    sync.Mutex // guards all below; held while waiting for the turn
	users int
	turn  *fair.Turn[uuid.UUID]
}

var shared = new(work)

// Shared marks work that takes no turn: a commit that tenants share and that has its own fair queue, or a loop that
// serves the whole cell with one statement at a time. TestSharedDatabaseWork lists every use with its reason.
func Shared(ctx context.Context) context.Context { return context.WithValue(ctx, workKey{}, shared) }

// ForTenant marks work for a tenant. Each connection taken under the result waits for the tenant's turn. Connections
// held at the same time share one turn, so a call that needs two cannot wait for itself. ctx must derive from Attach;
// otherwise the result is not marked.
func ForTenant(ctx context.Context, tenant uuid.UUID) context.Context {
	c, ok := ctx.Value(connectionsKey{}).(*Connections)
	if !ok {
		return ctx
	}
	return context.WithValue(ctx, workKey{}, &work{connections: c, tenant: tenant})
}

// Turn is the permission to hold a connection. The zero value belongs to work that takes no turn.
type Turn struct{ work *work }

// Begin waits until the work of ctx may take a connection for the named operation.
func Begin(ctx context.Context, op string) (Turn, error) {
	w, ok := ctx.Value(workKey{}).(*work)
	switch {
	case !ok:
		return Turn{}, ErrUnmarked
	case w.connections == nil:
		return Turn{}, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.users == 0 {
		if w.turn = w.connections.Begin(w.tenant, op, maxWait, ctx.Done()); w.turn == nil {
			return Turn{}, w.connections.Refusal()
		}
	}
	w.users++
	return Turn{w}, nil
}

// End gives the turn back. Further calls do nothing.
func (t *Turn) End() {
	w := t.work
	if w == nil {
		return
	}
	t.work = nil
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.users--; w.users == 0 {
		w.turn.End()
	}
}
