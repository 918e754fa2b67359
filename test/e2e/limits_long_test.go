//go:build long

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestVanishingClients parks two thousand polls whose clients then vanish, half over TLS: slots, goroutines and broker
// waiters all come back.
func TestVanishingClients(t *testing.T) {
	t.Parallel()
	const polls = 2000
	s := start(t, stack.Options{}) // its own, since goroutines are counted per process
	c := s.newCluster(t, "")
	ops, broker := c.proc.Credentials.OpsURL+"/metrics", c.proc.Credentials.BrokerURL+"/metrics/prometheus"
	pem, err := os.ReadFile(c.proc.Credentials.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	parked := func() float64 { return metric(t, ops, "queengate_proxy_parked_polls") }
	waiters := func() float64 { return metric(t, broker, "queengate_broker_parked_polls") }
	goroutines := func() float64 { return metric(t, ops, "go_goroutines") }

	park := func(n int) []net.Conn {
		conns := make([]net.Conn, n)
		var wg sync.WaitGroup
		for i := range conns {
			wg.Go(func() {
				var conn net.Conn
				var err error
				if i%2 == 0 {
					conn, err = net.Dial("tcp", strings.TrimPrefix(c.proc.Credentials.GatewayURL, "http://"))
				} else {
					conn, err = tls.Dial("tcp", strings.TrimPrefix(c.proc.Credentials.GatewayHTTPSURL, "https://"), &tls.Config{RootCAs: roots, ServerName: "localhost"})
				}
				if err != nil {
					t.Error(err)
					return
				}
				conns[i] = conn
				_, err = fmt.Fprintf(conn, "GET /api/v1/pop/queue/q%d?wait=true&timeout=80000 HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n", i%50, c.full)
				if err != nil {
					t.Error(err)
				}
			})
			if i%100 == 99 {
				wg.Wait() // a handshake costs half a millisecond of CPU: do not time out the last ones
			}
		}
		wg.Wait()
		return conns
	}
	leave := func(conns []net.Conn) {
		for _, conn := range conns {
			if conn == nil {
				continue
			}
			if tcp, ok := conn.(*tls.Conn); ok {
				tcp.NetConn().Close() // vanish: no farewell
			}
			conn.Close()
		}
	}
	// One round first, so that what the process keeps for good is not counted.
	leave(park(200))
	testkit.Eventually(t, testkit.Patience, "the first polls to go", func() bool { return parked() == 0 && waiters() == 0 })
	before := goroutines()
	conns := park(polls)
	testkit.Eventually(t, 60*time.Second, "all polls to park", func() bool { return parked() == polls && waiters() == polls })
	leave(conns)
	gone := time.Now()
	testkit.Eventually(t, testkit.Patience, "slots and waiters to come back", func() bool { return parked() == 0 && waiters() == 0 })
	t.Logf("all slots back %v after the clients vanished", time.Since(gone))
	testkit.Eventually(t, 30*time.Second, "goroutines to come back", func() bool { return goroutines() < before+100 })
	// A message pushed now is leased to nobody.
	c.push(t, items("q1", "p", "t", 1))
	if got := c.pop(t, "q1", "batch=1"); len(got.Messages) != 1 || got.Messages[0].DeliveryAttempt != 1 {
		t.Errorf("got %+v", got)
	}
}
