package login

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newService(t *testing.T, pool *pgxpool.Pool) *Service {
	verifier, err := auth.New(auth.Config{})
	must(t, err)
	s, err := New(Options{Log: slog.New(slog.DiscardHandler), Pool: pool, Verifier: verifier, Secret: []byte(NewToken())})
	must(t, err)
	return s
}

func TestGatewaysWithDifferentSecretsShareTokens(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	signer, other := newService(t, pool), newService(t, pool)
	wantAccepted := func(want bool) {
		t.Helper()
		must(t, other.loadKeys(t.Context()))
		token, err := auth.DashboardToken{User: uuid.New(), Expires: time.Now().Add(time.Hour)}.Sign(signer.key)
		must(t, err)
		_, err = other.opts.Verifier.Verify(new(plans.Snapshot), auth.Request{Authorization: []byte("Bearer " + token), Now: time.Now()})
		if (err == nil) != want {
			t.Errorf("got %v, want accepted = %v", err, want)
		}
	}
	wantAccepted(false)
	must(t, signer.maintain(t.Context()))
	wantAccepted(true)
	must(t, other.db.exec(t.Context(), "UPDATE queengate.session_keys SET expires_at = now()"))
	wantAccepted(false)
}

func TestLoginOverlappingAPasswordChangeFails(t *testing.T) {
	t.Parallel()
	db, ctx := newStore(pgtest.New(t, migrations.Gateway)), t.Context()
	must(t, db.exec(ctx, "SELECT queengate.create_operator('a@example.com', $1)", Hash("old")))
	checked, err := db.account(ctx, "a@example.com")
	must(t, err)
	must(t, db.exec(ctx, "SELECT queengate.set_password($1, $2, NULL)", checked.ID, Hash("new")))
	if err := db.actAs(ctx, checked, "", func(context.Context, pgx.Tx) error { return nil }); err != errCredentialsChanged {
		t.Errorf("got %v, want %v", err, errCredentialsChanged)
	}
}

func TestTablesStayBounded(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	s, ctx := newService(t, pgtest.New(t, migrations.Gateway)), t.Context()
	must(t, s.db.exec(ctx, `SELECT queengate.start_session(u, int4send(i), 'password', '', '', '1h', NULL, NULL),
			queengate.issue_reset(u, int4send(i), '1h', NULL, NULL), queengate.count_attempt('login', 'client', 'a@example.com')
		FROM queengate.create_operator('a@example.com') u, generate_series(1, 105) i`))
	for table, live := range map[string]int{"sessions": 100, "login_links": 1, "login_attempts": 2} {
		for _, want := range []int{live, 0} {
			must(t, s.maintain(ctx))
			if got, err := value[int](ctx, s.db, "SELECT count(*) FROM queengate."+table); got != want || err != nil {
				t.Errorf("%s: %d rows, %v; want %d", table, got, err, want)
			}
			must(t, s.db.exec(ctx, "UPDATE queengate."+table+" SET expires_at = now()"))
		}
	}
}

func TestThrottlingEndsWhileAttemptsContinue(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	db, ctx := newStore(pgtest.New(t, migrations.Gateway)), t.Context()
	throttled := func() bool {
		delay, err := value[time.Duration](ctx, db, sqlCountAttempt, "login", "client", "a@example.com")
		must(t, err)
		return delay > 0
	}
	throttled()
	must(t, db.exec(ctx, "UPDATE queengate.login_attempts SET failures = 30"))
	throttled() // starts the longest delay
	minutes := 0
	for ; minutes <= 15 && throttled(); minutes++ {
		must(t, db.exec(ctx, "UPDATE queengate.login_attempts SET blocked_until = blocked_until - interval '1 minute'"))
	}
	if minutes == 0 || minutes > 15 {
		t.Errorf("throttled for %d minutes, want up to 15", minutes)
	}
}
