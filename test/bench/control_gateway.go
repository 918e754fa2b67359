package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/migrations"
)

const (
	largeGatewayClusters = 100_000
	largeGatewayMiB      = 600
)

// seedLargeGateway skips the triggers, which would take minutes. Cluster n has the keys largeGatewayKey(n) and one more.
const seedLargeGateway = `SELECT queengate.create_cell('large', 'http://%s');
	SET LOCAL session_replication_role = replica;
	INSERT INTO queengate.tenants (slug, name) SELECT 'customer-' || n, 'Customer' FROM generate_series(1, %d) n;
	INSERT INTO queengate.clusters (id, tenant_id, slug, plan_code, cell) SELECT id, id, slug, 'free', 'large' FROM queengate.tenants;
	INSERT INTO queengate.users (id, tenant_id, email) SELECT id, id, slug || '@example.com' FROM queengate.tenants;
	INSERT INTO queengate.cluster_roles (tenant_id, user_id, cluster_id, role) SELECT id, id, id, 'admin' FROM queengate.tenants;
	INSERT INTO queengate.api_keys (cluster_id, name, public_id, hash, scopes)
	SELECT id, 'application', lpad(substr(slug, 10), 8, pad), sha256(('qk_live_' || lpad(substr(slug, 10), 43, pad))::bytea), '{produce,consume}'
	FROM queengate.clusters, unnest('{0,A}'::text[]) pad;
	ANALYZE queengate.tenants, queengate.clusters, queengate.api_keys`

func largeGatewayKey(n int) string { return fmt.Sprintf("qk_live_%043d", n) }

// largeGateway measures the CPU time and peak memory of a gateway with default settings, on a database and broker of its own.
func (w *world) largeGateway(ctx context.Context, _ time.Duration) (_ sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	g := &largeGateway{world: w}
	var brokerAddr, brokerOps string
	for _, addr := range []*string{&g.addr, &g.ops, &brokerAddr, &brokerOps} {
		if *addr, err = freeAddress(); err != nil {
			return sample{}, err
		}
	}
	if g.dir, err = os.MkdirTemp(filepath.Dir(w.data), "large_"); err != nil {
		return sample{}, err
	}
	database := filepath.Base(g.dir)
	dsn, err := w.newBrokerDatabase(ctx, database)
	if err != nil {
		return sample{}, err
	}
	defer func() {
		_, dropErr := w.db.Exec(ctx, "DROP DATABASE "+database+" WITH (FORCE)")
		err = errors.Join(err, dropErr)
	}()
	g.env = []string{"QUEENGATE_POSTGRES_DSN=" + dsn, "GOGC="}
	if g.db, err = pgx.Connect(ctx, dsn); err != nil {
		return sample{}, err
	}
	defer g.db.Close(ctx)
	broker, err := g.prepare(ctx, brokerAddr, brokerOps)
	if err != nil {
		return sample{}, err
	}
	defer broker.Kill()
	defer g.kill()
	err = g.measure(ctx, func(available bool) error {
		_, err := w.db.Exec(ctx, fmt.Sprintf("ALTER DATABASE %s ALLOW_CONNECTIONS %v", database, available)) // existing sessions stay
		return err
	})
	return sample{figures: g.figures}, err
}

type largeGateway struct {
	world          *world
	db             *pgx.Conn
	env            []string
	addr, ops, dir string
	process        *launch.Process
	cpu            time.Duration // of the process, before the current step
	revoked        int           // clusters up to this one have lost a key
	figures        []figure
}

// prepare fills the database and starts its broker.
func (g *largeGateway) prepare(ctx context.Context, addr, ops string) (*launch.Process, error) {
	if err := migrations.Apply(ctx, g.db.Config(), migrations.Gateway); err != nil {
		return nil, err
	}
	if _, err := g.db.Exec(ctx, fmt.Sprintf(seedLargeGateway, addr, largeGatewayClusters)); err != nil {
		return nil, err
	}
	trust, err := launch.CellSettings(g.world.data, "large")
	if err != nil {
		return nil, err
	}
	return launch.Part(ctx, g.world.bin, ops, append(trust, g.env...), "broker", "--broker", addr)
}

func (g *largeGateway) measure(ctx context.Context, setAvailable func(bool) error) error {
	const (
		forceReload = "UPDATE queengate.inval_log SET at = at - interval '1 second'" // as after a restore
		editPlan    = "UPDATE queengate.plans SET max_queues = max_queues + 1 WHERE code = 'free'"
	)
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"first start", func() error { return g.restart(ctx) }},
		{"a revocation", func() error { return g.change(ctx, "") }},
		{"a full reload", func() error { return g.change(ctx, forceReload) }},
		{"an edit of the plan", func() error { return g.change(ctx, editPlan) }},
		{"a full reload with an edit of the plan", func() error { return g.change(ctx, forceReload+";"+editPlan) }},
		{"restart after a revocation", func() error { g.kill(); return errors.Join(g.revoke(ctx, ""), g.restart(ctx)) }},
		{"start from the file", func() error { return errors.Join(setAvailable(false), g.restart(ctx)) }},
		{"end of the outage", func() error { return errors.Join(setAvailable(true), g.change(ctx, "")) }},
	} {
		if err := step.run(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		// A revocation deletes the file, so each step includes writing it.
		err := g.await(ctx, func() error {
			_, err := os.Stat(filepath.Join(g.dir, "control.book"))
			return err
		})
		peak, peakErr := peakResidentBytes(g.process.PID())
		if err := errors.Join(err, peakErr); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		before := g.cpu
		g.cpu = runTime(g.process.PID())
		g.figures = append(g.figures, figure{name: step.name + ": CPU time", unit: "s", value: (g.cpu - before).Seconds()},
			figure{step.name + ": peak RSS since the start", "MiB", peak / (1 << 20), largeGatewayMiB, largeGatewayMiB})
	}
	return nil
}

func (g *largeGateway) kill() {
	if g.process != nil {
		g.process.Kill()
	}
	g.process, g.cpu = nil, 0
}

// restart also checks that the gateway refuses the last revoked key as soon as it is ready, and accepts another.
func (g *largeGateway) restart(ctx context.Context) (err error) {
	g.kill()
	env := append([]string{"QUEENGATE_GATEWAY_CELL_KEY_FILE=" + filepath.Join(g.world.data, "keys", "cell.key")}, g.env...)
	if g.process, err = launch.Part(ctx, g.world.bin, g.ops, env, "gateway", "--data", g.dir, "--http", g.addr, "--https", "off"); err != nil {
		return err
	}
	return errors.Join(g.emptyPush(ctx, g.revoked, http.StatusUnauthorized), g.emptyPush(ctx, largeGatewayClusters, http.StatusBadRequest))
}

// revoke runs sql, and revokes another key in the same transaction.
func (g *largeGateway) revoke(ctx context.Context, sql string) error {
	g.revoked++
	_, err := g.db.Exec(ctx, fmt.Sprintf("%s; SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys WHERE hash = sha256('%s')", sql, largeGatewayKey(g.revoked)))
	return err
}

// change is revoke, and waits until the gateway has applied it.
func (g *largeGateway) change(ctx context.Context, sql string) error {
	if err := g.revoke(ctx, sql); err != nil {
		return err
	}
	return g.await(ctx, func() error { return g.emptyPush(ctx, g.revoked, http.StatusUnauthorized) })
}

// emptyPush sends a request that the gateway refuses by itself, with 400 if the cluster's key is valid.
func (g *largeGateway) emptyPush(ctx context.Context, cluster, status int) error {
	return controlSystem{launch.Credentials{GatewayURL: "http://" + g.addr}}.call(ctx, largeGatewayKey(cluster), "POST", "/api/v1/push", "", status)
}

func (g *largeGateway) await(ctx context.Context, check func() error) error {
	for err := check(); err != nil; err = check() {
		if settle(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("%w\n%s", err, g.process.Output())
		}
	}
	return nil
}
