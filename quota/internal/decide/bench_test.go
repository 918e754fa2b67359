package decide

import (
	"fmt"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"
)

// BenchmarkRedisTime measures the time that Redis spends on a decision. The call is a push under a plan with two rates, a
// storage quota and a monthly one.
func BenchmarkRedisTime(b *testing.B) {
	script := redis.NewScript(Source())
	rate := Rate{PerSecond: 1e12, Burst: 1e12, Floor: -1e12, ShareCapacity: 1e12, Mode: Enforce, Amount: 1e6, Need: 1e6, ShareNeed: 1e6}
	quota := Quota{Mode: Enforce, Limit: 1e12, Amount: 1, Epoch: 1, ReservedChange: -1}
	push := Call{Admit: true, Connected: 2, Gateways: 2, Rates: []Rate{rate, rate}, Storage: quota, Month: quota}
	for _, calls := range []int{1, 16} {
		b.Run(fmt.Sprint("calls=", calls), func(b *testing.B) {
			client, keys := newClient(b), newKeys("7", "b:0", "b:1")
			args := append([]any{"", 7, calls}, slices.Repeat([]any{push.Encode()}, calls)...)
			before := scriptMicros(b, client)
			for b.Loop() {
				if err := script.Run(b.Context(), client, keys, args...).Err(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric((scriptMicros(b, client)-before)/float64(calls*b.N), "µs/decision")
		})
	}
}

// scriptMicros returns the time that Redis has spent in scripts.
func scriptMicros(b *testing.B, client *redis.Client) (micros float64) {
	b.Helper()
	info := client.InfoMap(b.Context(), "commandstats")
	if err := info.Err(); err != nil {
		b.Fatal(err)
	}
	var calls int
	_, _ = fmt.Sscanf(info.Item("Commandstats", "cmdstat_evalsha"), "calls=%d,usec=%g", &calls, &micros) // absent before the first call
	return micros
}
