package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/internal/testkit/tokentest"
)

// trustProvider gives the test's tenant an issuer whose tokens have a role. It returns a function that signs them.
func (c *cli) trustProvider(role string) (sign func(ttl time.Duration) string) {
	c.t.Helper()
	provider, err := tokentest.New()
	must(err)
	api, err := c.app(nil, nil, nil).admin()
	must(err)
	if _, err := api.PutIssuer(c.t.Context(), c.cluster, "corp", provider.Config(role), ""); err != nil {
		c.t.Fatal(err)
	}
	sign = func(ttl time.Duration) string {
		token, err := provider.Token(ttl)
		must(err)
		return token
	}
	c.withKeyFile(c.file(sign(time.Hour))).eventually("NAME", "queues", "list")
	return sign
}

// withKeyFile returns a cli that has only a key file, on the host that all clusters share.
func (c *cli) withKeyFile(path string) *cli {
	service := offlineCLI(c.t)
	service.cluster, service.env["QUEENCTL_CLUSTER"] = c.cluster, c.cluster
	service.env["QUEENCTL_URL"], service.env["QUEENCTL_KEY_FILE"] = stack.Shared(c.t).Up.Credentials.GatewayURL, path
	return service
}

// The file is replaced only when the gateway has refused the ack, which is the latest moment that can save the job.
func TestWorkRenewsATokenThatExpiresDuringAJob(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	sign := w.trustProvider("consumer")
	dir := t.TempDir()
	path := project(t, dir, sign(time.Hour))
	_, forward := w.gateway()
	var acks atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/ack") && acks.Add(1) == 1 {
			r.Header.Set("Authorization", "Bearer "+sign(-time.Hour))
			project(t, dir, sign(time.Hour))
		}
		forward(rw, r)
	}))
	t.Cleanup(proxy.Close)
	w.env["QUEENCTL_CLUSTER"] = w.cluster
	p := w.workScript("echo $id >> runs", "--url", proxy.URL, "--key-file", path)
	w.push("a")
	w.awaitFinished(0)
	p.signal(syscall.SIGTERM)
	p.awaitExit(0)
	if runs := w.read("runs"); runs != "a\n" || acks.Load() != 2 {
		t.Errorf("the runs are %q, with %d acks; want one run and two acks", runs, acks.Load())
	}
}
