package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Balancer is HAProxy in TCP mode in front of the gateways.
type Balancer struct {
	Addr  string
	Kafka string // for Kafka clients, if configured
	service
}

// balancerConfig has the backend that docs/operations/upgrading.md recommends.
const balancerConfig = `defaults
    mode tcp
    timeout connect 1s
    timeout client 130s
    timeout server 130s
frontend monitor
    mode http
    bind %s
    monitor-uri /up
frontend clients
    bind %s
    default_backend gateways
backend gateways
    option httpchk GET /readyz
    option redispatch 1
    default-server check inter 1s fall 3 rise 1
`

// kafkaBalancerConfig is the same for Kafka clients.
const kafkaBalancerConfig = `listen kafka
    bind %s
    option httpchk GET /readyz
    option redispatch 1
    default-server check inter 1s fall 3 rise 1
`

// balancerDrainDelay is the gateway.drain_delay that the manual gives for that backend.
const balancerDrainDelay = "5s"

// Rolling reports whether gateways are set up for rolling restarts. Runs with a second cell do without the drain delay,
// which would prolong their shutdown.
func (c *Config) Rolling() bool { return c.Balancer && !c.SecondCell }

func (l *Lab) startBalancer(ctx context.Context) error {
	binary, err := exec.LookPath("haproxy")
	if err != nil {
		binary = "/usr/sbin/haproxy"
	}
	var addrs [2]string
	for i := range addrs {
		port, err := freePort()
		if err != nil {
			return err
		}
		addrs[i] = fmt.Sprintf("127.0.0.1:%d", port)
	}
	config := fmt.Appendf(nil, balancerConfig, addrs[0], addrs[1])
	addServers := func(addrOf func(*Gateway) string) {
		for _, g := range l.Gateways {
			if g.pinned {
				continue
			}
			_, opsPort, _ := strings.Cut(g.ops, ":")
			config = fmt.Appendf(config, "    server %s %s port %s\n", g.Name, addrOf(g), opsPort)
		}
	}
	addServers(func(g *Gateway) string { return g.Addr })
	var kafka string
	if l.cfg.Kafka {
		kafka = fmt.Sprintf("127.0.0.1:%d", l.kafkaPort)
		config = fmt.Appendf(config, kafkaBalancerConfig, kafka)
		addServers(func(g *Gateway) string { return g.kafka })
	}
	file := filepath.Join(l.dir, "haproxy.cfg")
	if err := os.WriteFile(file, config, 0o644); err != nil {
		return err
	}
	p, err := l.start("haproxy", exec.Command(binary, "-db", "-f", file))
	if err != nil {
		return err
	}
	l.Balancer = &Balancer{Addr: addrs[1], Kafka: kafka}
	l.Balancer.now.Store(p)
	return l.Balancer.await(ctx, "haproxy", "http://"+addrs[0]+"/up")
}
