// Package dnstest runs DNS servers for tests: Knot, and a Resolver that can fail. Neither contacts another server.
package dnstest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/libdns/libdns"
	"github.com/miekg/dns"

	"github.com/queengate/queengate/internal/network/dnsname"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/tls/rfc2136"
)

const config = `server:
  rundir: %[1]s
  listen: 127.0.0.1@%[2]d
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
  - target: stderr
    any: warning
database:
  storage: %[1]s
key:
  - id: test
    algorithm: hmac-sha256
    secret: %[3]s
acl:
  - id: update
    key: test
    action: update
zone:
  - domain: example
    file: %[1]s/zone
    acl: update
    journal-content: none
`

const zone = `$TTL 1
@ SOA ns hostmaster 1 60 60 60 1
@ NS ns
ns A 127.0.0.1
* A 127.0.0.1
*.queues A 127.0.0.1
shop A 127.0.0.1
`

// Server serves the zone "example". shop.example and every name that has no TXT record below it resolve to 127.0.0.1.
type Server struct{ rfc2136.Provider }

// New starts a server that stops when the test ends.
func New(t testing.TB) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "knot") // t.TempDir can be too long for the control socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	port := testkit.FreePort(t)
	s := &Server{rfc2136.Provider{
		Server: fmt.Sprint("127.0.0.1:", port), KeyName: "test", Algorithm: "hmac-sha256", Secret: "YSBUU0lHIHNlY3JldCBmb3IgdGVzdHM=",
	}}
	for name, text := range map[string]string{"knot.conf": fmt.Sprintf(config, dir, port, s.Secret), "zone": zone} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	program, err := exec.LookPath("knotd")
	if err != nil {
		program = "/usr/sbin/knotd"
	}
	var output bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, "-c", filepath.Join(dir, "knot.conf"))
	cmd.Stderr, cmd.SysProcAttr = &output, testkit.StopWithParent(syscall.SIGKILL)
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v; scripts/need.sh knot installs it", err)
	}
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() {
			t.Log("knotd:", output.String())
		}
	})
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		if _, err := dnsname.Resolver([]string{s.Server}).LookupNS(t.Context(), "example."); err == nil {
			return s
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// AddTXT publishes a TXT record.
func (s *Server) AddTXT(t testing.TB, name, value string) {
	t.Helper()
	if _, err := s.AppendRecords(t.Context(), "example.", []libdns.Record{libdns.TXT{Name: name + ".", Text: value}}); err != nil {
		t.Fatal(err)
	}
}

// Set replaces all records of each record's name. Records are lines of a zone file, such as "a.example. 300 CNAME b.example.".
func (s *Server) Set(t testing.TB, records ...string) {
	t.Helper()
	update := new(dns.Msg).SetUpdate("example.")
	for _, text := range records {
		record, err := dns.NewRR(text)
		if err != nil {
			t.Fatal(err)
		}
		update.RemoveName([]dns.RR{record})
		update.Insert([]dns.RR{record})
	}
	update.SetTsig("test.", dns.HmacSHA256, 300, time.Now().Unix())
	client := dns.Client{Net: "tcp", Timeout: time.Minute, TsigSecret: map[string]string{"test.": s.Secret}}
	if response, _, err := client.Exchange(update, s.Server); err != nil || response.Rcode != dns.RcodeSuccess {
		t.Fatal(response, err)
	}
}
