package httpkit

import (
	"io"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/telemetry/obs"
)

// BenchmarkAccessLine compares the fast path (obs.Begin) with log/slog alone, for a successful request. It reports CPU
// time, garbage collection included, which varies less than elapsed time on a busy machine.
func BenchmarkAccessLine(b *testing.B) {
	fast, err := obs.NewLogger(obs.NewBuffer(io.Discard), "json", "info")
	if err != nil {
		b.Fatal(err)
	}
	plain := slog.New(slog.NewJSONHandler(obs.NewBuffer(io.Discard), nil))
	a := Access{
		RequestID: "0198f0aa-0000-7000-8000-000000000000", Tenant: "acme", Cluster: "acme-eu", Method: "POST", Route: "/api/v1/push",
		Status: 201, At: time.Now(), Duration: 1234 * time.Microsecond, BytesIn: 356, BytesOut: 150, Principal: "k_0123456789",
		Client: "192.0.2.1",
	}
	measure := func(log *slog.Logger) func(*testing.B) {
		return func(b *testing.B) {
			b.ReportAllocs()
			start := cpuTime(b)
			for b.Loop() {
				a.Log(log)
			}
			b.ReportMetric(float64(cpuTime(b)-start)/float64(b.N), "cpu-ns/op")
		}
	}
	b.Run("zerolog", measure(fast.With("part", "gateway")))
	b.Run("slog", measure(plain.With("part", "gateway")))
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
