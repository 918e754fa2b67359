package config

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const aSecret = "JWT_SECRET=0123456789abcdef0123456789abcdef"

func emptyFile(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestABrokerWithoutTenancyNeedsTokensOrLoopback(t *testing.T) {
	t.Parallel()
	const exposed = "write `broker.anonymous: true`"
	for _, tc := range []struct {
		env, problem string
		tokens       bool
	}{
		{"", "", false},
		{"QUEENGATE_BROKER_ADDR=localhost:1", "", false},
		{"QUEENGATE_BROKER_ADDR=[::1]:1", "", false},
		{"PORT=1 QUEEN_BIND_ADDR=127.0.0.1", "", false},
		{"PORT=1 QUEENGATE_BROKER_ANONYMOUS=true", "", false},
		{"PORT=1 " + aSecret, "", true},
		{"PORT=1 QUEENGATE_BROKER_ANONYMOUS=true " + aSecret, "", true},
		{"JWT_ENABLED=false " + aSecret, "", false},
		{"PORT=1 QUEENGATE_BROKER_TENANCY=on QUEENGATE_BROKER_CELL_KEYS=k " + aSecret, "", false},

		{"PORT=1", exposed, false},
		{"QUEENGATE_BROKER_ADDR=:1", exposed, false},
		{"QUEENGATE_BROKER_ADDR=broker.example:1", exposed, false},
		{"PORT=1 JWT_ENABLED=false " + aSecret, exposed, false},
		{"QUEENGATE_BROKER_ADDR=off", "write `broker.addr: 127.0.0.1:6632`", false},
		{"QUEENGATE_BROKER_JWT_SECRET_FILE=" + emptyFile(t), "want broker.jwt_secret", false},
		{"JWT_JWKS_URL=https://login.example", "want broker.jwt_secret for broker.jwt_algorithm = HS256", false},
	} {
		c, set := New()
		_, err := set.Load("broker", nil, strings.Fields("QUEENGATE_BROKER_TENANCY=off "+tc.env), io.Discard, nil)
		if (err == nil) != (tc.problem == "") || err != nil && !strings.Contains(err.Error(), tc.problem) {
			t.Errorf("%s: got %v, want %q", tc.env, err, tc.problem)
		}
		if options, _ := c.BrokerOptions(nil); err == nil && (options.JWT != nil) != tc.tokens {
			t.Errorf("%s: tokens are required: %t", tc.env, !tc.tokens)
		}
	}
}

func TestACertificateMakesTheGatewayRequireHTTPS(t *testing.T) {
	t.Parallel()
	const files = "QUEENGATE_TLS_CERT=c QUEENGATE_TLS_KEY=k"
	for env, want := range map[string]bool{
		"":                        false,
		files:                     true,
		"QUEENGATE_TLS_PAIRS=c=k": true,
		"QUEENGATE_ACME_EMAIL=ops@example.com QUEENGATE_ACME_HOSTS=mq.example.com": true,
		"QUEENGATE_GATEWAY_HTTPS_REDIRECT=true":                                    true,
		"QUEENGATE_GATEWAY_HTTPS_REDIRECT=false " + files:                          false,
		"QUEENGATE_HTTPS=off " + files:                                             false, // the certificate is for Kafka
	} {
		c, set := New()
		if _, err := set.Load("up", nil, strings.Fields(env), io.Discard, nil); err != nil {
			t.Fatal(err)
		}
		if options, err := c.ProxyOptions(); err != nil || options.RequireHTTPS != want {
			t.Errorf("%s: got %t, %v, want %t", env, options.RequireHTTPS, err, want)
		}
	}
}

func TestAnEmptyAddressFileStartsNoPrivateDatabase(t *testing.T) {
	t.Parallel()
	_, set := New()
	_, err := set.Load("up", nil, []string{"QUEENGATE_POSTGRES_DSN_FILE=" + emptyFile(t)}, io.Discard, nil)
	if err == nil || !strings.Contains(err.Error(), "postgres.dsn: its file is empty") {
		t.Errorf("got %v, want a refusal of the empty file", err)
	}
}

func TestDatabasesKnowTheFilesOfTheirCAs(t *testing.T) {
	t.Parallel()
	queues, control := emptyFile(t), emptyFile(t)
	c, _, _, err := loadBroker("QUEENGATE_POSTGRES_DSN=host=localhost", "QUEENGATE_POSTGRES_CONTROL_DSN=host=localhost",
		"QUEENGATE_POSTGRES_TLS_CA_FILE="+queues, "QUEENGATE_POSTGRES_CONTROL_TLS_CA_FILE="+control)
	if got := []string{c.QueueDatabase().CAFile, c.ControlDatabase().Conn().CAFile}; err != nil || got[0] != queues || got[1] != control {
		t.Errorf("got %q and %v, want %s and %s", got, err, queues, control)
	}
}
