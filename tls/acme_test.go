package tls

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/tls/certstore"
)

// openIdle manages known.example but is not run. Orders are tested in test/e2e.
func openIdle(t *testing.T, pool *pgxpool.Pool, file string) *ACME {
	a := must(OpenACME(t.Context(), quiet, pool, ACMEConfig{
		CA: "https://127.0.0.1/unused", Email: "ops@known.example", HTTPPort: 1, TLSPort: 1, OrdersPerHour: 1, TenantOrdersPerHour: 1,
		Secrets: [][]byte{[]byte("secret")}, CacheFile: file, Subjects: func() []Subject { return []Subject{{Name: "known.example"}} },
	}))
	t.Cleanup(a.client.cache.Stop)
	return a
}

func TestOnlyChallengesForKnownNamesReadTheDatabase(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	s := &Sources{ACME: openIdle(t, pool, "")}
	for name, want := range map[string]int64{"unknown.example": 0, "known.example": 2} {
		before := pool.Stat().AcquireCount()
		for _, protocol := range []string{"http/1.1", "acme-tls/1"} {
			if _, err := handshake(s.Config(), &tls.Config{ServerName: name, NextProtos: []string{protocol}, InsecureSkipVerify: true}); err == nil {
				t.Errorf("%s, %s: got a certificate", name, protocol)
			}
		}
		w := httptest.NewRecorder()
		s.ACME.ServeHTTP(w, httptest.NewRequest("GET", "http://"+name+ChallengePath+"token", nil))
		if reads := pool.Stat().AcquireCount() - before; reads != want || w.Code != http.StatusNotFound {
			t.Errorf("%s: got %d reads and status %d, want %d and 404", name, reads, w.Code, want)
		}
	}
}

func TestDamagedStorageDoesNotStopHandshakes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const name = "known.example"
	ctx, pool, file := t.Context(), pgtest.New(t, migrations.Gateway), filepath.Join(t.TempDir(), "copy")
	must(0, os.WriteFile(file, []byte(`{"truncated`), 0o600))
	a, pair := openIdle(t, pool, file), newPair(t, name, 30)
	must(0, a.store.BeginOrder(ctx, name, uuid.Nil, a.cfg.CA))
	must(0, a.store.SaveCertificate(ctx, name, append(must(os.ReadFile(pair.cert)), must(os.ReadFile(pair.key))...), time.Now(), time.Now()))
	for _, sql := range []string{`SELECT`, `UPDATE queengate.certificates SET bundle = 'x', version = DEFAULT`, `DELETE FROM queengate.certificates`} {
		must(pool.Exec(ctx, sql))
		if err := a.refresh(ctx); err != nil || a.certificate(name) == nil {
			t.Errorf("no certificate after %s: %v", sql, err)
		}
	}
}

func TestWhenAnOrderIsDue(t *testing.T) {
	t.Parallel()
	now := time.Now()
	a := &ACME{cfg: ACMEConfig{CA: "ours"}, started: now.Add(-time.Minute)}
	earlier, later := now.Add(-time.Hour), now.Add(time.Hour)
	for name, c := range map[string]struct {
		schedule certstore.Schedule
		want     bool
	}{
		"never ordered":               {certstore.Schedule{}, true},
		"valid":                       {certstore.Schedule{CA: "ours", AttemptedAt: earlier, DueAt: later}, false},
		"from the previous CA":        {certstore.Schedule{CA: "other", AttemptedAt: earlier, DueAt: later}, true},
		"replaced by a newer gateway": {certstore.Schedule{CA: "other", AttemptedAt: now, DueAt: later}, false},
		"failed before the restart":   {certstore.Schedule{CA: "ours", AttemptedAt: earlier, DueAt: later, Failures: 1}, true},
		"backing off":                 {certstore.Schedule{CA: "ours", AttemptedAt: now, DueAt: later, Failures: 1}, false},
	} {
		if got := a.due(&managed{Schedule: c.schedule}, now); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	for failures, want := range map[int]time.Duration{0: time.Minute, 2: 9 * time.Minute, 1000: maxRetry} {
		if got := (&managed{Schedule: certstore.Schedule{Failures: failures}}).retryDelay(); got != want {
			t.Errorf("delay after %d earlier failures: got %v, want %v", failures, got, want)
		}
	}
}

func TestTenantsTakeTurnsAtOrdering(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	a, names := openIdle(t, pool, ""), map[string]*managed{}
	a.cfg.OrdersPerHour, a.cfg.TenantOrdersPerHour = 100, 100
	var busy, other uuid.UUID
	must(0, pool.QueryRow(t.Context(), `SELECT queengate.create_tenant('busy'), queengate.create_tenant('other')`).Scan(&busy, &other))
	for i, tenant := range []uuid.UUID{busy, busy, busy, other} {
		name := fmt.Sprint("n", i, ".example")
		names[name] = &managed{Subject: Subject{Name: name, Tenant: tenant, Custom: true}, since: time.Unix(int64(i), 0)}
	}
	a.names.Store(&names)
	a.orders.TryAcquire(maxOrders)
	var started []string
	for range 3 {
		a.orders.Release(1)
		must(0, a.startDue(t.Context(), func(m *managed) { started = append(started, m.Name) }))
		delete(names, started[len(started)-1])
	}
	if want := []string{"n0.example", "n3.example", "n1.example"}; !slices.Equal(started, want) {
		t.Errorf("ordered %v, want %v", started, want)
	}
}
