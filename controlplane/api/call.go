package control

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

const (
	requestTimeout = 15 * time.Second
	// catchUpTimeout bounds the wait for this gateway's cache to see a change.
	catchUpTimeout = time.Second
)

// call is the state of one request.
type call struct {
	ctx     context.Context
	api     *API
	r       *http.Request
	route   *route
	console bool
	caller  caller

	query    url.Values
	input    any            // the decoded body
	members  map[string]any // the same without a type, which shows the fields that were given
	prepared any            // the result of route.prepare

	readyCells, cellProblems []string          // see checkCells
	unsuitableCells          map[string]string // the cause, by slug

	// tenant and cluster come from the path or, in the console, from the host or X-Queen-Act-Cluster.
	tenant, cluster uuid.UUID

	db        querier // the transaction of a write, otherwise the pool
	committed []func()
	warnings  []string // quoted for the header; see warn
}

// afterCommit schedules f to run between the commit and the encoding of the response.
func (c *call) afterCommit(f func()) { c.committed = append(c.committed, f) }

// response is an encoded result.
type response struct {
	Body     jsontext.Value
	ETag     string
	replayed bool
	text     bool    // Body has the type route.text
	stream   *stream // replaces Body, and has that type too
}

func newResponse(out any) (*response, error) {
	if res, ok := out.(*response); ok {
		return res, nil
	}
	body, err := json.Marshal(out, json.Deterministic(true))
	if err != nil {
		return nil, err
	}
	etag, err := etagOf(out)
	return &response{Body: body, ETag: etag}, err
}

func (a *API) serve(w http.ResponseWriter, r *http.Request, console bool, methods map[string]*route) {
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	c := &call{ctx: ctx, api: a, r: r.WithContext(ctx), console: console, db: pg.Wrap(a.opts.Pool)}
	res, err := c.handle(methods)
	if err != nil {
		a.writeError(w, r, err)
		return
	}
	if res.stream != nil {
		writeHeader(w, http.StatusOK, c.route.text+"; charset=utf-8")
		res.stream.send(w)
		return
	}
	if res.text {
		write(w, http.StatusOK, c.route.text+"; charset=utf-8", res.Body)
		return
	}
	w.Header().Set("ETag", res.ETag)
	if len(c.warnings) > 0 {
		w.Header().Set(wire.HeaderWarning, strings.Join(c.warnings, ", "))
	}
	if res.replayed {
		w.Header().Set("Idempotent-Replayed", "true")
	}
	writeJSON(w, cmp.Or(c.route.status, http.StatusOK), append(res.Body, '\n'))
}

func writeJSON(w http.ResponseWriter, status int, body []byte) {
	write(w, status, "application/json", body)
}

func write(w http.ResponseWriter, status int, contentType string, body []byte) {
	writeHeader(w, status, contentType)
	_, _ = w.Write(body) // fails only if the client has gone
}

func writeHeader(w http.ResponseWriter, status int, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
}

func (c *call) handle(methods map[string]*route) (_ *response, err error) {
	if err := c.authenticate(methods[c.r.Method]); err != nil {
		return nil, err
	}
	if c.route, err = pickRoute(methods, c.r.Method); err != nil {
		return nil, err
	}
	for _, step := range []func() error{c.authorize, c.readQuery, c.readBody} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if c.route.writes() {
		res, err := c.write()
		if err != nil {
			return nil, c.addPaymentLink(err)
		}
		return res, nil
	}
	return c.read()
}

// read runs the handler with its statements in the tenant's turns. As with writes, all operators count as one tenant.
func (c *call) read() (*response, error) {
	c.db = fairReader{c.db, c.api.readers, c.tenant}
	out, err := c.run()
	if err != nil {
		return nil, err
	}
	return newResponse(out)
}

func (c *call) run() (any, error) {
	if err := c.resolvePath(); err != nil {
		return nil, err
	}
	if err := c.loadManager(); err != nil {
		return nil, err
	}
	if err := c.checkIfMatch(); err != nil {
		return nil, err
	}
	return c.route.handler.run(c)
}

// write runs the handler in a transaction, unless the request repeats one that has succeeded.
func (c *call) write() (*response, error) {
	key, err := c.idempotencyKey()
	if err != nil {
		return nil, err
	}
	if c.route.prepare != nil {
		if err := c.route.prepare(c); err != nil {
			return nil, err
		}
	}
	var out any
	var replay *response
	within := c.transact
	if c.route.callsCells {
		within = func(f func() error) error { return f() }
	}
	err = within(func() (err error) {
		if replay, err = key.load(c); err != nil || replay != nil {
			return err
		}
		if out, err = c.run(); err != nil {
			return err
		}
		return key.save(c, out)
	})
	if pg.MayConfirmWrite(err) || err == nil && c.route.callsCells { // no commit has waited for the standby
		err = cmp.Or(pg.Tx(c.ctx, c.api.opts.Pool, func(pgx.Tx) error { return nil }), err)
	}
	if err != nil || replay != nil {
		return replay, err
	}
	for _, f := range c.committed {
		f()
		if err := key.save(c, out); err != nil { // f may have amended the result
			return nil, err
		}
	}
	c.catchUp()
	return newResponse(out)
}

func newWriter() *fair.Semaphore[uuid.UUID] {
	return fair.NewSemaphore[uuid.UUID](1, 1, fair.NoLimit, nil)
}

// awaitWriteTurn waits for the tenant's turn, until the request ends. An operator's request has no tenant yet, so all operators share one.
func (c *call) awaitWriteTurn() bool {
	return c.api.writer.Enter(c.tenant, 0, math.MaxInt64, c.ctx.Done())
}

// transact runs f under the control database's write lock, so whatever f reads stays true until the commit.
func (c *call) transact(f func() error) error {
	if !c.awaitWriteTurn() {
		return c.ctx.Err()
	}
	defer c.api.writer.Leave()
	defer func() { c.db = pg.Wrap(c.api.opts.Pool) }()
	return pg.Tx(c.ctx, c.api.opts.Pool, func(tx pgx.Tx) error {
		c.db, c.committed = tx, nil
		actor, id := c.caller.actor()
		client, _ := netip.ParseAddrPort(c.r.RemoteAddr) // set by the gateway, which resolves trusted proxies
		if _, err := tx.Exec(c.ctx, `SELECT queengate.lock_changes(), queengate.act_as($1, $2), queengate.act_from($3),
			set_config('queengate.require_payment', $4, true)`,
			actor, id.String(), client.Addr().Unmap().String(), strconv.FormatBool(c.api.opts.Payment != nil)); err != nil {
			return err
		}
		return f()
	})
}

// catchUp waits briefly until this gateway enforces everything committed so far.
func (c *call) catchUp() {
	ctx, cancel := context.WithTimeout(c.ctx, catchUpTimeout)
	defer cancel()
	c.api.opts.Cache.Refresh(ctx)
}
