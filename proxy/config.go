package proxy

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// Config holds the values of the data path. The zero value of a field means its default; Validate fills nothing in.
type Config struct {
	// Domains are the suffixes under which the first label of a host names a cluster ("eu.example.com"). Empty: under
	// any suffix.
	Domains []string
	// SharedHosts are hosts that name no cluster: it comes from the credential. nil: localhost, 127.0.0.1 and ::1.
	SharedHosts []string
	// TrustedProxies are the load balancers whose X-Forwarded-For and X-Forwarded-Proto headers are used.
	TrustedProxies []netip.Prefix

	ProxyProtocol   bool          // connections from TrustedProxies begin with a PROXY protocol header
	RequireHTTPS    bool          // plain HTTP from other machines is refused or redirected
	RedirectPort    int           // public HTTPS port. Default: 443, or that of ListenTLS if the request's host has a port
	HSTS            time.Duration // max-age of Strict-Transport-Security. Default: no header
	MaxAuthFailures int           // invalid credentials per minute and address before they are throttled. Default: no limit

	MaxHeadBytes    int // request line and headers together; the read buffer of a connection. Default 16 KiB
	MaxHeaders      int // default 100
	MaxTargetBytes  int // path and query. Default 6 KiB
	MaxConns        int // default 50 000
	MaxAddressConns int // per address (IPv6: per /64), loopback exempt. Default 2 000, negative: no limit
	MaxClusterConns int // default 5 000, negative: no limit

	MaxBodyBytes     int64         // whatever the plan says. Default 16 MiB
	BodyBudgetBytes  int64         // of all buffered bodies together. Default: a quarter of the memory limit
	BodyTime         time.Duration // for any body, plus a second per MiB. Default 15 s
	BodyGrace        time.Duration // before BodyPace applies. Default 5 s
	BodyPace         int64         // minimum transfer rate in bytes per second. Default 16 KiB
	HeadTime         time.Duration // for the TLS handshake and the request headers. Default 10 s
	IdleTime         time.Duration // between requests. Default 120 s: longer than clients keep idle connections
	WriteTime        time.Duration // without progress in writing a response. Default 30 s
	PopTimeout       time.Duration // wait of a long poll that sets no timeout. Default 30 s
	LongPollMax      time.Duration // cap of a poll's wait. Default 90 s
	LongPollGrace    time.Duration // how late a broker may respond to a poll. Default 3 s
	RefusalHold      time.Duration // delay of a long poll's refusal, and a quarter of the longest beyond a budget. Default 1 s, negative: no delays
	MaxHeldRefusals  int           // per cluster; beyond it refusals are sent at once. Default: twice MaxClusterConns
	UpstreamTime     time.Duration // for a broker's response, except to a long poll. Default 30 s
	ConnectTime      time.Duration // default 1 s
	ProbeInterval    time.Duration // default 1 s, a quarter of it while a broker is down
	SlowStart        time.Duration // over which a recovered broker regains its tenants. Default 10 s, negative: at once
	UsageInterval    time.Duration // default 5 s
	MaxInFlight      int           // concurrent requests per cell, excluding long polls. Default 1 024
	SlotWait         time.Duration // longest wait for one of those slots. Default 5 s
	MaxIdleUpstreams int           // idle connections kept per broker. Default 1 024
	DrainDelay       time.Duration // between failing readiness and shutdown, for load balancers. Default 0
	DrainTime        time.Duration // for requests in flight at shutdown. Default 25 s

	// CellKey signs the tokens that the gateway sends to brokers. Required.
	CellKey ed25519.PrivateKey
	// Brokers overrides the broker addresses of a cell, by slug: http://host:port, dns+http://host:port for all
	// addresses of a name, or unix:/path for a socket of this machine.
	Brokers map[string][]string

	// InProcess connects to brokers in this process without the network. Its keys are their addresses: host:port, or the
	// path of a socket.
	InProcess map[string]func() (net.Conn, error)

	// Multiplex sends small pushes and acks over one connection per broker, which saves system calls at both ends.
	Multiplex bool

	// pollPause is the pause before a poll is sent to a broker again.
	pollPause time.Duration
	// abandonGrace is how long a poll that will not be delivered waits for a response that its broker has already sent.
	abandonGrace time.Duration
}

// unlimitedBodyBudget is the default BodyBudgetBytes of a process without a memory limit.
const unlimitedBodyBudget = 512 << 20

// withDefaults returns c with every zero field replaced by its default.
func (c Config) withDefaults() Config {
	if c.SharedHosts == nil {
		c.SharedHosts = []string{"localhost", "127.0.0.1", "::1"}
	}
	c.MaxHeadBytes = cmp.Or(c.MaxHeadBytes, 16<<10)
	c.MaxHeaders = cmp.Or(c.MaxHeaders, 100)
	c.MaxTargetBytes = cmp.Or(c.MaxTargetBytes, 6<<10)
	c.MaxConns = cmp.Or(c.MaxConns, 50_000)
	c.MaxAddressConns = cmp.Or(c.MaxAddressConns, 2_000)
	c.MaxClusterConns = cmp.Or(c.MaxClusterConns, 5_000)
	c.MaxBodyBytes = cmp.Or(c.MaxBodyBytes, 16<<20)
	if c.BodyBudgetBytes == 0 {
		c.BodyBudgetBytes = unlimitedBodyBudget
		if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
			c.BodyBudgetBytes = limit / 4
		}
		c.BodyBudgetBytes = max(c.BodyBudgetBytes, c.MaxBodyBytes)
	}
	c.BodyTime = cmp.Or(c.BodyTime, 15*time.Second)
	c.BodyGrace = cmp.Or(c.BodyGrace, 5*time.Second)
	c.BodyPace = cmp.Or(c.BodyPace, 16<<10)
	c.HeadTime = cmp.Or(c.HeadTime, 10*time.Second)
	c.IdleTime = cmp.Or(c.IdleTime, 120*time.Second)
	c.WriteTime = cmp.Or(c.WriteTime, 30*time.Second)
	c.LongPollMax = cmp.Or(c.LongPollMax, 90*time.Second)
	c.PopTimeout = cmp.Or(c.PopTimeout, wire.DefaultTimeout)
	c.LongPollGrace = cmp.Or(c.LongPollGrace, 3*time.Second)
	c.pollPause = cmp.Or(c.pollPause, 250*time.Millisecond)
	c.abandonGrace = cmp.Or(c.abandonGrace, 250*time.Millisecond)
	c.RefusalHold = cmp.Or(c.RefusalHold, time.Second)
	c.MaxHeldRefusals = cmp.Or(c.MaxHeldRefusals, 2*max(0, c.MaxClusterConns), c.MaxConns)
	c.UpstreamTime = cmp.Or(c.UpstreamTime, 30*time.Second)
	c.ConnectTime = cmp.Or(c.ConnectTime, time.Second)
	c.ProbeInterval = cmp.Or(c.ProbeInterval, time.Second)
	c.SlowStart = cmp.Or(c.SlowStart, 10*time.Second)
	c.UsageInterval = cmp.Or(c.UsageInterval, 5*time.Second)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 1_024)
	c.SlotWait = cmp.Or(c.SlotWait, 5*time.Second)
	c.MaxIdleUpstreams = cmp.Or(c.MaxIdleUpstreams, 1_024)
	c.DrainTime = cmp.Or(c.DrainTime, 25*time.Second)
	return c
}

// Validate reports all problems of c, joined, each with its key, value and bound.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	bound := func(ok bool, key string, value any, want string) {
		if !ok {
			errs = append(errs, fmt.Errorf("%s = %v: want %s", key, value, want))
		}
	}
	bound(len(c.CellKey) == ed25519.PrivateKeySize, "proxy.cell_key", "redacted", "an Ed25519 private key")
	bound(c.MaxHeadBytes >= 1<<10 && c.MaxHeadBytes <= 1<<20, "proxy.max_head_bytes", c.MaxHeadBytes, "1024..1048576")
	bound(c.MaxTargetBytes > 0 && c.MaxTargetBytes <= c.MaxHeadBytes, "proxy.max_target_bytes", c.MaxTargetBytes, "1..max_head_bytes")
	bound(c.MaxHeaders > 0, "proxy.max_headers", c.MaxHeaders, "at least 1")
	bound(c.MaxConns > 0, "proxy.max_conns", c.MaxConns, "at least 1")
	bound(c.MaxInFlight > 0, "proxy.max_in_flight", c.MaxInFlight, "at least 1")
	bound(c.MaxBodyBytes > 0 && c.MaxBodyBytes <= 1<<30, "proxy.max_body_bytes", c.MaxBodyBytes, "1..1073741824")
	bound(c.BodyBudgetBytes >= c.MaxBodyBytes, "proxy.body_budget_bytes", c.BodyBudgetBytes, "at least max_body_bytes")
	bound(c.BodyPace > 0, "proxy.body_pace", c.BodyPace, "at least 1")
	bound(c.LongPollMax <= 10*time.Minute, "proxy.long_poll_max", c.LongPollMax, "at most 10m")
	for key, d := range map[string]time.Duration{
		"proxy.body_time": c.BodyTime, "proxy.body_grace": c.BodyGrace, "proxy.head_time": c.HeadTime, "proxy.idle_time": c.IdleTime,
		"proxy.write_time": c.WriteTime, "proxy.long_poll_max": c.LongPollMax, "proxy.upstream_time": c.UpstreamTime,
		"proxy.connect_time": c.ConnectTime, "proxy.slot_wait": c.SlotWait, "proxy.probe_interval": c.ProbeInterval, "proxy.usage_interval": c.UsageInterval,
	} {
		bound(d > 0, key, d, "more than 0")
	}
	for _, host := range c.SharedHosts {
		if _, err := parse.Host(host); err != nil {
			errs = append(errs, fmt.Errorf("proxy.shared_hosts: %q: %w", host, err))
		}
	}
	for _, domain := range c.Domains {
		if _, err := parse.HostSuffix(domain); err != nil {
			errs = append(errs, fmt.Errorf("proxy.domains: %q: %w", domain, err))
		}
	}
	for cell, urls := range c.Brokers {
		if _, err := upstream.ParseEndpoints(strings.Join(urls, ",")); err != nil {
			errs = append(errs, fmt.Errorf("proxy.brokers.%s: %w", cell, err))
		}
	}
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}
