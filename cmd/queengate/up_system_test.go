//go:build system

package main

import (
	"context"
	cryptotls "crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/bootstrap"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/internal/testkit/zsh"
	"github.com/queengate/queengate/migrations"
)

// instance is a running `queengate up`.
type instance struct{ *stack.Server }

func dataFolder(t *testing.T, name string) string { return filepath.Join(testkit.ScratchDir(t), name) }

func newUp(t *testing.T, data string, args ...string) *stack.Server {
	return stack.New(t, stack.Options{Dir: data, Args: args, PrivatePostgres: true}).Up
}

// start returns when the whole banner is printed.
func start(t *testing.T, data string, args ...string) *instance {
	t.Helper()
	up := newUp(t, data, args...)
	stack.StartServers(t, up)
	testkit.Eventually(t, testkit.Patience, "the banner", func() bool { return strings.Contains(up.Output(), "demo key") })
	return &instance{up}
}

// failedStart returns the output of an `up` that must exit with an error.
func failedStart(t *testing.T, data string, args ...string) string {
	t.Helper()
	err := newUp(t, data, args...).TryStart(t)
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		t.Fatalf("got %v, want an exit status", err)
	}
	return err.Error()
}

// interrupt is Ctrl-C; the end must be clean.
func (in *instance) interrupt(t *testing.T) {
	t.Helper()
	if err := in.End(t.Context(), os.Interrupt); err != nil {
		t.Fatalf("after an interrupt: %v\n%s", err, in.Output())
	}
}

// do asks the gateway and returns status and body.
func (in *instance) do(t *testing.T, client *http.Client, method, url, host, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	r.Header.Set("Authorization", "Bearer "+in.Credentials.APIKey)
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// paste runs a text in zsh, as a reader would who pastes it into a terminal.
func paste(t *testing.T, text string, env ...string) string {
	t.Helper()
	return zsh.Paste(t, "", append(os.Environ(), env...), text)
}

func wantLastUse(t *testing.T, dsn, key string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	var saved bool
	err = conn.QueryRow(t.Context(), "SELECT last_used_at IS NOT NULL FROM queengate.api_keys WHERE hash = sha256($1)", []byte(key)).Scan(&saved)
	if !saved {
		t.Errorf("the key's last use is not saved: %v", err)
	}
}

func TestTheSystemServesStopsResumesAndRecovers(t *testing.T) {
	t.Parallel()
	data := dataFolder(t, "a folder")
	in := start(t, data)

	t.Run("the commands of the banner work when pasted", func(t *testing.T) {
		testkit.Eventually(t, testkit.Patience, "the commands", func() bool { return strings.Contains(in.Output(), "-- cat") })
		_, lines, _ := strings.Cut(in.Output(), "stops the worker")
		lines = strings.Replace(lines, "-- cat", `-- sh -c 'cat; kill -INT $PPID'`, 1)
		path := "PATH=" + buildQueenctl(t) + "/bin:" + os.Getenv("PATH")
		out := paste(t, lines+"queenctl queues list --context up-viewer\n", path, "QUEENCTL_CONFIG="+t.TempDir()+"/config.yaml")
		for _, want := range []string{"queued", `{"n":`, "NAME"} {
			if !strings.Contains(out, want) {
				t.Errorf("got %s, want %s in it", out, want)
			}
		}
	})
	t.Run("the cluster comes from the host or the credential", func(t *testing.T) {
		for _, host := range []string{"demo.localhost", "localhost", "127.0.0.1"} {
			if status, body := in.do(t, http.DefaultClient, "GET", in.Credentials.GatewayURL+"/api/v1/resources/queues", host, ""); status != 200 {
				t.Errorf("host %s: got %d %s, want 200", host, status, body)
			}
		}
	})
	t.Run("HTTPS is served under the local authority", func(t *testing.T) {
		pem, err := os.ReadFile(in.Credentials.CAFile)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(pem)
		transport := &http.Transport{TLSClientConfig: &cryptotls.Config{RootCAs: roots}}
		defer transport.CloseIdleConnections()
		status, body := in.do(t, &http.Client{Transport: transport}, "GET", in.Credentials.GatewayHTTPSURL+"/health", "", "")
		if status != 200 {
			t.Errorf("got %d %s, want 200", status, body)
		}
	})
	t.Run("the operators' port is green", func(t *testing.T) {
		for path, want := range map[string]string{"/readyz": `"status":"ok"`, "/healthz": "limits are kept in memory", "/metrics": "queengate_build_info"} {
			if status, body := in.do(t, http.DefaultClient, "GET", in.Credentials.OpsURL+path, "", ""); status != 200 || !strings.Contains(body, want) {
				t.Errorf("%s: got %d %s, want 200 with %s", path, status, body, want)
			}
		}
	})
	t.Run("what is secret is its owner's alone", func(t *testing.T) {
		for _, name := range []string{credentialsFile, "keys/cell.key", "tls/ca.key"} {
			if st, err := os.Stat(filepath.Join(data, name)); err != nil || st.Mode().Perm() != 0o600 {
				t.Errorf("%s: got %v, %v, want mode 0600", name, st, err)
			}
		}
	})
	t.Run("the database's address is usable", func(t *testing.T) {
		conn, err := pgx.Connect(t.Context(), in.Credentials.PostgresDSN)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close(context.Background())
	})
	t.Run("a second start on the folder is refused", func(t *testing.T) {
		out := failedStart(t, data)
		if !strings.Contains(out, "in use by another queengate") || !strings.Contains(out, fmt.Sprint(in.PID())) {
			t.Errorf("got %s, want the refusal with the holder's process id", out)
		}
	})

	push := func(n int) {
		t.Helper()
		status, body := in.do(t, http.DefaultClient, "POST", in.Credentials.GatewayURL+"/api/v1/push", "",
			fmt.Sprintf(`{"items":[{"queue":"kept","payload":%d}]}`, n))
		if status != 201 || !strings.Contains(body, "queued") {
			t.Fatalf("push %d: got %d %s", n, status, body)
		}
	}
	pop := func(n int) {
		t.Helper()
		status, body := in.do(t, http.DefaultClient, "GET", in.Credentials.GatewayURL+"/api/v1/pop/queue/kept?batch=1&autoAck=true", "", "")
		if status != 200 || !strings.Contains(body, fmt.Sprintf(`"data":%d,`, n)) {
			t.Fatalf("pop: got %d %s, want message %d", status, body, n)
		}
	}
	push(1)
	key := in.Credentials.APIKey
	in.Credentials.APIKey = in.Credentials.ProduceKey // its first use, just before the stop
	push(2)
	in.interrupt(t)
	in = start(t, data)
	wantLastUse(t, in.Credentials.PostgresDSN, in.Credentials.ProduceKey)
	if in.Credentials.APIKey != key {
		t.Error("a restart changed the demo key")
	}
	pop(1)
	push(3)

	// The kernel may or may not tell PostgreSQL of our death in time: both must be survived.
	in.Kill()
	in = start(t, data)
	pop(2)

	pid, err := os.ReadFile(filepath.Join(data, "postgres", "postmaster.pid"))
	if err != nil {
		t.Fatal(err)
	}
	var postmaster int
	if _, err := fmt.Sscan(string(pid), &postmaster); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(syscall.Kill(in.PID(), syscall.SIGKILL), syscall.Kill(postmaster, syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	<-in.Exited()
	in = start(t, data)
	pop(3)

	// The text of a key may be lost between its making and its writing.
	in.interrupt(t)
	if err := os.Remove(filepath.Join(data, credentialsFile)); err != nil {
		t.Fatal(err)
	}
	in = start(t, data)
	if in.Credentials.APIKey == key {
		t.Error("a lost key came back")
	}
	push(4)
	pop(4)
	in.interrupt(t)
}

// TestTheGatewayKnowsTheBrokerByItsSocket starts the system where a socket can be, twice since the first one is killed,
// and where it cannot.
func TestTheGatewayKnowsTheBrokerByItsSocket(t *testing.T) {
	t.Parallel()
	plain := dataFolder(t, "data")
	for _, run := range []struct{ data, want string }{
		{plain, `broker="` + filepath.Join(plain, "broker.sock") + `"`},
		{plain, `broker="` + filepath.Join(plain, "broker.sock") + `"`},
		{dataFolder(t, strings.Repeat("long", 30)), `broker="127.0.0.1:`},
	} {
		in := start(t, run.data)
		if _, body := in.do(t, http.DefaultClient, "GET", in.Credentials.OpsURL+"/metrics", "", ""); !strings.Contains(body, "queengate_proxy_broker_up{"+run.want) {
			t.Errorf("no broker with %s", run.want)
		}
		if status, body := in.do(t, http.DefaultClient, "GET", in.Credentials.GatewayURL+"/api/v1/resources/queues", "", ""); status != 200 {
			t.Errorf("got %d %s, want 200", status, body)
		}
		if sockets, err := os.ReadFile("/proc/net/unix"); err == nil && strings.Count(string(sockets), filepath.Join(run.data, "broker.sock")) > 1 {
			t.Error("the gateway has connected to the socket, although the broker is in its process")
		}
		in.Kill()
	}
}

// A fleet's control database in the environment is easily forgotten: its brokers must not be replaced by the one of `up`.
func TestUpLeavesACellOfOthersAlone(t *testing.T) {
	t.Parallel()
	dsn := pgtest.DSN(t, migrations.Broker, migrations.Gateway)
	pool, err := pgxpool.New(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	broker, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	theirs := "http://" + broker.Addr().String()
	if _, err := bootstrap.Bootstrap(t.Context(), pool, bootstrap.Request{Tenant: "acme", Cluster: "acme", Cell: demoCell, BaseURL: theirs}); err != nil {
		t.Fatal(err)
	}
	out := failedStart(t, dataFolder(t, "data"), "--postgres", dsn)
	if !strings.Contains(out, "1 other clusters with the brokers at "+theirs) {
		t.Errorf("got %s", out)
	}
	var at string
	if err := pool.QueryRow(t.Context(), "SELECT base_url FROM queengate.cells WHERE slug = $1", demoCell).Scan(&at); err != nil || at != theirs {
		t.Errorf("the brokers of the cell are at %s, %v", at, err)
	}
}

func TestUpRefusesAReplacedPrimaryAfterARestart(t *testing.T) {
	t.Parallel()
	replaced := pgtest.NewServer(t, nil)
	promoted := replaced.Standby()
	promoted.Promote()
	data := dataFolder(t, "data")
	start(t, data, "--postgres", promoted.DSN()).interrupt(t)

	out := failedStart(t, data, "--postgres", replaced.DSN())
	for _, want := range []string{"was replaced by one on timeline 2", filepath.Join(data, "spool", "timelines")} {
		if !strings.Contains(out, "exit status 1\n") || !strings.Contains(out, want) {
			t.Errorf("got %s, want status 1 and %q", out, want)
		}
	}
	if n := replaced.Ask("SELECT count(*)::text FROM pg_namespace WHERE nspname LIKE 'queen%'"); n != "0" {
		t.Errorf("%s schemas were created on the replaced primary", n)
	}
}

func TestAStartThatCannotWorkSaysWhy(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { taken.Close() }) // and no defer: parallel subtests outlive this function
	// A port that was free a moment ago answers nobody.
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	for rule, tc := range map[string]struct {
		args []string
		want string
	}{
		"a port in use":           {[]string{"--http", taken.Addr().String()}, "http: another program listens on " + taken.Addr().String()},
		"no gateway":              {[]string{"--http", "off"}, "`up` needs both"},
		"PostgreSQL is not there": {[]string{"--postgres", "postgres://queen:hunter2@" + free.Addr().String() + "/x"}, "migrate broker"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			out := failedStart(t, dataFolder(t, "data"), tc.args...)
			if !strings.Contains(out, tc.want) || strings.Contains(out, "hunter2") {
				t.Errorf("got %s, want %s and no secret", out, tc.want)
			}
		})
	}
}
