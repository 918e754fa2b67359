package pg_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// authority is a certificate authority of one test.
type authority struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	PEM  string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{t: t}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority of a test"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	var err error
	if a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &a.key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	a.PEM = encode("CERTIFICATE", der)
	return a
}

// issue returns a certificate for a server or client of that name, and its key.
func (a *authority) issue(host string, addresses ...net.IP) (cert, key string) {
	a.t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(2), DNSNames: []string{host}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: addresses,
		Subject:     pkix.Name{CommonName: host}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, a.cert, &k.PublicKey, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		a.t.Fatal(err)
	}
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", private)
}

func encode(kind string, der []byte) string {
	var b bytes.Buffer
	if err := pem.Encode(&b, &pem.Block{Type: kind, Bytes: der}); err != nil {
		panic(err) // a buffer takes everything
	}
	return b.String()
}

func TestTLSModes(t *testing.T) {
	t.Parallel()
	right, wrong := newAuthority(t), newAuthority(t)
	cert, key := right.issue("localhost")
	secure := pgtest.NewServer(t, map[string]string{
		"server.crt": cert, "server.key": key, "pg_hba.conf": "hostssl all all 127.0.0.1/32 trust\nlocal all all trust\n",
	}, "ssl=on")
	plain := pgtest.NewServer(t, nil)
	at := func(s *pgtest.Server, host string) string {
		return fmt.Sprintf("postgres://postgres@%s:%d/postgres", host, s.Port)
	}
	both := fmt.Sprintf("postgres://postgres@localhost:%d,localhost:%d/postgres", plain.Port, secure.Port)
	for rule, tc := range map[string]struct {
		c    pg.Config
		want string // part of the error; "" a session over TLS, "plain" one without
	}{
		"the right authority":                   {pg.Config{DSN: at(secure, "localhost"), TLS: pg.TLSVerify, CA: right.PEM}, ""},
		"an authority alone demands it":         {pg.Config{DSN: at(secure, "localhost"), CA: right.PEM}, ""},
		"one of two authorities":                {pg.Config{DSN: at(secure, "localhost"), CA: wrong.PEM + right.PEM}, ""},
		"the wrong authority":                   {pg.Config{DSN: at(secure, "localhost"), TLS: pg.TLSVerify, CA: wrong.PEM}, "unknown authority"},
		"the system's authorities":              {pg.Config{DSN: at(secure, "localhost"), TLS: pg.TLSVerify}, "unknown authority"},
		"another host name":                     {pg.Config{DSN: at(secure, "127.0.0.1"), TLS: pg.TLSVerify, CA: right.PEM}, "doesn't contain any IP SANs"},
		"whoever it is":                         {pg.Config{DSN: at(secure, "127.0.0.1"), TLS: pg.TLSInsecure}, ""},
		"in the clear, where TLS is demanded":   {pg.Config{DSN: at(secure, "localhost"), TLS: pg.TLSOff}, "no encryption"},
		"demanded, where there is none":         {pg.Config{DSN: at(plain, "localhost"), TLS: pg.TLSInsecure}, "server refused TLS"},
		"verified, where there is none":         {pg.Config{DSN: at(plain, "localhost"), CA: right.PEM}, "server refused TLS"},
		"in the clear":                          {pg.Config{DSN: at(plain, "localhost"), TLS: pg.TLSOff}, "plain"},
		"what the address says":                 {pg.Config{DSN: at(secure, "localhost") + "?sslmode=require"}, ""},
		"key=value text":                        {pg.Config{DSN: fmt.Sprintf("host=localhost port=%d user=postgres dbname=postgres", secure.Port), CA: right.PEM}, ""},
		"the second of two hosts":               {pg.Config{DSN: both, CA: right.PEM}, ""},
		"the first of two hosts, in the clear":  {pg.Config{DSN: both, TLS: pg.TLSOff}, "plain"},
		"two hosts, none with what is demanded": {pg.Config{DSN: both, CA: wrong.PEM}, "unknown authority"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			tc.c.MaxConn = 1
			pool := open(t, tc.c)
			var encrypted bool
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
			defer cancel()
			err := pool.QueryRow(ctx, "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").Scan(&encrypted)
			switch {
			case tc.want == "" || tc.want == "plain":
				if err != nil || encrypted != (tc.want == "") {
					t.Errorf("got encrypted %v, %v", encrypted, err)
				}
			case err == nil || !strings.Contains(err.Error(), tc.want):
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func TestCertificateFiles(t *testing.T) {
	t.Parallel()
	ca, dir := newAuthority(t), t.TempDir()
	cert, key := ca.issue("localhost")
	server := pgtest.NewServer(t, map[string]string{"server.crt": cert, "server.key": key, "ca.crt": ca.PEM}, "ssl=on", "ssl_ca_file=ca.crt")
	at := fmt.Sprintf("port=%d user=postgres dbname=postgres ", server.Port)
	write := func(t *testing.T, name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	t.Run("new connections present a renewed client certificate", func(t *testing.T) {
		t.Parallel()
		renew := func(name string) string {
			cert, key := ca.issue(name)
			return fmt.Sprintf("sslcert='%s' sslkey='%s'", write(t, "client.crt", cert), write(t, "client.key", key))
		}
		const subject = "SELECT client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
		pool := open(t, pg.Config{DSN: at + "host=localhost " + renew("first"), CA: ca.PEM})
		wantText(t, pool, subject, "/CN=first")
		renew("second")
		pool.Reset()
		wantText(t, pool, subject, "/CN=second")
	})
	t.Run("verify-ca accepts another name only with sslrootcert", func(t *testing.T) {
		t.Parallel()
		dsn := at + "host=127.0.0.1 sslmode=verify-ca"
		err := open(t, pg.Config{DSN: dsn}).Ping(t.Context())
		if err == nil || !strings.Contains(err.Error(), "or set sslrootcert") || pg.Away(err) {
			t.Errorf("got %v, want a configuration error that names the remedy", err)
		}
		if err := open(t, pg.Config{DSN: dsn + " sslrootcert='" + write(t, "ca.crt", ca.PEM) + "'"}).Ping(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestNewConnectionsReadTheCAFileAgain(t *testing.T) {
	t.Parallel()
	old, next := newAuthority(t), newAuthority(t)
	cert, key := next.issue("localhost")
	server := pgtest.NewServer(t, map[string]string{"server.crt": cert, "server.key": key}, "ssl=on")
	for params, nameFits := range map[string]bool{
		"host=localhost sslmode=verify-full": true,
		"host=127.0.0.1 sslmode=verify-full": false,
		"host=127.0.0.1 sslmode=verify-ca":   true,
		"host=127.0.0.1 sslmode=require":     true,
		"host=localhost":                     true, // with the setting instead of sslrootcert
		"host=127.0.0.1":                     false,
	} {
		file := filepath.Join(t.TempDir(), "ca.crt")
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(old.PEM)
		c := pg.Config{DSN: fmt.Sprintf("%s port=%d user=postgres dbname=postgres", params, server.Port)}
		if strings.Contains(params, "sslmode") {
			c.DSN += " sslrootcert='" + file + "'"
		} else {
			c.CA, c.CAFile = old.PEM, file
		}
		pc, err := pg.Parse(c)
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			name, text string
			trusted    bool
		}{
			{"before the rotation", old.PEM, false},
			{"with both authorities", old.PEM + next.PEM, true},
			{"while the file is being written", "", true},
			{"after the server's authority was removed", old.PEM, false},
			{"while the file is being written again", old.PEM[:100], false},
		} {
			write(step.text)
			conn, err := pgconn.ConnectConfig(t.Context(), pc.ConnConfig.Config.Copy()) // as the sessions outside a pool do
			if err == nil {
				conn.Close(t.Context())
			}
			if want := step.trusted && nameFits; (err == nil) != want || pg.Away(err) {
				t.Errorf("%s, %s: got %v, want a session: %t, and no outage", params, step.name, err, want)
			}
		}
	}
}

func TestContradictionsAboutTLSAreRefusedWithoutQuotingTheAddress(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	_, key := ca.issue("localhost")
	const url, text = "postgres://u:hunter2@h/db", "host=h password='hunter2 sslmode=x' user=u"
	for rule, tc := range map[string]struct {
		c    pg.Config
		want string // "" accepted
	}{
		"two modes":                           {pg.Config{DSN: url + "?sslmode=disable", TLS: pg.TLSVerify}, "sslmode=disable and the settings say tls = verify"},
		"two modes in text":                   {pg.Config{DSN: text + " sslmode=require", TLS: pg.TLSOff}, "want one of them"},
		"the same mode twice":                 {pg.Config{DSN: url + "?sslmode=verify-full", TLS: pg.TLSVerify}, ""},
		"the same mode twice in text":         {pg.Config{DSN: text + " sslmode = 'require'", TLS: pg.TLSInsecure}, ""},
		"a mode inside a value is none":       {pg.Config{DSN: text, TLS: pg.TLSVerify}, ""},
		"another parameter stays":             {pg.Config{DSN: url + "?connect_timeout=3", TLS: pg.TLSVerify}, ""},
		"an authority nobody would look at":   {pg.Config{DSN: url, TLS: pg.TLSInsecure, CA: ca.PEM}, "does not look at it"},
		"an authority and no TLS":             {pg.Config{DSN: url, TLS: pg.TLSOff, CA: ca.PEM}, "does not look at it"},
		"an authority and a weaker address":   {pg.Config{DSN: url + "?sslmode=prefer", CA: ca.PEM}, "sslmode=prefer"},
		"an authority twice":                  {pg.Config{DSN: url + "?sslrootcert=/x", CA: ca.PEM}, "given twice"},
		"a mode that does not exist":          {pg.Config{DSN: url, TLS: "maybe"}, "tls = maybe"},
		"a socket that should have TLS":       {pg.Config{DSN: "host=/tmp user=u password=hunter2", TLS: pg.TLSVerify}, "Unix socket"},
		"a socket among hosts":                {pg.Config{DSN: "host=h,/tmp user=u password=hunter2", TLS: pg.TLSVerify}, "Unix socket"},
		"a socket without":                    {pg.Config{DSN: "host=/tmp user=u password=hunter2", TLS: pg.TLSOff}, ""},
		"text that is no PEM":                 {pg.Config{DSN: url, CA: "/etc/ca.pem"}, "is not PEM"},
		"PEM that is cut off":                 {pg.Config{DSN: url, CA: ca.PEM + ca.PEM[:100]}, "is not PEM"},
		"a key among the certificates":        {pg.Config{DSN: url, CA: ca.PEM + key}, "holds a private key"},
		"a certificate that is none":          {pg.Config{DSN: url, CA: encode("CERTIFICATE", []byte("x"))}, "certificate 1"},
		"an address that cannot be parsed":    {pg.Config{DSN: "postgres://u:hunter2%zz@h", TLS: pg.TLSOff}, "cannot be parsed"},
		"several hosts":                       {pg.Config{DSN: "postgres://u:hunter2@a:1,b:2/db?target_session_attrs=read-write", CA: ca.PEM}, ""},
		"several hosts in text, with failure": {pg.Config{DSN: "host=a,b port=1,2 sslmode=allow", TLS: pg.TLSVerify}, "sslmode=allow"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			pc, err := pg.Parse(tc.c)
			if tc.want == "" {
				if err != nil {
					t.Fatal(err)
				}
				if !strings.HasPrefix(pc.ConnConfig.Password+"hunter2", "hunter2") {
					t.Errorf("the password became %q", pc.ConnConfig.Password)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v, want %q and no secret", err, tc.want)
			}
		})
	}
}

func TestSeveralHostsKeepTheirOwnNames(t *testing.T) {
	t.Parallel()
	pc, err := pg.Parse(pg.Config{DSN: "postgres://u@a:1,b:2/db?connect_timeout=3", CA: newAuthority(t).PEM})
	if err != nil {
		t.Fatal(err)
	}
	c := pc.ConnConfig
	if c.Host != "a" || c.Port != 1 || c.TLSConfig.ServerName != "a" || len(c.Fallbacks) != 1 || c.ConnectTimeout != 3*time.Second {
		t.Fatalf("got %s:%d for %q and %d more", c.Host, c.Port, c.TLSConfig.ServerName, len(c.Fallbacks))
	}
	if b := c.Fallbacks[0]; b.Host != "b" || b.Port != 2 || b.TLSConfig.ServerName != "b" || b.TLSConfig.RootCAs == nil || b.TLSConfig.InsecureSkipVerify {
		t.Errorf("got %s:%d for %q", b.Host, b.Port, b.TLSConfig.ServerName)
	}
}
