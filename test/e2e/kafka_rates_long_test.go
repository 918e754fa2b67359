//go:build system && long

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

const ratesOfFree = `{"max_msgs_per_sec":20,"msgs_burst":100,"max_req_per_sec":60,"req_burst":120}`

// TestKafkaClientsOnTheFreePlan gives each producer, on its defaults, records for 100 seconds of the rate: all at once, or spread over
// many small requests. It does not run in parallel, because kafkajs needs 2,000 requests stored within its timeout.
func TestKafkaClientsOnTheFreePlan(t *testing.T) {
	const records = 2000
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	for name, pause := range map[string]time.Duration{"at once": 0, "spread": 5 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			clients := s.startProducers(t)
			for _, c := range clients {
				c.c.override(t, ratesOfFree)
			}
			clients[0].c.settle(t)
			for i := range records {
				for _, c := range clients {
					c.send(fmt.Sprint("r", i))
				}
				time.Sleep(pause)
			}
			for _, c := range clients {
				testkit.Eventually(t, 5*time.Minute, c.name+"'s results", func() bool {
					return len(c.ended) > 0 || strings.Count(c.log.String(), " <r") >= records
				})
				c.c.override(t, "")
				c.c.settle(t)
				c.wantAllStoredInOrder()
			}
		})
	}
}

// startProducers runs every client's program in a cluster of its own, without a proxy, which would pass requests one by one.
func (s *system) startProducers(t *testing.T) (clients []*retryingClient) {
	for name, command := range kafkaClients(t) {
		c := newKafkaCluster(t, s.newCluster(t, "")).newRetryingClient(name)
		c.input = c.start(slices.Concat([]string{"env", "REPORT=1"}, command))
		c.send("first")
		clients = append(clients, c)
	}
	for _, c := range clients {
		testkit.Eventually(t, 10*time.Minute, c.name+" to start", func() bool { return len(c.ended) > 0 || c.reported("confirmed", "first") })
	}
	return clients
}

func (c *retryingClient) wantAllStoredInOrder() {
	if _, failure, found := strings.Cut(c.log.String(), "failed <"); found || len(c.ended) > 0 {
		c.Errorf("%s has ended or reports an error: %.300s", c.name, failure)
		return
	}
	stored, want := c.storedValues("t"), slices.Clone(c.calls)
	if slices.Contains([]string{"kafkajs", "platformatic", "kafka-go"}, c.name) { // their programs send concurrently
		slices.Sort(stored)
		slices.Sort(want)
	}
	if !slices.Equal(stored, want) {
		c.Errorf("%s: %d records are stored, and they are not the %d that it sent, in order", c.name, len(stored), len(want))
	}
}

// The real library confirms what the model in proxy/internal/kafka shows for many more settings.
func TestKafkaPythonKeepsItsOrder(t *testing.T) {
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	dir := kafkaPrograms(t)
	for name, tc := range map[string]struct {
		settings       string
		records, bytes int
		pause          time.Duration
		debt           int // records that use up the overdraft first; the rate is then raised after six seconds
		wantConfirmed  int // at least
		rates          string
	}{
		"large batches":        {`{"batch_size": 65536}`, 5000, 100, 0, 0, 5000, ratesOfFree},
		"a client id":          {`{"client_id": "billing"}`, 8000, 1, 0, 0, 8000, ratesOfFree},
		"beyond the overdraft": {`{"delivery_timeout_ms": 600000}`, 20_000, 1, 0, 0, 11_200, ratesOfFree},
		"a short timeout":      {`{"client_id": "billing", "request_timeout_ms": 5000}`, 12, 1, 150 * time.Millisecond, 16_000, 1, ratesOfFree},
		"one in flight": {
			`{"client_id": "billing", "request_timeout_ms": 5000, "max_in_flight_requests_per_connection": 1}`, 500, 1, 0, 16_000, 500,
			ratesOfFree,
		},
		"the byte rate": {`{"batch_size": 65536}`, 5000, 100, 0, 0, 5000, `{"max_bytes_per_sec":2000,"bytes_burst":10000}`},
		"beyond the overdraft of bytes": {
			`{"request_timeout_ms": 5000, "batch_size": 65536}`, 3000, 1000, 0, 0, 1000, `{"max_bytes_per_sec":2000,"bytes_burst":10000}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := newKafkaCluster(t, s.newCluster(t, ""))
			k.create("t", 1)
			k.create("debt", 1)
			k.c.override(t, tc.rates)
			k.c.settle(t)
			if tc.debt > 0 {
				debt, _ := k.produceRaw("debt", time.Minute, rawBatch(-1, -1, tc.debt, "1"))
				k.wantCode("the debt", debt[0].ErrorCode, nil)
			}
			var out strings.Builder
			producer := k.command("env", "PYTHONPATH="+filepath.Join(dir, "python"), "python3", filepath.Join(dir, "python_burst.py"),
				tc.settings, fmt.Sprint(tc.records), fmt.Sprint(tc.bytes), fmt.Sprint(tc.pause.Seconds()))
			producer.Stdout, producer.Stderr = &out, t.Output()
			k.ok(producer.Start())
			if tc.debt > 0 {
				time.Sleep(6 * time.Second)
				k.c.override(t, "")
			}
			k.ok(producer.Wait())

			confirmed := 0
			for i, result := range strings.Fields(out.String()) {
				if result == strconv.Itoa(confirmed) {
					confirmed++
				} else if result != "PolicyViolationError" {
					t.Fatalf("record %d has the result %s, after %d confirmed ones", i, result, confirmed)
				}
			}
			if stored := k.offsetAt("t", -1); stored != int64(confirmed) || confirmed < tc.wantConfirmed {
				t.Errorf("%d records are stored and %d confirmed, want at least %d", stored, confirmed, tc.wantConfirmed)
			}
			t.Logf("%d of %d records are confirmed", confirmed, tc.records)
		})
	}
}
