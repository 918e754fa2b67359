//go:build compat

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// release is the source tree of a release, in which scripts/compat.sh has built its server.
type release string

func (r release) server() string { return filepath.Join(string(r), "queengate") }

func (r release) queenctl() string { return filepath.Join(string(r), "queenctl") }

// format returns the version of the release's stored formats.
func (r release) format() int { return 1 + slices.Index(stack.Releases(), string(r)) }

// forReleases runs a test of stored data with each release whose formats have at least this version.
func forReleases(t *testing.T, format int, test func(*testing.T, release)) {
	stack.ForReleases(t, format, func(t *testing.T, tree string) { test(t, release(tree)) })
}

// lastRelease returns the only release that runs beside today's programs, and makes the test parallel.
func lastRelease(t *testing.T) release {
	t.Parallel()
	return release(stack.LastRelease(t))
}

const releaseEncryptionKey = "QUEENGATE_BROKER_ENCRYPTION_KEY=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

func startRelease(t *testing.T, binary, dir string) *system {
	t.Helper()
	s := connect(t, stack.Start(t, stack.Options{Binary: binary, Dir: dir, PrivatePostgres: true, Env: []string{releaseEncryptionKey}}))
	t.Cleanup(s.db.Close)
	return s
}

// startGatewayOf starts another gateway for s, whose data is in dir, and returns its URL.
func startGatewayOf(t *testing.T, binary string, s *system, dir, gatewayDir string) (*launch.Process, string) {
	addr := testkit.FreeAddr(t)
	env := []string{"QUEENGATE_POSTGRES_DSN=" + s.proc.Credentials.PostgresDSN, "QUEENGATE_GATEWAY_CELL_KEY_FILE=" + filepath.Join(dir, "keys/cell.key"), stack.NoDrainDelay}
	g := &stack.Server{Binary: binary, Command: "gateway", Ops: testkit.FreeAddr(t), Env: env, Args: []string{"--data", gatewayDir, "--http", addr}}
	stack.StartServers(t, g)
	t.Cleanup(g.Kill)
	return g.Process, "http://" + addr
}

func commandOutput(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Env = launch.Environ()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

func TestReleasedDataOpens(t *testing.T) { forReleases(t, 1, releasedDataOpens) }

func releasedDataOpens(t *testing.T, rel release) {
	dir := testkit.ScratchDir(t)
	old := startRelease(t, rel.server(), dir)
	c := old.newCluster(t, `{}`)
	maintenance := func(on bool) {
		_, token, _ := strings.Cut(commandOutput(t, stack.Binary(t), "operator-token", "--data", dir), ":")
		url := c.proc.Credentials.BrokerURL + "/api/v1/system/maintenance"
		if r := plainRequest(t, "POST", url, strings.TrimSpace(token), fmt.Sprintf(`{"enabled":%t}`, on)); r.status != 200 {
			t.Fatalf("maintenance: %d %s", r.status, r.body)
		}
	}
	if r := c.call(t, "POST", "/api/v1/configure", m{"queue": "secret", "options": m{"encryptionEnabled": true}}); r.status != 200 {
		t.Fatalf("configure: %d %s", r.status, r.body)
	}
	const fromStart = "subscriptionMode=all&batch=10&autoAck=true&consumerGroup="
	stored, queues := map[string][]message{}, []string{"plain", "secret"}
	for _, q := range queues {
		c.push(t, items(q, "p", "stored", 4))
		stored[q] = c.pop(t, q, fromStart+"before").Messages
		leased := c.pop(t, q, "subscriptionMode=all&batch=2&consumerGroup=g").Messages
		c.ack(t, []m{ackOf(leased[0], "completed"), ackOf(leased[1], "dlq")}, "g")
	}
	maintenance(true)
	for _, q := range queues {
		if got := c.push(t, items(q, "p", "spooled", 1)); got[0].Status != "buffered" {
			t.Fatalf("push during maintenance: %+v", got)
		}
	}
	old.stop(t)

	c.system = startRelease(t, stack.Binary(t), dir)
	if was, is := old.proc.Credentials, c.proc.Credentials; was.APIKey != is.APIKey || was.AdminKey != is.AdminKey {
		t.Error("the demo keys changed")
	}
	for _, q := range queues {
		if diff := cmp.Diff(stored[q], c.pop(t, q, fromStart+"after").Messages, cmpopts.IgnoreFields(message{}, "Group")); diff != "" {
			t.Errorf("%s: messages (-before +after):\n%s", q, diff)
		}
		if diff := cmp.Diff(stored[q][2:], c.pop(t, q, fromStart+"g").Messages, cmpopts.IgnoreFields(message{}, "Group")); diff != "" {
			t.Errorf("%s: messages after the cursor (-want +got):\n%s", q, diff)
		}
		dead := decode[popAnswer](t, c.call(t, "GET", "/api/v1/dlq?queue="+q, nil).body).Messages
		if len(dead) != 1 || string(dead[0].Data) != `{"n":1}` {
			t.Errorf("%s: dead letters %+v", q, dead)
		}
	}
	maintenance(false)
	for _, q := range queues {
		got := c.pop(t, q, fromStart+"g&wait=true&timeout=50000").Messages
		if len(got) != 1 || got[0].TransactionID != "spooled-0" || string(got[0].Data) != `{"n":0}` {
			t.Errorf("%s: from the spool %+v", q, got)
		}
		testkit.Eventually(t, time.Minute, "a known transaction id is a duplicate", func() bool {
			status := c.push(t, items(q, "p", "stored", 1))[0].Status
			if status == "queued" {
				t.Fatalf("%s: a known transaction id was stored again", q)
			}
			return status == "duplicate"
		})
	}
}

func TestReleasedGatewaySnapshotOpens(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) { gatewaySnapshotOpens(t, rel.server(), stack.Binary(t)) })
}

// A rollback must also work during an outage of the control database.
func TestReleaseOpensTodaysGatewaySnapshot(t *testing.T) {
	rel := lastRelease(t)
	gatewaySnapshotOpens(t, stack.Binary(t), rel.server())
}

func gatewaySnapshotOpens(t *testing.T, writer, reader string) {
	dir, gatewayDir := testkit.ScratchDir(t), t.TempDir()
	s := startRelease(t, writer, dir)
	c := s.newCluster(t, `{"max_batch_items":1}`)
	old, _ := startGatewayOf(t, writer, s, dir, gatewayDir)
	testkit.Eventually(t, time.Minute, "the snapshot file is written", func() bool {
		_, err := os.Stat(filepath.Join(gatewayDir, "control.book"))
		return err == nil
	})
	old.Kill()
	s.stop(t)

	// Without a database, only the file can supply the key, its scopes and the override.
	_, url := startGatewayOf(t, reader, s, dir, gatewayDir)
	const twoItems = `{"items":[{"queue":"q","payload":1},{"queue":"q","payload":2}]}`
	for credential, want := range map[string]int{c.produce: 413, c.read: 403, "qk_unknown": 401} {
		if r := plainRequest(t, "POST", url+"/api/v1/push", "Bearer "+credential, twoItems); r.status != want {
			t.Errorf("got %d %s, want %d", r.status, r.body, want)
		}
	}
}

// During a rolling upgrade, and after a rollback, the release reads segments, dead letters and spool records written today.
func TestReleaseReadsTodaysMessages(t *testing.T) {
	rel := lastRelease(t)
	dir := testkit.ScratchDir(t)
	c := startRelease(t, stack.Binary(t), dir).newCluster(t, `{}`)
	c.call(t, "POST", "/api/v1/configure", m{"queue": "secret", "options": m{"encryptionEnabled": true}}).shows(t, 200)
	const fromStart, headers = "subscriptionMode=all&wait=true&consumerGroup=", `"headers":{"a":"b"}`
	pushBoth := func(q string) []pushResult {
		return c.push(t, m{"items": []m{{"queue": q, "payload": 1}, {"queue": q, "payload": 2, "headers": m{"a": "b"}}}})
	}
	stored := map[string][]message{"plain": nil, "secret": nil}
	for q := range stored {
		pushBoth(q)
		stored[q] = c.pop(t, q, fromStart+"today").Messages
		c.ack(t, []m{ackOf(stored[q][0], "completed"), ackOf(stored[q][1], "dlq")}, "today")
	}
	c.maintain(t, m{"push": true})
	if got := pushBoth("spooled"); got[0].Status != "buffered" {
		t.Fatalf("push during maintenance: %+v", got)
	}
	c.stop(t)

	c.system = startRelease(t, rel.server(), dir)
	for q, want := range stored {
		r := c.call(t, "GET", "/api/v1/pop/queue/"+q+"?"+fromStart+"release", nil)
		r.shows(t, 200, headers)
		if diff := cmp.Diff(want, decode[popAnswer](t, r.body).Messages, cmpopts.IgnoreFields(message{}, "LeaseID", "Group")); diff != "" {
			t.Errorf("%s: messages (-today +release):\n%s", q, diff)
		}
		c.call(t, "GET", "/api/v1/dlq?queue="+q, nil).shows(t, 200, `"data":2,`+headers)
	}
	c.exec(t, `DELETE FROM queen.system_state WHERE key = $1`, store.StateMaintenance)
	for _, want := range []string{`"data":1,`, `"data":2,` + headers} {
		c.call(t, "GET", "/api/v1/pop/queue/spooled?wait=true&autoAck=true&batch=1", nil).shows(t, 200, want)
	}
}

func TestReleaseWritesTheSamePlainSegments(t *testing.T) {
	forReleases(t, 1, releaseWritesTheSamePlainSegments)
}

func releaseWritesTheSamePlainSegments(t *testing.T, rel release) {
	dir := testkit.ScratchDir(t)
	c := startRelease(t, rel.server(), dir).newCluster(t, `{}`)
	c.push(t, items("release", "p", "id", 3))
	c.stop(t)
	c.system = startRelease(t, stack.Binary(t), dir)
	c.push(t, items("today", "p", "id", 3))
	var all, distinct int
	if err := c.db.QueryRow(t.Context(), `SELECT count(*), count(DISTINCT blob) FROM queen.log_segments`).Scan(&all, &distinct); err != nil || all != 2 || distinct != 1 {
		t.Errorf("%d segments, %d distinct, %v; want two equal ones", all, distinct, err)
	}
}

func TestReleaseBesideTodayHandlesNext(t *testing.T) {
	rel := lastRelease(t)
	for _, mix := range []struct{ gateway, broker string }{{rel.server(), stack.Binary(t)}, {stack.Binary(t), rel.server()}} {
		dir := testkit.ScratchDir(t)
		startRelease(t, stack.Binary(t), dir).stop(t) // migrates the database
		c := startRelease(t, mix.broker, dir).newCluster(t, `{}`)
		_, url := startGatewayOf(t, mix.gateway, c.system, dir, t.TempDir())
		c.push(t, items("q", "p", "a", 3))
		leased := c.pop(t, "q", "batch=1&wait=true").Messages
		for i, path := range []string{"/ack", "/transaction"} {
			ack := ackOf(leased[0], "completed")
			if ack["type"] = "ack"; path == "/transaction" {
				ack = m{"operations": []m{ack}}
			}
			body, _ := json.Marshal(ack)
			var r reply
			testkit.Eventually(t, time.Minute, "the gateway to reach the broker", func() bool {
				r = plainRequest(t, "POST", url+"/api/v1"+path+"?next=true&queue=q&batch=1&wait=true", "Bearer "+c.full, string(body))
				return r.status != http.StatusServiceUnavailable
			})
			if text := string(r.body); !strings.Contains(text, `"success":true`) || !strings.Contains(text, `"messages"`) {
				t.Fatalf("%s through %s: %s", path, mix.gateway, r.body)
			}
			leased = decode[popAnswer](t, r.body).Messages
			if len(leased) != 1 || leased[0].Offset != int64(i+1) || leased[0].DeliveryAttempt != 1 {
				t.Fatalf("the message after %s through %s: %+v", path, mix.gateway, leased)
			}
		}
	}
}
