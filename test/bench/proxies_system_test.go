//go:build system

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/launch"
)

// proxyWorld is as much of a world as proxies of others need.
func proxyWorld(t *testing.T) *world {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	about := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"localhost"}, NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, about, about, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	roots := x509.NewCertPool()
	for file, block := range map[string]*pem.Block{
		"localhost.pem": {Type: "CERTIFICATE", Bytes: certificate}, "localhost.key": {Type: "PRIVATE KEY", Bytes: private},
	} {
		text := pem.EncodeToMemory(block)
		roots.AppendCertsFromPEM(text)
		if err := os.WriteFile(filepath.Join(dir, file), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tenants, err := newCustomers(2, 2)
	if err != nil {
		t.Fatal(err)
	}
	return &world{
		up:         &launch.Process{Credentials: launch.Credentials{CAFile: filepath.Join(dir, "ca.pem")}},
		gatewayTLS: &target{tls: &tls.Config{RootCAs: roots, ServerName: "localhost"}},
		customers:  tenants,
	}
}

// Building a stage proves the checks of its proxy. The other rivals need programs that only the benchmark asks for.
func TestARivalPassesItsChecksAndServesEveryKindOfTraffic(t *testing.T) {
	t.Parallel()
	_, err := proxyWorld(t).on(scene{proxy: "haproxy", tenants: 2}, func(_ context.Context, st *stage, _ time.Duration) (sample, error) {
		c, err := st.target.dial()
		if err != nil {
			return sample{}, err
		}
		defer c.Close()
		for _, kind := range []traffic{singlePushes, batchPushes, limitedPushes, forbiddenPushes, singlePops, singleAcks, longPolls} {
			request := st.requestsOf(kind)[1][0]
			if err := c.expect(kind.status, string(request[:40]), request); err != nil {
				return sample{}, err
			}
		}
		return sample{}, nil
	})(t.Context(), 0)
	if err != nil {
		t.Error(err)
	}
}
