package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/cmd/queengate/internal/memory"
	"github.com/queengate/queengate/dashboard"
)

// runBroker runs a broker until ctx ends. It needs no database to start, only to become ready.
func runBroker(ctx context.Context, in *invocation) (ended error) {
	c, err := in.load(nil)
	if err != nil {
		return err
	}
	log, flush, err := in.stderrLogger(c)
	if err != nil {
		return err
	}
	defer flush()
	p := newProcess(log, c)
	defer func() { ended = errors.Join(ended, p.close()) }()

	o := brokerOptions{log: log}
	if o.keys, err = c.Broker.ReadCellKeys(); err != nil {
		return usageError{err}
	}
	if o.database, err = p.openQueueDatabase(ctx); err != nil {
		return err
	}
	if err := o.database.Prepare(ctx); transient(err) {
		log.Warn("the database is unavailable; the broker starts but is not ready", "err", err)
	} else if err != nil {
		return fmt.Errorf("postgres.dsn: %w", err)
	} else {
		o.databaseReached = true
	}
	if o.socket, err = listenSocket(ctx, "broker.socket", c.Broker.Socket); err != nil {
		return err
	}
	if o.mesh, err = newMesh(ctx, log, &c.Mesh); err != nil {
		return err
	}
	if err := p.addBroker(ctx, o); err != nil {
		return err
	}
	return p.run(ctx)
}

// brokerOptions is what `broker` and `up` provide in different ways.
type brokerOptions struct {
	log      *slog.Logger
	keys     map[string]ed25519.PublicKey // of the gateways, by key id
	database *queueDatabase
	socket   net.Listener // optional
	pipes    net.Listener // optional; for the gateway in this process
	mesh     broker.Mesh  // optional

	databaseReached bool
}

// addBroker adds a broker and its supporting components to the process.
func (p *process) addBroker(ctx context.Context, o brokerOptions) error {
	c := &p.config.Broker
	cfg, err := p.config.BrokerOptions(o.log)
	if err != nil {
		return usageError{err}
	}
	cfg.Keys = o.keys
	err = p.checkKeysAtStart(ctx, "encryption keys", o.databaseReached, func(ctx context.Context) error {
		return checkEncryptionKeys(ctx, o.database.Pool, cfg.Encryption)
	})
	if err != nil {
		return err
	}
	ln, err := p.listen(ctx, "broker.addr", c.Addr)
	if err != nil {
		return err
	}
	tracer, err := p.addTracer("broker")
	if err != nil {
		return err
	}
	if c.SpoolDir == "" {
		p.log.Warn("broker.spool_dir is not set: pushes are refused while the database is unavailable")
	}
	spool, closeSpool, err := cell.OpenSpool(p.log, c.SpoolDir, c.SpoolMaxBytes)
	if err != nil {
		return fmt.Errorf("broker.spool_dir: %w", err)
	}
	p.onClose(closeSpool)
	b, err := cell.NewBroker(o.log, o.database.Pool, o.database.Watch, broker.Deps{
		Registry: p.metrics, Listener: ln, Socket: o.socket, InProcess: o.pipes, Mesh: o.mesh, Spool: spool, Tracer: tracer,
		Dashboard: dashboard.BrokerHandler(), Identity: o.database.identity,
	}, cfg, store.LeaseAsyncCommit(c.LeaseAsync))
	if err != nil {
		return usageError{err}
	}
	p.health["database"], p.health["broker"] = o.database.health(b), b.Serving
	p.group.Add("memory limit", c.MemoryLimit)
	if os.Getenv("GOGC") == "" {
		p.group.Add("garbage collection", memory.Growth(memory.MaxGrowth))
	}
	p.group.Add("database", o.database)
	p.group.Add("broker", b)
	return nil
}

// newMesh opens the mesh's port, or returns nil when there are no peers.
func newMesh(ctx context.Context, log *slog.Logger, c *config.Mesh) (broker.Mesh, error) {
	cfg := c.Options()
	if !cfg.Enabled() {
		if len(cfg.Secrets) > 0 || cfg.CertFile != "" {
			log.Warn("the mesh is off, although it has a secret or certificates: set mesh.peers")
		}
		return nil, nil
	}
	ln, err := listen(ctx, "mesh.addr", cfg.Addr)
	if err != nil {
		return nil, err
	}
	name, err := os.Hostname()
	if err != nil {
		name = cfg.Addr
	}
	m, err := mesh.New(log.With("part", "mesh"), cfg, name, ln)
	if err != nil {
		return nil, usageError{err} // the process exits, which closes the port
	}
	return m, nil
}
