package migrations_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

func setGeneration(t *testing.T, conn *pgx.Conn, generation int) {
	t.Helper()
	exec(t, conn, fmt.Sprintf("UPDATE public.queengate_routines SET hash = '%d' WHERE name LIKE '%%/generation'", generation))
}

func storedGeneration(t *testing.T, conn *pgx.Conn) string {
	t.Helper()
	return queryText(t, conn, "SELECT hash FROM public.queengate_routines WHERE name = 'broker/generation'")
}

// connectAs opens a session that looks like a server's.
func connectAs(t *testing.T, database *pgx.Conn, application string) *pgx.Conn {
	t.Helper()
	config := database.Config()
	config.RuntimeParams["application_name"] = application
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) }) // its database goes next
	return conn
}

// keepReconnecting opens short sessions of a broker until the test ends, each before the last one is closed.
func keepReconnecting(t *testing.T, database *pgx.Conn) {
	conn := connectAs(t, database, "queengate-broker")
	var reconnecting sync.WaitGroup
	t.Cleanup(reconnecting.Wait)
	reconnecting.Go(func() {
		for conn != nil {
			next, _ := pgx.ConnectConfig(t.Context(), conn.Config()) // it fails when the test ends
			conn.Close(context.Background())
			conn = next
		}
	})
}

// With the last release's generation, whichever of its programs migrates last would put its own routines back.
func TestTheGenerationCountsTheReleases(t *testing.T) {
	t.Parallel()
	releases, err := filepath.Glob("testdata/broker-*.sql")
	if err != nil || len(releases) != migrations.Generation {
		t.Errorf("the generation is %d after %d releases: %v", migrations.Generation, len(releases), err)
	}
}

func TestAProgramRefusesASchemaTwoReleasesAhead(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Broker)
	for ahead, want := range map[int]error{1: nil, 2: migrations.ErrTooOld} {
		setGeneration(t, conn, migrations.Generation+ahead)
		if err := migrations.Check(t.Context(), conn.PgConn(), migrations.Broker); !errors.Is(err, want) {
			t.Errorf("check, %d ahead: got %v, want %v", ahead, err, want)
		}
		if err := migrations.Apply(t.Context(), conn.Config(), migrations.Broker); !errors.Is(err, want) {
			t.Errorf("migrate, %d ahead: got %v, want %v", ahead, err, want)
		}
	}
}

func TestSkippingAReleaseNeedsItsServersStopped(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, application := range []string{"queengate-broker", "queengate-engine", "queengate-gateway"} {
		t.Run(application, func(t *testing.T) {
			t.Parallel()
			conn := connect(t, migrations.Broker, migrations.Gateway)
			setGeneration(t, conn, migrations.Generation-2)
			before := storedGeneration(t, conn)
			connectAs(t, conn, application)

			err := migrations.Apply(t.Context(), conn.Config(), migrations.Broker)
			if !errors.Is(err, migrations.ErrServersRunning) || !strings.Contains(err.Error(), application) {
				t.Errorf("got %v, want a refusal that names the server", err)
			}
			if after := storedGeneration(t, conn); after != before {
				t.Errorf("the refused migration has changed the generation from %s to %s", before, after)
			}
		})
	}
}

func TestOrdinarySessionsDoNotStopAMigration(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const last, older = migrations.Generation - 1, migrations.Generation - 2
	for name, tc := range map[string]struct {
		from    int
		connect func(t *testing.T, conn *pgx.Conn)
	}{
		"a broker of the last release": {last, func(t *testing.T, conn *pgx.Conn) { connectAs(t, conn, "queengate-broker") }},
		"a broker on a new database":   {0, func(t *testing.T, conn *pgx.Conn) { connectAs(t, conn, "queengate-broker") }},
		"a broker of another database": {older, func(t *testing.T, _ *pgx.Conn) { connectAs(t, connect(t), "queengate-broker") }},
		"a gateway of another schema":  {older, func(t *testing.T, conn *pgx.Conn) { connectAs(t, conn, "queengate-gateway") }},
		"psql":                         {older, func(t *testing.T, conn *pgx.Conn) { connectAs(t, conn, "psql") }},
		"a new broker that waits":      {older, keepReconnecting},
		"a broker that is stopping": {older, func(t *testing.T, conn *pgx.Conn) {
			exec(t, connectAs(t, conn, "queengate-broker"), "SET idle_session_timeout = '1s'")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := connect(t, migrations.Broker)
			setGeneration(t, conn, tc.from)
			tc.connect(t, conn)
			for range 2 {
				if err := migrations.Apply(t.Context(), conn.Config(), migrations.Broker); err != nil {
					t.Fatal(err)
				}
			}
			if err := migrations.Check(t.Context(), conn.PgConn(), migrations.Broker); err != nil {
				t.Error(err)
			}
			// Programs up to 0.10.0 start only if it is a number.
			text := storedGeneration(t, conn)
			if _, err := strconv.Atoi(text); err == nil {
				t.Errorf("after a migration from generation %d, the generation is %q", tc.from, text)
			}
		})
	}
}
