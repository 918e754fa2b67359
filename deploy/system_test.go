//go:build system

package deploy

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// start runs a command of the program until the test ends and returns once it is ready.
func start(t *testing.T, env []string, command, ops string) {
	t.Helper()
	stack.ReserveCore(t)
	stack.StartServers(t, &stack.Server{Command: command, Ops: ops, Env: append([]string{"HOME=/nonexistent"}, env...)})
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
