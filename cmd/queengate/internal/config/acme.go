package config

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/cloudflare"

	"github.com/queengate/queengate/internal/network/dnsname"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/tls"
	"github.com/queengate/queengate/tls/rfc2136"
)

// Values of acme.challenges and acme.dns_provider.
const (
	ChallengeHTTP = "http-01"
	ChallengeALPN = "tls-alpn-01"
	noDNSProvider = "none"
)

// ACME holds the settings of automatic certificates.
type ACME struct {
	Email, CA, CARoot string
	EABKeyID          string
	EABHMACKey        conf.Secret
	Hosts, Challenges []string
	Resolvers         []string
	StorageKeys       conf.Secret

	OrdersPerHour, TenantOrdersPerHour int

	DNSProvider     string
	CloudflareToken conf.Secret
	RFC2136         rfc2136.Provider // without its secret
	RFC2136Secret   conf.Secret
}

func defaultACME() ACME {
	return ACME{
		CA: certmagic.LetsEncryptProductionCA, Challenges: []string{ChallengeHTTP, ChallengeALPN},
		OrdersPerHour: 60, TenantOrdersPerHour: 10, DNSProvider: noDNSProvider, RFC2136: rfc2136.Provider{Algorithm: "hmac-sha256"},
	}
}

func (c *Config) declareACME(s *conf.Set) {
	a := &c.ACME
	s.Section("acme", "Automatic certificates. They cover the clusters under gateway.domains, the shared hosts and verified custom domains; see docs/operations/certificates.md.", "up", "gateway")
	s.String(&a.Email, "email", "Contact address of the ACME account. Setting it turns automatic certificates on and accepts the CA's terms of service.")
	s.String(&a.CA, "ca", "Directory URL of the ACME CA.")
	s.Text(&a.CARoot, "ca_root", "PEM certificates to trust for connections to the CA, instead of the system's.")
	s.String(&a.EABKeyID, "eab_key_id", "Key id for external account binding.")
	s.Secret(&a.EABHMACKey, "eab_hmac_key", "HMAC key for external account binding, in base64url.")
	s.List(&a.Hosts, "hosts", "Hosts that get a certificate besides clusters and custom domains; by default the public names in gateway.shared_hosts.")
	s.List(&a.Challenges, "challenges", "Challenge types for names that the DNS provider does not handle: http-01 needs public port 80, tls-alpn-01 port 443.")
	s.List(&a.Resolvers, "resolvers", "DNS servers (host:port) that check DNS-01 records and the ownership of custom domains; by default the system's.")
	s.Secret(&a.StorageKeys, "storage_keys", "Keys that encrypt stored private keys, webhook secrets, TOTP secrets, tenants' client secrets and the payloads of schedules, 64 hexadecimal digits each (openssl rand -hex 32), separated by commas. The first encrypts and all decrypt. By default a key is derived from the cell key.")
	conf.Int(s, &a.OrdersPerHour, "orders_per_hour", "Certificate orders per hour across all gateways, renewals and retries included; also the burst.", 1, 100_000)
	conf.Int(s, &a.TenantOrdersPerHour, "tenant_orders_per_hour", "Certificate orders per hour for each tenant, across all gateways.", 1, 100_000)
	s.Enum(&a.DNSProvider, "dns_provider", "Provider for DNS-01. With one, a wildcard certificate covers all clusters; without, each cluster gets its own.", []string{noDNSProvider, "rfc2136", "cloudflare"})
	s.Secret(&a.CloudflareToken, "cloudflare_token", "Cloudflare API token that may read the zone and edit its DNS records.")
	s.String(&a.RFC2136.Server, "rfc2136_server", "Primary name server (host:port) that accepts dynamic updates over TCP.")
	s.String(&a.RFC2136.KeyName, "rfc2136_key_name", "Name of the TSIG key.")
	s.Enum(&a.RFC2136.Algorithm, "rfc2136_algorithm", "Algorithm of the TSIG key.", []string{"hmac-sha256", "hmac-sha384", "hmac-sha512"})
	s.Secret(&a.RFC2136Secret, "rfc2136_secret", "Secret of the TSIG key, in base64.")
	s.Check(func() error { _, err := c.ACMEOptions(); return err })
}

// ACMEOptions validates the settings and converts them, without any I/O. Errors never quote a secret.
func (c *Config) ACMEOptions() (tls.ACMEConfig, error) {
	a := &c.ACME
	cfg := tls.ACMEConfig{
		CA: a.CA, Email: a.Email, Resolvers: a.Resolvers, OrdersPerHour: a.OrdersPerHour, TenantOrdersPerHour: a.TenantOrdersPerHour,
		EABKeyID: a.EABKeyID, EABHMACKey: strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimRight(a.EABHMACKey.Reveal(), "=")),
	}
	var errs []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, server := range a.Resolvers {
		require(isHostPort(server), "acme.resolvers: %q: want host:port", server)
	}
	for i, text := range strings.Fields(strings.ReplaceAll(a.StorageKeys.Reveal(), ",", " ")) {
		key, err := hex.DecodeString(text)
		require(err == nil && len(key) == 32, "acme.storage_keys[%d] = redacted: want 64 hexadecimal digits", i)
		cfg.Secrets = append(cfg.Secrets, key)
	}
	if a.Email == "" {
		require(a.DNSProvider == noDNSProvider && a.EABKeyID == "" && len(a.Hosts) == 0,
			"acme.email is missing: acme.dns_provider, acme.eab_key_id and acme.hosts have no effect without it")
		return cfg, errors.Join(errs...)
	}

	address, err := mail.ParseAddress(a.Email)
	require(err == nil && address.Address == a.Email, "acme.email = %q: want an address such as ops@example.com", a.Email)
	ca, err := url.Parse(a.CA)
	require(err == nil && ca.Scheme == "https" && ca.Host != "" && ca.User == nil, "acme.ca: want the https URL of an ACME directory")
	if a.CARoot != "" {
		cfg.Roots = x509.NewCertPool()
		require(cfg.Roots.AppendCertsFromPEM([]byte(strings.ReplaceAll(a.CARoot, "\uFEFF", ""))), "acme.ca_root: want PEM certificates")
	}
	require((a.EABKeyID == "") == (a.EABHMACKey == ""), "acme.eab_key_id and acme.eab_hmac_key: want both or neither")
	_, err = base64.RawURLEncoding.DecodeString(cfg.EABHMACKey)
	require(err == nil, "acme.eab_hmac_key = redacted: want base64url")

	require(c.HTTPS != "", "https = off: want an address while acme.email is set")
	for _, challenge := range a.Challenges {
		require(challenge == ChallengeHTTP || challenge == ChallengeALPN,
			"acme.challenges: %q: want http-01 or tls-alpn-01; acme.dns_provider turns DNS-01 on", challenge)
	}
	require(slices.Contains(a.Challenges, ChallengeALPN) || slices.Contains(a.Challenges, ChallengeHTTP) && c.HTTP != "",
		"acme.challenges: want tls-alpn-01, or http-01 with an http address")
	for _, host := range a.Hosts {
		_, err := parse.Domain(host)
		require(err == nil, "acme.hosts: %q: %v", host, err)
	}
	domains, hosts := c.acmeNames()
	require(len(domains)+len(hosts) > 0, "acme.email is set without a name to certify: want one in gateway.domains, gateway.shared_hosts or acme.hosts")

	cfg.DNS, err = a.dnsProvider()
	return cfg, errors.Join(append(errs, err)...)
}

func (a *ACME) dnsProvider() (certmagic.DNSProvider, error) {
	switch a.DNSProvider {
	case "cloudflare":
		if a.CloudflareToken == "" {
			return nil, errors.New("acme.dns_provider = cloudflare: want acme.cloudflare_token")
		}
		return &cloudflare.Provider{APIToken: a.CloudflareToken.Reveal()}, nil
	case "rfc2136":
		p := a.RFC2136
		p.Secret = a.RFC2136Secret.Reveal()
		if secret, err := base64.StdEncoding.DecodeString(p.Secret); err != nil || len(secret) == 0 {
			return nil, errors.New("acme.rfc2136_secret = redacted: want the TSIG secret in base64")
		}
		if !isHostPort(p.Server) || p.KeyName == "" {
			return nil, errors.New("acme.dns_provider = rfc2136: want acme.rfc2136_server as host:port, and acme.rfc2136_key_name")
		}
		return &p, nil
	}
	// Ignoring the credentials would publish every cluster's name instead of one wildcard.
	if a.CloudflareToken != "" || a.RFC2136Secret != "" {
		return nil, errors.New("acme.dns_provider = none: want the provider whose credentials are set")
	}
	return nil, nil
}

// acmeNames returns the cluster domains and the other hosts that the CA can certify.
func (c *Config) acmeNames() (domains, hosts []string) {
	filter := func(texts []string, allowInternal bool) (names []string) {
		for _, text := range texts {
			name, err := parse.Domain(strings.TrimPrefix(text, "."))
			if err == nil && (allowInternal || !certmagic.SubjectIsInternal(name) && !dnsname.Within(name, "svc")) {
				names = append(names, name)
			}
		}
		return names
	}
	domains = filter(c.Gateway.Domains, c.ACME.CA != certmagic.LetsEncryptProductionCA)
	if len(c.ACME.Hosts) > 0 {
		return domains, filter(c.ACME.Hosts, true)
	}
	return domains, filter(c.Gateway.SharedHosts, false)
}

func isHostPort(text string) bool {
	host, port, err := net.SplitHostPort(text)
	number, portErr := strconv.ParseUint(port, 10, 16)
	return err == nil && portErr == nil && host != "" && number > 0
}

// ACMESubjects lists the names that need a certificate and are covered by neither a file nor a wildcard.
func (c *Config) ACMESubjects(snap *plans.Snapshot, hasFile func(name string) bool) (subjects []tls.Subject) {
	listed := map[string]bool{}
	add := func(name string, cluster *plans.Cluster, custom bool) {
		if _, parent, _ := strings.Cut(name, "."); listed[name] || listed["*."+parent] || hasFile(name) {
			return
		}
		s := tls.Subject{Name: name, Custom: custom}
		if cluster != nil {
			s.Tenant, s.Cluster = cluster.TenantID, cluster.ID
		}
		listed[name], subjects = true, append(subjects, s)
	}
	domains, hosts := c.acmeNames()
	if c.ACME.DNSProvider != noDNSProvider {
		for _, domain := range domains {
			add("*."+domain, nil, false)
		}
	}
	for _, host := range hosts {
		add(host, nil, false)
	}
	for _, domain := range domains {
		for _, cluster := range snap.Clusters() {
			add(cluster.Slug+"."+domain, cluster, false)
		}
	}
	for name, cluster := range snap.Domains() {
		add(name, cluster, true)
	}
	return subjects
}
