//go:build system

package broker

import (
	"fmt"
	"net"
	"runtime"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestManyDisconnectedPollsLeakNothing(t *testing.T) {
	w := setup(t, nil)
	w.pop("q") // warms up the ready set and the pool
	w.client.CloseIdleConnections()
	idle := runtime.NumGoroutine()
	const crowd = 2000
	conns := make([]net.Conn, crowd)
	for i := range conns {
		conns[i] = w.dialPoll(fmt.Sprintf("q%d?wait=true&timeout=60000", i%50))
	}
	testkit.Eventually(w.t, testkit.Patience, "all parked", func() bool { return w.b.park.Waiting() == crowd })
	for _, c := range conns {
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(w.t, testkit.Patience, "all unparked", func() bool { return w.b.park.Waiting() == 0 })
	testkit.Eventually(w.t, testkit.Patience, "all goroutines gone", func() bool {
		return runtime.NumGoroutine() <= idle+20
	})
}
