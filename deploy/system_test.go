package deploy

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// fleet is cells of two brokers each behind gateways, as the files here would run them.
type fleet struct{ *stack.Stack }

// start runs a command of the program until the test ends and returns once it is ready.
func start(t *testing.T, env []string, command, ops string) {
	t.Helper()
	stack.ReserveCore(t)
	stack.StartServers(t, &stack.Server{Command: command, Ops: ops, Env: append([]string{"HOME=/nonexistent"}, env...)})
}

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

// freeAddrs returns loopback addresses that nobody listens on.
func freeAddrs(t *testing.T, n int) []string {
	t.Helper()
	addrs := make([]string, n)
	for i := range addrs {
		addrs[i] = testkit.FreeAddr(t)
	}
	return addrs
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

// probed are the paths that files here may ask for.
var probed = []string{"/livez", "/readyz", "/healthz", "/health", "/metrics", "/metrics/prometheus", "/openapi.json"}

// observation is what a cell showed while it lived: the metrics of all its parts, and which paths each of its ports serves,
// as "broker ops /livez".
type observation struct {
	families families
	serves   map[string]bool
}

var (
	once sync.Once
	seen *observation
)

// observed runs a cell in the first test that asks, and gives all of them what it showed.
func observed(t *testing.T) *observation {
	t.Helper()
	once.Do(func() {
		c := newFleet(t, stack.Options{Gateways: 1})
		c.work(t)
		o := &observation{families: families{}, serves: map[string]bool{}}
		for port, addr := range map[string]string{
			"broker http": c.Brokers[0].Addr, "broker ops": c.Brokers[0].Ops, "gateway http": c.Gateways[0].Addr, "gateway ops": c.Gateways[0].Ops,
		} {
			for _, path := range probed {
				status, _ := get("http://" + addr + path)
				o.serves[port+" "+path] = status == http.StatusOK
			}
		}
		for _, p := range append(c.Brokers, c.Gateways...) {
			status, text := get("http://" + p.Ops + "/metrics")
			if status != http.StatusOK {
				t.Fatalf("/metrics: status %d", status)
			}
			if err := o.families.read(text); err != nil {
				t.Fatal(err)
			}
		}
		seen = o
	})
	if seen == nil {
		t.Fatal("the cell did not come to life: the test that began it says why")
	}
	return seen
}

// families are metrics by the name of their series, with the labels that they have.
type families map[string]map[string]bool

// read adds what a scrape says.
func (f families) read(text string) error {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	scraped, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		return fmt.Errorf("read metrics: %w", err)
	}
	for name, family := range scraped {
		kind := family.GetType().String()
		for _, m := range family.GetMetric() {
			labels := map[string]bool{"job": true, "instance": true} // which Prometheus adds
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = true
			}
			f.add(name, labels)
			switch kind {
			case "HISTOGRAM":
				f.add(name+"_sum", labels)
				f.add(name+"_count", labels)
				labels = maps.Clone(labels)
				labels["le"] = true
				f.add(name+"_bucket", labels)
			case "SUMMARY":
				f.add(name+"_sum", labels)
				f.add(name+"_count", labels)
			}
		}
	}
	return nil
}

func (f families) add(name string, labels map[string]bool) {
	if f[name] == nil {
		f[name] = map[string]bool{}
	}
	maps.Copy(f[name], labels)
}

// TestTheCellOfTheFilesServes pins what the probes of all files rest on.
func TestTheCellOfTheFilesServes(t *testing.T) {
	t.Parallel()
	o := observed(t)
	for what, want := range map[string]bool{
		"broker http /livez": true, "broker http /readyz": true, "broker ops /metrics": true,
		"gateway ops /livez": true, "gateway ops /readyz": true, "gateway ops /metrics": true,
		// Clients of a gateway get no probe.
		"gateway http /readyz": false,
	} {
		if o.serves[what] != want {
			t.Errorf("%s: served %v, want %v", what, o.serves[what], want)
		}
	}
	for _, name := range []string{"queengate_proxy_requests_total", "queengate_broker_parked_polls", "queengate_mesh_peers", "queen_cluster_dlq_total"} {
		if o.families[name] == nil {
			t.Errorf("no part shows %s", name)
		}
	}
}
