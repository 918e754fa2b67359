package batch

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/internal/telemetry/tracing"
)

func TestOnlySmallCallsUnderLoadLinger(t *testing.T) {
	t.Parallel()
	const batchTime, linger = time.Millisecond, 2 * time.Millisecond
	for name, tc := range map[string]struct {
		clients, inputs, messages int
		lingers                   bool
	}{
		"many clients":                {clients: 32, inputs: 1, messages: 1, lingers: true},
		"large calls":                 {clients: 32, inputs: 1, messages: 2 * fullMessages},
		"two clients":                 {clients: 2, inputs: 1, messages: 1},
		"one client with many inputs": {clients: 1, inputs: 32, messages: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _ := echo(nil)
				c.Max, c.Messages = 64, func(int, int) int { return tc.messages }
				// burst returns how long simultaneous clients take.
				burst := func(clients int) time.Duration {
					began := time.Now()
					var all sync.WaitGroup
					for client := range clients {
						ins := make([]int, tc.inputs)
						for i := range ins {
							ins[i] = client + i
						}
						all.Go(func() { c.Do(tracing.Span{}, tenantA, ins...) })
					}
					all.Wait()
					return time.Since(began)
				}
				for range 100 {
					burst(tc.clients)
				}
				if took := burst(1); took > batchTime != tc.lingers || took > batchTime+linger {
					t.Errorf("a lone call after the load took %v; want lingering %v, for at most %v", took, tc.lingers, linger)
				}
				if took := burst(tc.clients); took > 2*batchTime {
					t.Errorf("all clients together took %v, want two batches without lingering", took)
				}
				for range 20 {
					burst(1)
				}
				if took := burst(1); took != batchTime {
					t.Errorf("a call still takes %v after the load has ended", took)
				}
			})
		})
	}
}
