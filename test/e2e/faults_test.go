//go:build system

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestRecovery kills the process without warning: the next start finds everything.
func TestRecovery(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{
		"a plain folder":                           "data",
		"a folder with spaces":                     "my data folder",
		"a very long folder":                       strings.Repeat("long-folder-name-", 14),
		"a folder longer than PostgreSQL can name": strings.Repeat(strings.Repeat("n", 200)+"/", 8) + "data",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(testkit.ScratchDir(t), dir)
			s := start(t, stack.Options{Dir: dir, PrivatePostgres: true})
			c := s.newCluster(t, "")
			c.push(t, items("q", "p", "t", 3))

			// A second start on the same folder refuses clearly and harms nothing.
			if err := stack.New(t, s.stack.Options).Up.TryStart(t); err == nil {
				t.Error("a second start on the same folder succeeded")
			} else if !strings.Contains(err.Error(), dir) {
				t.Errorf("the refusal does not name the folder: %v", err)
			}
			if got := c.push(t, items("q", "p", "t", 1)); got[0].Status != "duplicate" {
				t.Errorf("after the refused start: %+v", got[0])
			}
			creds := s.proc.Credentials
			s.proc.Kill()
			if pid := postmaster(t, dir); pid != 0 {
				if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && err != syscall.ESRCH {
					t.Error(err)
				}
			}
			c.system = start(t, stack.Options{Dir: dir, PrivatePostgres: true})
			if now := c.system.proc.Credentials; now.APIKey != creds.APIKey {
				t.Error("the demo key changed with the restart")
			}
			if got := c.pop(t, "q", "batch=10"); len(got.Messages) != 3 {
				t.Errorf("after kill -9: %d messages", len(got.Messages))
			}
			// Ctrl-C drains, stops PostgreSQL, and leaves the data.
			ctx, cancel := launch.Deadline(time.Minute)
			defer cancel()
			if err := c.system.proc.Stop(ctx); err != nil {
				t.Fatal(err)
			}
			if pid := postmaster(t, dir); pid != 0 {
				t.Errorf("PostgreSQL still runs as %d", pid)
			}
			c.system = start(t, stack.Options{Dir: dir, PrivatePostgres: true})
			if got := c.push(t, items("q", "p", "t", 3)); got[2].Status != "duplicate" {
				t.Errorf("after a clean stop: %+v", got[2])
			}
		})
	}
}

func TestCredentialsFileIsPrivate(t *testing.T) {
	t.Parallel()
	dir := testkit.ScratchDir(t)
	s := start(t, stack.Options{Dir: dir, PrivatePostgres: true})
	info, err := os.Stat(filepath.Join(dir, "credentials.json"))
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v", info.Mode())
	}
	c := s.proc.Credentials
	for name, v := range map[string]string{
		"gateway_url": c.GatewayURL, "gateway_https_url": c.GatewayHTTPSURL, "ca_file": c.CAFile, "ops_url": c.OpsURL, "broker_url": c.BrokerURL,
		"postgres_dsn": c.PostgresDSN, "api_key": c.APIKey, "read_key": c.ReadKey, "produce_key": c.ProduceKey, "consume_key": c.ConsumeKey, "admin_key": c.AdminKey,
	} {
		if v == "" {
			t.Errorf("%s is empty", name)
		}
	}
	if c.Cluster != "demo" || c.ClusterHost != "demo.localhost" {
		t.Errorf("cluster %q on host %q", c.Cluster, c.ClusterHost)
	}
	for _, path := range []string{"/livez", "/readyz", "/healthz", "/metrics"} {
		resp, err := http.Get(c.OpsURL + path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("%s answers %d", path, resp.StatusCode)
		}
	}
}
