package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/telemetry/obs"
)

func TestProbeReportsReadiness(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var failures atomic.Int32 // how many more checks fail
	ops := obs.NewOps(slog.New(slog.DiscardHandler), ln, prometheus.NewRegistry(), map[string]obs.Health{
		"database": func(context.Context) (string, error) {
			if failures.Add(-1) >= 0 {
				return "", errors.New("unavailable")
			}
			return "", nil
		},
	})
	ended := make(chan error, 1)
	go func() { ended <- ops.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	_, port, _ := strings.Cut(ln.Addr().String(), ":")

	for _, c := range []struct {
		args     string
		failures int32
		status   int
		output   string
	}{
		{"probe", 0, 0, `"database":{"status":"ok"}`},
		{"probe --ops 0.0.0.0:" + port, 0, 0, `"database":{"status":"ok"}`},
		{"probe", 1, 1, `"database":{"status":"failing"}`},
		{"probe --wait 1m", 2, 0, `"database":{"status":"ok"}`},
		{"probe --wait 1ms", 1000, 1, "503 Service Unavailable"},
		{"probe --ops " + freeAddr(t), 0, 1, "connection refused"},
		{"probe --ops off", 0, 2, "ops = off"},
	} {
		failures.Store(c.failures)
		var out strings.Builder
		status := app(t.Context(), strings.Fields(c.args), []string{"QUEENGATE_OPS=:" + port}, &out, &out)
		if status != c.status || !strings.Contains(out.String(), c.output) {
			t.Errorf("%s with %d failures: got status %d and %q, want %d and %q", c.args, c.failures, status, &out, c.status, c.output)
		}
	}
}
