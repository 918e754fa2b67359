package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// scenarioTimeout bounds every wait of a scenario, some of which outlast a lease or a series of retries.
const scenarioTimeout = 4 * testkit.Patience

// fields is a JSON object.
type fields = map[string]any

var (
	buildDir string
	binary   = sync.OnceValues(func() (string, error) { return launch.Build(context.Background(), buildDir, launch.RaceFlag()) })
)

func TestMain(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "queengate-conformance-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(buildDir)
	m.Run()
}

// server is a `queengate up` that keeps its address across restarts.
type server struct {
	url string
	key string // of a cluster without limits

	t        *testing.T
	dir, dsn string
	env      []string
	process  *launch.Process
	operator string
}

func newServer(t *testing.T, env ...string) *server {
	return startServer(t, pgtest.DSN(t, migrations.Broker, migrations.Gateway), env...)
}

func startServer(t *testing.T, dsn string, env ...string) *server {
	s := &server{url: fmt.Sprint("http://127.0.0.1:", testkit.FreePort(t)), t: t, dir: t.TempDir(), dsn: dsn, env: env}
	s.start()
	t.Cleanup(s.stop)
	s.operator = s.process.Credentials.OperatorKey
	s.admin(t, "/plans", fields{"code": "sdk", "name": "SDK", "features": fields{"kv": true, "timers": true}}, nil)
	s.admin(t, "/tenants", fields{"slug": "sdk"}, nil)
	s.key = s.newKey(t, fields{})
	return s
}

func (s *server) start() {
	bin, err := binary()
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := launch.Deadline(scenarioTimeout)
	defer cancel()
	// All clients have one address, and the throttle would turn their 401s into 429s.
	env := append([]string{"QUEENGATE_GATEWAY_MAX_AUTH_FAILURES=0"}, s.env...)
	if s.process, err = launch.Up(ctx, bin, s.dir, env, "--postgres", s.dsn, "--http", s.url[len("http://"):]); err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) stop() {
	if s.process == nil {
		return
	}
	ctx, cancel := launch.Deadline(scenarioTimeout)
	defer cancel()
	if err := s.process.Stop(ctx); err != nil {
		s.t.Errorf("stop the server: %v\n%s", err, s.process.Output())
	}
	s.process = nil
}

var serial atomic.Int64

// newKey creates a cluster with the given limits, and returns a key of it once the gateway accepts that.
func (s *server) newKey(t *testing.T, limits fields, scopes ...string) string {
	t.Helper()
	if scopes == nil {
		scopes = []string{"produce", "consume", "admin", "read"}
	}
	slug := fmt.Sprint("sdk-", serial.Add(1))
	s.admin(t, "/clusters", fields{"tenant": "sdk", "slug": slug, "plan": "sdk", "cell": "local", "overrides": limits}, nil)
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
	if err := s.request(t.Context(), s.operator, "POST", "/api/admin/v1"+path, body, result); err != nil {
		t.Fatal(err)
	}
}

// upstream keeps no connections, so that none is stale after a restart and net/http never repeats a request.
var upstream = &http.Transport{DisableKeepAlives: true}

var errUnavailable = errors.New("service unavailable")

// request calls the server without an SDK. Any status but 2xx is an error.
func (s *server) request(ctx context.Context, key, method, path string, body, result any) (err error) {
	var text []byte
	if body != nil {
		if text, err = json.Marshal(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
	resp, err := upstream.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch text, err = io.ReadAll(resp.Body); {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusServiceUnavailable:
		return fmt.Errorf("%s %s: %w: %s", method, path, errUnavailable, text)
	case resp.StatusCode >= 300:
		return fmt.Errorf("%s %s: %d %s", method, path, resp.StatusCode, text)
	case result == nil || len(text) == 0:
		return nil
	}
	return json.Unmarshal(text, result)
}
