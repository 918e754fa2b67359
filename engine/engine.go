// Package engine runs a Queengate broker inside a Go program, on the program's PostgreSQL.
//
// Applications should use this package to embed a broker, instead of importing package broker.
//
// An engine serves queues, transactions, KV, timers, streams and ephemeral queues through the usual [client.Client],
// over in-memory connections. It has one tenant, no credentials and no plan limits. A process may run several, on the
// same database or on different ones.
package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp/fasthttputil"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/pg"
)

// Config holds the settings of an engine. Only DSN is required.
type Config struct {
	DSN            string // PostgreSQL URL or key=value string; sslmode defaults to verify-full beyond loopback
	MaxConns       int32  // pool size, at least 4; default 16. One more connection checks health
	SkipMigrations bool   // fail on an outdated schema instead of updating it

	// SpoolDir holds pushes while PostgreSQL is unavailable; without it they fail. Each engine needs its own.
	// A push to an ordered queue uses it only through [client.Client.WithSpool].
	SpoolDir      string
	SpoolMaxBytes int64 // default 1 GiB

	// Listener also serves the HTTP API, without authentication. Beyond loopback it needs Broker.Anonymous. Engines on one
	// database need it to share ephemeral queues. The engine closes it, even if Start fails.
	Listener net.Listener

	Logger *slog.Logger // nil discards the log

	// Broker tunes caches, limits, retention and encryption. Addr, Tenancy and JWT must be unset.
	Broker broker.Config
}

func (c *Config) validate() error {
	switch {
	case c.DSN == "":
		return errors.New("DSN is empty: want the address of a PostgreSQL database")
	case c.MaxConns != 0 && c.MaxConns < 4:
		return fmt.Errorf("MaxConns = %d: want at least 4", c.MaxConns)
	case c.Broker.Addr != "":
		return errors.New("Broker.Addr is not supported: set Listener")
	case c.Broker.Tenancy || c.Broker.JWT != nil:
		return errors.New("Broker.Tenancy and Broker.JWT are not supported: run `queengate broker` to authenticate clients")
	case c.Listener != nil && !isLocal(c.Listener.Addr()) && !c.Broker.Anonymous:
		return fmt.Errorf("a Listener on %s would serve other machines without credentials: listen on 127.0.0.1, or set Broker.Anonymous",
			c.Listener.Addr())
	}
	return c.Broker.Validate()
}

// isLocal reports whether only this machine can reach a listener.
func isLocal(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return !ok || tcp.IP.IsLoopback()
}

// workerIdleTime is short because Close has to wait it out.
const workerIdleTime = 100 * time.Millisecond

// Engine is a running broker. It is safe for concurrent use.
type Engine struct {
	client  *client.Client
	metrics *prometheus.Registry

	stop    context.CancelFunc
	closers []func() error // run in reverse order
	done    chan struct{}
	err     error // set before done is closed
}

// Start connects to PostgreSQL, updates the schema and returns an engine that is ready for requests. ctx bounds only the
// start; the engine runs until [Engine.Close].
func Start(ctx context.Context, cfg Config) (*Engine, error) {
	e := &Engine{metrics: prometheus.NewRegistry(), done: make(chan struct{})}
	b, err := e.open(ctx, &cfg)
	if err != nil {
		if cfg.Listener != nil {
			e.closers = append(e.closers, cfg.Listener.Close)
		}
		return nil, fmt.Errorf("engine: %w", errors.Join(err, e.release()))
	}
	ctx, e.stop = context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(e.done)
		e.err = errors.Join(b.Run(ctx), e.release())
		// fasthttp's worker cleanup cannot be joined. It sees the shutdown after its current sleep.
		time.Sleep(2 * cfg.Broker.WorkerIdleTime)
	}()
	return e, nil
}

func (e *Engine) open(ctx context.Context, cfg *Config) (*broker.Broker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	spool, closeSpool, err := cell.OpenSpool(log, cfg.SpoolDir, cmp.Or(cfg.SpoolMaxBytes, 1<<30))
	if err != nil {
		return nil, fmt.Errorf("SpoolDir: %w", err)
	}
	e.closers = append(e.closers, closeSpool)

	at := pg.Config{DSN: cfg.DSN, MaxConn: cmp.Or(cfg.MaxConns, 16), AppName: "queengate-engine", Log: log}
	at.Admit = cell.SameQueueDatabase(log, cfg.SpoolDir).Admit
	if cfg.SpoolDir != "" {
		at.TimelineFile = filepath.Join(cfg.SpoolDir, "timelines")
	}
	db, err := cell.OpenDatabase(ctx, at, !cfg.SkipMigrations)
	if err != nil {
		return nil, err
	}
	e.closers = append(e.closers, func() error { db.Close(); return nil })
	if err := db.Prepare(ctx); err != nil {
		return nil, err
	}

	if err := cell.CheckKeys(ctx, db.Pool, cfg.Broker.Encryption); err != nil {
		return nil, fmt.Errorf("Broker.Encryption: %w", err)
	}

	pipe := memoryListener{fasthttputil.NewInmemoryListener()}
	transport := &http.Transport{DialContext: pipe.dial, MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute}
	// An embedded broker does not restart, so a call after Close should not wait for that.
	retry := client.Retry{Attempts: 4}
	if e.client, err = client.New(client.Options{URLs: []string{"http://engine"}, HTTPClient: &http.Client{Transport: transport}, Retry: retry}); err != nil {
		return nil, err
	}
	e.closers = append(e.closers, func() error { e.client.Close(); return nil })

	deps := broker.Deps{Registry: e.metrics, Listener: pipe, Spool: spool}
	if cfg.Listener != nil {
		deps.Listener, deps.Socket = plainListener{cfg.Listener}, pipe
	}
	cfg.Broker.WorkerIdleTime = cmp.Or(cfg.Broker.WorkerIdleTime, workerIdleTime)
	return cell.NewBroker(log, db.Pool, db.Watch, deps, cfg.Broker)
}

func (e *Engine) release() (err error) {
	for _, closer := range slices.Backward(e.closers) {
		err = errors.Join(err, closer())
	}
	return err
}

// Client returns the engine's client. After Close its calls fail with an error that wraps [net.ErrClosed].
func (e *Engine) Client() *client.Client { return e.client }

// Metrics returns this engine's Prometheus metrics. Nothing is registered globally.
func (e *Engine) Metrics() prometheus.Gatherer { return e.metrics }

// Done is closed when the engine has stopped, through Close or a fatal error that Close then returns. A database outage
// is not fatal.
func (e *Engine) Done() <-chan struct{} { return e.done }

// Close ends waiting pops, lets running requests finish within Broker.DrainTimeout, and stops every goroutine and
// connection of the engine. It may be called more than once.
func (e *Engine) Close() error {
	e.stop()
	<-e.done
	return e.err
}
