package plans

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/steady"
)

// line is a network path to the database that a test can cut.
type line struct {
	mu    sync.Mutex // guards all below
	cut   bool
	conns map[net.Conn]struct{}
}

// errCut is the error for an unreachable database.
var errCut = &net.OpError{Op: "dial", Net: "unix", Err: errors.New("the wire is cut")}

func (l *line) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut {
		return nil, errCut
	}
	c, err := (&net.Dialer{}).DialContext(ctx, network, addr)
	if err == nil {
		l.conns[c] = struct{}{}
	}
	return c, err
}

// set cuts or restores the path.
func (l *line) set(cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = cut
	if cut {
		for c := range l.conns {
			c.Close() // the other end may have been first
		}
		clear(l.conns)
	}
}

// over returns a pool to the fixture's database over a line, changed by more.
func (f *fixture) over(l *line, more ...func(*pgxpool.Config)) *pgxpool.Pool {
	f.t.Helper()
	l.conns = map[net.Conn]struct{}{}
	cfg := f.pool.Config()
	cfg.ConnConfig.DialFunc = l.dial
	for _, change := range more {
		change(cfg)
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(pool.Close)
	return pool
}

func testFile(t *testing.T) File {
	return File{Path: filepath.Join(t.TempDir(), "control.book"), Secret: []byte("a secret of the gateway"), Origin: "db:5432/control"}
}

var quiet = slog.New(slog.DiscardHandler)

// running runs the cache until the test ends or stop is called.
func running(t *testing.T, b *Cache) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- b.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// furnish adds one of every kind of row that a snapshot holds.
func (f *fixture) furnish() {
	f.exec(`SELECT queengate.set_limit_override($1, '{"max_queues": null, "max_parked_pops": 0}'), queengate.set_limit_modes($1, '{"req": "shadow"}')`, f.cluster)
	f.exec(`SELECT queengate.issue_api_key($1, 'k2', $2, 'AAAAAAA2', '{produce,consume}', p_expires_at => '2100-01-01')`, f.cluster, hash(2))
	f.exec(`SELECT queengate.issue_api_key($1, 'k3', $2, 'AAAAAAA3', '{consume}', NULL, NULL, NULL, '{"consume": ["a.*"]}')`, f.cluster, hash(30))
	f.exec(`SELECT queengate.grant_cluster_role($1, 'ann@acme.example', 'viewer'), queengate.grant_cluster_role($1, 'ann@acme.example', 'admin')`, f.cluster)
	f.exec(`SELECT queengate.set_operator('ann@acme.example', true)`)
	f.exec(`SELECT queengate.revoke_session('token-1', now() + interval '1 hour')`)
	f.exec(`SELECT queengate.create_cluster($1, 'other', 'pro', 'eu1')`, f.tenant)
	f.exec(`UPDATE queengate.clusters SET status = 'paused' WHERE slug = 'other'`)
}

// written runs a cache on the fixture's database until it has written the file.
func (f *fixture) written(file File, more ...func(*pgxpool.Config)) *Cache {
	f.t.Helper()
	b := NewCache(quiet, f.over(&line{}, more...), time.Hour, WithFile(file))
	if err := b.Load(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	if err := b.store(); err != nil {
		f.t.Fatal(err)
	}
	return b
}

func sameSnapshot(t *testing.T, got, want *Snapshot) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(Snapshot{}), cmp.Comparer(prefixesEqual)); diff != "" {
		t.Errorf("snapshot (-want +got):\n%s", diff)
	}
}

func TestCacheStartsFromItsFileDuringAnOutage(t *testing.T) {
	t.Parallel()
	for rule, change := range map[string]func(*pgxpool.Config){
		"rows in binary":                     func(*pgxpool.Config) {},
		"rows as text, as a pooler has them": func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol },
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			f := setup(t, time.Hour)
			f.furnish()
			file := testFile(t)
			before := f.written(file, change)

			after := NewCache(quiet, f.over(&line{cut: true}), time.Hour, WithFile(file))
			if err := after.Load(t.Context()); err != nil {
				t.Fatal(err)
			}
			sameSnapshot(t, after.Snapshot(), before.Snapshot())
			if !after.Synced().Equal(before.Synced()) {
				t.Errorf("synced: got %v, want that of the file, %v", after.Synced(), before.Synced())
			}
			if fact, err := after.Health(t.Context()); err != nil || !strings.HasPrefix(fact, "unavailable since ") {
				t.Errorf("health: %q, %v", fact, err)
			}
			if s := after.Snapshot(); s.KeyByHash([32]byte(hash(9))) != nil || s.ClusterBySlug("nope") != nil || !s.Revoked("token-1") {
				t.Error("who is not in the file must not be known, and who is revoked there must be")
			}
		})
	}
}

// Without a connect timeout, only the cache's own timeout ends a dial that neither fails nor succeeds.
func TestHungDatabaseDoesNotBlockStartup(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	file := testFile(t)
	f.written(file)
	b := NewCache(quiet, f.over(&line{}, func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
		c.ConnConfig.ConnectTimeout = 0
	}), time.Hour, WithFile(file))
	b.timeout = 100 * time.Millisecond
	if err := b.Load(context.Background()); err != nil || b.Snapshot().ClusterBySlug("acme-main") == nil {
		t.Errorf("Load: %v", err)
	}
}

// The file covers an outage, not a wrong address.
func TestConfigurationErrorFailsStartup(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	file := testFile(t)
	f.written(file)
	b := NewCache(quiet, f.over(&line{}, func(c *pgxpool.Config) { c.ConnConfig.Database = "nope" }), time.Hour, WithFile(file))
	if err := b.Load(t.Context()); err == nil || b.Snapshot() != nil {
		t.Errorf("got %v, want an error", err)
	}
}

// Whenever the process is killed, the file cannot bring back a key that was refused.
func TestRevocationDeletesTheFileBeforeItIsPublished(t *testing.T) {
	t.Parallel()
	for rule, c := range map[string]struct {
		sql  string
		arg  func(*fixture) any
		want bool // the file may stay, because no right is removed
	}{
		"a key is revoked":            {"SELECT queengate.revoke_api_key($1, (SELECT id FROM queengate.api_keys LIMIT 1))", func(f *fixture) any { return f.cluster }, false},
		"a session is revoked":        {"SELECT queengate.revoke_session($1, now() + interval '1 hour')", func(*fixture) any { return "token-2" }, false},
		"a tenant is suspended":       {"SELECT queengate.set_tenant_status($1, 'suspended')", func(f *fixture) any { return f.tenant }, false},
		"a cluster's limits change":   {"SELECT queengate.set_limit_override($1, '{\"max_queues\": 1}')", func(f *fixture) any { return f.cluster }, false},
		"a tenant is deleted":         {"SELECT queengate.delete_tenant($1, true)", func(f *fixture) any { return f.tenant }, false},
		"a cluster is made":           {"SELECT queengate.create_cluster($1, 'more', 'pro', 'eu1')", func(f *fixture) any { return f.tenant }, true},
		"a first role is given":       {"SELECT queengate.grant_cluster_role($1, 'ann@acme.example', 'viewer')", func(f *fixture) any { return f.cluster }, true},
		"a change of nothing we read": {"UPDATE queengate.tenants SET name = 'x' WHERE id = $1", func(f *fixture) any { return f.tenant }, true},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			f := setup(t, time.Hour)
			file := testFile(t)
			b := f.written(file)
			published := false
			b.OnChange(func(_, _ *Snapshot) {
				published = true
				_, err := os.Stat(file.Path)
				if there := err == nil; there != c.want {
					t.Errorf("at the moment it is published the file is there: %v, want %v", there, c.want)
				}
			})
			// A write that began before it must not bring the old file back.
			synced := b.Synced()
			b.mu.Lock()
			old, err := (&document{Origin: file.Origin, Synced: synced, Rows: b.raw}).seal(file.Secret)
			b.mu.Unlock()
			if err != nil {
				t.Fatal(err)
			}
			draft, err := datadir.NewDraft(file.Path, old, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			b.file.mu.Lock()
			era := b.file.generation
			b.file.mu.Unlock()

			f.exec(c.sql, c.arg(f))
			b.syncOnce(t.Context())
			if !published {
				t.Fatal("the change was not seen")
			}
			if err := b.file.replaceFile(draft, era, synced); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(file.Path); (err == nil) != c.want {
				t.Errorf("after the late write the file is there: %v, want %v", err == nil, c.want)
			}
			if err := b.store(); err != nil {
				t.Fatal(err)
			}
			after := NewCache(quiet, f.over(&line{cut: true}), time.Hour, WithFile(file))
			if err := after.Load(t.Context()); err != nil {
				t.Fatal(err)
			}
			sameSnapshot(t, after.Snapshot(), b.Snapshot())
		})
	}
}

// A revocation made during the outage applies at once, in memory and in the file.
func TestCacheIsRefreshedAfterAnOutage(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	file, wire := testFile(t), &line{cut: true}
	f.written(file)
	b := NewCache(quiet, f.over(wire), 10*time.Millisecond, WithFile(file))
	if err := b.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	stop := running(t, b)
	f.exec("SELECT queengate.revoke_api_key($1, $2)", f.cluster, f.key)
	if b.Snapshot().KeyByID(f.key) == nil {
		t.Error("the key of the file is not known while the database is away")
	}
	wire.set(false)
	testkit.Eventually(t, time.Minute, "the revocation", func() bool { return b.Snapshot().KeyByID(f.key) == nil })
	if fact, err := b.Health(t.Context()); err != nil || fact != "read" {
		t.Errorf("health: %q, %v", fact, err)
	}
	wire.set(true) // unavailable again
	stop()
	after := NewCache(quiet, f.over(&line{cut: true}), time.Hour, WithFile(file))
	if err := after.Load(t.Context()); err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err) // none is fine: the process ended before it was written
	}
	if s := after.Snapshot(); s != nil && s.KeyByID(f.key) != nil {
		t.Error("the file revives a key that the database took back")
	}
}

// Both the cache and its file expire after the maximum age, and the cache recovers when the database is back.
func TestCacheExpiresDuringALongOutage(t *testing.T) {
	t.Parallel()
	for rule, fromFile := range map[string]bool{"from memory": false, "from the file": true} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			f := setup(t, time.Hour)
			file, wire := testFile(t), &line{}
			f.written(file)
			wire.cut = fromFile
			b := NewCache(quiet, f.over(wire), 10*time.Millisecond, WithFile(file))
			if err := b.Load(t.Context()); err != nil {
				t.Fatal(err)
			}
			wire.set(true)
			b.synced.Store(time.Now().Add(time.Second - b.maxAge).UnixNano()) // most of its time is over
			running(t, b)
			testkit.Eventually(t, time.Minute, "the end", func() bool { return b.Snapshot().ClusterBySlug("acme-main") == nil })
			if _, err := b.Health(t.Context()); err == nil || !strings.Contains(err.Error(), "cached plans and keys expired") {
				t.Errorf("health: %v", err)
			}
			if b.Snapshot().KeyByID(f.key) != nil || len(b.Snapshot().Cells()) != 0 {
				t.Error("something is still known")
			}
			load := steady.StartFailing(t, func() error {
				if b.Snapshot().KeyByID(f.key) == nil {
					return errors.New("the key is unknown")
				}
				return nil
			})
			wire.set(false)
			testkit.Eventually(t, time.Minute, "the database to be followed again", func() bool { return b.Snapshot().KeyByID(f.key) != nil })
			load.Finish()
		})
	}
}

func TestUnchangedFileIsRenewed(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f := setup(t, time.Hour)
	file := testFile(t)
	b := NewCache(quiet, f.over(&line{}), 10*time.Millisecond, WithFile(file), WithMaxAge(time.Minute))
	if err := b.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	running(t, b)
	testkit.Eventually(t, time.Minute, "the first file", func() bool { return b.file.stored.Load() != 0 })
	first := b.file.stored.Load()
	testkit.Eventually(t, time.Minute, "a younger file", func() bool { return b.file.stored.Load() > first })
}

// TestAFileThatCannotBeWrittenIsCounted: the gateway serves on, and says that a start would fail.
func TestAFileThatCannotBeWrittenIsCounted(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f := setup(t, time.Hour)
	file := testFile(t)
	file.Path = filepath.Join(file.Path, "no folder", "control.book")
	b := NewCache(quiet, f.over(&line{}), time.Hour, WithFile(file))
	if err := b.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	running(t, b)
	testkit.Eventually(t, time.Minute, "a failure", func() bool { return b.file.failed.Load() > 0 })
	if b.Snapshot().ClusterBySlug("acme-main") == nil {
		t.Error("the cache is not in force")
	}
	quota, pace := 0, time.Tick(50*time.Millisecond)
	load := steady.Start(t, func() error { // every change outdates the file
		<-pace
		quota++
		_, err := f.pool.Exec(t.Context(), `SELECT queengate.set_limit_override(id, jsonb_build_object('monthly_msgs_quota', $1::int))
			FROM queengate.clusters WHERE slug = 'acme-main'`, quota)
		return err
	})
	if err := os.MkdirAll(filepath.Dir(file.Path), 0o700); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, testkit.Patience, "the file to be written", func() bool { return b.file.stored.Load() != 0 })
	last := int64(load.FinishWithoutFailures())
	testkit.Eventually(t, testkit.Patience, "the last change", func() bool {
		got := b.Snapshot().ClusterBySlug("acme-main").Limits.MonthlyMessages
		return got != nil && *got == last
	})
}

// A failed statement has no column descriptions to read.
func TestAStatementThatFailsIsAnError(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	conn, err := pgx.ConnectConfig(t.Context(), f.pool.Config().ConnConfig)
	if err != nil {
		t.Fatal(err)
	}
	tx, err := conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fetch(t.Context(), tx, &changes{all: true}, nil, func() {}); err != nil { // now the statements are prepared
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), "SELECT 1 / 0"); err == nil {
		t.Fatal("the database answers anything")
	}
	if c, err := fetch(t.Context(), tx, &changes{all: true}, nil, func() {}); err == nil {
		t.Errorf("got %v and no error", c)
	}
	if err := conn.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// Saved rows are keyed by their statement's text.
func TestEachStatementIsReadOnce(t *testing.T) {
	t.Parallel()
	_, asked := newQueries(&changes{all: true})
	seen := map[string]bool{}
	for _, q := range asked {
		if seen[q.sql] {
			t.Errorf("two queries are %s", q.sql)
		}
		seen[q.sql] = true
	}
	for sql := range grants {
		if !seen[sql] {
			t.Errorf("nobody reads %s", sql)
		}
	}
}

func TestALargeFileIsRewrittenLessOftenUnlessItWasDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &Cache{log: quiet, maxAge: DefaultMaxAge, file: newFileWriter(quiet, testFile(t)), rows: &catalogue{}, raw: rawRows{sqlKeys: {}}}
		setKey := func(id int, row []byte) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.raw = rawRows{sqlKeys: maps.Clone(b.raw[sqlKeys])}
			b.raw[sqlKeys][strconv.Itoa(id)] = row
			b.file.update(difference{differs: true, revokes: row == nil})
			b.publish(&changes{}, 0, time.Now())
		}
		saved := func(after time.Duration) bool {
			time.Sleep(after)
			synctest.Wait()
			return b.file.stored.Load() == b.synced.Load()
		}
		setKey(0, make([]byte, 10*storeBytesPerSecond))
		go b.runFileWriter(t.Context())
		if !saved(time.Second) {
			t.Error("an isolated change was not written at once")
		}
		if setKey(1, []byte{1}); saved(8*time.Second) || !saved(2*time.Second) {
			t.Error("a new key was not written ten seconds after the previous write")
		}
		if setKey(1, nil); !saved(storePause) {
			t.Error("the file is still missing a second after a revocation")
		}
	})
}
