package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// rabbitMQServer is Debian's start script, without the wrapper that switches to the service's user and folders.
const rabbitMQServer = "/usr/lib/rabbitmq/bin/rabbitmq-server"

// peerServers runs RabbitMQ and NATS on loopback, each from its first use, with their data on PostgreSQL's disk.
type peerServers struct {
	dir      string
	addrs    map[string]string // by system
	children []*child
}

// peerLoad is the input of test/bench/peerload.
type peerLoad struct {
	System, Addr                           string
	Producers, Batch, Consumers, PerSecond int
	Queues                                 int // 0: four
	Messages                               int // at which producers stop; 0: at the end of Time
	Drain                                  bool
	WarmUp, Time                           time.Duration
	Payloads                               [][]byte
}

// run measures a load on the system "rabbitmq" or "nats".
func (p *peerServers) run(system string, l peerLoad) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		if err := p.start(ctx, system); err != nil {
			return sample{}, err
		}
		l.System, l.Addr, l.Time, l.Payloads = system, p.addrs[system], d, payloads()
		input, err := json.Marshal(l)
		if err != nil {
			return sample{}, err
		}
		cmd := exec.CommandContext(ctx, filepath.Join(p.dir, "peerload"))
		cmd.Stdin, cmd.Stderr = bytes.NewReader(input), os.Stderr
		cmd.Env = append(os.Environ(), "GOGC=400") // its client libraries allocate per message
		output, err := cmd.Output()
		if err != nil {
			return sample{}, fmt.Errorf("peerload: %w", err)
		}
		var r struct {
			Rate                 float64
			P50, P99, Delivery50 time.Duration
		}
		err = json.Unmarshal(output, &r)
		return sample{rate: r.Rate, p50: r.P50, p99: r.P99, delivery50: r.Delivery50}, err
	}
}

// build compiles the load generator and nats-server. Debian 12's nats-server predates sync_interval.
func (p *peerServers) build(ctx context.Context) error {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find the repository: %w", err)
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-o", p.dir+"/", ".", "tool")
	cmd.Dir, cmd.Stderr = filepath.Join(string(bytes.TrimSpace(root)), "test", "bench", "peerload"), os.Stderr
	return cmd.Run()
}

func (p *peerServers) start(ctx context.Context, system string) error {
	if p.addrs[system] != "" {
		return nil
	}
	if len(p.addrs) == 0 {
		if err := p.build(ctx); err != nil {
			return fmt.Errorf("build peerload: %w", err)
		}
	}
	addr, err := freeAddress()
	if err != nil {
		return err
	}
	start := p.startNATS
	if system == "rabbitmq" {
		start = p.startRabbitMQ
	}
	if err := start(ctx, addr); err != nil {
		return err
	}
	p.addrs[system] = addr
	return nil
}

func (p *peerServers) startNATS(ctx context.Context, addr string) error {
	config := filepath.Join(p.dir, "nats.conf")
	text := fmt.Appendf(nil, "listen: %q\njetstream { store_dir: %q, sync_interval: always }\n", addr, p.dir)
	if err := os.WriteFile(config, text, 0o600); err != nil {
		return err
	}
	return p.serve(ctx, exec.Command(filepath.Join(p.dir, "nats-server"), "-c", config), addr)
}

func (p *peerServers) startRabbitMQ(ctx context.Context, addr string) error {
	if _, err := program(rabbitMQServer); err != nil {
		return err
	}
	epmd, err := freeAddress()
	if err != nil {
		return err
	}
	distribution, err := freeAddress()
	if err != nil {
		return err
	}
	port := func(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
	// Erlang would start a port mapper that listens everywhere and outlives the benchmark.
	if err := p.serve(ctx, exec.Command("epmd", "-address", "127.0.0.1", "-port", port(epmd)), epmd); err != nil {
		return err
	}
	cmd := exec.Command(rabbitMQServer)
	cmd.Dir = p.dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + p.dir, "LANG=C.UTF-8", "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + port(epmd),
		"RABBITMQ_NODENAME=bench@localhost", "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_NODE_PORT=" + port(addr),
		"RABBITMQ_DIST_PORT=" + port(distribution), "ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RUNNING_UNDER_SYSTEMD=true", // the script then replaces itself with the server, which gets our signals
	}
	for _, name := range []string{"MNESIA_BASE", "LOG_BASE", "CONFIG_FILE", "CONFIG_FILES", "ADVANCED_CONFIG_FILE", "CONF_ENV_FILE", "ENABLED_PLUGINS_FILE"} {
		cmd.Env = append(cmd.Env, "RABBITMQ_"+name+"="+filepath.Join(p.dir, strings.ToLower(name)))
	}
	return p.serve(ctx, cmd, addr)
}

// serve starts a server and waits up to two minutes until it listens.
func (p *peerServers) serve(ctx context.Context, cmd *exec.Cmd, addr string) error {
	c, err := startChild(cmd, "")
	if err != nil {
		return err
	}
	p.children = append(p.children, c)
	for range 12 {
		if err = reached(ctx, c, "tcp", addr); err == nil {
			break
		}
	}
	return err
}

func (p *peerServers) stop() (err error) {
	for _, c := range slices.Backward(p.children) {
		err = errors.Join(err, c.stop())
	}
	return err
}
