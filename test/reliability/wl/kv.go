package wl

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// keyspace is the namespace of a workload. It remembers the keys in use for the final reads.
type keyspace struct {
	namespace string
	start     time.Time

	mu   sync.Mutex
	used map[string]bool
}

func newKeyspace(namespace string) *keyspace {
	return &keyspace{namespace: namespace, start: time.Now(), used: map[string]bool{}}
}

// op returns an operation on a key. Writes do not expire.
func (k *keyspace) op(kind, key string) hist.KVOp {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.used[key] = true
	return hist.KVOp{Op: kind, Namespace: k.namespace, Key: key, Forever: kind != "get" && kind != "delete"}
}

func (k *keyspace) incr(key string, delta int64) hist.KVOp {
	op := k.op("incr", key)
	op.Delta = delta
	return op
}

// readAll reads every key. The workload's threads must have ended.
func (k *keyspace) readAll(ctx context.Context, a *Actor, at Node) {
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(k.used)), 256) {
		untilOK(ctx, func() hist.Kind {
			_, kind := a.kv(ctx, at, hist.KVOp{Op: "getMany", Namespace: k.namespace, Keys: keys})
			return kind
		})
	}
}

// untilOK repeats a final read a bounded number of times.
func untilOK(ctx context.Context, read func() hist.Kind) {
	for range tries {
		if ctx.Err() != nil || read() == hist.OK {
			return
		}
	}
}

// workload returns clients that all call step at the same instant of each period, so that few requests race often.
func (k *keyspace) workload(name string, clients int, period time.Duration, step func(ctx context.Context, a *Actor, round int)) Workload {
	w := Workload{Name: name, final: k.readAll}
	for range clients {
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			for a.stage.Loading() && a.rest(ctx, period-time.Since(k.start)%period) {
				step(ctx, a, int(time.Since(k.start)/period))
			}
		})
	}
	return w
}

// kv is POST /api/v1/kv. It returns the first result, if any.
func (c *Client) kv(ctx context.Context, at Node, ops ...hist.KVOp) (hist.KVResult, hist.Kind) {
	args := hist.KVArgs{Operations: ops}
	var answer hist.KVAnswer
	kind := c.call(ctx, at, hist.KV, &args, http.MethodPost, "/api/v1/kv", encode(&args), 0, &answer, nil)
	if len(answer.Results) == 0 {
		return hist.KVResult{}, kind
	}
	return answer.Results[0], kind
}

// unique returns a positive value that no other call in the workload returns.
func (a *Actor) unique() int64 {
	a.seq++
	return a.seq*100 + int64(a.thread)
}

// registerSlot holds one live register. Its key is replaced before the history gets too expensive to search.
type registerSlot struct {
	mu                       sync.Mutex
	generation, ops, unknown int
	version                  int64 // the last one that any client saw
}

func (s *registerSlot) next() (generation int, version int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ops >= 256 || s.unknown >= 3 {
		s.generation++
		s.ops, s.unknown, s.version = 0, 0, 0
	}
	s.ops++
	return s.generation, s.version
}

func (s *registerSlot) completed(generation int, version int64, kind hist.Kind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case generation != s.generation:
	case kind == hist.OK:
		s.version = version
	case kind == hist.Info:
		s.unknown++
	}
}

// register is W3: get, put, compare-and-set and delete on ten live keys, and one client that watches keys expire.
func register() Workload {
	keys := newKeyspace(hist.RegisterNamespace)
	var slots [10]registerSlot
	w := keys.workload("W3", 4, 230*time.Millisecond, func(ctx context.Context, a *Actor, round int) {
		i := round % len(slots)
		generation, version := slots[i].next()
		op := keys.op(one(a, []string{"get", "get", "put", "put", "put", "delete"}), fmt.Sprintf("r%d-%d", i, generation))
		if op.Op == "put" {
			op.Value = a.unique()
		}
		if op.Op != "get" && a.chance(60) {
			op.Expect = &version
		}
		result, kind := a.kv(ctx, a.mine(), op)
		slots[i].completed(generation, result.Version, kind)
	})
	w.Threads = append(w.Threads, watchExpiry)
	return w
}

func watchExpiry(ctx context.Context, a *Actor) {
	generation := 0
	a.produce(ctx, 400*time.Millisecond, func() {
		op := hist.KVOp{Op: "get", Namespace: hist.ExpiryNamespace, Key: fmt.Sprint("e", generation)}
		if value := a.unique(); a.seq%5 == 1 {
			op.Op, op.Value, op.TTLSeconds = "put", value, 1
		}
		if _, kind := a.kv(ctx, a.anyone(), op); kind == hist.Info {
			generation++
		}
	})
}

// counter is W3b: one counter only grows, and another moves between a minimum and a maximum.
func counter() Workload {
	keys := newKeyspace(hist.CounterNamespace)
	return keys.workload("W3b", 4, 290*time.Millisecond, func(ctx context.Context, a *Actor, round int) {
		generation := round / 50 // unknown outcomes widen a counter's bounds for good
		op := keys.incr(fmt.Sprint("growing", generation), 1+a.dice.Int64N(3))
		if round%3 == 0 {
			op = keys.incr(fmt.Sprint("bounded", generation), one(a, []int64{-2, -1, 1, 2}))
			op.Min, op.Max = new(int64(0)), new(int64(4))
		}
		if a.chance(20) {
			op = keys.op("get", op.Key)
		}
		a.kv(ctx, a.mine(), op)
	})
}

// claim is W3c: twenty clients race for a new key with putIfAbsent, and the winner reads it back from any node.
func claim() Workload {
	keys := newKeyspace(hist.ClaimNamespace)
	return keys.workload("W3c", 20, time.Second, func(ctx context.Context, a *Actor, round int) {
		op := keys.op("putIfAbsent", fmt.Sprint("c", round))
		op.Value = a.unique()
		if result, _ := a.kv(ctx, a.mine(), op); result.Applied {
			a.kv(ctx, a.anyone(), keys.op("get", op.Key))
		}
	})
}

// multiKey is W4: batches read one or two keys and increment up to two others. The window of eight keys slides, so
// some are always absent.
func multiKey() Workload {
	keys := newKeyspace(hist.MultiKeyNamespace)
	return keys.workload("W4", 6, 310*time.Millisecond, func(ctx context.Context, a *Actor, round int) {
		var window []string
		for _, i := range a.dice.Perm(8) {
			window = append(window, fmt.Sprint("m", round/2+i))
		}
		ops := []hist.KVOp{{Op: "getMany", Namespace: keys.namespace, Keys: window[:1+a.dice.IntN(2)]}}
		for _, key := range window[2 : 2+a.dice.IntN(3)] {
			ops = append(ops, keys.incr(key, 1))
		}
		a.kv(ctx, a.mine(), ops...)
	})
}
