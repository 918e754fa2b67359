//go:build compat

package decide

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/redis/go-redis/v9"
)

// Two clusters get the same random calls. One is served by the script of 0.5.0 alone, and the other by that script and this one
// in turns. Their replies and stored values must be identical.
func TestScriptSharesItsStateWithRelease050(t *testing.T) {
	released, current := bothVersions(t)
	client := newClient(t)
	for seed := range uint64(10) {
		random := generator{rand.New(rand.NewPCG(seed, 0))}
		reference, mixed := newKeys("", "b:0", "b:1", "b:2", "q:0", "q:1"), newKeys("", "b:0", "b:1", "b:2", "q:0", "q:1")
		now := int64(1.7e15)
		for step := range int64(100) {
			now += random.oneOf(0, 1234, 56_789, 700_001, 2e6) + random.rarely(70e6)
			if step == 10 { // the names are listed, and the usage is measured
				for _, keys := range [][]string{reference, mixed} {
					client.HSet(t.Context(), keys[2], "seeded", now, "generation", 3)
					client.HSet(t.Context(), keys[4], "at", now, "measured", 600)
					client.HSet(t.Context(), keys[5], "at", 1)
				}
			}
			b := random.batch(now, step)
			want := released.run(t, client, reference, b)
			got := []version{released, current, current}[random.IntN(3)].run(t, client, mixed, b)
			if !reflect.DeepEqual(want, got) {
				t.Fatalf("seed %d, step %d: %+v\n(-0.5.0 +mixed):\n%s", seed, step, b, cmp.Diff(want, got))
			}
		}
	}
}

// BenchmarkRedisTime compares the time that Redis spends on a decision with that of 0.5.0. The call is a push under a plan with
// two rates, a storage quota and a monthly one.
func BenchmarkRedisTime(b *testing.B) {
	released, current := bothVersions(b)
	rate := Rate{PerSecond: 1e12, Burst: 1e12, Floor: -1e12, ShareCapacity: 1e12, Mode: Enforce, Amount: 1e6, Need: 1e6, ShareNeed: 1e6}
	quota := Quota{Mode: Enforce, Limit: 1e12, Amount: 1, Epoch: 1, ReservedChange: -1}
	push := Call{Action: Admit, Connected: 2, Gateways: 2, Rates: []Rate{rate, rate}, Storage: quota, Month: quota}
	for _, calls := range []int{1, 16} {
		b.Run(fmt.Sprint("calls=", calls), func(b *testing.B) {
			client, keys := newClient(b), newKeys("7", "b:0", "b:1")
			var micros [2]float64
			for b.Loop() {
				for i, v := range []version{released, current} {
					args := append([]any{"", 7, calls}, slices.Repeat([]any{v.encode(&push)}, calls)...)
					before := scriptMicros(b, client)
					for range 100 {
						if err := v.script.Run(b.Context(), client, keys, args...).Err(); err != nil {
							b.Fatal(err)
						}
					}
					micros[i] += scriptMicros(b, client) - before
				}
			}
			b.ReportMetric(micros[1]/float64(100*calls*b.N), "µs/decision")
			b.ReportMetric(micros[1]/micros[0], "ratio-to-0.5.0")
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

func bothVersions(t testing.TB) (released, current version) {
	t.Helper()
	trees := filepath.SplitList(os.Getenv("QUEENGATE_TEST_RELEASES"))
	tree := slices.IndexFunc(trees, func(tree string) bool { return filepath.Base(tree) == "3acd358" })
	if tree < 0 {
		t.Fatal("QUEENGATE_TEST_RELEASES does not list 3acd358: run make compat")
	}
	text, err := os.ReadFile(filepath.Join(trees[tree], "quota/internal/redispipe/decide.lua"))
	if err != nil {
		t.Fatal(err)
	}
	// The one intended difference: 0.5.0 reads a negative backlog as a positive one that never shrinks.
	corrected := strings.Replace(string(text), "if owed == 0 or b.at", "if owed <= 0 then return 0 end if b.at", 1)
	released = version{redis.NewScript(corrected), encode050, decode050}
	current = version{redis.NewScript(Source()), (*Call).Encode, func(_ *Call, data []byte) (r Reply) {
		r.Decode(data)
		return r
	}}
	return released, current
}

// version is a script with its encoding.
type version struct {
	script *redis.Script
	encode func(*Call) []byte
	decode func(*Call, []byte) Reply
}

type batch struct {
	now, gateway int64
	calls        []Call
	names        []any
}

type outcome struct {
	Replies []Reply
	Stored  []any // for each key
}

var readKeys = redis.NewScript(`
	local values = {}
	for i, key in ipairs(KEYS) do
		local kind = redis.call('TYPE', key).ok
		if kind == 'hash' then
			values[i] = redis.call('HKEYS', key)
			table.sort(values[i])
			for j, field in ipairs(values[i]) do values[i][j] = field .. '=' .. redis.call('HGET', key, field) end
		else
			values[i] = kind == 'string' and redis.call('GET', key) or redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
		end
	end
	return values`)

func (v version) run(t *testing.T, client *redis.Client, keys []string, b batch) (o outcome) {
	t.Helper()
	keys = slices.Clone(keys)
	keys[1] += fmt.Sprint(b.gateway)
	args := []any{b.now, b.gateway, len(b.calls)}
	for _, call := range b.calls {
		args = append(args, v.encode(&call))
	}
	replies, err := v.script.Run(t.Context(), client, keys, append(args, b.names...)...).StringSlice()
	if err == nil {
		o.Stored, err = readKeys.Run(t.Context(), client, keys).Slice()
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, reply := range replies {
		o.Replies = append(o.Replies, v.decode(&b.calls[i], []byte(reply)))
	}
	return o
}

type generator struct{ *rand.Rand }

func (g generator) oneOf(values ...int64) int64 { return values[g.IntN(len(values))] }
func (g generator) oneIn(n int) bool            { return g.IntN(n) == 0 }

func (g generator) rarely(n int64) int64 {
	if g.oneIn(30) {
		return n
	}
	return 0
}

func (g generator) mode(a Action) Mode {
	if a == Sync {
		return Skip
	}
	return []Mode{Skip, Enforce, Enforce, Shadow}[g.IntN(4)]
}

func (g generator) batch(now, step int64) batch {
	b := batch{now: now, gateway: 1<<50 + g.Int64N(3)}
	for i := range g.oneOf(1, 1, 3) {
		a, sequence := []Action{Sync, Check, Admit, Admit, Admit}[g.IntN(5)], 20+3*step+i-g.rarely(15)
		epoch := 2 + step/30 - g.rarely(1)
		c := Call{Action: a, Connected: 3 - step/5%2, Gateways: 3, ReleaseWithheld: g.oneIn(2)}
		for kind := range 3 {
			c.Rates = append(c.Rates, g.rate(a, kind, sequence))
		}
		if g.oneIn(4) {
			c.Slot = Slot{Mode: g.mode(a), Limit: 2, ID: sequence, Timeout: g.Int64N(5e6)}
		}
		if g.oneIn(2) {
			c.Storage = g.quota(a, epoch)
			c.Storage.StoredBytes, c.Storage.StoredAge = g.oneOf(0, 9), g.oneOf(0, 9e3, 3e6)
			c.Storage.MinUsage, c.Storage.Block = g.rarely(400), g.oneIn(30)
		}
		if g.oneIn(2) {
			c.Month = g.quota(a, epoch)
			c.Month.OwnUsage = g.oneOf(0, 3*step)
		}
		b.calls = append(b.calls, c)
	}
	if c := &b.calls[0]; len(b.calls) == 1 && g.oneIn(3) {
		c.Names = Names{g.mode(c.Action), 3, g.mode(c.Action), 3, []Queue{{g.Int64N(3)}, {g.Int64N(3)}}}
		for range 2 + c.Names.Queues[0].Partitions + c.Names.Queues[1].Partitions {
			b.names = append(b.names, g.IntN(5))
		}
	}
	return b
}

// rate returns a rate without a producers' share (kind 0), with a request share (1) or with a message share (2).
func (g generator) rate(a Action, kind int, sequence int64) Rate {
	r := Rate{PerSecond: 3_333_337 + g.rarely(5e6), Burst: 20e6 - g.rarely(12e6), Floor: -25e6, PerKey: g.oneIn(3), DebitedLater: g.oneIn(9)}
	r.ShareCapacity = []int64{0, r.Burst / 4, r.Burst}[kind]
	if g.oneIn(3) {
		r.Update = Update{Refund: g.oneOf(0, 2e6), Debit: g.oneOf(0, 3e6) + g.rarely(50e6), Backlog: g.oneOf(0, 1e6, 150e6), OpenShare: g.oneIn(9)}
	}
	if g.oneIn(30) {
		r.Update.HasCeiling, r.Update.Ceiling = true, g.oneOf(-2e6, 5e6)
	}
	if g.oneIn(3) {
		r.Update.LeaseSequence, r.Update.LeaseLeft, r.Update.LeaseWanted = sequence, g.Int64N(2e6), g.oneOf(-1e6, 0, 2e6)
	}
	if r.Mode = g.mode(a); r.Mode != Skip {
		r.Amount, r.Ack, r.TooLarge = g.oneOf(1e6, 4e6, 15e6), g.oneIn(4), g.oneIn(30)
		r.Need, r.ShareNeed = r.Amount+g.oneOf(0, 0, 2e6, -r.Burst), g.oneOf(0, r.Amount)
		r.FromLease = min(r.Amount, r.Update.LeaseLeft)
	}
	return r
}

func (g generator) quota(a Action, epoch int64) Quota {
	q := Quota{
		Mode: g.mode(a), Limit: 1000 - g.rarely(500), Epoch: epoch,
		ReservedChange: g.oneOf(0, 5, -30), Reserved: g.oneOf(0, 20), AdvanceLeft: g.oneOf(0, 40), AdvanceDivisor: g.oneOf(0, 8),
	}
	if q.Mode != Skip {
		q.Amount = g.oneOf(0, 7, 60)
	}
	return q
}

// Release 0.5.0 reports the exceeded limits as bits. The call chooses those of the rates.
const queuesBit, partitionsBit, slotBit, storageBit, monthBit, firstRateBit = 4, 8, 16, 256, 512, 1024

func encode050(c *Call) (data []byte) {
	add := func(numbers ...int64) {
		for _, n := range numbers {
			data = binary.LittleEndian.AppendUint64(data, math.Float64bits(float64(n)))
		}
	}
	number := map[bool]int64{true: 1}
	add(int64(c.Action), c.Connected, c.Gateways, number[c.ReleaseWithheld], max(c.Storage.Epoch, c.Month.Epoch), int64(len(c.Rates)))
	add(c.Slot.ID, c.Slot.Timeout, c.Slot.Limit, int64(c.Slot.Mode))
	add(c.Names.MaxQueues, int64(c.Names.QueueMode), c.Names.MaxPartitions, int64(c.Names.PartitionMode), int64(len(c.Names.Queues)))
	for i, r := range c.Rates {
		u := r.Update
		add(firstRateBit<<i, number[r.PerKey], r.PerSecond, r.Burst, r.Floor, r.Amount, r.Need, number[!r.DebitedLater], int64(r.Mode),
			1+number[r.Ack], number[r.TooLarge], r.ShareCapacity, r.ShareNeed, number[u != Update{}])
		if u == (Update{}) {
			continue
		}
		if !u.HasCeiling {
			u.Ceiling = -1e18
		}
		add(u.Ceiling, u.Refund, u.Debit, u.Backlog, u.LeaseSequence, u.LeaseLeft, 0, r.FromLease, max(0, u.LeaseWanted), number[u.OpenShare])
	}
	for _, q := range []Quota{c.Storage, c.Month} {
		if add(number[q.Limited()]); q.Limited() {
			add(q.Limit, int64(q.Mode), q.Amount, q.ReservedChange, q.Reserved, q.StoredBytes+q.OwnUsage, q.StoredAge,
				q.AdvanceDivisor, q.AdvanceLeft, q.MinUsage, number[q.Block])
		}
	}
	for _, q := range c.Names.Queues {
		add(q.Partitions)
	}
	return data
}

func decode050(c *Call, data []byte) (r Reply) {
	if len(data) == 0 {
		return r
	}
	var n []int64
	for double := range slices.Chunk(data, doubleSize) {
		n = append(n, int64(math.Float64frombits(binary.LittleEndian.Uint64(double))))
	}
	over := func(bit int64) bool { return n[0]&bit != 0 }
	r.Refused = n[1] == 1
	r.Slot = SlotReply{over(slotBit), n[2], max(0, n[3])}
	r.Names = NamesReply{n[4] == 1, n[5], over(queuesBit), n[6], n[7], over(partitionsBit), n[8], n[9]}
	if c.Storage.Limited() {
		r.Storage = QuotaReply{Over: over(storageBit), Known: n[10] == 1, Taken: n[11], Blocked: n[12] == 1, Granted: n[13]}
	}
	if c.Month.Limited() {
		r.Month = QuotaReply{Over: over(monthBit), Known: n[14] == 1, Taken: n[15], OwnUsage: n[16], Granted: n[17]}
	}
	for b := range slices.Chunk(n[18:], 8) {
		r.Rates = append(r.Rates, RateReply{over(firstRateBit << len(r.Rates)), b[0], 0, b[1], b[4], b[2], b[3], b[5], b[6], b[7]})
	}
	return r
}
