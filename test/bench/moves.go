package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

const (
	moveRate      = 500 // messages per second during a move
	moveProducers = 20
)

// moves is the group about moving a cluster between two cells, each with a broker and a database of its own on one server.
func (w *world) moves() group {
	move := func(bytes, partitions int, pauseTarget float64, againstDump bool, retries int) func(context.Context, time.Duration) (sample, error) {
		return func(ctx context.Context, _ time.Duration) (s sample, err error) {
			m := &moving{world: w, name: strings.ToLower(fresh("move")), partitions: partitions, active: partitions}
			defer func() { err = errors.Join(err, m.close(context.WithoutCancel(ctx))) }()
			if err := m.open(ctx, max(bytes/payloadBytes, partitions)); err != nil {
				return s, err
			}
			if err := m.addRetries(ctx, retries); err != nil {
				return s, err
			}
			return m.measure(ctx, pauseTarget, againstDump)
		}
	}
	return group{
		name: "move",
		cases: []kase{
			{"move-100mb", "100 MB in 1,000 partitions, under 500 messages a second", move(100e6, 1000, 2, true, 0)},
			{"move-1gb", "1 GB in 1,000 partitions", move(1e9, 1000, 2, true, 0)},
			{"move-10k", "10,000 partitions, each with a message and a cursor", move(0, 10_000, 0, false, 0)},
			{"move-100k", "100,000 partitions", move(0, 100_000, 0, false, 0)},
			{"move-idle-10k", "10,000 partitions of which 100 are active, with and without the copy before the pause", w.comparePauses(10_000)},
			{"move-idle-100k", "100,000 partitions of which 1,000 are active", w.comparePauses(100_000)},
			{"move-retries", "100,000 jobs of an unordered queue that wait for a retry", move(0, 1000, 0, false, 100_000)},
		},
		once: []string{"move-100mb", "move-1gb", "move-100k", "move-idle-100k", "move-retries"},
	}
}

// comparePauses moves a cluster with a hundredth of its partitions active, and moves it back with all of them copied in the pause.
func (w *world) comparePauses(partitions int) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, _ time.Duration) (s sample, err error) {
		m := &moving{world: w, name: strings.ToLower(fresh("move")), partitions: partitions, active: partitions / 100}
		defer func() { err = errors.Join(err, m.close(context.WithoutCancel(ctx))) }()
		if err := m.open(ctx, partitions); err != nil {
			return s, err
		}
		if s, err = m.measure(ctx, 0, false); err != nil {
			return s, err
		}
		for _, dsn := range m.dsns[:2] {
			if err := disablePrecopy(ctx, dsn); err != nil {
				return s, err
			}
		}
		// Without load, which would be refused if this pause outlasted the time that gateways hold a request.
		_, whole, _, err := m.move(ctx, "source")
		s.figures = append(s.figures,
			figure{"pause that copies all partitions", "s", whole.Seconds(), 0, 0},
			figure{"pause / pause that copies all partitions", "", s.figures[0].value / whole.Seconds(), 0.25, 0.25})
		return s, err
	}
}

// disablePrecopy drops the triggers that track changes, so that a cell moves clusters as in release 0.4.0.
func disablePrecopy(ctx context.Context, dsn string) error {
	db, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	for _, table := range []string{"log_partitions", "log_consumers"} {
		if _, err := db.Exec(ctx, fmt.Sprintf("DROP TRIGGER track_changes ON queen.%s; DROP TRIGGER track_inserts ON queen.%[1]s", table)); err != nil {
			return err
		}
	}
	return nil
}

// moving is one cluster with its source and target.
type moving struct {
	*world
	name       string
	partitions int
	active     int // partitions that get messages during the move
	api        *control.Client
	client     *target
	databases  []string
	dsns       []string // source, target, and an empty database for pg_restore
	brokers    []*lone
}

func (m *moving) open(ctx context.Context, messages int) (err error) {
	c := m.up.Credentials
	if m.api, err = control.New(control.Options{URL: c.GatewayURL, Key: c.OperatorKey}); err != nil {
		return err
	}
	for _, side := range []string{"source", "target", "restored"} {
		if err := m.addSide(ctx, side); err != nil {
			return err
		}
	}
	_, err = m.db.Exec(ctx, `SELECT queengate.set_limit_override(queengate.create_cluster(queengate.create_tenant($1), $1, 'free', $1 || '-source'), overrides)
		FROM queengate.clusters WHERE slug = $2`, m.name, c.Cluster)
	if err != nil {
		return err
	}
	key, err := m.api.CreateKey(ctx, m.name, wire.APIKeyCreate{Name: "bench", Scopes: []string{"produce", "consume", "admin"}})
	if err != nil {
		return err
	}
	if m.client, err = newTarget(m.world, c.GatewayURL, nil, "Authorization: Bearer "+key.Key+"\r\n"); err != nil {
		return err
	}
	if err := settle(ctx, 3*time.Second); err != nil { // until the gateway has the limits, and its probes have found the brokers
		return err
	}
	if err := m.client.fill("moved", m.partitions, messages); err != nil {
		return err
	}
	conn, err := m.client.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.expect(200, "create cursors", m.client.post("/api/v1/consumer-groups/g/queues/moved/seek", []byte(`{"toEnd":true}`)))
}

// addRetries adds an unordered queue with n waiting retries, unless n is 0.
func (m *moving) addRetries(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}
	if err := m.client.configure("jobs", `{"unordered":true}`); err != nil {
		return err
	}
	if err := m.client.fill("jobs", 20, n+jobWorkers); err != nil {
		return err
	}
	return m.client.failJobs(ctx, "jobs", n)
}

// addSide creates a database and, unless it is for pg_restore, a cell on it.
func (m *moving) addSide(ctx context.Context, side string) error {
	cfg, cell := m.db.Config().ConnConfig.Copy(), m.name+"-"+side
	cfg.Database = strings.ReplaceAll(cell, "-", "_")
	if _, err := m.db.Exec(ctx, "CREATE DATABASE "+cfg.Database); err != nil {
		return err
	}
	dsn := fmt.Sprintf("host='%s' port=%d user=%s dbname=%s", cfg.Host, cfg.Port, cfg.User, cfg.Database)
	if m.databases, m.dsns = append(m.databases, cfg.Database), append(m.dsns, dsn); side == "restored" {
		return nil
	}
	if err := migrations.Apply(ctx, cfg, migrations.Broker); err != nil {
		return err
	}
	settings, err := launch.CellSettings(m.data, cell)
	if err != nil {
		return err
	}
	b, err := startLone(m.bin, dsn, settings...)
	if err != nil {
		return err
	}
	m.brokers = append(m.brokers, b)
	if _, err := b.serving(ctx, "/readyz"); err != nil {
		return err
	}
	_, err = m.api.CreateCell(ctx, wire.CellCreate{Slug: cell, CellPatch: wire.CellPatch{BaseURL: new("http://" + b.addr)}})
	return err
}

func (m *moving) close(ctx context.Context) error {
	_, err := m.db.Exec(ctx, `SELECT queengate.set_tenant_status(id, 'deleting'), queengate.delete_tenant(id, true) FROM queengate.tenants WHERE slug = $1`, m.name)
	for i, b := range m.brokers {
		err = errors.Join(err, m.api.DeleteCell(ctx, strings.ReplaceAll(m.databases[i], "_", "-")), b.stop())
	}
	for _, database := range m.databases {
		_, dropped := m.db.Exec(ctx, "DROP DATABASE "+database+" WITH (FORCE)")
		err = errors.Join(err, dropped)
	}
	return err
}

func (m *moving) measure(ctx context.Context, pauseTarget float64, againstDump bool) (s sample, err error) {
	var dump, copied, pause time.Duration
	var growth []float64
	if againstDump {
		if _, err = m.underLoad(ctx, func() (err error) {
			dump, err = m.dumpAndRestore(ctx)
			return err
		}); err != nil {
			return s, err
		}
	}
	slowest, err := m.underLoad(ctx, func() (err error) {
		copied, pause, growth, err = m.move(ctx, "target")
		return err
	})
	if err != nil {
		return s, err
	}
	peak := slices.Max(growth)
	s.figures = []figure{
		{"pause", "s", pause.Seconds(), pauseTarget, pauseTarget},
		{"slowest push", "s", slowest.Seconds(), pauseTarget, pauseTarget},
		{"from the request to the switch", "s", copied.Seconds(), 0, 0},
		{"growth of the resident memory of the gateway and both brokers", "MiB", peak / (1 << 20), 400, 200},
		{"of that, in the second half of the copy", "MiB", (peak - slices.Max(growth[:len(growth)/2+1])) / (1 << 20), 0, 0},
	}
	if againstDump {
		s.figures = append(s.figures, figure{"time of the move / time of pg_dump piped to pg_restore", "", copied.Seconds() / dump.Seconds(), 2, 2})
	}
	return s, nil
}

// underLoad runs f while producers push and a consumer pops, and returns the latency of the slowest push. Any refusal is an error.
func (m *moving) underLoad(ctx context.Context, f func() error) (slowest time.Duration, _ error) {
	conns, hangUp, err := m.client.connect(moveProducers + 1)
	if err != nil {
		return 0, err
	}
	defer hangUp()
	ctx, stop := context.WithCancel(ctx)
	var mu sync.Mutex
	loaded := make(chan error, 1)
	go func() {
		loaded <- workers(len(conns), func(i int) error {
			for pop := m.client.get("/api/v1/pop/queue/moved?consumerGroup=g&autoAck=true&wait=true&timeout=1000&batch=100&partitions=50"); i == moveProducers && ctx.Err() == nil; {
				if status, body, err := conns[i].do(pop); err != nil || status > 204 {
					return errors.Join(err, fmt.Errorf("pop: %d %s", status, body))
				}
			}
			push := m.client.pushRequest("moved", 1)
			for n, pace := i, time.Tick(moveProducers*time.Second/moveRate); ctx.Err() == nil; n += moveProducers {
				<-pace
				began := time.Now()
				push.lane(0, n%m.active)
				if err := conns[i].expect(201, "push", push.next(began)); err != nil {
					return err
				}
				mu.Lock()
				slowest = max(slowest, time.Since(began))
				mu.Unlock()
			}
			return nil
		})
	}()
	err = f()
	stop()
	err = errors.Join(err, <-loaded)
	return slowest, err
}

// move moves the cluster without a rate limit. growth samples how much resident memory has grown, until the switch.
func (m *moving) move(ctx context.Context, side string) (copied, pause time.Duration, growth []float64, _ error) {
	began, before := time.Now(), m.resident()
	growth = []float64{0}
	job, err := m.api.MoveCluster(ctx, m.name, wire.MoveRequest{Cell: m.name + "-" + side, MaxBytesPerSec: 1 << 40, MaxPauseMS: 120_000})
	for ; err == nil && job.FinishedAt == nil; job, err = m.api.Move(ctx, job.ID.String()) {
		if copied == 0 && (job.State == "activating" || job.State == "cleaning") {
			copied = time.Since(began)
		}
		if copied == 0 {
			growth = append(growth, m.resident()-before)
		}
		time.Sleep(50 * time.Millisecond)
	}
	if err != nil || job.State != "done" {
		return 0, 0, nil, errors.Join(err, fmt.Errorf("the move is %s: %s", job.State, job.Error))
	}
	if copied == 0 {
		copied = time.Since(began)
	}
	return copied, time.Duration(*job.PauseMS) * time.Millisecond, growth, nil
}

func (m *moving) resident() (sum float64) {
	for _, pid := range []int{m.up.PID(), m.brokers[0].cmd.Process.Pid, m.brokers[1].cmd.Process.Pid} {
		bytes, _ := residentBytes(pid) // a process that has ended fails the move
		sum += bytes
	}
	return sum
}

// dumpAndRestore copies the source's database without compression, which is pg_dump's fastest way.
func (m *moving) dumpAndRestore(ctx context.Context) (time.Duration, error) {
	bins, err := embedpg.Find(0)
	if err != nil {
		return 0, err
	}
	began := time.Now()
	const pipe = `set -o pipefail; "$0/pg_dump" -Fc -Z0 -d "$1" | "$0/pg_restore" --exit-on-error -d "$2"`
	if out, err := exec.CommandContext(ctx, "bash", "-c", pipe, bins.Dir, m.dsns[0], m.dsns[2]).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("pg_dump | pg_restore: %w: %s", err, out)
	}
	return time.Since(began), nil
}
