package pg_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// describeAttempts lists how pgx would connect, as host:verify, host:tls or host:plain.
func describeAttempts(c *pgconn.Config) string {
	var all []string
	for _, h := range slices.Concat([]*pgconn.FallbackConfig{{Host: c.Host, TLSConfig: c.TLSConfig}}, c.Fallbacks) {
		mode := "tls"
		if h.TLSConfig == nil {
			mode = "plain"
		} else if !h.TLSConfig.InsecureSkipVerify && h.TLSConfig.ServerName == h.Host {
			mode = "verify"
		}
		all = append(all, h.Host+":"+mode)
	}
	return strings.Join(all, " ")
}

func TestRemoteHostsAreVerifiedByDefault(t *testing.T) {
	home := t.TempDir()
	services := filepath.Join(home, ".pg_service.conf")
	if err := os.WriteFile(services, []byte("[bare]\nhost=db\n[plain]\nhost=db\nsslmode=disable\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ dsn, env, want string }{
		{"postgres://u:p@db/q", "", "db:verify"},
		{"postgresql://10.0.0.5:5432/q?connect_timeout=3", "", "10.0.0.5:verify"},
		{"postgres:///q?host=db", "", "db:verify"},
		{"postgres://u:a?sslmode=disable&b@db/q", "", "db:verify"},
		{"host=db password='x sslmode=disable'", "", "db:verify"},
		{"host=localhost.example", "", "localhost.example:verify"},
		{"host=db sslnegotiation=direct", "", "db:verify"},
		{"dbname=q", "PGHOST=db", "db:verify"},
		{"host=db sslmode=''", "PGSSLMODE=disable", "db:verify"},
		{"service=bare", "", "db:verify"},
		{"postgres://a:1,b/q", "", "a:verify b:verify"},
		{"host=a,127.0.0.1,/run/pg,b", "", "a:verify 127.0.0.1:tls 127.0.0.1:plain /run/pg:plain b:verify"},

		{"postgres://localhost/q", "", "localhost:tls localhost:plain"},
		{"postgres://[::1]:5432/q", "", "::1:tls ::1:plain"},
		{"postgres:///q?host=/run/pg", "", "/run/pg:plain"},

		{"postgres://db/q?sslmode=disable", "", "db:plain"},
		{"postgres://a:1,b/q?sslmode=prefer", "", "a:tls a:plain b:tls b:plain"},
		{"postgres://db/q?ssl=true", "", "db:tls"},
		{"host=db sslmode = 'require'", "", "db:tls"},
		{"host=db", "PGSSLMODE=allow", "db:plain db:tls"},
		{"service=plain", "", "db:plain"},
		{"dbname=q", "PGSERVICE=plain", "db:plain"},
		{"service=plain servicefile=" + services, "HOME=/nonexistent", "db:plain"},
		{"service=plain", "HOME=/nonexistent PGSERVICEFILE=" + services, "db:plain"},
	} {
		for _, v := range strings.Fields("PGHOST= PGSSLMODE= PGSERVICE= PGSERVICEFILE= HOME=" + home + " " + c.env) {
			name, value, _ := strings.Cut(v, "=")
			t.Setenv(name, value)
		}
		pc, err := pg.Parse(pg.Config{DSN: c.dsn})
		if err != nil {
			t.Errorf("%s %s: %v", c.env, c.dsn, err)
		} else if got := describeAttempts(&pc.ConnConfig.Config); got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.env, c.dsn, got, c.want)
		}
	}
}

// 0.0.0.0 reaches this machine's servers, but is not the text of a loopback address.
func TestAnUnverifiedServerIsRefusedAtOpen(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	cert, key := ca.issue("db", net.IPv4zero)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(caFile, []byte(ca.PEM), 0o600); err != nil {
		t.Fatal(err)
	}
	secure := pgtest.NewServer(t, map[string]string{"server.crt": cert, "server.key": key}, "ssl=on").Port
	cert, key = ca.issue("instance.sql.example.com")
	aliased := pgtest.NewServer(t, map[string]string{"server.crt": cert, "server.key": key}, "ssl=on").Port
	plain := pgtest.NewServer(t, nil).Port
	trusted := " sslrootcert='" + caFile + "'"
	for name, c := range map[string]struct{ params, problem string }{
		"no TLS":                 {fmt.Sprint("host=0.0.0.0 port=", plain), "refuses TLS; turn on the server's TLS, or add sslmode=disable"},
		"an unknown authority":   {fmt.Sprint("host=0.0.0.0 port=", secure), "unknown authority; add sslrootcert=CA_FILE"},
		"another name":           {fmt.Sprint("host=0.0.0.0 port=", aliased, trusted), "or check only its CA with sslmode=verify-ca"},
		"another name, as told":  {fmt.Sprint("host=0.0.0.0 sslmode=verify-ca port=", aliased, trusted), ""},
		"a standby without TLS":  {fmt.Sprintf("host=0.0.0.0,0.0.0.0 port=%d,%d", secure, plain) + trusted, "refuses TLS"},
		"the named authority":    {fmt.Sprint("host=0.0.0.0 port=", secure, trusted), ""},
		"a host that is down":    {fmt.Sprintf("host=0.0.0.0,0.0.0.0 port=%d,%d", testkit.FreePort(t), secure) + trusted, ""},
		"TLS turned off":         {fmt.Sprint("host=0.0.0.0 sslmode=disable port=", plain), ""},
		"loopback without TLS":   {fmt.Sprint("host=127.0.0.1 port=", plain), ""},
		"loopback with any cert": {fmt.Sprint("host=localhost port=", secure), ""},
	} {
		pool, err := pg.Open(t.Context(), pg.Config{DSN: "user=postgres dbname=postgres " + c.params})
		if err == nil {
			err = pool.Ping(t.Context())
			pool.Close()
		}
		if c.problem == "" && err != nil || c.problem != "" && (!errors.Is(err, pg.ErrUnverified) || !strings.Contains(err.Error(), c.problem)) {
			t.Errorf("%s: got %v, want %q", name, err, c.problem)
		}
		if text := fmt.Sprint(err); strings.Contains(text, "sslmode=disable") != strings.Contains(text, "refuses TLS") {
			t.Errorf("%s: only a server without TLS may get the advice to turn it off: %v", name, err)
		}
	}
}
