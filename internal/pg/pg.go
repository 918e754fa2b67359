// Package pg opens PostgreSQL pools with the session settings and TLS that the product relies on, runs transactions, and
// classifies database errors.
//
// Sessions connect only to primaries, and never to one that a failover has replaced. Each records the database's incarnation
// (Incarnation). A commit is an error if the standby did not confirm it or its server was replaced meanwhile (Confirmed). A
// connection pooler must run in session mode (ErrPooled).
package pg

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/wire"
)

// Settings of every session. A vanished process must not lock a partition for more than five seconds, and only the server
// may time out a committing statement: we never cancel one.
var sessionParams = map[string]string{
	"timezone":                            "UTC",
	"statement_timeout":                   "30s",
	"lock_timeout":                        "5s",
	"idle_in_transaction_session_timeout": "4s",
	"client_connection_check_interval":    "2s",
	"tcp_keepalives_idle":                 "2",
	"tcp_keepalives_interval":             "1",
	"tcp_keepalives_count":                "2",
	"tcp_user_timeout":                    "4s",
}

// pingAfter is the idle time after which a session is pinged before use. It exceeds one second, so that the once-a-second
// queries of an idle process take one round trip instead of two.
const pingAfter = 2 * time.Second

// connectTimeout is the default connect_timeout, per host. Without it, a host that drops packets would delay trying the next
// one until TCP gives up.
const connectTimeout = 3 * time.Second

// Config describes a pool.
type Config struct {
	DSN     string // a URL or key=value text; several hosts are tried in order
	TLS     TLSMode
	CA      string // PEM certificates that TLSVerify trusts instead of the system's; implies TLSVerify
	CAFile  string // from which CA was read, if any; new connections read it again
	MaxConn int32
	AppName string

	StatementTimeout time.Duration // 30 s; the address's own statement_timeout wins

	// TimelineFile saves the highest timeline seen of each database, so that a restarted process still refuses a replaced
	// primary. If it is empty, timelines are kept only in memory.
	TimelineFile string
	// Admit checks each incarnation of the database once, before its first session is used. An error refuses the session,
	// and the next session calls Admit again. Read-only and writable sessions are checked separately.
	Admit func(context.Context, *pgconn.PgConn) error
	// Watch, if set, monitors the pool's database on one session beyond MaxConn. A watched pool is for writing: it treats a
	// read-only database, or one whose synchronous standby is stalled, as unavailable.
	Watch *Watch
	Log   *slog.Logger // optional; for failovers, risky server settings and errors of TimelineFile
}

// ErrAddress says that an address cannot be parsed, without quoting it.
var ErrAddress = errors.New("the PostgreSQL address cannot be parsed")

var settingName = regexp.MustCompile(`^[\w.$]+$`)

// Parse returns the pool configuration for c, with our session settings and checks. Its only I/O is reading the files that c
// and the address name. Errors never quote the address: they are ErrAddress, or describe a problem with TLS, CA,
// target_session_attrs or TimelineFile.
func Parse(c Config) (*pgxpool.Config, error) {
	c.DSN = strings.TrimSpace(c.DSN)
	setup, err := c.resolveTLS()
	if err != nil {
		return nil, err
	}
	switch attrs := addressParams(c.DSN)["target_session_attrs"]; attrs {
	case "", "any", "primary", "read-write":
	default:
		return nil, fmt.Errorf("the address says target_session_attrs=%s: want primary or read-write, since only a primary can be written to", attrs)
	}
	pc, err := pgxpool.ParseConfig(setup.address(c.DSN))
	if err != nil {
		// pgx quotes the DSN with its password masked, but a malformed one may escape the mask.
		return nil, cmp.Or(checkTLSFiles(c.DSN), ErrAddress)
	}
	// pgx reads a URL behind a prefix or a quote as key=value text with one odd setting, and connects to the default host.
	for name, value := range pc.ConnConfig.RuntimeParams {
		if !settingName.MatchString(name) || isURL(strings.Trim(value, `"`)) {
			return nil, ErrAddress
		}
	}
	if err := setup.finish(&pc.ConnConfig.Config, c.rootFile(setup)); err != nil {
		return nil, err
	}
	if c.MaxConn > 0 {
		pc.MaxConns = c.MaxConn
	}
	if pc.ConnConfig.ConnectTimeout == 0 {
		pc.ConnConfig.ConnectTimeout = connectTimeout
	}
	pc.AfterConnect = registerUUID
	pc.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool { return p.IdleDuration > pingAfter }
	pc.ConnConfig.DialFunc, pc.ConnConfig.LookupFunc = dial, dnscache.LookupHost
	if c.AppName != "" {
		pc.ConnConfig.RuntimeParams["application_name"] = c.AppName
	}
	f, err := newFence(&c)
	if err != nil {
		return nil, err
	}
	f.settings = c.settings(pc.ConnConfig.RuntimeParams)
	f.install(pc)
	if c.Watch != nil {
		c.Watch.fence, c.Watch.config = f, pc.ConnConfig.Config.Copy()
		f.disk.log, f.disk.config = f.log, c.Watch.config
		f.standby.watch, f.standby.interval = c.Watch, standbyCheckInterval
	}
	return pc, nil
}

// settings removes our session settings from the startup parameters and returns SET statements for them, because a pooler
// refuses startup parameters that it does not know.
func (c *Config) settings(params map[string]string) string {
	all := maps.Clone(sessionParams)
	if c.StatementTimeout > 0 {
		all["statement_timeout"] = strconv.FormatInt(c.StatementTimeout.Milliseconds(), 10)
	}
	for k := range all {
		if v, given := params[k]; given {
			all[k] = v
			delete(params, k)
		}
	}
	maps.Copy(all, forced)
	var set strings.Builder
	for _, k := range slices.Sorted(maps.Keys(all)) {
		delete(params, k)
		fmt.Fprintf(&set, "SET %s TO '%s';", k, strings.ReplaceAll(all[k], "'", "''"))
	}
	return set.String() + derived
}

// Open returns a pool. It connects lazily, so an unavailable database is not an error here, but one that fails CheckTLS is.
func Open(ctx context.Context, c Config) (*pgxpool.Pool, error) {
	if err := CheckTLS(ctx, c); err != nil {
		return nil, err
	}
	pc, err := Parse(c)
	if err != nil {
		return nil, err
	}
	return pgxpool.NewWithConfig(ctx, pc)
}

// Tx runs f in a transaction and commits, running it again after a serialization failure or a deadlock: f must have
// no effects outside the transaction. The commit waits for the standby even if f has written nothing.
// ErrUnconfirmed means that a failover could lose the commit.
func Tx(ctx context.Context, pool *pgxpool.Pool, f func(pgx.Tx) error) error {
	conn, err := Wrap(pool).Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	return TxOn(ctx, conn.Conn(), func(tx pgx.Tx) error {
		if err := f(tx); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, AwaitStandby)
		return err
	})
}

// TxOn is Tx on a connection that the caller holds. It also suits reads, which do not wait for the standby.
func TxOn(ctx context.Context, conn *pgx.Conn, f func(pgx.Tx) error) (err error) {
	const attempts = 5
	for range attempts {
		err = Confirmed(conn, pgx.BeginFunc(ctx, conn, f))
		if !Retryable(err) {
			return err
		}
	}
	return err
}

// State returns the SQLSTATE of err, or "".
func State(err error) string {
	var pe *pgconn.PgError
	if errors.As(err, &pe) {
		return pe.Code
	}
	return ""
}

// Retryable reports whether the server rolled back a transaction for a serialization failure or a deadlock.
func Retryable(err error) bool {
	if errors.Is(err, ErrUnconfirmed) {
		return false // it may have been committed
	}
	switch State(err) {
	case "40001", "40P01":
		return true
	}
	return false
}

// Unavailable reports that the database cannot be used: it is unreachable, starting, stopping, full, read-only or waiting for
// its standby, or it refuses new sessions for any reason.
func Unavailable(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, ErrUnconfirmed) || errors.Is(err, errStandbyStalled) || connecting(err) {
		return true
	}
	if s := State(err); s != "" {
		switch s[:2] {
		case "08", "53", "57", "58":
			return s != "57014" // a statement timeout says nothing about the database
		}
		return s == stateReadOnly
	}
	var ne net.Error
	return errors.As(err, &ne) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, pgconn.ErrConnClosed) || pgconn.SafeToRetry(err)
}

// Away reports whether the database is temporarily unavailable: unreachable, starting, a standby or replaced. Unlike
// Unavailable, it excludes configuration errors that waiting cannot fix, such as a wrong password, a missing database, a
// transaction pooler or a bad certificate.
func Away(err error) bool {
	var certificate *tls.CertificateVerificationError
	switch s := State(err); {
	case errors.Is(err, ErrPooled), errors.Is(err, ErrUnsupported), errors.As(err, &certificate):
		return false
	case s != "" && connecting(err):
		return s == "55000" || Unavailable(&pgconn.PgError{Code: s}) // the former is ALLOW_CONNECTIONS false
	}
	return Unavailable(err)
}

// Outcome reports whether a statement that ended in err may have committed: none if it certainly did not, and unknown if
// the response was lost or the commit is unconfirmed. An error from the server means a rollback, except for these:
//   - 57P01, 57P02: it ends the session, and may do so while a committed transaction waits for its standby;
//   - class 08, 40003: it does not know either. Poolers answer with class 08 when they lose the server meanwhile.
//
// pgx marks a closed connection as safe to retry. But it also reports one when the response to a statement without
// parameters, such as COMMIT, was lost: its first read fails silently, and the second finds the connection closed.
func Outcome(err error) wire.Outcome {
	if errors.Is(err, ErrUnconfirmed) || errors.Is(err, pgconn.ErrConnClosed) {
		return wire.OutcomeUnknown
	}
	if connecting(err) || pgconn.SafeToRetry(err) || errors.Is(err, errStandbyStalled) {
		return wire.OutcomeNone // nothing was sent
	}
	switch s := State(err); {
	case s == "", s == "57P01", s == "57P02", s == "40003", strings.HasPrefix(s, "08"):
		return wire.OutcomeUnknown
	}
	return wire.OutcomeNone
}

// stateFenced is how a cell refuses a write of a tenant that is moving or has moved away.
const stateFenced = "QG003"

// errLocked is wrapped by every LockError.
var errLocked = errors.New("locked")

// LockTimeout reports whether err means that a statement gave up waiting for a lock, and wrote nothing.
func LockTimeout(err error) bool {
	return errors.Is(err, errLocked) || State(err) == "55P03" && !errors.Is(err, ErrUnconfirmed)
}

// LockError returns the API error for a lock timeout. It is not DatabaseUnavailable, which a broker takes for an outage of
// all its tenants.
func LockError(cause error) error {
	e := wire.Wrap(wire.BrokerOverloaded, fmt.Errorf("%w: %w", errLocked, cause))
	e.Detail = "the data is locked by another operation, such as the deletion of a queue; retry the request"
	e.RetryAfter, e.Outcome = time.Second, wire.OutcomeNone
	return e
}

// ControlError is Error for a request to the control database, in which no broker takes part.
func ControlError(op string, err error) error {
	if !LockTimeout(err) {
		return Error(op, err)
	}
	e := wire.Wrap(wire.DatabaseUnavailable, fmt.Errorf("%s: %w", op, err))
	e.Detail, e.RetryAfter, e.Outcome = "the database hit its lock time limit; retry the request", time.Second, wire.OutcomeNone
	return e
}

// Error converts a database error to a LockError or to the API error DatabaseUnavailable, ClusterMoving or Internal, with its outcome.
func Error(op string, err error) error {
	if err == nil {
		return nil
	}
	var we *wire.Error
	if errors.As(err, &we) {
		return err
	}
	wrapped := fmt.Errorf("%s: %w", op, err)
	if LockTimeout(err) {
		return LockError(wrapped)
	}
	code := wire.Internal
	if Unavailable(err) {
		code = wire.DatabaseUnavailable
	} else if State(err) == stateFenced {
		code = wire.ClusterMoving
	}
	e := wire.Wrap(code, wrapped)
	e.Outcome, e.Detail = Outcome(err), string(FaultOf(err).Public())
	return e
}
