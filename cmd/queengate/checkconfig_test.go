package main

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckConfigReadsKeys(t *testing.T) {
	t.Parallel()
	// Every file begins with a byte order mark.
	save := func(kind string) func([]byte, error) string {
		return func(der []byte, err error) string {
			name := filepath.Join(t.TempDir(), "file.pem")
			if err == nil {
				err = os.WriteFile(name, append([]byte("\ufeff"), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			return name
		}
	}
	key, template := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), &x509.Certificate{SerialNumber: big.NewInt(1)}
	private := save("PRIVATE KEY")(x509.MarshalPKCS8PrivateKey(key))
	public := save("PUBLIC KEY")(x509.MarshalPKIXPublicKey(key.Public()))
	cert := save("CERTIFICATE")(x509.CreateCertificate(nil, template, template, key.Public(), key))
	junk := save("JUNK")(nil, nil)
	twice := func(name string) string {
		text, err := os.ReadFile(name)
		if err = errors.Join(err, os.WriteFile(name+"2", append(text, text[len("\ufeff"):]...), 0o600)); err != nil {
			t.Fatal(err)
		}
		return name + "2"
	}
	good := []string{
		"GATEWAY_CELL_KEY_FILE=" + private, "GATEWAY_JWT_ISSUER=us", "GATEWAY_JWT_KEYS=a=" + public, "BROKER_CELL_KEYS=" + public,
		"MESH_PEERS=127.0.0.1", "MESH_CERT_FILE=" + cert, "MESH_KEY_FILE=" + private, "MESH_CA_FILE=" + cert, "DATA=unused",
	}
	for _, c := range []struct{ command, change, problem string }{
		{"gateway", "", ""},
		{"broker", "", ""},
		{"gateway", "GATEWAY_CELL_KEY_FILE=" + junk, "gateway.cell_key"},
		{"gateway", "TLS_CERT=" + junk + " TLS_KEY=" + junk, "tls.cert"},
		{"up", "GATEWAY_JWT_KEYS=a=" + junk, "gateway.jwt_keys"},
		{"broker", "BROKER_CELL_KEYS=" + junk, "broker.cell_keys"},
		{"gateway", "GATEWAY_CELL_KEY_FILE=" + twice(private), "several private keys"},
		{"gateway", "GATEWAY_JWT_KEYS=a=" + twice(public), "one public key"},
		{"broker", "MESH_CA_FILE=" + junk, "mesh.ca_file"},
	} {
		var env []string
		for _, v := range append(good, strings.Fields(c.change)...) {
			env = append(env, "QUEENGATE_"+v)
		}
		for _, args := range [][]string{{"check-config", c.command}, {c.command, "--check-config"}} {
			var errs strings.Builder
			if status := app(t.Context(), args, env, io.Discard, &errs); (status == 0) != (c.problem == "") || !strings.Contains(errs.String(), c.problem) {
				t.Errorf("%v with %s: status %d, %q, want %q", args, c.change, status, &errs, c.problem)
			}
		}
	}
}

func TestCheckConfigNamesIgnoredVariables(t *testing.T) {
	t.Parallel()
	var out, errs strings.Builder
	if got := app(context.Background(), []string{"up", "--check-config"}, []string{"STATS_INTERVAL_MS=1"}, &out, &errs); got != 0 {
		t.Fatalf("status %d: %s", got, errs.String())
	}
	if want := "STATS_INTERVAL_MS has no effect: statistics are computed when they are asked for\n"; !strings.Contains(out.String(), want) {
		t.Errorf("check-config: got %q, want %q in it", out.String(), want)
	}
}
