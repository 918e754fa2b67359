//go:build system

package main

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// want sends a request with the demo key, and returns the body of a response with that status.
func (in *instance) want(t *testing.T, status int, method, path, body string) string {
	t.Helper()
	got, text := in.do(t, http.DefaultClient, method, in.Credentials.GatewayURL+path, "", body)
	if got != status {
		t.Fatalf("%s %s: %d %s, want %d", method, path, got, text, status)
	}
	return text
}

func TestARestartKeepsARotatedKeyAndPrintsNoSecrets(t *testing.T) {
	t.Parallel()
	data := dataFolder(t, "data")
	in := start(t, data)
	first := in.Credentials
	if out := in.Output(); !strings.Contains(out, first.APIKey) || !strings.Contains(out, first.AdminPassword) {
		t.Errorf("the first start does not print the key and the password:\n%s", out)
	}
	in.Credentials.APIKey = first.OperatorKey
	const keys = "/api/admin/v1/clusters/demo/keys"
	var listed struct{ Items []struct{ ID, Name string } }
	var rotated struct{ Key string }
	if err := json.Unmarshal([]byte(in.want(t, 200, "GET", keys, "")), &listed); err != nil {
		t.Fatal(err)
	}
	for _, k := range listed.Items {
		if k.Name == "full" {
			rotated = apitest.Decode[struct{ Key string }](t, []byte(in.want(t, 201, "POST", keys+"/"+k.ID+"/rotate", `{"overlap_s":0}`)))
		}
	}
	in.interrupt(t)

	in = start(t, data)
	if out := in.Output(); strings.Contains(out, "qk_") || strings.Contains(out, first.AdminPassword) {
		t.Errorf("a restart prints a secret:\n%s", out)
	}
	const push = `{"items":[{"queue":"q","payload":1}]}`
	in.Credentials.APIKey = rotated.Key
	in.want(t, 201, "POST", "/api/v1/push", push)
	in.interrupt(t)

	if err := os.Remove(filepath.Join(data, credentialsFile)); err != nil {
		t.Fatal(err)
	}
	start(t, data).want(t, 201, "POST", "/api/v1/push", push)
}

func TestUpRefusesMissingKeysUntilTheirDataIsDiscarded(t *testing.T) {
	t.Parallel()
	data := dataFolder(t, "data")
	in := start(t, data)
	push := func(payload string) {
		in.want(t, 201, "POST", "/api/v1/push", `{"items":[{"queue":"q","payload":`+payload+`}]}`)
	}
	push(`"plain"`)
	in.want(t, 200, "POST", "/api/v1/configure", `{"queue":"q","options":{"encryptionEnabled":true}}`)
	push(`"secret"`)
	in.want(t, 200, "POST", "/api/v1/timers",
		`{"operations":[{"op":"schedule","queue":"q","timerKey":"k","txn":"t","delayMs":3600000,"payload":"MQ=="}]}`)
	in.want(t, 200, "PUT", "/api/v1/schedules/nightly", `{"queue":"q","cron":"30 2 1 1 *","payload":1}`)
	in.interrupt(t)

	for name, want := range map[string]string{"encryption.key": "--messages", "cell.key": "--secrets"} {
		path := filepath.Join(data, "keys", name)
		if err := os.Rename(path, path+".saved"); err != nil {
			t.Fatal(err)
		}
		if out := failedStart(t, data); !strings.Contains(out, name) || !strings.Contains(out, "discard-unreadable "+want) {
			t.Errorf("without %s: %s", name, out)
		}
		if err := os.Link(path+".saved", path); err != nil {
			t.Fatalf("a key was created: %v", err)
		}
	}
	other := []byte(strings.Repeat("0123", 16))
	if err := os.WriteFile(filepath.Join(data, encryptionKeyFile), other, 0o600); err != nil {
		t.Fatal(err)
	}
	if out := failedStart(t, data); !strings.Contains(out, "no encryption key fits") {
		t.Errorf("with another key: %s", out)
	}

	if err := os.RemoveAll(filepath.Join(data, "keys")); err != nil {
		t.Fatal(err)
	}
	discard := func(more ...string) {
		t.Helper()
		args := append([]string{"discard-unreadable", "--data", data, "--messages", "--secrets"}, more...)
		out, err := exec.Command(stack.Binary(t), args...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "1 messages, 0 dead letters, 1 timers") || !strings.Contains(string(out), "/nightly") {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	discard()
	discard("--yes") // the listing has changed nothing
	in = start(t, data)
	push(`"new"`)
	popped := in.want(t, 200, "GET", "/api/v1/pop/queue/q/partition/Default?batch=10", "")
	if !regexp.MustCompile(`"plain".*"discarded".*"new"`).MatchString(popped) {
		t.Errorf("popped %s", popped)
	}
	in.want(t, 404, "GET", "/api/v1/schedules/nightly", "")
}
