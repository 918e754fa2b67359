package certstore

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, pool *pgxpool.Pool, secrets string) *Store {
	s, err := New(pool, bytes.Fields([]byte(secrets))...)
	check(t, err)
	return s
}

func query[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) (v T) {
	t.Helper()
	check(t, pool.QueryRow(t.Context(), sql, args...).Scan(&v))
	return v
}

func TestKeysBehaveLikePaths(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), open(t, pgtest.New(t, migrations.Gateway), "key")
	for _, key := range []string{"a/b/c", "a/b/d", "a/bb"} {
		check(t, s.Store(ctx, key, []byte("value")))
	}
	if got, err := s.List(ctx, "a", false); !slices.Equal(got, []string{"a/b", "a/bb"}) {
		t.Errorf("list: got %v, %v", got, err)
	}
	check(t, s.Delete(ctx, "a/b"))
	if _, err := s.Load(ctx, "a/b/c"); !errors.Is(err, fs.ErrNotExist) || s.Exists(ctx, "a/b") {
		t.Errorf("deleted key: got %v", err)
	}
	if info, err := s.Stat(ctx, "a/bb"); info.Size != 5 || !info.IsTerminal {
		t.Errorf("stat: got %+v, %v", info, err)
	}
}

func TestValuesAreEncryptedAndKeysRotate(t *testing.T) {
	t.Parallel()
	ctx, pool, secret := t.Context(), pgtest.New(t, migrations.Gateway), []byte("PRIVATE KEY")
	old, next := open(t, pool, "old"), open(t, pool, "new")
	check(t, old.Store(ctx, "account", secret))
	check(t, old.BeginOrder(ctx, "a.example", uuid.Nil, "ca"))
	check(t, old.SaveCertificate(ctx, "a.example", secret, time.Now(), time.Now()))
	if bytes.Contains(query[[]byte](t, pool, `SELECT value || bundle FROM queengate.acme_storage, queengate.certificates`), secret) {
		t.Error("the database holds plain text")
	}
	if err := next.Reencrypt(ctx); !errors.Is(err, ErrWrongKey) {
		t.Errorf("without the old key: got %v", err)
	}
	check(t, open(t, pool, "new old").Reencrypt(ctx))
	if got, err := next.Load(ctx, "account"); !bytes.Equal(got, secret) {
		t.Errorf("after the rotation: got %q, %v", got, err)
	}
	bundle := query[[]byte](t, pool, `SELECT bundle FROM queengate.certificates`)
	for name, want := range map[string]error{"a.example": nil, "b.example": ErrWrongKey} {
		if _, _, err := next.keys.Decrypt(name, bundle); !errors.Is(err, want) {
			t.Errorf("bundle read as %s: got %v, want %v", name, err, want)
		}
	}
}

func TestLocksHonourCancellationAndSurviveACrash(t *testing.T) {
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t, migrations.Gateway)
	crashing, other := open(t, pool, "key"), open(t, pool, "key")
	crashing.lease = 200 * time.Millisecond
	check(t, crashing.Lock(ctx, "name"))
	const expiry = `SELECT expires_at FROM queengate.acme_locks`
	for first := query[time.Time](t, pool, expiry); query[time.Time](t, pool, expiry).Equal(first); time.Sleep(10 * time.Millisecond) {
		if time.Since(first) > time.Minute {
			t.Fatal("the lease is not extended")
		}
	}
	held, _ := crashing.held.Load("name")
	held.(*heldLock).stop()
	check(t, other.Lock(ctx, "name"))
	check(t, crashing.Unlock(ctx, "name")) // must leave the new holder's lock alone

	for _, s := range []*Store{crashing, other} {
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		if err := s.Lock(brief, "name"); err == nil || brief.Err() == nil {
			t.Errorf("held lock: got %v, want a wait until the context ends", err)
		}
		cancel()
	}
	check(t, other.Unlock(ctx, "name"))
	check(t, crashing.Lock(ctx, "name"))
	check(t, crashing.Unlock(ctx, "name"))
}

func TestOrderLimitsHoldAcrossGateways(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	want := func(tenant uuid.UUID, n int32, why string) {
		t.Helper()
		var allowed atomic.Int32
		var wg sync.WaitGroup
		for range 8 {
			s := open(t, pool, "key")
			wg.Go(func() {
				if err := s.AllowOrder(t.Context(), tenant, 5, 3); err == nil {
					allowed.Add(1)
				} else if _, ok := errors.AsType[*LimitError](err); !ok {
					t.Error(err)
				}
			})
		}
		if wg.Wait(); allowed.Load() != n {
			t.Errorf("%s: got %d orders, want %d", why, allowed.Load(), n)
		}
	}
	want(query[uuid.UUID](t, pool, `SELECT queengate.create_tenant('first')`), 3, "tenant limit")
	want(query[uuid.UUID](t, pool, `SELECT queengate.create_tenant('second')`), 2, "rest of the overall limit")
	check(t, open(t, pool, "key").exec(t.Context(), `UPDATE queengate.acme_order_buckets SET empty_at = empty_at - interval '13 min'`))
	want(uuid.Nil, 1, "refill")
}

func TestPruneKeepsWhatIsValidOrRetried(t *testing.T) {
	t.Parallel()
	s := open(t, pgtest.New(t, migrations.Gateway), "key")
	check(t, s.exec(t.Context(), `
		INSERT INTO queengate.certificates (name, not_after, attempted_at, due_at, ca) VALUES
			('valid', 'tomorrow', 'epoch', now(), ''), ('retried', 'epoch', now(), now(), ''), ('abandoned', NULL, 'epoch', now(), '');
		INSERT INTO queengate.acme_storage VALUES ('account', '', 'epoch'), ('ca/challenge_tokens/a', '', 'epoch')`))
	check(t, s.Prune(t.Context()))
	got := query[[]string](t, s.pool.Pool, `SELECT ARRAY(SELECT name FROM queengate.certificates UNION SELECT key FROM queengate.acme_storage ORDER BY 1)`)
	if want := []string{"account", "retried", "valid"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
