//go:build long

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

// limitedAPIConfig allows ten requests a second with a burst of five. A return directive would run before the limit.
const limitedAPIConfig = `daemon off; master_process off; pid nginx.pid; error_log stderr crit;
events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    limit_req_zone $server_port zone=api:1m rate=10r/s;
    server {
        listen %s;
        location / { limit_req zone=api burst=5 nodelay; limit_req_status 429; empty_gif; }
    }
}`

// startLimitedAPI starts nginx, and returns a function that calls it.
func startLimitedAPI(t *testing.T) (call func() (status int, err error)) {
	dir, addr := t.TempDir(), testkit.FreeAddr(t)
	noError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, limitedAPIConfig, addr), 0o600))
	path, _ := exec.LookPath("nginx")
	nginx := exec.CommandContext(t.Context(), cmp.Or(path, "/usr/sbin/nginx"), "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Stderr, nginx.SysProcAttr = t.Output(), testkit.StopWithParent(syscall.SIGKILL)
	noError(t, nginx.Start())
	t.Cleanup(func() { _ = nginx.Wait() }) // the context has killed it
	call = func() (int, error) {
		response, err := http.Get("http://" + addr)
		if err != nil {
			return 0, err
		}
		return response.StatusCode, response.Body.Close()
	}
	testkit.Eventually(t, testkit.Patience, "nginx responds", func() bool { status, _ := call(); return status == http.StatusOK })
	return call
}

// It is not parallel, because a stall of half a second would bunch the calls.
func TestPacedWorkersAreNotRefusedByNginx(t *testing.T) {
	const jobs = 200
	for limit, paced := range map[string]bool{"1/100ms": true, "10/s": false} {
		call, c := startLimitedAPI(t), shared(t).asOperator(t).newCluster(t, `{}`)
		sdk := c.sdk(t, c.full)
		_, err := sdk.Configure(t.Context(), "calls", client.QueueOptions{Unordered: new(true), RateLimit: &limit})
		noError(t, err)
		c.push(t, items("calls", "p", "call", jobs))

		var calls, refused atomic.Int64
		ctx, stop := context.WithTimeout(t.Context(), 2*testkit.Patience)
		began := time.Now()
		err = sdk.Consume(ctx, "calls", func(context.Context, *client.Message) error {
			if status, err := call(); err != nil {
				t.Error(err)
			} else if status != http.StatusOK {
				refused.Add(1)
			}
			if calls.Add(1) == jobs {
				t.Logf("%s: %d of %d calls refused, %.1f calls a second", limit, refused.Load(), jobs, jobs/time.Since(began).Seconds())
				stop()
			}
			return nil
		}, client.ConsumeOptions{Workers: 30})
		stop()
		if err != nil || calls.Load() != jobs || paced != (refused.Load() == 0) {
			t.Errorf("%s: %d calls, %d refused, error %v", limit, calls.Load(), refused.Load(), err)
		}
	}
}
