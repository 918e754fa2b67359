//go:build system || long

package deploy

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// fleet is cells of two brokers each behind gateways, as the files here would run them.
type fleet struct{ *stack.Stack }

// get returns the status and the body of an answer, 0 when there was none.
func get(url string) (int, string) {
	resp, err := http.Get(url)
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, ""
	}
	return resp.StatusCode, string(body)
}

// newFleet starts on an empty database, with secrets in the form that the deployment files give them.
func newFleet(t *testing.T, o stack.Options) *fleet {
	t.Helper()
	o.Brokers, o.DSN = 2, pgtest.DSN(t)
	o.Env = append(o.Env, "HOME=/nonexistent", "QUEENGATE_BROKER_DRAIN_DELAY=0s", "QUEENGATE_POSTGRES_BROKER_POOL=4")
	dir := samples(t)
	for _, name := range []string{"QUEENGATE_BROKER_CELL_KEYS", "QUEENGATE_BROKER_ENCRYPTION_KEY_FILE", "QUEENGATE_MESH_SECRET_FILE", "QUEENGATE_GATEWAY_CELL_KEY_FILE"} {
		o.Env = append(o.Env, name+"="+filepath.Join(dir, name))
	}
	return &fleet{stack.Start(t, o)}
}

// work sends ordinary traffic through every gateway to every cell.
func (f *fleet) work(t *testing.T) {
	t.Helper()
	for _, gateway := range f.Gateways {
		for _, cell := range f.Cells {
			talk(t, gateway, cell.Key)
		}
	}
}

// talk pushes an encrypted message, claims and acknowledges it, waits for a timer, and asks once without a key.
func talk(t *testing.T, p *stack.Server, key string) {
	t.Helper()
	ask := func(want int, method, path, key, body string) string {
		t.Helper()
		r, err := http.NewRequest(method, "http://"+p.Addr+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+key)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != want {
			t.Fatalf("%s %s: got %d %s, %v, want %d", method, path, resp.StatusCode, text, err, want)
		}
		return string(text)
	}
	ask(http.StatusOK, "POST", "/api/v1/configure", key, `{"queue":"q","options":{"encryptionEnabled":true}}`)
	ask(http.StatusCreated, "POST", "/api/v1/push", key, `{"items":[{"queue":"q","payload":1}]}`)
	popped := ask(http.StatusOK, "GET", "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&wait=true&timeout=5000", key, "")
	var answer struct {
		Messages []struct{ TransactionID, PartitionID, LeaseID string }
	}
	if err := json.Unmarshal([]byte(popped), &answer); err != nil || len(answer.Messages) != 1 {
		t.Fatalf("popped %s: %v", popped, err)
	}
	m := answer.Messages[0]
	ask(http.StatusOK, "POST", "/api/v1/ack", key, fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q,"consumerGroup":"g"}`,
		m.TransactionID, m.PartitionID, m.LeaseID))
	ask(http.StatusOK, "POST", "/api/v1/timers", key,
		fmt.Sprintf(`{"operations":[{"op":"schedule","queue":"later","timerKey":"k","delayMs":1,"txn":%q,"payload":"MQ=="}]}`, m.TransactionID))
	ask(http.StatusOK, "GET", "/api/v1/pop/queue/later?wait=true&timeout=20000&autoAck=true", key, "")
	ask(http.StatusUnauthorized, "GET", "/api/v1/resources/queues", "nobody", "")
}
