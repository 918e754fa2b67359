//go:build system || long

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/dnstest"
	"github.com/queengate/queengate/internal/testkit/stack"
	servertls "github.com/queengate/queengate/tls"
)

// balancer forwards TCP connections to its backends in turn.
type balancer struct {
	net.Listener
	accepted atomic.Int64
	down     atomic.Bool // connections break at their next byte
}

func newBalancer(t *testing.T, backends ...string) *balancer {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	b := &balancer{Listener: ln}
	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", backends[int(b.accepted.Add(1))%len(backends)])
			if err != nil {
				client.Close()
				continue
			}
			go b.forward(client, server)
			go b.forward(server, client)
		}
	}()
	return b
}

func (b *balancer) forward(to, from net.Conn) {
	defer to.Close()
	for buf := make([]byte, 16<<10); ; {
		n, err := from.Read(buf)
		if err != nil || b.down.Load() {
			return
		}
		to.Write(buf[:n])
	}
}

func (b *balancer) port() int { return b.Addr().(*net.TCPAddr).Port }

var pebblePath = sync.OnceValues(func() ([]byte, error) {
	return exec.Command("go", "-C", "../../tools", "tool", "-n", "pebble").Output()
})

const eabKey = "YW4tSE1BQy1rZXktb2YtdGhlLXRlc3RzLTAxMjM0NTY3ODk"

// acmeFleet is `up` and two more gateways behind round-robin balancers, with Pebble as the CA and Knot as the only name
// server. Pebble requires external account binding and validates each challenge three times: once per gateway.
type acmeFleet struct {
	*fleet
	up          *system
	dns         *dnstest.Server
	secure, ops []string // addresses of the three gateways

	port80, port443, ca *balancer
	caLog, management   string
	roots               *x509.CertPool // of issued certificates
}

func startACME(t *testing.T, dsn, challenge string, env ...string) *acmeFleet {
	three := func() []string { return []string{testkit.FreeAddr(t), testkit.FreeAddr(t), testkit.FreeAddr(t)} }
	stack.ReserveCore(t)
	f := &acmeFleet{fleet: &fleet{t: t}, dns: dnstest.New(t), secure: three(), ops: three()}
	plain := three()
	f.port80, f.port443 = newBalancer(t, plain...), newBalancer(t, f.secure...)
	env = append(env, "QUEENGATE_POSTGRES_CONTROL_POOL=3", "QUEENGATE_POSTGRES_BROKER_POOL=4")
	env = append(env, f.acmeSettings(f.startPebble())...)
	if challenge == "dns-01" {
		env = append(env, "QUEENGATE_ACME_DNS_PROVIDER=rfc2136", "QUEENGATE_ACME_RFC2136_SERVER="+f.dns.Server,
			"QUEENGATE_ACME_RFC2136_KEY_NAME="+f.dns.KeyName, "QUEENGATE_ACME_RFC2136_SECRET="+f.dns.Secret)
	} else {
		env = append(env, "QUEENGATE_ACME_CHALLENGES="+challenge)
	}

	// Locks hold back the first orders until all three gateways run, however slowly they start.
	f.stack = stack.New(t, stack.Options{DSN: dsn, Env: env, Args: []string{"--http", plain[0], "--https", f.secure[0], "--ops", f.ops[0]}})
	f.stack.Run(f.t, "migrate")
	db, err := pgx.Connect(t.Context(), dsn)
	f.check(err)
	defer db.Close(t.Context())
	_, err = db.Exec(t.Context(), `INSERT INTO queengate.acme_locks
		SELECT unnest('{demo.queues.example,*.queues.example}'::text[]), gen_random_uuid(), 'infinity'`)
	f.check(err)
	f.up = start(t, f.stack.Options)
	for i := 1; i < 3; i++ {
		p := f.stack.NewGateway(t)
		p.Ops, p.Args = f.ops[i], []string{"--http", plain[i], "--https", f.secure[i], "--data", p.Dir}
		f.start(p)
		f.gateways = append(f.gateways, p)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.up.proc.Output(), f.gateways[0].Output(), f.gateways[1].Output(), f.text(f.caLog))
		}
	})
	f.up.exec(t, `UPDATE queengate.acme_locks SET expires_at = now()`) // as a crashed holder leaves them
	return f
}

// acmeSettings point a gateway at Pebble and Knot.
func (f *acmeFleet) acmeSettings(rootFile string) []string {
	return []string{
		"QUEENGATE_GATEWAY_DOMAINS=queues.example", "QUEENGATE_ACME_EMAIL=ops@queues.example",
		"QUEENGATE_ACME_CA=https://" + f.ca.Addr().String() + "/dir", "QUEENGATE_ACME_CA_ROOT_FILE=" + rootFile,
		"QUEENGATE_ACME_RESOLVERS=" + f.dns.Server, "QUEENGATE_ACME_EAB_KEY_ID=test", "QUEENGATE_ACME_EAB_HMAC_KEY=" + eabKey,
	}
}

// startPebble returns the file with the root of Pebble's own HTTPS certificate.
func (f *acmeFleet) startPebble() string {
	t, dir, addr, management := f.t, f.t.TempDir(), testkit.FreeAddr(f.t), testkit.FreeAddr(f.t)
	f.ca, f.caLog, f.management = newBalancer(t, addr), filepath.Join(dir, "log"), "https://"+management
	local, err := servertls.OpenLocal(slog.New(slog.DiscardHandler), dir, time.Now)
	f.check(err)
	config, err := json.Marshal(m{"pebble": m{
		"listenAddress": addr, "managementListenAddress": management, "httpPort": f.port80.port(), "tlsPort": f.port443.port(),
		"certificate": "localhost.pem", "privateKey": "localhost.key", "keyAlgorithm": "ecdsa",
		"externalAccountBindingRequired": true, "externalAccountMACKeys": m{"test": eabKey},
		"domainBlocklist": []string{"blocked.example"}, "profiles": m{"default": m{"validityPeriod": 90 * 24 * 3600}},
	}})
	f.check(err)
	f.check(os.WriteFile(filepath.Join(dir, "pebble.json"), config, 0o600))
	program, err := pebblePath()
	f.check(err)
	log, err := os.Create(f.caLog)
	f.check(err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), strings.TrimSpace(string(program)), "-config", "pebble.json", "-dnsserver", f.dns.Server)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, log, log, testkit.StopWithParent(syscall.SIGKILL)
	cmd.Env = []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"}
	f.check(cmd.Start())
	t.Cleanup(func() { cmd.Wait() })

	own := x509.NewCertPool()
	own.AppendCertsFromPEM([]byte(f.text(local.CAFile())))
	f.client, f.roots = httpsClient(own, "localhost"), x509.NewCertPool()
	testkit.Eventually(t, time.Minute, "Pebble's root certificate", func() bool {
		resp, err := f.client.Get(f.management + "/roots/0")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		root, _ := io.ReadAll(resp.Body)
		return f.roots.AppendCertsFromPEM(root)
	})
	return local.CAFile()
}

func httpsClient(roots *x509.CertPool, name string) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: name}}}
}

func (f *acmeFleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *acmeFleet) text(file string) string {
	text, err := os.ReadFile(file)
	f.check(err)
	return string(text)
}

// handshake verifies and returns a gateway's certificate for a name.
func (f *acmeFleet) handshake(addr, name string) (*x509.Certificate, error) {
	c, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: f.roots, ServerName: name})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0], nil
}

// await waits until all gateways serve one and the same certificate for the name, other than old.
func (f *acmeFleet) await(name string, old *x509.Certificate) (cert *x509.Certificate) {
	f.t.Helper()
	testkit.Eventually(f.t, 90*time.Second, "a new certificate for "+name, func() bool {
		time.Sleep(100 * time.Millisecond) // handshakes are too costly to poll faster
		for i, addr := range f.secure {
			got, err := f.handshake(addr, name)
			if err != nil || got.Equal(old) || i > 0 && !got.Equal(cert) {
				return false
			}
			cert = got
		}
		return true
	})
	return cert
}

// wantOrders checks how many orders the CA has accepted, all from one account.
func (f *acmeFleet) wantOrders(want int) {
	f.t.Helper()
	log := f.text(f.caLog)
	if orders, accounts := strings.Count(log, "Added order"), strings.Count(log, "accounts in memory"); orders != want || accounts != 1 {
		f.t.Errorf("got %d orders from %d accounts, want %d from one", orders, accounts, want)
	}
}

// awaitMetric waits until every gateway reports at least one.
func (f *acmeFleet) awaitMetric(name, label string) {
	f.t.Helper()
	for _, ops := range f.ops {
		testkit.Eventually(f.t, time.Minute, name+" "+label, func() bool {
			time.Sleep(100 * time.Millisecond)
			return metric(f.t, "http://"+ops+"/metrics", name, label) >= 1
		})
	}
}

// push sends a message to the demo cluster over verified HTTPS and returns the status.
func (f *acmeFleet) push(serverName, host string) int {
	req, err := http.NewRequest("POST", "https://"+f.secure[1]+"/api/v1/push", strings.NewReader(`{"items":[{"queue":"q","payload":1}]}`))
	f.check(err)
	req.Host, req.Header = host, http.Header{"Authorization": {"Bearer " + f.up.proc.Credentials.APIKey}}
	resp, err := httpsClient(f.roots, serverName).Do(req)
	f.check(err)
	resp.Body.Close()
	return resp.StatusCode
}

const demoHost = "demo.queues.example"
