// Package httpapi is what the broker's route handlers share: the request state, JSON responses, the response memory
// budget and fair scheduling.
package httpapi

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// Handler serves one route. The broker turns a returned error into the response.
type Handler func(*Exchange) error

// Routes holds the handlers of a group of routes.
type Routes = map[wire.Op]Handler

// Args parses the query of a request.
func (x *Exchange) Args(known ...string) *wire.Args {
	return wire.ParseArgs(x.Ctx.URI().QueryString(), known...)
}

// Exchange is one request and its response.
type Exchange struct {
	Ctx         *fasthttp.RequestCtx
	Begin       time.Time
	RequestID   string
	Route       *wire.Route
	Params      wire.Params
	Body        []byte      // private to the request after OwnBody; until then, valid only while the handler runs
	Parser      wire.Parser // reads the body and collects the warnings
	Caller      authn.Identity
	Span        tracing.Span
	HangUp      netconn.HangUp
	Settles     bool // it acknowledges or extends, so a hang-up does not withdraw it
	Withdrawn   bool // a hang-up has ended it
	Parked      bool // detached from its goroutine; the broker resumes it later
	SlowReads   bool // its statements get slowReadTimeout
	resources   *Resources
	turn        *fair.Turn[uuid.UUID] // nil: the request holds none
	hadTurn     bool
	Reserved    int64  // bytes held of the response budget
	ErrorPrefix []byte // JSON members, each with a trailing comma, that start an error body

	// A handler of statistics sets these to restrict the reuse of its response.
	MustBeCurrent bool   // no later request may get it
	QueueSet      string // it lists the queues of this store.QueueSetVersion
}

// NewExchange starts a request and sets its id on the response.
func NewExchange(ctx *fasthttp.RequestCtx, resources *Resources) *Exchange {
	x := &Exchange{Ctx: ctx, resources: resources, Begin: time.Now(), RequestID: httpkit.TakeRequestID(ctx.Request.Header.Peek(wire.HeaderRequestID))}
	x.Body = ctx.PostBody()
	httpkit.SetRequestID(&ctx.Response.Header, x.RequestID)
	return x
}

// CopyForBackground returns a copy of the request with an empty response, for a handler that runs after the request has
// ended. Its statements end with database, which must come from dbwork.Connections.Attach.
func (x *Exchange) CopyForBackground(database context.Context) *Exchange {
	resources := *x.resources
	resources.Database = database
	c := &Exchange{Ctx: &fasthttp.RequestCtx{}, Begin: x.Begin, RequestID: x.RequestID, Route: x.Route, Params: x.Params, Body: x.Body, Caller: x.Caller, resources: &resources}
	x.Ctx.Request.CopyTo(&c.Ctx.Request)
	return c
}

// FollowUp returns a detached request of the same caller, which begins now.
func (x *Exchange) FollowUp(route *wire.Route, params wire.Params) *Exchange {
	return &Exchange{Begin: time.Now(), RequestID: x.RequestID, Route: route, Params: params, Caller: x.Caller, Parked: true, resources: x.resources}
}

// PrefixErrorBody inserts ErrorPrefix at the start of the error body already written.
func (x *Exchange) PrefixErrorBody() {
	if len(x.ErrorPrefix) == 0 {
		return
	}
	rest := x.Ctx.Response.Body()[1:]
	body := make([]byte, 0, 1+len(x.ErrorPrefix)+len(rest))
	body = append(append(append(body, '{'), x.ErrorPrefix...), rest...)
	x.Ctx.Response.SetBodyRaw(body)
}

// Reply responds with the JSON that fill appends to the response's pooled buffer.
func (x *Exchange) Reply(status int, fill func(dst []byte) []byte) {
	r := &x.Ctx.Response
	r.SetStatusCode(status)
	r.Header.SetContentType(httpkit.ContentTypeJSON)
	r.SwapBody(fill(r.SwapBody(nil)[:0]))
}

// DBUnavailable reports whether err means that the database is unavailable.
func DBUnavailable(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == wire.DatabaseUnavailable
}

// Overloaded reports whether err means that the work got no turn and was not done.
func Overloaded(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == wire.BrokerOverloaded
}
