//go:build system

package main

import (
	"io"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// What no waiting cures ends the start, and says what is wrong.
func TestABrokerDoesNotStartOnAWrongDatabase(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, map[string]string{"pg_hba.conf": "local all mallory reject\nlocal all all trust\nhost all all 127.0.0.1/32 trust\n"})
	server.Exec("CREATE ROLE mallory LOGIN")
	for rule, tc := range map[string]struct {
		dsn  func(t *testing.T) string
		want string
	}{
		"no schema":                     {func(*testing.T) string { return server.DSN() }, "there is none; run `queengate migrate` first"},
		"no such database":              {func(*testing.T) string { return server.DSN() + " dbname=nowhere" }, "nowhere"},
		"no entrance":                   {func(*testing.T) string { return server.DSN() + " user=mallory" }, "mallory"},
		"a pooler that shares sessions": {func(t *testing.T) string { return pgtest.NewPooler(t, server, "pool_mode = transaction").DSN() }, "pool_mode = session"},
		"an address for readers":        {func(*testing.T) string { return server.DSN() + " target_session_attrs=standby" }, "want primary or read-write"},
		"a schema of an older release":  {func(t *testing.T) string { return outdated(t) }, "is needed; run `queengate migrate` first"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			var errs strings.Builder
			environ := []string{"QUEENGATE_POSTGRES_DSN=" + tc.dsn(t), "QUEENGATE_BROKER_TENANCY=off"}
			if got := app(t.Context(), []string{"broker", "--broker", "127.0.0.1:0", "--ops", "off"}, environ, io.Discard, &errs); got == 0 || !strings.Contains(errs.String(), tc.want) {
				t.Errorf("got status %d, %s, want %q", got, errs.String(), tc.want)
			}
		})
	}
}

// outdated returns the address of a database whose schema lacks a migration.
func outdated(t *testing.T) string {
	t.Helper()
	pool := pgtest.New(t, migrations.Broker)
	if _, err := pool.Exec(t.Context(), "DELETE FROM public.queengate_broker_version WHERE version_id > 1"); err != nil {
		t.Fatal(err)
	}
	return pool.Config().ConnString()
}
