package config

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/internal/settings/textfile"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/auth"
)

// Gateway holds the gateway section.
type Gateway struct {
	Edge         Edge
	CellKey      conf.Secret
	Domains      []string
	SharedHosts  []string
	MaxBodyBytes int64
	MaxConns     int
	MaxInFlight  int
	LongPollMax  time.Duration
	BookMaxAge   time.Duration
	Metering     bool
	Multiplex    bool
	OfferServer  bool
	Brokers      []string
	DrainDelay   time.Duration
	DrainTime    time.Duration
	WipeSettle   time.Duration
	JWTIssuer    string
	JWTAudience  string
	JWTSecret    conf.Secret
	JWTPublicKey string
	JWTKeys      []string

	IssuerNetworks []string
	IssuerRefresh  time.Duration
	IssuerMaxAge   time.Duration
}

func (c *Gateway) declare(s *conf.Set) {
	s.Section("gateway", "Gateway.", "up", "gateway")
	s.ListOf(&c.Domains, "domains", "Suffixes under which the first label of a host names a cluster; without one, any suffix.", parse.HostSuffix)
	s.ListOf(&c.SharedHosts, "shared_hosts", "Hosts on which the credential, not the host name, selects the cluster: names or IP addresses, without a scheme or port.", parse.Host, conf.Env("QUEEN_PROXY_SHARED_HOSTS"))
	conf.Int(s, &c.MaxBodyBytes, "max_body_bytes", "Largest request body, whatever the plan says.", 1<<10, 1<<30, conf.Env("QUEEN_PROXY_MAX_BODY_BYTES"))
	conf.Int(s, &c.MaxConns, "max_conns", "Maximum number of open client connections.", 16, 1_000_000, conf.Env("QUEEN_EDGE_MAX_CONNS"))
	conf.Int(s, &c.MaxInFlight, "max_in_flight", "Maximum concurrent requests to each cell's brokers, excluding long polls. Beyond it acks go before pops and pops before pushes, and tenants are weighted by their plans' request rates.", 1, 1_000_000)
	s.Duration(&c.LongPollMax, "long_poll_max", "Longest time that a long poll may wait.", time.Second, 10*time.Minute, milliseconds("QUEEN_PROXY_LONGPOLL_MAX_MS", 0))
	s.Bool(&c.Metering, "metering", "Count usage for reports and billing. Monthly quotas are enforced either way.")
	s.Bool(&c.Multiplex, "multiplex", "Send small pushes and acks over one connection per broker. Turn it off if a broker's address is a TCP load balancer, which would send them all to one broker.")
	s.Bool(&c.OfferServer, "offer_server", "Offer this program at /sdk/, so that tenants can run a private server in their tests. "+
		"The download needs no key. For `up`, the default is true.")
	s.Duration(&c.BookMaxAge, "book_max_age", "How long a gateway serves cached clusters, plans and keys while the control database is unavailable, also across restarts. Afterwards it refuses all requests.", time.Minute, plans.DefaultMaxAge)
	s.Duration(&c.DrainDelay, "drain_delay", "How long readiness fails before shutdown begins, so that load balancers notice and clients reconnect elsewhere. For `up`, the default is 0s.", 0, 5*time.Minute)
	s.Duration(&c.DrainTime, "drain_time", "Time for requests in flight to finish at shutdown.", time.Second, drainBudget, milliseconds("QUEEN_PROXY_SHUTDOWN_DRAIN_MS", 0))
	s.Check(func() error {
		if c.DrainDelay == defaultDrainDelay { // the longest drain_time is valid without setting the delay
			c.DrainDelay = min(c.DrainDelay, drainBudget-c.DrainTime)
		}
		return checkDrain("gateway", c.DrainDelay, c.DrainTime)
	})
	s.Duration(&c.WipeSettle, "wipe_settle", "Delay before a deleted cluster's cell is checked once more; brokers flush buffered data within two minutes.", 0, 24*time.Hour)
	s.String(&c.JWTIssuer, "jwt_issuer", "Issuer that session tokens must name. Required with gateway.jwt_secret, gateway.jwt_public_key or gateway.jwt_keys.", conf.Env("QUEEN_PROXY_JWT_ISS"))
	s.String(&c.JWTAudience, "jwt_audience", "Audience that session tokens must name. Without it, tokens that name an audience are refused.",
		conf.Env("QUEEN_PROXY_JWT_AUD"))
	s.Secret(&c.JWTSecret, "jwt_secret", "HS256 secret of session tokens, at least 32 bytes.", conf.Env("QUEEN_PROXY_JWT_SECRET"))
	s.String(&c.JWTPublicKey, "jwt_public_key", "Public key of session tokens without a key id, as PEM text: Ed25519 (EdDSA) or RSA (RS256).", conf.Env("QUEEN_PROXY_JWT_ED25519_PUB_PEM"))
	s.List(&c.JWTKeys, "jwt_keys", "Public keys of session tokens by their key id, as KID=FILE: PEM of Ed25519 (EdDSA) or RSA (RS256); two during a rotation.")

	c.Edge.declare(s)

	s.Section("gateway", "Gateway: issuers of tenants. Their keys are fetched from public addresses by https.", "up", "gateway")
	s.List(&c.IssuerNetworks, "issuer_networks", "Private networks (CIDR) in which tenants' token issuers and single sign-on providers are allowed, also over http. Anyone who can configure an issuer can make the gateway call them.")
	s.Duration(&c.IssuerRefresh, "issuer_refresh", "How often the keys of a tenant's token issuer are fetched while it is in use.", time.Minute, 24*time.Hour)
	s.Duration(&c.IssuerMaxAge, "issuer_max_age", "How long the cached keys of a tenant's token issuer stay valid while they cannot be fetched.", time.Minute, 30*24*time.Hour)
	s.Check(func() error {
		_, err := c.TenantIssuers()
		return err
	})

	s.Section("gateway", "Gateway: upstream. The control database says where the brokers of a cell are (`bootstrap --base-url`).", "gateway")
	s.List(&c.Brokers, "brokers", "Override a cell's broker addresses for this gateway: CELL=http://host:port per broker, CELL=dns+http://host:port for all addresses of a name, or CELL=unix:PATH.")
	s.Check(func() error {
		_, err := c.BrokersByCell()
		return err
	})

	s.Section("gateway", "Gateway: trust. The gateway signs the tenant of each request for the broker; `up` creates the key.", "gateway")
	s.Secret(&c.CellKey, "cell_key", "Ed25519 private key as PEM text (openssl genpkey -algorithm ed25519); signs the tokens sent to brokers.")
	s.Check(func() error {
		if c.CellKey == "" {
			return errors.New("gateway.cell_key is missing: want an Ed25519 private key as PEM text, or gateway.cell_key_file")
		}
		return nil
	})
}

func (c *Config) declareAdmin(s *conf.Set) {
	s.Section("admin", "Admin API.", "up", "gateway")
	s.Addr(&c.Admin, "addr", "Private listen address of the admin API, plain HTTP. When set, the admin API is served only here.", conf.Flag("admin"))
}

// BrokersByCell returns the configured addresses of brokers by their cell.
func (c *Gateway) BrokersByCell() (map[string][]string, error) {
	byCell := map[string][]string{}
	var errs []error
	for _, entry := range c.Brokers {
		cell, url, ok := strings.Cut(entry, "=")
		if !ok || cell == "" || url == "" {
			errs = append(errs, fmt.Errorf("gateway.brokers: %q: want CELL=http://host:port", entry))
			continue
		}
		byCell[cell] = append(byCell[cell], url)
	}
	return byCell, errors.Join(errs...)
}

// SessionTokens reads the keys that verify session tokens.
func (c *Gateway) SessionTokens() (auth.Config, error) {
	a := auth.Config{Issuer: c.JWTIssuer, Audience: c.JWTAudience}
	if c.JWTSecret != "" {
		a.Keys = append(a.Keys, auth.KeyConfig{Alg: "HS256", Secret: c.JWTSecret.Reveal()})
	}
	var errs []error
	public := func(setting, kid, text string) {
		k, err := auth.PublicKey(kid, text)
		if err != nil {
			errs = append(errs, fmt.Errorf("gateway.%s: %w", setting, err))
		}
		a.Keys = append(a.Keys, k)
	}
	if c.JWTPublicKey != "" {
		public("jwt_public_key", "", c.JWTPublicKey)
	}
	for _, entry := range c.JWTKeys {
		kid, file, ok := strings.Cut(entry, "=")
		if !ok || kid == "" {
			errs = append(errs, fmt.Errorf("gateway.jwt_keys: %q: want KID=FILE", entry))
			continue
		}
		text, err := textfile.Read(file)
		if err != nil {
			errs = append(errs, fmt.Errorf("gateway.jwt_keys: %w", err))
			continue
		}
		public("jwt_keys", kid, string(text))
	}
	return a, errors.Join(errs...)
}

// TenantIssuers returns how the keys of tenants' issuers are fetched.
func (c *Gateway) TenantIssuers() (*auth.ExternalConfig, error) {
	networks, err := parseNetworks("gateway.issuer_networks", c.IssuerNetworks)
	errs := []error{err}
	if c.IssuerMaxAge < c.IssuerRefresh {
		errs = append(errs, fmt.Errorf("gateway.issuer_max_age = %v: want at least gateway.issuer_refresh = %v", c.IssuerMaxAge, c.IssuerRefresh))
	}
	return &auth.ExternalConfig{
		Fetcher: bearer.NewFetcher(bearer.FetcherConfig{Networks: networks}), Refresh: c.IssuerRefresh, MaxAge: c.IssuerMaxAge,
	}, errors.Join(errs...)
}

func parseNetworks(setting string, texts []string) (networks []netip.Prefix, errs error) {
	for _, text := range texts {
		network, err := netip.ParsePrefix(text)
		if err != nil || network != network.Masked() {
			errs = errors.Join(errs, fmt.Errorf("%s: %q: want a network such as 10.0.0.0/8 or fd00::/8", setting, text))
			continue
		}
		networks = append(networks, network)
	}
	return networks, errs
}

// ProxyOptions converts the settings of a gateway. The caller adds the cell key.
func (c *Config) ProxyOptions() (proxy.Config, error) {
	g := &c.Gateway
	brokers, brokersErr := g.BrokersByCell()
	cfg := proxy.Config{
		Domains: g.Domains, SharedHosts: g.SharedHosts, Brokers: brokers, Multiplex: g.Multiplex,
		MaxBodyBytes: g.MaxBodyBytes, MaxConns: g.MaxConns, MaxInFlight: g.MaxInFlight,
		LongPollMax: g.LongPollMax, PopTimeout: c.PopTimeout, DrainDelay: g.DrainDelay, DrainTime: g.DrainTime,
	}
	// The local CA of `up` does not count: other machines do not trust it.
	hasCertificate := c.TLSCert != "" || len(c.TLSPairs) > 0 || c.ACME.Email != ""
	cfg.RequireHTTPS = g.Edge.Redirect.Or(hasCertificate && c.HTTPS != "")
	edgeErr := g.Edge.apply(&cfg)
	return cfg, errors.Join(brokersErr, edgeErr)
}
