//go:build long && !race

package quota

import (
	"fmt"
	"testing"
	"time"
)

func TestObeyingRetryAfterTakesAtMostFiveAttempts(t *testing.T) {
	t.Parallel()
	free := func(clients, pushes, groups int, batches ...int) producers {
		return producers{clients: clients, pushes: pushes, groups: groups, batches: batches, rate: 20, burst: 100}
	}
	slow, identical := free(8, 14, 1, 10), free(8, 14, 1, 10)
	slow.poll, identical.identical = 2*time.Second, true
	for name, p := range map[string]producers{
		"8 producers of 10":       free(8, 14, 1, 10),
		"no consumer":             free(8, 14, 0, 10),
		"three consumer groups":   free(8, 14, 3, 10),
		"a consumer that lags":    slow,
		"identical bodies":        identical,
		"1 producer of 10":        free(1, 60, 1, 10),
		"2 producers of 50":       free(2, 20, 1, 50),
		"8 producers of 50":       free(8, 10, 1, 50),
		"32 producers of 10":      free(32, 8, 1, 10),
		"32 producers of 25":      free(32, 6, 1, 25),
		"64 producers of 1":       free(64, 14, 1, 1),
		"200 producers of 5":      free(200, 4, 1, 5),
		"mixed batch sizes":       free(16, 14, 1, 1, 5, 20, 50),
		"a larger plan":           {clients: 32, pushes: 10, groups: 1, batches: []int{100}, rate: 200, burst: 800},
		"the request rate limits": {clients: 40, pushes: 14, batches: []int{1}, rate: 10, burst: 20, countsRequests: true},
	} {
		for gateways, seeds := range map[int]uint64{1: 10, 3: 1} {
			t.Run(fmt.Sprintf("%s/%d gateways", name, gateways), func(t *testing.T) {
				t.Parallel()
				for seed := range seeds {
					if attempts, used := p.run(t, gatewaysOf(t, gateways), seed); attempts > 5 || used < 0.9 {
						t.Errorf("seed %d: %d attempts and %.0f %% of the rate, want at most 5 and at least 90 %%", seed, attempts, 100*used)
					}
				}
			})
		}
	}
}
