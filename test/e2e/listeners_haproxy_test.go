//go:build system

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// startManualsHAProxy runs the manual's configuration for HTTP in front of a gateway, without TLS. It returns its URL.
func (s *system) startManualsHAProxy(t *testing.T) string {
	t.Helper()
	_, config, _ := strings.Cut(readPage(t, "operations/edge.md"), "```haproxy\n")
	config, _, _ = strings.Cut(config, "```")
	addr := fmt.Sprint("127.0.0.1:", testkit.FreePort(t))
	gateway := strings.TrimPrefix(s.proc.Credentials.GatewayURL, "http://")
	ops := s.proc.Credentials.OpsURL
	config = strings.NewReplacer(
		":443 ssl crt /etc/haproxy/queues.pem", addr, "10.0.1.5:80", gateway, "9090", ops[strings.LastIndex(ops, ":")+1:],
	).Replace(config)
	if !strings.Contains(config, addr) || !strings.Contains(config, gateway) {
		t.Fatalf("the example has other addresses than this test replaces:\n%s", config)
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	path, _ := exec.LookPath("haproxy")
	haproxy := exec.CommandContext(t.Context(), cmp.Or(path, "/usr/sbin/haproxy"), "-db", "-n", "100", "-f", file)
	haproxy.Stderr = t.Output()
	if err := haproxy.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = haproxy.Wait() })
	return "http://" + addr
}

func TestAClosedPollBehindHAProxyTakesNoJob(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_parked_pops":1}`)
	c.push(t, items("q", "p", "first", 1))
	proxied := jsonClient(c.startManualsHAProxy(t), c.client, c.full)
	const pop = "/api/v1/pop/queue/q?autoAck=true"
	testkit.Eventually(t, testkit.Patience, "a delivery through HAProxy", func() bool {
		r, err := proxied.Try(t.Context(), "GET", pop, nil)
		return err == nil && r.Status == 200
	})

	var worker sync.WaitGroup
	ctx, kill := context.WithCancel(t.Context())
	defer worker.Wait()
	defer kill()
	worker.Go(func() {
		for ctx.Err() == nil { // a probe below may hold the slot at first
			_, _ = proxied.Try(ctx, "GET", pop+"&wait=true&timeout=80000", nil)
		}
	})
	probeGets := func(status int) func() bool {
		return func() bool { return c.call(t, "GET", pop+"&wait=true&timeout=1", nil).status == status }
	}
	testkit.Eventually(t, testkit.Patience, "the poll to take the only slot", probeGets(429))
	kill()
	testkit.Eventually(t, testkit.Patience, "the poll to end", probeGets(204))
	c.push(t, items("q", "p", "second", 1))
	if r := c.call(t, "GET", pop+"&wait=true", nil); r.status != 200 {
		t.Errorf("the next worker got %d, want the job", r.status)
	}
}
