//go:build long

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// farBalancer is a TCP balancer that delays requests, so that one is usually on its way on each connection.
type farBalancer struct {
	net.Listener
	backend atomic.Pointer[stack.Server] // of new connections
}

func (b *farBalancer) serve() {
	for {
		front, err := b.Accept()
		if err != nil {
			return
		}
		go func() {
			defer front.Close()
			back, err := net.Dial("tcp", b.backend.Load().Addr)
			if err != nil {
				return
			}
			go func() {
				defer back.Close()
				_, _ = io.Copy(delayedWriter{back}, front) // the client reports failures
			}()
			_, _ = io.Copy(front, back)
		}()
	}
}

type delayedWriter struct{ io.Writer }

func (w delayedWriter) Write(p []byte) (int, error) {
	<-time.After(20 * time.Millisecond)
	return w.Writer.Write(p)
}

// The SDKs do not repeat a delete, so it fails if a gateway closes the connection under it.
func TestGatewayRestartWithDefaultsFailsNoCall(t *testing.T) {
	t.Parallel()
	s := stack.New(t, stack.Options{Gateways: 2, Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"}})
	for _, g := range s.Gateways {
		g.Env = slices.DeleteFunc(g.Env, func(setting string) bool { return setting == stack.NoDrainDelay })
	}
	s.Start(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	defer ln.Close()
	balancer := &farBalancer{Listener: ln}
	balancer.backend.Store(s.Gateways[0])
	go balancer.serve()

	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	calls := make([]atomic.Int64, 4)
	for i := range calls {
		c, err := client.New(client.Options{URLs: []string{"http://" + ln.Addr().String()}, Key: s.Cells[0].Key}) // with a connection of its own
		noError(t, err)
		callers.Go(func() {
			for ; ctx.Err() == nil; calls[i].Add(1) {
				if _, err := c.KV("ns").Delete(ctx, fmt.Sprint("k", i)); err != nil && ctx.Err() == nil {
					t.Errorf("delete: %v", err)
				}
			}
		})
	}
	awaitCalls := func() {
		for i := range calls {
			before := calls[i].Load()
			testkit.Eventually(t, testkit.Patience, "further calls", func() bool { return calls[i].Load() > before+2 })
		}
	}
	for i, g := range s.Gateways {
		awaitCalls()
		balancer.backend.Store(s.Gateways[1-i])
		g.Stop(t)
		awaitCalls()
		stack.StartServers(t, g)
	}
}
