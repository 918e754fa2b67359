//go:build system

package e2e

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// BenchmarkPeakMemory reports the peak RSS of `queengate up` under concurrent large pops and under large ack batches.
func BenchmarkPeakMemory(b *testing.B) {
	for _, limit := range []string{"512MiB", "off"} {
		b.Run("pops/GOMEMLIMIT="+limit, func(b *testing.B) { measurePeakRSS(b, limit, popLargeMessages) })
	}
	for n, status := range map[int]int{10_000: 200, 100_000: 400} {
		b.Run(fmt.Sprint("acks/", n), func(b *testing.B) {
			measurePeakRSS(b, "off", func(b *testing.B, c *cluster) {
				acks := make([]m, n)
				for i := range acks {
					acks[i] = m{"transactionId": fmt.Sprint(i), "partitionId": uuid.New()}
				}
				if r := c.call(b, "POST", "/api/v1/ack/batch", m{"acknowledgments": acks}); r.status != status {
					b.Errorf("status %d, want %d", r.status, status)
				}
			})
		})
	}
}

func measurePeakRSS(b *testing.B, memoryLimit string, load func(*testing.B, *cluster)) {
	s := start(b, stack.Options{PrivatePostgres: true, Env: []string{"GOMEMLIMIT=" + memoryLimit}})
	for b.Loop() {
		load(b, &cluster{system: s, full: s.proc.Credentials.APIKey, client: http.DefaultClient})
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.proc.PID()))
	if err != nil {
		b.Skip("peak RSS is read from /proc")
	}
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	if _, err := fmt.Sscan(peak, &kib); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(kib/1024, "peak-MiB")
}

// popLargeMessages has 100 groups pop at once from 20 partitions that hold two 1 MB messages each.
func popLargeMessages(b *testing.B, c *cluster) {
	queue, payload := uuid.NewString(), make([]byte, 500_000)
	for i := range 40 {
		rand.Read(payload)
		c.push(b, m{"items": []m{{"queue": queue, "partition": fmt.Sprint(i % 20), "payload": hex.EncodeToString(payload)}}})
	}
	var served atomic.Int64
	var wg sync.WaitGroup
	for group := range 100 {
		url := fmt.Sprintf("%s/api/v1/pop/queue/%s?batch=200&partitions=20&subscriptionMode=all&consumerGroup=%d", c.proc.Credentials.GatewayURL, queue, group)
		req, err := http.NewRequest("GET", url, nil)
		if err != nil {
			b.Fatal(err)
		}
		key(c.full)(req)
		wg.Go(func() {
			resp, err := c.client.Do(req)
			if err != nil {
				b.Error(err)
				return
			}
			defer resp.Body.Close()
			switch _, err := io.Copy(io.Discard, resp.Body); {
			case err != nil:
				b.Errorf("response cut off: %v", err)
			case resp.StatusCode == http.StatusOK:
				served.Add(1)
			case resp.StatusCode != http.StatusServiceUnavailable:
				b.Errorf("status %d", resp.StatusCode)
			}
		})
	}
	wg.Wait()
	b.Logf("%d of 100 pops served, the others told to retry", served.Load())
}
