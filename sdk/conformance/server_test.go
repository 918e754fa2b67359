//go:build system

package conformance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// scenarioTimeout bounds every wait of a scenario, some of which outlast a lease or a series of retries.
const scenarioTimeout = 4 * testkit.Patience

// fields is a JSON object.
type fields = map[string]any

// server is a `queengate up` that keeps its address across restarts.
type server struct {
	url string
	key string // of a cluster without limits

	stop, start func()
	operator    string
	stack       *stack.Stack
	adminMu     sync.Mutex // dozens of admin requests at once take seconds each on a busy machine
}

func newServer(t *testing.T, env ...string) *server {
	return startServer(t, stack.Options{Env: env})
}

func startServer(t *testing.T, o stack.Options) *server {
	o.Args, o.Env = []string{"--http", testkit.FreeAddr(t)}, append(o.Env, stack.NoAuthThrottle)
	started := stack.Start(t, o)
	up := started.Up
	s := &server{
		url: up.Credentials.GatewayURL, operator: up.Credentials.OperatorKey, stack: started,
		stop: func() { up.Stop(t) }, start: func() { stack.StartServers(t, up) },
	}
	s.admin(t, "/plans", fields{"code": "sdk", "name": "SDK", "features": fields{"kv": true, "timers": true, "streams": true, "ephemeral": true}}, nil)
	s.admin(t, "/tenants", fields{"slug": "sdk"}, nil)
	s.key = s.newKey(t, fields{})
	return s
}

var serial atomic.Int64

// newKey creates a cluster with the given limits, and returns a key of it once the gateway accepts that.
func (s *server) newKey(t *testing.T, limits fields, scopes ...string) string {
	t.Helper()
	return s.newCluster(t, fmt.Sprint("sdk-", serial.Add(1)), "local", limits, scopes...)
}

// newCluster is newKey with a given name and cell.
func (s *server) newCluster(t *testing.T, slug, cell string, limits fields, scopes ...string) string {
	t.Helper()
	if scopes == nil {
		scopes = []string{"produce", "consume", "admin", "read"}
	}
	s.admin(t, "/clusters", fields{"tenant": "sdk", "slug": slug, "plan": "sdk", "cell": cell, "overrides": limits}, nil)
	var created struct{ Key string }
	s.admin(t, "/clusters/"+slug+"/keys", fields{"name": "sdk", "scopes": scopes}, &created)
	testkit.Eventually(t, scenarioTimeout, "the gateway to accept a new key", func() bool {
		err := s.request(t.Context(), created.Key, "GET", "/api/v1/resources/queues", nil, nil)
		return err == nil || !slices.Contains(scopes, "read") && strings.Contains(err.Error(), `"forbidden"`)
	})
	return created.Key
}

func (s *server) admin(t *testing.T, path string, body, result any) {
	t.Helper()
	s.adminMu.Lock()
	defer s.adminMu.Unlock()
	if err := s.request(t.Context(), s.operator, "POST", "/api/admin/v1"+path, body, result); err != nil {
		t.Fatal(err)
	}
}

// upstream keeps no connections, so that none is stale after a restart and net/http never repeats a request.
var upstream = &http.Transport{DisableKeepAlives: true}

var errUnavailable = errors.New("service unavailable")

// request calls the server without an SDK. Any status but 2xx is an error.
func (s *server) request(ctx context.Context, key, method, path string, body, result any) error {
	api := apitest.Client{URL: s.url, HTTP: &http.Client{Transport: upstream}}
	api.Options = []apitest.Option{apitest.Headers("Authorization", "Bearer "+key, "Content-Type", "application/json")}
	resp, err := api.Try(ctx, method, path, body)
	switch {
	case err != nil:
		return err
	case resp.Status == http.StatusServiceUnavailable:
		return fmt.Errorf("%s %s: %w: %s", method, path, errUnavailable, resp.Body)
	case resp.Status >= 300:
		return fmt.Errorf("%s %s: %d %s", method, path, resp.Status, resp.Body)
	case result == nil || len(resp.Body) == 0:
		return nil
	}
	return json.Unmarshal(resp.Body, result)
}
