//go:build system && long

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestKafkaClientsOnTheFreePlan gives each producer, on its defaults, records for 100 seconds of the rate: all at once, or spread over
// many small requests. It does not run in parallel, because kafkajs needs 2,000 requests stored within its timeout.
func TestKafkaClientsOnTheFreePlan(t *testing.T) {
	const records = 2000
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	for name, pause := range map[string]time.Duration{"at once": 0, "spread": 5 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			clients := s.startProducers(t)
			for _, c := range clients {
				c.c.override(t, `{"max_msgs_per_sec":20,"msgs_burst":100,"max_req_per_sec":60,"req_burst":120}`)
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
