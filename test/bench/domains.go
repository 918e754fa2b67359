package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/tls/certstore"
)

const (
	customDomains = 1000
	unusedCA      = "https://127.0.0.1:0/directory" // no certificate is due, so nothing connects to it
)

// customDomain is a name and the PEM file with its certificate and key.
type customDomain struct{ Name, File string }

// addDomains gives a cluster in db n verified domains. Each has its own certificate, stored as an
// ACME order would have stored it and written to a file for nginx.
func (w *world) addDomains(ctx context.Context, st *stage, db *pgxpool.Pool, n int) error {
	if n == 0 {
		return nil
	}
	dir := filepath.Dir(w.up.Credentials.CAFile)
	ca, err := tls.LoadX509KeyPair(w.up.Credentials.CAFile, filepath.Join(dir, "ca.key"))
	if err != nil {
		return err
	}
	key, err := datadir.CellKey(w.data)
	if err != nil {
		return err
	}
	store, err := certstore.New(db, key.Seed())
	if err != nil {
		return err
	}
	names, notAfter := make([]string, n), time.Now().AddDate(0, 0, 90)
	for i := range names {
		names[i] = fmt.Sprintf("d%d.bench.localhost", i)
		d := customDomain{names[i], filepath.Join(dir, names[i]+".pem")}
		text, err := signedPair(ca, &x509.Certificate{DNSNames: []string{d.Name}, NotBefore: time.Now(), NotAfter: notAfter})
		if err != nil {
			return err
		}
		err = errors.Join(os.WriteFile(d.File, text, 0o600), store.BeginOrder(ctx, d.Name, uuid.Nil, unusedCA),
			store.SaveCertificate(ctx, d.Name, text, notAfter, notAfter))
		if err != nil {
			return err
		}
		st.domains = append(st.domains, d)
	}
	_, err = db.Exec(ctx, `INSERT INTO queengate.custom_domains (cluster_id, name, verified_at)
		SELECT id, unnest($1::text[]), now() FROM queengate.clusters WHERE slug = $2`, names, w.customers.busy[0].slug)
	return err
}

// signedPair returns a new P-256 key and its certificate as PEM.
func signedPair(ca tls.Certificate, template *x509.Certificate) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return nil, err
	}
	text, err := certmagic.PEMEncodePrivateKey(key)
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), text...), err
}

// acmeVariables makes a gateway serve the stage's custom domains.
func (st *stage) acmeVariables() []string {
	if len(st.domains) == 0 {
		return nil
	}
	return []string{"QUEENGATE_ACME_EMAIL=bench@localhost", "QUEENGATE_ACME_CA=" + unusedCA, "QUEENGATE_ACME_HOSTS=" + st.domains[0].Name}
}

// targets returns a target for the default name and one per custom domain. Each verifies its own name.
func (st *stage) targets() []target {
	all := []target{*st.target}
	for _, d := range st.domains {
		t := *st.target
		t.tls = t.tls.Clone()
		t.tls.ServerName = d.Name
		all = append(all, t)
	}
	return all
}
