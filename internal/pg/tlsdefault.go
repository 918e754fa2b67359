package pg

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgservicefile"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/queengate/queengate/internal/settings/parse"
)

// libpq's default, sslmode=prefer, gives the password to any server that answers. Ours is verify-full for every host except
// localhost, loopback IP addresses and sockets.

// ErrUnverified reports a server that fails the default of verify-full.
var ErrUnverified = errors.New("without an sslmode, a server beyond this machine needs TLS and a trusted certificate for its name")

// These errors accompany ErrUnverified, and have the fix for its cause.
var (
	ErrNoTLS     = errors.New("turn on the server's TLS, or add sslmode=disable to the address to send the password unencrypted")
	ErrUnknownCA = errors.New("add sslrootcert=CA_FILE to the address")

	errOtherName = errors.New("connect to a name in the certificate, or check only its CA with sslmode=verify-ca and sslrootcert=CA_FILE")
	errInvalid   = errors.New("give the server a valid certificate, and check both clocks")
)

// namesSSLMode reports whether the operator chose an sslmode. It looks where pgx does, in the same order: the address, the
// service file and the environment.
func namesSSLMode(params map[string]string) bool {
	if params["ssl"] == "true" { // a URL's other spelling of sslmode=require
		return true
	}
	for _, source := range []map[string]string{params, serviceParams(params)} {
		if mode, given := source["sslmode"]; given {
			return mode != ""
		}
	}
	return os.Getenv("PGSSLMODE") != ""
}

// serviceParams returns the parameters of the service that the address or the environment names, if any. pgx reports a
// service that cannot be read.
func serviceParams(params map[string]string) map[string]string {
	name := cmp.Or(params["service"], os.Getenv("PGSERVICE"))
	if name == "" {
		return nil
	}
	home, _ := os.UserHomeDir()
	path := cmp.Or(params["servicefile"], os.Getenv("PGSERVICEFILE"), filepath.Join(home, ".pg_service.conf"))
	file, err := pgservicefile.ReadServicefile(path)
	if err != nil {
		return nil
	}
	service, err := file.GetService(name)
	if err != nil {
		return nil
	}
	return service.Settings
}

func isRemote(h *pgconn.FallbackConfig) bool {
	network, _ := pgconn.NetworkAddress(h.Host, h.Port)
	return network != "unix" && !parse.IsLoopback(h.Host)
}

// verifyRemoteHosts turns sslmode=prefer into verify-full for the hosts beyond this machine.
func verifyRemoteHosts(c *pgconn.Config) {
	c.Fallbacks = slices.DeleteFunc(c.Fallbacks, func(h *pgconn.FallbackConfig) bool { return isRemote(h) && h.TLSConfig == nil })
	for _, h := range attempts(c) {
		if isRemote(h) {
			h.TLSConfig.InsecureSkipVerify, h.TLSConfig.ServerName = false, h.Host
		}
	}
}

// CheckTLS returns ErrUnverified if a server that c verifies by default refuses TLS or has an untrusted certificate, which
// would otherwise look like an outage. It asks every such host, so that a standby's fault shows before a failover. It sends no
// credentials. A server that does not answer passes.
func CheckTLS(ctx context.Context, c Config) error {
	c = Config{DSN: c.DSN, TLS: c.TLS, CA: c.CA} // Parse would attach to the Watch
	pc, err := Parse(c)
	if err != nil {
		return err
	}
	if c.TLS != "" || c.CA != "" || namesSSLMode(addressParams(strings.TrimSpace(c.DSN))) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	hosts := attempts(&pc.ConnConfig.Config)
	faults := make([]error, len(hosts))
	var probes sync.WaitGroup
	for i, h := range hosts {
		if isRemote(h) {
			probes.Go(func() { faults[i] = tlsFault(ctx, h) })
		}
	}
	probes.Wait()
	if err := errors.Join(faults...); err != nil {
		return fmt.Errorf("%w: %w", ErrUnverified, err)
	}
	return nil
}

// tlsFault returns an error only if the server refuses TLS or its certificate fails verification.
func tlsFault(ctx context.Context, h *pgconn.FallbackConfig) error {
	address := net.JoinHostPort(h.Host, strconv.Itoa(int(h.Port)))
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // ends a read from a server that hangs
	defer stop()

	switch requestTLS(conn) {
	case 'N':
		return fmt.Errorf("%s refuses TLS; %w", address, ErrNoTLS)
	case 'S':
		secure := tls.Client(conn, h.TLSConfig)
		defer secure.Close()
		if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](secure.HandshakeContext(ctx)); ok {
			return fmt.Errorf("%s: %w; %w", address, untrusted, certificateFix(untrusted))
		}
	}
	return nil
}

func certificateFix(err error) error {
	switch {
	case errors.As(err, new(x509.HostnameError)):
		return errOtherName
	case errors.As(err, new(x509.CertificateInvalidError)):
		return errInvalid
	}
	return ErrUnknownCA
}

// requestTLS returns the server's answer to an SSLRequest, or 0 without one.
func requestTLS(conn net.Conn) byte {
	frontend := pgproto3.NewFrontend(conn, conn)
	frontend.Send(&pgproto3.SSLRequest{})
	if frontend.Flush() != nil {
		return 0
	}
	var answer [1]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return 0
	}
	return answer[0]
}
