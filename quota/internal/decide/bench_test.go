package decide

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/quota/internal/limit"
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

// scriptMicros returns the CPU time that Redis has used.
func scriptMicros(b *testing.B, client *redis.Client) (micros float64) {
	b.Helper()
	info := client.InfoMap(b.Context(), "cpu")
	if err := info.Err(); err != nil {
		b.Fatal(err)
	}
	for _, field := range []string{"used_cpu_sys", "used_cpu_user"} {
		seconds, _ := strconv.ParseFloat(info.Item("CPU", field), 64) // Redis writes valid numbers
		micros += 1e6 * seconds
	}
	return micros
}

// timeline returns an amount that was spent at every step for twelve seconds, as limit.Timeline.Take does.
func timeline(step time.Duration, amount int64) []int64 {
	var spends limit.Timeline
	for t := time.Duration(0); t < 12*time.Second; t += step {
		spends.Add(amount, int64(t))
	}
	return spends.Take(int64(12 * time.Second))
}

// benchmarkRenewals has two gateways send a call in turn, each every twelve seconds.
func benchmarkRenewals(b *testing.B, callAt func(now int64) Call) {
	client, keys := newClient(b), newKeys("7", []string{"requests", "messages", "bytes"}[:len(callAt(1).Rates)]...)
	script := redis.NewScript(Source())
	client.HSet(b.Context(), keys[5], "at", 1)
	var now int64
	before := scriptMicros(b, client)
	for b.Loop() {
		now += 6_000_000
		gateway := 7 + now/6_000_000%2
		keys[2] = fmt.Sprint(keys[1], ":", gateway)
		call := callAt(now)
		call.Connected, call.Gateways, call.LeaseTTL = 2, 2, MaxLeaseTTL.Microseconds()
		if err := script.Run(b.Context(), client, keys, now, gateway, 1, call.Encode()).Err(); err != nil {
			b.Fatal(err)
		}
		client.HDel(b.Context(), keys[5], fmt.Sprint("d:", (now-100_000)/10_000)) // as a measurement would
	}
	b.ReportMetric((scriptMicros(b, client)-before)/float64(b.N), "µs/call")
}

// BenchmarkRenewal is the background call of a cluster on the free plan that runs a job a second on each of two gateways.
func BenchmarkRenewal(b *testing.B) {
	benchmarkRenewals(b, func(now int64) Call {
		tokens := Lease{Sequence: now, Left: 1e6, Keep: 1e6, Wanted: 25e6, Spends: timeline(500*time.Millisecond, 1e6)}
		return Call{
			Rates:   []Rate{{PerSecond: 60e6, Burst: 120e6, Lease: tokens}, {PerSecond: 20e6, Burst: 100e6, Lease: tokens}},
			Slots:   Quota{Limit: 50, Epoch: now, Reserved: 10, LeaseDivisor: 4, Lease: Lease{Sequence: now, Left: 9, Keep: 9, Wanted: 9}},
			Storage: Quota{Limit: 1e12, Epoch: now, LeaseDivisor: 128, Lease: Lease{Sequence: now, Wanted: 1e5}},
		}
	})
}

// BenchmarkBusyRenewal is the renewal of a cluster on the plan pro that pushes 1 KB ten times a second through each of two gateways.
func BenchmarkBusyRenewal(b *testing.B) {
	const step = 100 * time.Millisecond
	benchmarkRenewals(b, func(now int64) Call {
		rate := func(perSecond, burst, amount int64) Rate {
			lease := Lease{Sequence: now, Left: 80 * amount, Keep: 80 * amount, Wanted: 200 * amount, Spends: timeline(step, amount)}
			return Rate{PerSecond: perSecond, Burst: burst, Lease: lease}
		}
		return Call{
			Rates:   []Rate{rate(600e6, 1200e6, 1e6), rate(200e6, 800e6, 1e6), rate(4e12, 16e12, 1e9)},
			Storage: Quota{Limit: 1e12, Epoch: now, LeaseDivisor: 128, Lease: Lease{Sequence: now, Wanted: 1e5}, Stored: timeline(step, 1000)},
		}
	})
}
