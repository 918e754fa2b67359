package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit/launch"
)

// fleetSystem is two gateways with their Redis, broker and database. It does not use the world's database, because the
// gateway there has no Redis, and gateways that see such a peer enter degraded mode.
type fleetSystem struct {
	fleetCase
	w *world

	dir, dsn string
	gateways []*lone
	redis    *redis.Client // nil without Redis
	redisPID int
	stops    []func() error
}

func (f *fleetSystem) start(ctx context.Context) error {
	if err := files(uint64(2*len(f.clusters) + 1000)); err != nil {
		return err
	}
	if err := f.createDatabase(ctx); err != nil {
		return err
	}
	broker, err := f.startBroker(ctx)
	if err != nil {
		return err
	}
	if err := f.createClusters(ctx, broker); err != nil {
		return fmt.Errorf("create clusters: %w", err)
	}
	variables := []string{"QUEENGATE_POSTGRES_DSN=" + f.dsn, "GOGC="}
	if f.mode != "" {
		variables = append(variables, "QUEENGATE_QUOTA_MODE="+f.mode)
	}
	if f.w.redisBudget > 0 {
		variables = append(variables, fmt.Sprint("QUEENGATE_REDIS_BUDGET=", f.w.redisBudget))
	}
	if f.mode != "local" {
		addr, err := f.startRedis(ctx)
		if err != nil {
			return err
		}
		variables = append(variables, "QUEENGATE_REDIS_URL=redis://"+addr)
	}
	for _, name := range []string{"a", "b"} {
		g, err := f.w.startGateway(broker, append(variables, "QUEENGATE_DATA="+filepath.Join(f.dir, name))...)
		if err != nil {
			return err
		}
		f.stops = append(f.stops, g.stop)
		f.gateways = append(f.gateways, g)
		if err := g.green(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleetSystem) stop() (err error) {
	for _, stop := range slices.Backward(f.stops) {
		err = errors.Join(err, stop())
	}
	return err
}

// createDatabase lets the measured program create the schema, since it may be another release.
func (f *fleetSystem) createDatabase(ctx context.Context) (err error) {
	if f.dir, err = os.MkdirTemp(filepath.Dir(f.w.data), "fleet_"); err != nil {
		return err
	}
	name := filepath.Base(f.dir)
	if _, err := f.w.db.Exec(ctx, "CREATE DATABASE "+name); err != nil {
		return err
	}
	f.stops = append(f.stops, func() error {
		_, err := f.w.db.Exec(context.WithoutCancel(ctx), "DROP DATABASE "+name+" WITH (FORCE)")
		return err
	})
	cfg := f.w.db.Config().ConnConfig
	f.dsn = fmt.Sprintf("host='%s' port=%d user=%s dbname=%s", cfg.Host, cfg.Port, cfg.User, name)
	migrate := exec.CommandContext(ctx, f.w.bin, "migrate", "--postgres", f.dsn)
	migrate.Env = launch.Environ()
	if out, err := migrate.CombinedOutput(); err != nil {
		return fmt.Errorf("migrate: %w\n%s", err, out)
	}
	return nil
}

// startBroker returns the URL of the broker, or of the stub.
func (f *fleetSystem) startBroker(ctx context.Context) (string, error) {
	if f.saturate {
		certs := filepath.Dir(f.w.up.Credentials.CAFile)
		stub, err := startUpstream(filepath.Join(certs, "localhost.pem"), filepath.Join(certs, "localhost.key"))
		if err != nil {
			return "", err
		}
		f.stops = append(f.stops, stub.stop)
		return "http://" + stub.plain, nil
	}
	trust, err := launch.CellSettings(f.w.data, "local")
	if err != nil {
		return "", err
	}
	b, err := startLone(f.w.bin, f.dsn, append(trust, "GOGC=")...)
	if err != nil {
		return "", err
	}
	f.stops = append(f.stops, b.stop)
	return "http://" + b.addr, b.green(ctx)
}

// startRedis returns the address for the gateways. It is a TCP address, because a Unix socket costs Redis less CPU time.
func (f *fleetSystem) startRedis(ctx context.Context) (string, error) {
	bin, err := program("redis-server")
	if err != nil {
		return "", err
	}
	addr, err := freeAddress()
	if err != nil {
		return "", err
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", err
	}
	// With a session of its own, Linux schedules Redis as a group beside the load, so fewer of its replies miss redis.budget.
	c, err := startChild(exec.Command("setsid", bin, "--bind", host, "--port", port, "--save", "", "--dir", f.dir), "")
	if err != nil {
		return "", err
	}
	f.redisPID = c.pid()
	f.redis = redis.NewClient(&redis.Options{Addr: addr})
	f.stops = append(f.stops, c.stop, f.redis.Close)
	if err := reached(ctx, c, "tcp", addr); err != nil || !f.far {
		return addr, err
	}
	link, err := newSlowLink("tcp", addr, redisDistance)
	if err != nil {
		return "", err
	}
	f.stops = append(f.stops, link.Close)
	return link.Addr().String(), nil
}

// seedFleet skips the triggers, so it must run before the gateways start. Cluster n has the key largeGatewayKey(n).
// A cluster is left out if its plan does not have the given rates.
const seedFleet = `WITH wanted AS (
		SELECT gen_random_uuid() AS id, n, p.*
		FROM unnest($1::text[], $2::float8[], $3::float8[]) WITH ORDINALITY d (code, requests, messages, n)
		JOIN queengate.plans p ON (p.code, p.max_req_per_sec, p.max_msgs_per_sec) = (d.code, d.requests, d.messages)
	), tenants AS (
		INSERT INTO queengate.tenants (id, slug, name) SELECT id, 'customer-' || n, 'Customer' FROM wanted
	), clusters AS (
		INSERT INTO queengate.clusters (id, tenant_id, slug, plan_code, cell) SELECT id, id, 'customer-' || n, code, 'local' FROM wanted
	)
	INSERT INTO queengate.api_keys (cluster_id, name, public_id, hash, scopes, max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst)
	SELECT id, 'application', lpad(n::text, 8, '0'), sha256(('qk_live_' || lpad(n::text, 43, '0'))::bytea), '{produce,consume}', key.*
	FROM wanted LEFT JOIN LATERAL (SELECT max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst) key ON $4`

func (f *fleetSystem) createClusters(ctx context.Context, broker string) error {
	db, err := pgx.Connect(ctx, f.dsn)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	if _, err := db.Exec(ctx, "SELECT queengate.create_cell('local', $1)", broker); err != nil {
		return err
	}
	if _, err := db.Exec(ctx, "SET session_replication_role = replica"); err != nil {
		return err
	}
	var codes []string
	var requests, messages []float64
	for _, c := range f.clusters {
		codes = append(codes, c.plan.code)
		requests = append(requests, c.plan.requests)
		messages = append(messages, c.plan.messages)
	}
	created, err := db.Exec(ctx, seedFleet, codes, requests, messages, f.keyLimits)
	if err != nil {
		return err
	}
	if int(created.RowsAffected()) != len(f.clusters) {
		return errors.New("the built-in plans have other rates than planMix; update it")
	}
	_, err = db.Exec(ctx, "ANALYZE queengate.tenants, queengate.clusters, queengate.api_keys")
	return err
}
