package quota

import (
	"io"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

// A test's Redis is on loopback, which protected mode admits, so a listener imitates the refusal. test/deploy uses a real one.
func TestProtectedModeIsReportedAsMisconfigured(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, "-DENIED Redis is running in protected mode\r\n")
			_ = conn.Close()
		}
	}()
	addrs := []string{ln.Addr().String()}
	for name, o := range map[string]FleetOptions{
		"one server": {Redis: &redis.Options{Addr: addrs[0]}},
		"cluster":    {Cluster: &redis.ClusterOptions{Addrs: addrs}},
		"Sentinel":   {Sentinel: &redis.FailoverOptions{MasterName: "limits", SentinelAddrs: addrs}},
	} {
		t.Run(name, func(t *testing.T) {
			o.Budget = testBudget
			awaitStatus(t, reports("misconfigured: unsupported server: Redis runs in protected mode"), runningLimiter(t, WithFleet(o)))
		})
	}
}

func TestTheClientLimitOfRedisIsReported(t *testing.T) {
	t.Parallel()
	server := redistest.New(t)
	server.Do("config", "set", "maxclients", "1") // the test's own connection
	g := runningLimiter(t, WithFleet(FleetOptions{Redis: server.Options(), Budget: testBudget}))
	awaitStatus(t, reports("raise maxclients"), g)
	server.Do("config", "set", "maxclients", "100")
	awaitStatus(t, healthy(1), g)
}
