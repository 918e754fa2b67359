package monitor

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	diff "github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const (
	interval     = 15 * time.Second
	failingGroup = `[{"name":"g","queue":"q","failing":true,"retrying":2,"lagMessages":2,"lastError":"card 4111"}]`
)

// simulateClock makes the test's own database take its time from a sequence of microseconds. The planner inlines these functions, also
// in routines and column defaults.
const simulateClock = `CREATE SEQUENCE public.clock;
	CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz LANGUAGE sql
		RETURN timestamptz 'epoch' + pg_sequence_last_value('public.clock') * interval '1 microsecond';
	CREATE OR REPLACE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql
		RETURN timestamptz 'epoch' + nextval('public.clock') * interval '1 microsecond'`

// world is a control database on a simulated clock, and a stand-in for the brokers. It has the tenants acme and rival, each with a cluster
// of the same name. Only acme has data, by default the group g on the queue q.
type world struct {
	t           *testing.T
	pool        *pgxpool.Pool
	cache       *plans.Cache
	options     Options
	now         time.Time
	acme, rival uuid.UUID // the clusters

	groups, queues, expired string
	serve                   func(cluster, path string) string // replaces those
	age                     time.Duration                     // of every response
	storage                 int64
	switches                wire.CellMaintenance // of the cell eu
	down, moved, quiet      bool                 // quiet: no storage changes

	mu       sync.Mutex
	reads    map[string]int // by cluster
	requests map[string]int // by route
}

func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{t: t, pool: pgtest.New(t, migrations.Gateway), now: time.Date(2030, 1, 10, 0, 0, 0, 0, time.UTC), reads: map[string]int{}, requests: map[string]int{}}
	_, err := w.pool.Exec(t.Context(), simulateClock)
	w.must(err)
	// Planning would take most of the time of a simulated day.
	w.query("ALTER DATABASE " + w.pool.Config().ConnConfig.Database + " SET plan_cache_mode = force_generic_plan")
	w.pool.Reset()
	w.advance(0)
	w.query("SELECT queengate.create_cell('eu', 'http://cell.invalid')")
	w.acme, w.rival = w.newTenant("acme", "eu"), w.newTenant("rival", "eu")
	log := slog.New(slog.DiscardHandler)
	w.cache = plans.NewCache(log, w.pool, time.Hour)
	w.options = Options{
		Log: log, Pool: w.pool, Interval: interval, Cells: w, Snapshot: w.cache.Snapshot,
		FileCertificates: func() []*x509.Certificate { return nil },
	}
	return w
}

func (w *world) newTenant(slug, cell string) (cluster uuid.UUID) {
	return uuid.MustParse(w.query("SELECT queengate.create_cluster(queengate.create_tenant($1), $1, 'free', $2)", slug, cell)[0])
}

// gateway returns a new monitor. All have the same id, as if each held the lease.
func (w *world) gateway() *Monitor {
	m := New(w.options)
	m.id, m.now = "all", func() time.Time { return w.now }
	return m
}

func (w *world) advance(d time.Duration) {
	w.now = w.now.Add(d)
	w.query("SELECT setval('public.clock', $1)::text", w.now.UnixMicro())
}

func (w *world) check(m *Monitor) error {
	var cells errgroup.Group
	return errors.Join(m.check(w.t.Context(), &cells), cells.Wait())
}

// pass lets some intervals pass. In each, all the gateways check at once.
func (w *world) pass(checks int, gateways ...*Monitor) {
	w.t.Helper()
	w.must(w.cache.Load(w.t.Context()))
	for range checks {
		w.advance(interval)
		var running errgroup.Group
		for _, m := range gateways {
			running.Go(func() error { return w.check(m) })
		}
		if err := running.Wait(); !w.down && !w.moved {
			w.must(err)
		}
	}
}

func (w *world) request(route, cluster string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.requests[route]++; route == "consumer-groups" {
		w.reads[cluster]++
	}
	if w.down || w.moved && cluster != "" {
		return errors.New("status 503")
	}
	return nil
}

func routeOf(path string) string {
	route, _, _ := strings.Cut(strings.TrimPrefix(path, "/api/v1/"), "?")
	return route
}

// respond takes an array of groups, and the elements of the two other lists.
func respond(path, groups, queues, expired string) string {
	switch routeOf(path) {
	case "consumer-groups":
		return groups
	case "resources/queues":
		return `{"queues":[` + queues + `]}`
	case "analytics/retention":
		return `{"totals":{"unfinishedMsgs":0},"rows":[` + expired + `]}`
	}
	return "{}"
}

func (w *world) Read(_ context.Context, c *plans.Cluster, path string, out any) (time.Duration, error) {
	if err := w.request(routeOf(path), c.Slug); err != nil {
		return 0, err
	}
	body := respond(path, "[]", "", "")
	if w.serve != nil {
		body = w.serve(c.Slug, path)
	} else if c.ID == w.acme {
		body = respond(path, cmp.Or(w.groups, `[{"name":"g","queue":"q"}]`), cmp.Or(w.queues, `{"name":"q","messages":{"deadLetter":0}}`), w.expired)
	}
	return w.age, json.Unmarshal([]byte(body), out)
}

func (w *world) Maintenance(_ context.Context, cell string, none wire.CellMaintenance) (wire.CellMaintenance, error) {
	if cell != "eu" {
		return none, nil
	}
	return w.switches, w.request("switches", "")
}

func (w *world) StorageChanges(_ context.Context, _ string, since usagewire.Cursor) (usagewire.Changes, error) {
	changes := usagewire.Changes{Complete: since.Transaction > 0, Next: usagewire.Cursor{Transaction: 1}}
	for _, c := range w.cache.Snapshot().Clusters() {
		if !w.quiet && (c.ID == w.acme || w.serve != nil) {
			changes.Changed = append(changes.Changed, c.BrokerTenant)
		}
	}
	return changes, w.request("changes", "")
}

func (w *world) Levels(_ context.Context, _ string, tenants []uuid.UUID, each func(uuid.UUID, string, int64)) error {
	if err := w.request("levels", ""); err != nil {
		return err
	}
	for _, tenant := range tenants {
		if each(tenant, plans.LimitStorage, 0); !w.moved && tenant == w.cache.Snapshot().ClusterByID(w.acme).BrokerTenant {
			each(tenant, plans.LimitStorage, w.storage)
		}
	}
	return nil
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// query returns a statement's only column.
func (w *world) query(sql string, args ...any) []string {
	w.t.Helper()
	rows, _ := w.pool.Query(w.t.Context(), sql, args...)
	values, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		v, err := pgx.RowTo[pgtype.Text](row) // a void function may return NULL
		return v.String, err
	})
	w.must(err)
	return values
}

// hook is a webhook whose deliveries stay queued.
type hook struct {
	*world
	id uuid.UUID
}

// hook creates a webhook for all events of a cluster, or the operator's for nil.
func (w *world) hook(cluster any) *hook { return w.listen(cluster, "{}") }

func (w *world) listen(cluster any, events string) *hook {
	h := &hook{w, uuid.New()}
	w.query("SELECT queengate.create_webhook($1, $2, 'https://hooks.invalid', $3::text::text[], true, '')", h.id, cluster, events)
	return h
}

// respond records a failed delivery.
func (h *hook) respond(status int) {
	h.query(`SELECT queengate.record_webhook_attempt(NULL, id, leased_until, jsonb_build_object('status', $2::int), 'failed', NULL)
		FROM queengate.webhooks WHERE id = $1`, h.id, status)
}

// want compares some columns of the webhook's deliveries, oldest first.
func (h *hook) want(columns string, want ...string) {
	h.t.Helper()
	wantRows(h.t, h.query("SELECT concat_ws(' ', "+columns+") FROM queengate.webhook_deliveries WHERE webhook_id = $1 ORDER BY created_at", h.id), want...)
}

// take is want, and then deletes the deliveries.
func (h *hook) take(columns string, want ...string) {
	h.t.Helper()
	h.want(columns, want...)
	h.query("DELETE FROM queengate.webhook_deliveries WHERE webhook_id = $1", h.id)
}

func wantRows(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("(-want +got):\n%s", diff.Diff(want, got))
	}
}
