// Package tls makes the server side of TLS: one policy and three sources of certificates. Files reloads a PEM pair, ACME
// obtains and renews certificates, and Local is a certificate authority for development. Sources combines them.
//
// Applications should not use this package; it is part of the gateway.
//
// Policy: TLS 1.2 at least, forward-secret AEAD suites, the runtime's curves, and http/1.1 as the only application
// protocol, since the gateway's server speaks no HTTP/2. Certificates are looked up per handshake, so a renewed one
// serves the next handshake and no restart is needed. Everything here is safe for concurrent use.
package tls

import (
	"crypto/tls"
	"strings"
)

// config returns the policy with certificates from get.
func config(get func(*tls.ClientHelloInfo) (*tls.Certificate, error)) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		CipherSuites: []uint16{ // for TLS 1.2; every TLS 1.3 suite qualifies
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		},
		NextProtos:     []string{"http/1.1"},
		GetCertificate: get,
	}
}

// wildcardOf returns the wildcard name that covers name.
func wildcardOf(name string) string {
	_, parent, _ := strings.Cut(name, ".")
	return "*." + parent
}
