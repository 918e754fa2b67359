package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/cmd/queengate/internal/memory"
	"github.com/queengate/queengate/cmd/queengate/internal/run"
	"github.com/queengate/queengate/controlplane/restore/presence"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/internal/telemetry/tracing"
)

// process holds what the components of `up`, `gateway` and `broker` share. A command creates one, calls addBroker,
// addGateway or both, and runs it. Components start in the order in which they were added, and stop in reverse.
type process struct {
	config  *config.Config
	log     *slog.Logger
	group   *run.Group
	metrics *prometheus.Registry
	health  map[string]obs.Health // the checks behind /readyz and /healthz
	lineage presence.Tracker      // of the control database

	listeners      map[string]net.Listener // by setting; nil for an address that is off
	trustedProxies []netip.Prefix          // may send a PROXY protocol header to the operators' port
	closers        []func() error
}

func newProcess(log *slog.Logger, c *config.Config) *process {
	p := &process{
		config: c, log: log, group: run.New(log, config.StopBudget), metrics: obs.NewRegistry(),
		health: map[string]obs.Health{}, listeners: map[string]net.Listener{},
	}
	if c.Ops != "" { // first, so that it reports on the other components until they have stopped
		p.group.Add("ops", run.Func(func(ctx context.Context) error {
			ln := opsListener(p.listeners["ops"], p.trustedProxies)
			return obs.NewOps(log.With("part", "ops"), ln, p.metrics, p.health).Run(ctx)
		}))
	}
	p.group.Add("memory", memory.New(p.metrics))
	return p
}

// run runs the components until ctx ends or one of them fails.
func (p *process) run(ctx context.Context) error {
	if _, err := p.listen(ctx, "ops", p.config.Ops); err != nil {
		return err
	}
	return p.group.Run(ctx)
}

// listen returns the listener of a setting, and opens it on the first call. `up` opens its ports in advance, because it
// needs their numbers.
func (p *process) listen(ctx context.Context, key, addr string) (ln net.Listener, err error) {
	if p.listeners[key] == nil {
		p.listeners[key], err = listen(ctx, key, addr)
	}
	return p.listeners[key], err
}

// addTracer adds the tracer of the gateway or the broker. It returns nil when tracing is off.
func (p *process) addTracer(part string) (*tracing.Tracer, error) {
	cfg, err := p.config.Otel.Options(part)
	if err != nil {
		return nil, usageError{err}
	}
	t, err := tracing.New(p.log.With("part", "tracing"), cfg, prometheus.WrapRegistererWith(prometheus.Labels{"part": part}, p.metrics))
	if err != nil {
		return nil, usageError{err}
	}
	p.group.Add(part+" tracing", t)
	return t, nil
}

// onClose registers the release of a resource that must outlive the components.
func (p *process) onClose(release func() error) { p.closers = append(p.closers, release) }

// close releases the resources in reverse order. Call it also after a failed start.
func (p *process) close() (err error) {
	for _, release := range slices.Backward(p.closers) {
		err = errors.Join(err, release())
	}
	return err
}
