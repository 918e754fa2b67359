//go:build system

package main

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

func TestStoredValuesAreEncryptedRotatedAndDiscarded(t *testing.T) {
	t.Parallel()
	data := dataFolder(t, "data")
	in := start(t, data)
	in.want(t, 201, "POST", "/api/v1/push",
		`{"items":[{"queue":"q","transactionId":"a","payload":1},{"queue":"q","transactionId":"b","payload":2}]}`)
	var partition string
	for _, ack := range []string{`"transactionId":"a","status":"dlq"`, `"transactionId":"b","status":"failed"`} {
		popped := in.want(t, 200, "GET", "/api/v1/pop/queue/q?batch=1&wait=true", "")
		partition = regexp.MustCompile(`"partitionId":"[^"]+"`).FindString(popped)
		in.want(t, 200, "POST", "/api/v1/ack", fmt.Sprintf(`{%s,%s,"error":"s3cret"}`, ack, partition))
	}
	in.want(t, 201, "POST", "/api/v1/traces", `{"transactionId":"a",`+partition+`,"data":{"step":"s3cret"},"traceNames":["t"]}`)
	in.want(t, 200, "PUT", "/api/v1/kv/n/k", `{"value":"s3cret","forever":true}`)
	in.want(t, 200, "POST", "/api/v1/configure", `{"queue":"empty","options":{"encryptionEnabled":true}}`)
	in.interrupt(t)

	run := func(want string, env []string, args ...string) {
		t.Helper()
		cmd := exec.Command(stack.Binary(t), append(args, "--data", data)...)
		cmd.Env = append(os.Environ(), env...)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("%v: %v, want %q in\n%s", args, err, want, out)
		}
	}
	wantValues := func(want string) {
		t.Helper()
		for _, path := range []string{"dlq?queue=q", "jobs?queue=q&state=retrying", "traces/by-name/t"} {
			if got := in.want(t, 200, "GET", "/api/v1/"+path, ""); !strings.Contains(got, want) {
				t.Errorf("%s: want %q in %s", path, want, got)
			}
		}
	}
	const all = "rewrote 4 of 4 values"
	run(all, nil, "encrypt-values")
	run(all, nil, "encrypt-values", "--undo")
	run(all, nil, "encrypt-values")

	// After a rotation, the values need only the new key.
	newKey := strings.Repeat("0123", 16)
	run(all, []string{"QUEENGATE_BROKER_ENCRYPTION_KEY=" + newKey}, "encrypt-values")
	useKey := func(key string) {
		if err := os.WriteFile(filepath.Join(data, encryptionKeyFile), []byte(key), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	useKey(newKey)
	in = start(t, data)
	wantValues("s3cret")
	if got := in.want(t, 200, "GET", "/api/v1/kv/n/k", ""); !strings.Contains(got, `"value":"s3cret"`) {
		t.Errorf("got %s", got)
	}
	in.interrupt(t)

	// No message is encrypted, so only the values show that the key is wrong.
	useKey(strings.Repeat("4567", 16))
	if out := failedStart(t, data); !strings.Contains(out, "no encryption key fits") {
		t.Errorf("with another key: %s", out)
	}
	run("4 KV values, error texts and trace events", nil, "discard-unreadable", "--messages", "--yes")
	in = start(t, data)
	wantValues("was lost")
	if got := in.want(t, 200, "GET", "/api/v1/kv/n/k", ""); !strings.Contains(got, `"found":false`) {
		t.Errorf("got %s", got)
	}
}

// The command has another active key than the broker, so each pass rewrites the counters that the clients have just changed.
func TestEncryptingValuesBesideARunningBrokerLosesNoWrite(t *testing.T) {
	t.Parallel()
	database := "QUEENGATE_POSTGRES_DSN=" + pgtest.DSN(t, migrations.Broker)
	keys := func(active, other string) []string {
		return []string{
			database, "QUEENGATE_BROKER_ENCRYPTION_KEY=" + strings.Repeat(active, 16),
			"QUEENGATE_BROKER_ENCRYPTION_READ_KEYS=" + strings.Repeat(other, 16),
		}
	}
	addr := freeAddr(t)
	part(t, append(keys("0123", "4567"), "QUEENGATE_BROKER_TENANCY=off"), "broker", "--broker", addr)
	api := apitest.Client{URL: "http://" + addr, HTTP: http.DefaultClient}
	api.Do(t, "POST", "/api/v1/configure", `{"queue":"q","options":{"encryptionEnabled":true}}`)

	const clients, counters = 4, 20
	var increments [counters]atomic.Int64
	var done atomic.Bool
	var running sync.WaitGroup
	stop := func() {
		done.Store(true)
		running.Wait()
	}
	defer stop()
	for range clients {
		running.Go(func() {
			for i := 0; i < counters || !done.Load(); i++ {
				incr := fmt.Sprintf(`{"operations":[{"op":"incr","ns":"n","key":"%d","delta":1,"forever":true}]}`, i%counters)
				if r, err := api.Try(t.Context(), "POST", "/api/v1/kv", incr); err != nil || r.Status != 200 {
					t.Errorf("an increment got %d %s, %v", r.Status, r.Body, err)
					return
				}
				increments[i%counters].Add(1)
			}
		})
	}
	rewrote, passes := regexp.MustCompile(`rewrote [1-9]`), 0
	testkit.Eventually(t, testkit.Patience, "ten passes that rewrite values", func() bool {
		var out strings.Builder
		if status := app(t.Context(), []string{"encrypt-values"}, keys("4567", "0123"), &out, &out); status != 0 {
			if !strings.Contains(out.String(), "were in use") {
				t.Fatalf("status %d: %s", status, &out)
			}
		}
		if rewrote.MatchString(out.String()) {
			passes++
		}
		return passes == 10
	})
	stop()
	for i := range counters {
		got := api.Do(t, "GET", fmt.Sprint("/api/v1/kv/n/", i), nil).Body
		if want := fmt.Sprintf(`"value":%d,`, increments[i].Load()); !strings.Contains(string(got), want) {
			t.Errorf("counter %d: want %s in %s", i, want, got)
		}
	}
}
