package tls

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"

	"github.com/queengate/queengate/tls/certstore"
)

// ChallengePath is the path prefix under which ACME.ServeHTTP must be reachable over plain HTTP.
const ChallengePath = "/.well-known/acme-challenge/"

// maxChallengeReads bounds the database connections that unauthenticated challenge requests can occupy.
const maxChallengeReads = 1

// ServeHTTP answers the HTTP-01 challenges of any gateway's orders.
func (a *ACME) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host, _, _ := strings.Cut(r.Host, ":")
	answered := false
	a.readChallenge(r.Context(), host, func(ctx context.Context) {
		answered = a.client.inbound.HandleHTTPChallenge(w, r.WithContext(ctx))
	})
	if !answered {
		http.NotFound(w, r)
	}
}

// challengeCertificate answers the TLS-ALPN-01 challenges of any gateway's orders.
func (a *ACME) challengeCertificate(hello *tls.ClientHelloInfo) (cert *tls.Certificate, err error) {
	a.readChallenge(hello.Context(), hello.ServerName, func(ctx context.Context) {
		cert, err = a.client.magic.GetCertificateWithContext(ctx, hello)
	})
	return cert, err
}

// readChallenge calls read, which may query the database, only for a name that this gateway manages.
func (a *ACME) readChallenge(ctx context.Context, name string, read func(context.Context)) {
	if (*a.names.Load())[strings.ToLower(name)] == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, certstore.Timeout)
	defer cancel()
	if a.challengeReads.Acquire(ctx, 1) == nil {
		defer a.challengeReads.Release(1)
		read(ctx)
	}
}
