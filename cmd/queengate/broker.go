package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/memory"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/internal/run"
	"github.com/queengate/queengate/mesh"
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
	keys, err := c.Broker.ReadCellKeys()
	if err != nil {
		return usageError{err}
	}
	database, err := openQueues(ctx, log, c)
	if err != nil {
		return err
	}
	defer database.Close()
	ln, err := listen(ctx, "broker.addr", c.Broker.Addr)
	if err != nil {
		return err
	}
	local, err := listenSocket(ctx, "broker.socket", c.Broker.Socket)
	if err != nil {
		return err
	}
	m, err := newMesh(ctx, log, &c.Mesh)
	if err != nil {
		return err
	}
	reg := obs.NewRegistry()
	tracer, err := newTracer(&c.Otel, log, "broker", reg)
	if err != nil {
		return err
	}
	disk, closeSpool, err := openSpool(log, &c.Broker)
	if err != nil {
		return err
	}
	defer func() { ended = errors.Join(ended, closeSpool()) }()
	b, err := newBroker(&c.Broker, c.PopTimeout, brokerParts{log: log, keys: keys, pool: database.Pool, watch: database.Watch, reg: reg, ln: ln, local: local, mesh: m, spool: disk, tracer: tracer})
	if err != nil {
		return err
	}
	group := run.New(log, config.StopBudget)
	ops, err := listen(ctx, "ops", c.Ops)
	if err != nil {
		return err
	}
	if ops != nil {
		group.Add("ops", obs.NewOps(log, ops, reg, map[string]obs.Health{"database": pinged(database.Pool), "broker": b.Serving}))
	}
	group.Add("memory", memory.New(reg))
	group.Add("memory limit", c.Broker.MemoryLimit)
	group.Add("tracing", tracer)
	group.Add("database", database)
	group.Add("broker", b)
	return group.Run(ctx)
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
		return nil, usageError{errors.Join(err, closed(ln))}
	}
	return m, nil
}

func closed(ln net.Listener) error {
	if ln == nil {
		return nil
	}
	return ln.Close()
}
