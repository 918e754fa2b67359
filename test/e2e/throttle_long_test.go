//go:build long

package e2e

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"
)

func TestProducersThatObeyRetryAfterGetIn(t *testing.T) {
	t.Parallel()
	for _, limits := range []string{`{"max_msgs_per_sec":50,"msgs_burst":100}`, `{"max_req_per_sec":5,"req_burst":10}`} {
		c := shared(t).newCluster(t, limits)
		var producers sync.WaitGroup
		defer producers.Wait()
		for p := range 8 {
			producers.Go(func() {
				for sent, attempt := 0, 1; sent < 7; attempt++ {
					r, err := c.try(t.Context(), "POST", "/api/v1/push", items("q", "p", fmt.Sprint(p, "-", sent, "-"), 10))
					if err != nil || r.status != 201 && attempt == 5 {
						t.Errorf("%s: attempt %d: got %d %s, %v", limits, attempt, r.status, r.body, err)
						return
					}
					if r.status == 201 {
						sent, attempt = sent+1, 0
					}
					seconds, _ := strconv.Atoi(r.header.Get("Retry-After")) // absent after a success
					time.Sleep(time.Duration(seconds*(800+50*p)) * time.Millisecond)
				}
			})
		}
	}
}
