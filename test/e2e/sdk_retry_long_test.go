//go:build long || smoke

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestSDKWorkersOutliveABrokersDeath kills a broker, and restarts another as an operator would, under the workers and
// producers of every dialect. The gateway bridges both: no worker ends, the JS one with its three tries included, no pop
// sees a 5xx, and what was pushed arrives.
func TestSDKWorkersOutliveABrokersDeath(t *testing.T) {
	t.Parallel()
	f := startFleet(t, 64, stack.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	const messages = 60
	speak := func(n int, d dialect) *sdk {
		return &sdk{dialect: d, send: func(ctx context.Context, method, path string, body any) (reply, error) {
			r, err := f.call(ctx, n, method, path, body)
			if method == http.MethodGet && err == nil && r.status >= 500 {
				t.Errorf("%s: a pop ended in %d %s", d.name, r.status, r.body)
			}
			return r, err
		}}
	}
	half := make(chan struct{}, len(dialects)) // each producer tells when it is half done
	goOn := make(chan struct{})                // closed when the broker is dead
	var all sync.WaitGroup
	for n, d := range dialects {
		queue := fmt.Sprint("sdk", n)
		// A lease that a dead broker took along must not outlast the test.
		if r, err := f.call(ctx, n, "POST", "/api/v1/configure", m{"queue": queue, "options": m{"leaseTime": 3}}); err != nil || r.status != http.StatusOK {
			t.Fatalf("configure: %v %d %s", err, r.status, r.body)
		}
		all.Go(func() {
			s := speak(n, d)
			for i := range messages {
				if i == messages/2 {
					half <- struct{}{}
				}
				if i == messages*3/4 {
					<-goOn // the last ones are pushed into the death and after it
				}
				// The client's own ids make a repeat harmless.
				if _, f := s.call(ctx, "POST", "/api/v1/push", items(queue, fmt.Sprint("p", i%4), fmt.Sprint("t", i), 1), false); f != nil {
					t.Errorf("%s: push %d ended with %v after %v", d.name, i, f, s.asked[max(0, len(s.asked)-5):])
				}
			}
		})
		all.Go(func() {
			s := speak(n, d)
			if f := s.consume(ctx, queue, 5*time.Second, messages); f != nil || ctx.Err() != nil {
				t.Errorf("%s: the worker ended with %v, %v", d.name, f, ctx.Err())
			}
		})
	}
	for range dialects {
		<-half
	}
	f.brokers[0].Kill()
	f.brokers[1].Stop(t)
	f.start(f.brokers[1])
	close(goOn)
	all.Wait()
}
