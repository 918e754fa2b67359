package config

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/settings/conf"
)

// Database holds the address and TLS settings of a PostgreSQL server.
type Database struct {
	DSN conf.Secret
	TLS string // a pg.TLSMode, or tlsAddressed
	CA  string

	caFile string // from which CA was read, if any
}

// tlsAddressed leaves TLS to the sslmode of the address.
const tlsAddressed = "address"

var databaseCommands = []string{
	"up", "gateway", "broker", "migrate", "bootstrap", "operator", "reconcile", "export", "import", "encrypt-values", "discard-unreadable",
}

func (c *Config) declarePostgres(s *conf.Set) {
	s.Section("postgres", "Databases.", databaseCommands...)
	s.Secret(&c.Postgres.DSN, "dsn", "Address of PostgreSQL, as a URL or key=value text; several hosts are tried in order, and only a primary is taken. `up` starts a private one without it.", conf.Flag("postgres"), queenBrokerDatabase.address())
	tlsModes := []string{tlsAddressed, string(pg.TLSOff), string(pg.TLSInsecure), string(pg.TLSVerify)}
	const tlsMeaning = "TLS to PostgreSQL: follow the address's sslmode, turn it off, accept any certificate, " +
		"or verify certificate and host name. Must not contradict the address. " +
		"Without an sslmode, every host except localhost, loopback IP addresses and sockets is verified."
	s.Enum(&c.Postgres.TLS, "tls", tlsMeaning, tlsModes, queenBrokerDatabase.tls())
	s.Text(&c.Postgres.CA, "tls_ca", "CA certificates to trust instead of the system's, as PEM text; implies tls = verify.",
		conf.Env("PG_SSL_ROOT_CERT"), conf.FileName(&c.Postgres.caFile))
	s.Secret(&c.Control.DSN, "control_dsn", "Address of the control database (tenants, plans, keys), if it differs from postgres.dsn.", queenProxyDatabase.address())
	s.Enum(&c.Control.TLS, "control_tls", "TLS to a separate control database; the values mean the same as in postgres.tls.", tlsModes, queenProxyDatabase.tls())
	s.Text(&c.Control.CA, "control_tls_ca",
		"CA certificates to trust for a separate control database instead of the system's, as PEM text.",
		conf.Env("PXDB_SSL_ROOT_CERT"), conf.FileName(&c.Control.caFile))
	s.Duration(&c.StatementTimeout, "statement_timeout", "Statement timeout of a broker; statement_timeout in the address takes precedence.", time.Second, 10*time.Minute, milliseconds("QUEEN_STMT_TIMEOUT_MS", time.Second))
	conf.Int(s, &c.BrokerPool, "broker_pool", "Connections per broker, plus one for health checks.", 4, 1000, conf.Env("DB_POOL_SIZE"))
	conf.Int(s, &c.ControlPool, "control_pool", "Connections of a gateway to the control database.", 2, 1000, conf.Env("PXDB_POOL_SIZE"))
	s.CheckFor("up", func() error {
		if s.FromEmptyFile("postgres.dsn") {
			return errors.New("postgres.dsn: its file is empty; write the address to it, or remove the setting to use a private PostgreSQL")
		}
		return nil
	})
	s.Check(func() error { return c.Postgres.check("") })
	s.Check(func() error { return c.Control.check("control_") })
}

// ControlDatabase returns the address of the control database.
func (c *Config) ControlDatabase() Database {
	if c.Control.DSN != "" {
		return c.Control
	}
	return c.Postgres
}

// QueueDatabase returns the connection options of a broker's database.
func (c *Config) QueueDatabase() pg.Config {
	at := c.Postgres.Conn()
	at.StatementTimeout = c.StatementTimeout
	return at
}

// CheckDatabaseTLS asks the database servers of a command whether they pass the default verification; see pg.CheckTLS.
func (c *Config) CheckDatabaseTLS(ctx context.Context, command string) error {
	check := func(key string, d Database) error {
		if d.DSN == "" {
			return nil
		}
		// Loading reports an invalid address.
		if err := pg.CheckTLS(ctx, d.Conn()); errors.Is(err, pg.ErrUnverified) {
			return fmt.Errorf("postgres.%sdsn: %w", key, err)
		}
		return nil
	}
	switch {
	case !slices.Contains(databaseCommands, command):
		return nil
	case command == "broker":
		return check("", c.Postgres)
	case command == "gateway" && c.Control.DSN != "":
		return check("control_", c.Control)
	}
	return errors.Join(check("", c.Postgres), check("control_", c.Control))
}

// Conn returns the connection options.
func (a Database) Conn() pg.Config {
	c := pg.Config{DSN: a.DSN.Reveal(), CA: a.CA, CAFile: a.caFile}
	if a.TLS != tlsAddressed {
		c.TLS = pg.TLSMode(a.TLS)
	}
	return c
}

// check validates the settings whose names begin with key. Errors never quote the address.
func (a Database) check(key string) error {
	if a.DSN == "" {
		if a.TLS != tlsAddressed || a.CA != "" {
			return fmt.Errorf("postgres.%stls and postgres.%[1]stls_ca say how to reach a database: want postgres.%[1]sdsn too", key)
		}
		return nil
	}
	switch _, err := pg.Parse(a.Conn()); {
	case errors.Is(err, pg.ErrAddress):
		return fmt.Errorf("postgres.%sdsn = redacted: want postgres://user:password@host:port/database or key=value text", key)
	case err != nil:
		return fmt.Errorf("postgres.%sdsn, postgres.%[1]stls: %w", key, err)
	}
	return nil
}
