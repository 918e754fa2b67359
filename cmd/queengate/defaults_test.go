package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/dashboard/sdkfiles"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// remoteDSN names a server of this machine by an address that does not count as loopback.
func remoteDSN(server *pgtest.Server) string {
	return fmt.Sprintf("postgres://postgres:hunter2@0.0.0.0:%d/postgres", server.Port)
}

func folderWithCellKey(t *testing.T) *datadir.Dir {
	keys, err := datadir.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keys.Close() })
	if _, err := keys.EnsureCellKey(); err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestCheckConfigNamesEveryLineToChange(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	postgres := "postgres: {dsn: '" + remoteDSN(pgtest.NewServer(t, nil)) + "'}\n"
	for _, c := range []struct {
		command, file string
		want          []string
	}{
		{"broker", postgres + "broker: {addr: ':6632', tenancy: false, jwt_require_expiry: true}", []string{
			"`broker.anonymous: true`", "broker.jwt_require_expiry: no such setting", "remove the line", "sslmode=disable", "`postgres.tls: off`",
		}},
		{"broker", "broker: {tenancy: false, jwt_algorithm: RS256, jwt_jwks_url: 'http://login.example/keys'}", []string{
			"write https://", "`broker.jwt_issuer: ISSUER`", "`broker.jwt_audience: AUDIENCE`",
		}},
		{"gateway", postgres, []string{"`data: /var/lib/queengate/gateway`", "`data: off`", "sslmode=disable"}},
		{"up", "data: off", []string{"`up` needs a folder"}},
	} {
		file := filepath.Join(t.TempDir(), "settings.yaml")
		if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"check-config", c.command}, {c.command, "--check-config"}} {
			var errs strings.Builder
			status := app(t.Context(), args, []string{"QUEENGATE_CONFIG=" + file}, io.Discard, &errs)
			for _, want := range c.want {
				if status != 2 || !strings.Contains(errs.String(), want) || strings.Contains(errs.String(), "hunter2") {
					t.Errorf("%v: got status %d and %q, want 2 and %q", args, status, &errs, want)
				}
			}
		}
	}
}

func TestNoCommandLogsInToAnUnverifiedDatabase(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	keys := folderWithCellKey(t)
	dsn := remoteDSN(server)
	own := []string{"QUEENGATE_POSTGRES_DSN=" + dsn}
	queen := []string{"PG_HOST=0.0.0.0", fmt.Sprint("PG_PORT=", server.Port)}
	for _, address := range [][]string{own, queen} {
		for _, command := range []string{
			"broker", "gateway", "up", "migrate", "bootstrap --tenant a --cluster a --cell a", "operator --email ops@example.com",
			"reconcile", "export --cluster a --file -", "rehearse --keys " + keys.Path("keys") + " --control " + dsn,
		} {
			environ := append([]string{
				"QUEENGATE_DATA=" + t.TempDir(), "QUEENGATE_GATEWAY_CELL_KEY_FILE=" + keys.Path("keys", "cell.key"),
				"QUEENGATE_BROKER_TENANCY=off", "QUEENGATE_BROKER_ADDR=127.0.0.1:0",
				"QUEENGATE_HTTP=127.0.0.1:0", "QUEENGATE_HTTPS=off", "QUEENGATE_OPS=off",
			}, address...)
			var out strings.Builder
			status := app(t.Context(), strings.Fields(command), environ, &out, &out)
			if status == 0 || !strings.Contains(out.String(), "refuses TLS") {
				t.Errorf("%s: got status %d and %q, want a refusal", command, status, &out)
			}
		}
	}
}

func TestOnlyUpOffersTheServerByDefault(t *testing.T) {
	t.Parallel()
	keys := folderWithCellKey(t)
	for _, c := range []struct {
		command, setting string
		want             bool
	}{
		{"up", "QUEENGATE_DATA=data", sdkfiles.Built()},
		{"up", "QUEENGATE_GATEWAY_OFFER_SERVER=false", false},
		{"gateway", "QUEENGATE_DATA=data", false},
	} {
		environ := []string{c.setting, "QUEENGATE_POSTGRES_DSN=host=/tmp", "QUEENGATE_GATEWAY_CELL_KEY_FILE=" + keys.Path("keys", "cell.key")}
		in := &invocation{command: c.command, environ: environ, stderr: io.Discard}
		settings, err := in.load(nil)
		if err != nil {
			t.Fatal(err)
		}
		if settings.Gateway.OfferServer != c.want {
			t.Errorf("%s with %s: want offer_server = %v", c.command, c.setting, c.want)
		}
	}
}
