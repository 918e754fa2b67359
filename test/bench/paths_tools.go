package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/client/control"
)

// toolPaths are the uses of queenctl and of the admin API.
func (w *world) toolPaths() []pathRow {
	rows := []pathRow{
		{
			name: "limits-read", feature: "Reading a cluster's limits", via: "admin API", target: 2,
			input: "%d reads without a pause", yardstick: "Each read after a pause",
			small: sizeRange{10, 20}, large: sizeRange{60, 120}, run: w.limitsRead,
		},
		{
			name: "push-file", feature: "Pushing a file", via: "queenctl", target: 4.5,
			input: "%d lines of 150 bytes", yardstick: "kcat",
			small: sizeRange{20_000, 40_000}, large: sizeRange{100_000, 300_000}, run: w.pushFile,
		},
	}
	for _, command := range []string{"diff", "apply", "export"} {
		rows = append(rows, pathRow{
			name: "config-" + command, feature: "`" + command + "` without changes", via: "queenctl", target: 10,
			input: "%d queues and as many schedules", yardstick: "Both lists",
			small: sizeRange{100, 200}, large: sizeRange{700, 1000},
			run: func(ctx context.Context, objects int) (pathCosts, error) {
				return w.configRequests(ctx, command, objects)
			},
		})
	}
	return rows
}

// limitsRead compares elapsed times, because a wait takes no CPU time.
func (w *world) limitsRead(ctx context.Context, reads int) (pathCosts, error) {
	c := w.up.Credentials
	api, err := control.New(control.Options{URL: c.GatewayURL, Key: c.OperatorKey})
	if err != nil {
		return pathCosts{}, err
	}
	medianRead := func(pause time.Duration) (float64, error) {
		samples := make([]sample, reads)
		for i := range samples {
			if err := settle(ctx, pause); err != nil {
				return 0, err
			}
			began := time.Now()
			if _, err := api.EffectiveLimits(ctx, c.Cluster); err != nil {
				return 0, err
			}
			samples[i].figures = []figure{{value: ms(time.Since(began))}}
		}
		return median(samples, func(s sample) float64 { return s.figures[0].value }), nil
	}
	yardstick, yardstickErr := medianRead(150 * time.Millisecond)
	measured, err := medianRead(0)
	return pathCosts{measured, yardstick, "elapsed ms per read"}, errors.Join(err, yardstickErr)
}

// pushFile counts the CPU time of the clients too.
func (w *world) pushFile(ctx context.Context, lines int) (pathCosts, error) {
	note := strings.Repeat("note ", 13)
	var text bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&text, `{"id":%7d,"customer":"customer-%07[1]d","status":"paid","total":129.95,"note":"%[2]s"}`+"\n", i, note)
	}
	file := w.data + "-paths-lines.jsonl"
	if err := os.WriteFile(file, text.Bytes(), 0o600); err != nil {
		return pathCosts{}, err
	}
	defer os.Remove(file)

	c := w.up.Credentials
	perMB := func(push func() (clientCPU time.Duration, _ error)) (time.Duration, error) {
		var clientCPU time.Duration
		serverCPU, err := w.serverCPU(1, func() (err error) {
			clientCPU, err = push()
			return err
		})
		return (serverCPU + clientCPU) * 1e6 / time.Duration(text.Len()), err
	}
	measured, err := perMB(func() (time.Duration, error) {
		_, cpu, err := w.runQueenctl(ctx, c.APIKey, nil, "push", fresh("lines"), "-f", file)
		return cpu, err
	})
	yardstick, yardstickErr := perMB(func() (time.Duration, error) {
		kcat := exec.CommandContext(ctx, "kcat", "-b", c.KafkaAddr, "-P", "-t", fresh("lines"), "-l", file,
			"-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=any", "-X", "sasl.password="+c.APIKey)
		if output, err := kcat.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("kcat: %w: %.500s", err, output)
		}
		return kcat.ProcessState.UserTime() + kcat.ProcessState.SystemTime(), nil
	})
	return cpuCosts(measured, yardstick, "MB"), errors.Join(err, yardstickErr)
}

// configRequests counts the requests of a command on a new cluster that matches its configuration file.
func (w *world) configRequests(ctx context.Context, command string, objects int) (pathCosts, error) {
	slug := fresh("config")
	tenant, err := w.addTenant(ctx, slug, neighbourRate, `{"max_req_per_sec":null,"req_burst":null,"max_queues":null}`)
	if err != nil {
		return pathCosts{}, err
	}
	_, key, _ := strings.Cut(strings.TrimSpace(tenant.gateway.head), "Bearer ")
	var queues, schedules strings.Builder
	for i := range objects {
		fmt.Fprintf(&queues, "{name: q%d, retryLimit: 5},", i)
		fmt.Fprintf(&schedules, `{name: s%d, queue: q%[1]d, cron: "@yearly", payload: {n: %[1]d}},`, i)
	}
	file := fmt.Sprintf("clusters: [{slug: %s, ignore_unlisted: [keys], queues: [%s], schedules: [%s]}]", slug, &queues, &schedules)
	if _, _, err := w.runQueenctl(ctx, key, strings.NewReader(file), "apply", "-f", "-"); err != nil {
		return pathCosts{}, err
	}

	gateway, err := url.Parse(w.up.Credentials.GatewayURL)
	if err != nil {
		return pathCosts{}, err
	}
	var requests atomic.Int64
	forward := httputil.NewSingleHostReverseProxy(gateway)
	counter := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		forward.ServeHTTP(rw, r)
	}))
	defer counter.Close()
	args := []string{command, "--url", counter.URL}
	if command != "export" {
		args = append(args, "-f", "-")
	}
	_, _, err = w.runQueenctl(ctx, key, strings.NewReader(file), args...)
	const bothLists = 2
	return pathCosts{float64(requests.Load()), bothLists, "requests"}, err
}
