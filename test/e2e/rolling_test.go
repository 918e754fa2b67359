//go:build long

package e2e

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// The cluster is spread over all brokers. Workloads G11 and G13 of the reliability harness apply the same faults under load.
func TestLeasesAndPollsSurviveBrokerRestarts(t *testing.T) {
	t.Parallel()
	f := startFleet(t, 64, stack.Options{})
	var leased [40][]message // enough queues that every broker serves some
	round := func(id string) {
		t.Helper()
		for n := range leased {
			api, queue := f.api(n), fmt.Sprint("q", n)
			if leased[n] != nil {
				if got := api.Ack(t, "completed", "", leased[n]...)[0]; !got.Success {
					t.Fatalf("%s: ack of the previous round: %+v", id, got)
				}
			}
			pushed := api.Push(t, items(queue, "p", id, 1))[0]
			leased[n] = api.Pop(t, queue+"?wait=true&timeout=20000&batch=10&leaseSeconds=600").Messages
			if pushed.Status != "queued" || len(leased[n]) != 1 || leased[n][0].TransactionID != pushed.TransactionID {
				t.Fatalf("pushed %+v, popped %+v", pushed, leased[n])
			}
		}
	}
	round("first")
	for _, b := range f.brokers {
		if !f.hadPush(b) {
			t.Errorf("no push reached %s", b.Addr)
		}
	}
	testkit.Eventually(t, testkit.Patience, "multiplexed requests", func() bool {
		f.api(0).Push(t, items("small", "p", "t", 1))
		return metric(t, "http://"+f.gateways[0].Ops+"/metrics", "queengate_proxy_broker_idle_streams") > 0
	})

	wake := startPoll(t, f.api(0))
	for i, b := range f.brokers {
		b.Stop(t)
		round(fmt.Sprint("stopped", i))
		f.start(b)
		f.serving(b, 1)
	}
	f.brokers[1].Kill()
	f.serving(f.brokers[1], 0)
	round("killed")
	if !f.isReady(f.gateways[0]) {
		t.Error("a gateway with two brokers left is not ready")
	}
	f.start(f.brokers[1])
	wake()
}
