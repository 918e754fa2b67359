package httpapi

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/wire"
)

// Resources are what the requests of one broker share.
type Resources struct {
	Responses *ResponseBudget
	Requests  *fair.Scheduler[uuid.UUID] // handlers that run at once
	Database  context.Context            // from dbwork.Connections.Attach

	Keys        *seal.Ring                           // of error texts and trace data
	SealsValues func(tenant uuid.UUID) (bool, error) // whether new ones are encrypted
}

// DBTimeout limits how long a statement waits for a connection, and the total time of a read.
const DBTimeout = 5 * time.Second

// slowReadTimeout replaces DBTimeout where a result is reused. A read that timed out would be repeated by every poll.
const slowReadTimeout = 15 * time.Second

// turnWait limits the wait for a request's turn, to a third of what a gateway waits for a response.
const turnWait = 10 * time.Second

// NoTurn returns the error for work that waited too long behind other work.
func NoTurn() error {
	e := wire.Wrap(wire.BrokerOverloaded, errNoTurn)
	e.Detail = "too many of the tenant's requests are waiting for their turn; send fewer at once"
	e.RetryAfter, e.Outcome = time.Second, wire.OutcomeNone
	return e
}

var errNoTurn = errors.New("timed out waiting for a turn")

// IsNoTurn reports whether err comes from NoTurn.
func IsNoTurn(err error) bool { return errors.Is(err, errNoTurn) }

// DBContext returns the context for one statement of a tenant. Writes observe it only until they have a connection.
func (r *Resources) DBContext(tenant uuid.UUID) (context.Context, context.CancelFunc) {
	return context.WithTimeout(dbwork.ForTenant(r.Database, tenant), DBTimeout)
}

// DBContext returns the context for one statement of the caller.
func (x *Exchange) DBContext() (context.Context, context.CancelFunc) {
	if x.SlowReads {
		return context.WithTimeout(x.TenantContext(), slowReadTimeout)
	}
	return x.resources.DBContext(x.Caller.Tenant)
}

// TenantContext is DBContext without a timeout.
func (x *Exchange) TenantContext() context.Context {
	return dbwork.ForTenant(x.resources.Database, x.Caller.Tenant)
}

// TakeTurn waits until the request may run beside the others. The broker calls it before most handlers; a handler
// that calls it first must also end the turn.
//
// A hang-up withdraws the request only until its first turn, because it may have changed something afterwards.
func (x *Exchange) TakeTurn() error {
	if x.turn != nil {
		return nil
	}
	var client *netconn.HangUp
	var gone <-chan struct{}
	if !x.hadTurn && !x.Settles {
		client, gone = &x.HangUp, x.HangUp.Done()
	}
	if !client.Gone() {
		x.turn = x.resources.Requests.BeginFor(x.Caller.Tenant, x.Route.Name(), turnWait, gone)
	}
	switch {
	case x.turn != nil:
		x.hadTurn = true
		return nil
	case client.Gone():
		return netconn.ErrWithdrawn
	}
	return NoTurn()
}

// EndTurn gives back the request's turn and reports whether it had one. A handler calls it before it waits for
// anything but the database, and TakeTurn afterwards.
func (x *Exchange) EndTurn() bool {
	if x.turn == nil {
		return false
	}
	x.turn.End()
	x.turn = nil
	return true
}
