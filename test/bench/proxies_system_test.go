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
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"runtime"
	"strings"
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
	return &world{
		up:         &launch.Process{Credentials: launch.Credentials{CAFile: filepath.Join(dir, "ca.pem")}},
		gatewayTLS: &target{tls: &tls.Config{RootCAs: roots, ServerName: "localhost"}},
		tenants:    tenants{busy: "Authorization: Bearer busy\r\n", spent: "Authorization: Bearer spent\r\n"},
	}
}

func TestRivalsPassPushesHoldPollsAndRefuseWhatIsTooMuch(t *testing.T) {
	t.Parallel()
	w := proxyWorld(t)
	for _, c := range []struct {
		scene
		refused int // status of the second push of a tenant without a rate
		members int // processes
	}{
		{scene{}, 201, 0},
		{scene{proxy: "nginx"}, 429, 1 + runtime.NumCPU()},
		{scene{proxy: "haproxy"}, 429, 1},
		{scene{proxy: "caddy"}, 201, 1},
		{scene{proxy: "bare"}, 201, 1},
	} {
		for _, plain := range []bool{false, true} {
			for _, spent := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s plain=%v spent=%v", c.proxy, plain, spent), func(t *testing.T) {
					t.Parallel()
					if c.proxy != "" {
						if _, err := rivals[c.proxy].program(); err != nil {
							t.Fatal(err)
						}
					}
					s := c.scene
					s.plain, s.spent = plain, spent
					_, err := w.on(s, func(ctx context.Context, st *stage, _ time.Duration) (sample, error) {
						return sample{}, pushesAndPolls(ctx, st, spent, c.refused, c.members)
					})(t.Context(), 0)
					if err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}

func pushesAndPolls(ctx context.Context, st *stage, spent bool, refused, members int) error {
	if len(st.proxy) != members {
		return fmt.Errorf("%d processes, want %d", len(st.proxy), members)
	}
	c, err := st.target.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	request := st.target.push1KB()
	if _, body, ok := strings.Cut(string(request), "\r\n\r\n"); !ok || len(body) != proxyBody {
		return fmt.Errorf("the body has %d bytes", len(body))
	}
	first, _, err := c.do(request) // of a rate that is spent, perhaps the last
	if err != nil {
		return err
	}
	want := 201
	if spent {
		want = refused
	} else if first != 201 {
		return fmt.Errorf("the first push: %d", first)
	}
	for range 3 {
		if err := c.expect(want, "push", request); err != nil {
			return err
		}
	}
	if spent || st.deaf {
		return nil
	}
	if _, err := c.Write(st.target.get("/api/v1/pop/queue/q?wait=true&timeout=1000")); err != nil {
		return err
	}
	for _, want := range []int{1, 0} {
		for {
			n, err := st.held()
			if err != nil {
				return err
			}
			if n == want {
				break
			}
			if err := settle(ctx, time.Millisecond); err != nil {
				return fmt.Errorf("%d polls are held, want %d: %w", n, want, err)
			}
		}
		c.Close() // and then the upstream holds none
	}
	return nil
}
