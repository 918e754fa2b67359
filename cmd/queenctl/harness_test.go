package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// runMain is the variable that makes the test binary act as queenctl.
const runMain = "QUEENCTL_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(runMain) != "" {
		main()
	}
	stack.Main(m, "QUEENGATE_GATEWAY_WIPE_SETTLE=0s", payloadKey)
}

var clusterSerial atomic.Int64

// cli runs queenctl in the test's process, with its own context file.
type cli struct {
	t       *testing.T
	env     map[string]string
	stdin   string
	cluster string // also the name of its tenant
}

func offlineCLI(t *testing.T) *cli {
	t.Helper()
	return &cli{t: t, env: map[string]string{"QUEENCTL_CONFIG": filepath.Join(t.TempDir(), "queenctl", "config.yaml")}}
}

// operatorCLI returns a cli whose context has the operator key, and an unused name for a cluster.
func operatorCLI(t *testing.T) *cli {
	t.Helper()
	c := offlineCLI(t)
	c.cluster = fmt.Sprintf("team-%03d", clusterSerial.Add(1))
	c.ok("context", "import", stack.Shared(t).Dir)
	return c
}

// newCLI returns a cli whose context has the operator key and the key of a new cluster.
func newCLI(t *testing.T, clusterFlags ...string) *cli {
	t.Helper()
	c := operatorCLI(t)
	c.ok("tenants", "create", c.cluster)
	c.ok(append([]string{"clusters", "create", c.cluster, "--tenant", c.cluster, "--plan", "pro"}, clusterFlags...)...)
	c.ok("context", "set", "local", "--key", c.ok("keys", "create", c.cluster, "tests", "--scopes", "produce,consume,read,admin"))
	c.eventually("NAME", "queues", "list")
	return c
}

func (c *cli) app(stdin io.Reader, stdout, stderr io.Writer) *app {
	return &app{stdin: stdin, stdout: stdout, stderr: stderr, getenv: func(name string) string { return c.env[name] }}
}

// with returns a cli whose standard input is text.
func (c cli) with(text string) *cli {
	c.stdin = text
	return &c
}

func (c *cli) run(args ...string) (stdout, stderr string, status int) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	var out, errOut strings.Builder
	status = c.app(strings.NewReader(c.stdin), &out, &errOut).run(ctx, args)
	if ignoredInput.MatchString(errOut.String()) {
		c.t.Errorf("queenctl %q sent what the server does not read: %s", args, &errOut)
	}
	return out.String(), errOut.String(), status
}

// ok runs a command that must succeed and returns its standard output.
func (c *cli) ok(args ...string) string {
	c.t.Helper()
	stdout, stderr, status := c.run(args...)
	if status != 0 {
		c.t.Fatalf("queenctl %q: status %d: %s", args, status, stderr)
	}
	return stdout
}

// contains ignores the padding of tables.
func contains(output, want string) bool {
	return strings.Contains(strings.Join(strings.Fields(output), " "), want)
}

func (c *cli) prints(want string, args ...string) {
	c.t.Helper()
	if got := c.ok(args...); !contains(got, want) {
		c.t.Errorf("queenctl %q: want %q in:\n%s", args, want, got)
	}
}

func (c *cli) fails(want string, args ...string) {
	c.t.Helper()
	if _, stderr, status := c.run(args...); status == 0 || !contains(stderr, want) {
		c.t.Errorf("queenctl %q: status %d, want a failure with %q, got: %s", args, status, want, stderr)
	}
}

// eventually repeats a command until either of its outputs contains want.
func (c *cli) eventually(want string, args ...string) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		stdout, stderr, _ := c.run(args...)
		if contains(stdout+stderr, want) {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("queenctl %q: want %q, still got:\n%s%s", args, want, stdout, stderr)
		}
	}
}

// decode runs a command with --json.
func decode[T any](c *cli, args ...string) (v T) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.ok(append(args, "--json")...)), &v); err != nil {
		c.t.Fatalf("queenctl %q: %v", args, err)
	}
	return v
}

func (c *cli) file(text string) string {
	c.t.Helper()
	path := filepath.Join(c.t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return path
}

// post sends a request that queenctl itself would not.
func (c *cli) post(path, body string) {
	c.t.Helper()
	cluster, err := c.app(nil, nil, nil).target()
	if err != nil {
		c.t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, cluster.URL+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+cluster.Key)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	if err := resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK {
		c.t.Fatalf("POST %s: %s, %v", path, resp.Status, err)
	}
}

// consume pops n messages one by one, as an application would, and settles them with a status.
func (c *cli) consume(queue, group string, n int, status client.Status, reason string) {
	c.t.Helper()
	sdk, err := c.app(nil, nil, nil).data()
	if err != nil {
		c.t.Fatal(err)
	}
	defer sdk.Close()
	for range n {
		messages, err := sdk.Pop(c.t.Context(), queue, client.PopOptions{Group: group, Batch: 1, SubscriptionMode: client.FromAll, Wait: 30 * time.Second})
		if err != nil || len(messages) != 1 {
			c.t.Fatalf("pop: %d messages, %v", len(messages), err)
		}
		if _, err := sdk.Settle(c.t.Context(), client.Settlement{Message: &messages[0], Status: status, Reason: reason}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// payloadKey is set on every broker, because the target of a move needs the keys of its source.
const payloadKey = "QUEENGATE_BROKER_ENCRYPTION_KEY=000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
