//go:build system

package e2e

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// Queen's 0.15 SDKs flush buffers of 100 concurrently and drop the ones that are refused.
func TestANewDemoClusterTakesTenThousandMessages(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	c := &cluster{system: s, slug: s.proc.Credentials.Cluster, full: s.proc.Credentials.APIKey, client: &http.Client{Transport: &http.Transport{}}}
	defer c.client.CloseIdleConnections()
	var flushes sync.WaitGroup
	for i := range 100 {
		flushes.Go(func() {
			r, err := c.try(t.Context(), "POST", "/api/v1/push", items("q", "p", fmt.Sprint(i, "-"), 100))
			if err != nil || r.status != 201 {
				t.Errorf("batch %d: got %d %s, %v", i, r.status, r.body, err)
			}
		})
	}
	flushes.Wait()
}
