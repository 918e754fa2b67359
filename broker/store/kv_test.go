package store

import (
	"fmt"
	"math/big"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func putKey(key string) wire.KVOp {
	return wire.KVOp{Kind: wire.KVPut, Namespace: "n", Key: key, Value: []byte("1"), TTL: time.Hour}
}

func incrKey(key string, delta int64) wire.KVOp {
	return wire.KVOp{Kind: wire.KVIncr, Namespace: "n", Key: key, Delta: big.NewRat(delta, 1)}
}

func (w *world) runKV(ops ...wire.KVOp) *KVCall { return w.runLimitedKV(nil, ops...) }

func (w *world) runLimitedKV(maxKeys *int64, ops ...wire.KVOp) *KVCall {
	c := &KVCall{Ops: ops, MaxKeys: maxKeys}
	w.store.RunKV(w.ctx, w.tenant, []*KVCall{c})
	if c.Err != nil && !overKVQuota(c.Err) && !Closed(c.Err) {
		w.t.Error(c.Err)
	}
	return c
}

func (h *hunter) kvCall() *KVCall {
	c := &KVCall{MaxKeys: new(int64(100))}
	for _, k := range h.Perm(4)[:3] {
		op := putKey(fmt.Sprint(k))
		op.TTL = time.Millisecond
		c.Ops = append(c.Ops, op)
	}
	return c
}

// wantKVRows checks the number of stored rows, and that the usage table agrees with them.
func (w *world) wantKVRows(want int) {
	w.t.Helper()
	var rows, size, keys, bytes int
	w.scan(`SELECT * FROM (SELECT count(*), coalesce(sum(size), 0) FROM queen.kv) k, (SELECT sum(keys), sum(bytes) FROM queen.kv_usage) u`, nil, &rows, &size, &keys, &bytes)
	if rows != want || keys != rows || bytes != size {
		w.t.Errorf("%d rows of %d bytes, counted as %d of %d; want %d rows", rows, size, keys, bytes, want)
	}
}

func inSessions(n int, run func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { run(i) })
	}
	wg.Wait()
}

func TestKVUndoesOnlyTheFailedCallOfABatch(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	unmet := wire.KVOp{Kind: wire.KVCheck, Namespace: "n", Key: "a", Expect: new(int64), Required: true}
	calls := []*KVCall{
		{Ops: []wire.KVOp{incrKey("a", 1)}},
		{Ops: []wire.KVOp{incrKey("a", 10), putKey("b"), unmet}},
		{Ops: []wire.KVOp{incrKey("a", 100), putKey("c")}, MaxKeys: new(int64(1))},
		{Ops: []wire.KVOp{incrKey("a", 1000)}},
	}
	w.store.RunKV(w.ctx, w.tenant, calls)
	if calls[1].Failed != 2 || !overKVQuota(calls[2].Err) || calls[3].Err != nil || string(calls[3].Results[0].Value) != "1001" {
		t.Errorf("%+v\n%+v\n%+v", calls[1], calls[2], calls[3])
	}
	w.wantKVRows(1)
}

// A request's body is reused once it has its response, which may be before the other calls of its batch have theirs.
func TestAKVResultSharesNoMemoryWithAnotherCall(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	put, get := &KVCall{Ops: []wire.KVOp{putKey("a")}}, &KVCall{Ops: []wire.KVOp{{Kind: wire.KVGet, Namespace: "n", Key: "a"}}}
	w.store.RunKV(w.ctx, w.tenant, []*KVCall{put, get})
	if put.Err != nil || get.Err != nil {
		t.Fatal(put.Err, get.Err)
	}
	copy(put.Ops[0].Value, "9")
	if got := string(get.Results[0].Value); got != "1" {
		t.Errorf("the get returns %s, want 1", got)
	}
}

func TestKVCallsOfConcurrentSessionsAreSerializable(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	var sizes sync.Map
	inSessions(40, func(i int) {
		ops := []wire.KVOp{incrKey("x", 1), incrKey("y", 1)}
		if r := w.runKV(ops[i%2], ops[1-i%2]).Results; string(r[0].Value) != string(r[1].Value) {
			t.Errorf("the counters differ: %s and %s", r[0].Value, r[1].Value)
		}
		r := w.runKV(putKey(fmt.Sprint("p/", i)), wire.KVOp{Kind: wire.KVGetPrefix, Namespace: "n", Key: "p/", Limit: 100}).Results
		if _, twice := sizes.LoadOrStore(len(r[1].Rows), i); twice {
			t.Errorf("two calls each added a key and saw %d", len(r[1].Rows))
		}
	})
	if got := w.runKV(incrKey("x", 0)).Results[0].Value; string(got) != "40" {
		t.Errorf("40 increments gave %s", got)
	}
	w.wantKVRows(42)
}

func TestKVKeyLimitIsExactAndIgnoresExpiredKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for round := range 3 {
		var stored atomic.Int64
		inSessions(20, func(i int) {
			if w.runLimitedKV(new(int64(5)), putKey(fmt.Sprint(round, "/", i))).Err == nil {
				stored.Add(1)
			}
		})
		if stored.Load() != 5 {
			t.Errorf("round %d stored %d keys under a limit of 5", round, stored.Load())
		}
		w.wantKVRows(5)
		w.exec("UPDATE queen.kv SET expires_at = now(), sweep_at = now()")
	}
}

func TestAClosedTenantWritesNoKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	if err := w.store.CloseTenant(w.ctx, w.tenant); err != nil {
		t.Fatal(err)
	}
	if err := w.runKV(putKey("k")).Err; !Closed(err) {
		t.Errorf("got %v, want the refusal of a removed tenant", err)
	}
}

// The same write goes through kv_apply on key "a" and, with a second operation, through withKV on key "b".
func TestSimpleKVWritesMatchTheGeneralPath(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	rows := 0
	for stored, integer := range map[string]bool{
		"": true, "9": true, "-10": true, "-0": true, "999999999999999999": true,
		"9223372036854775807": false, "1.5": false, "1e-2": false, `"7"`: false, "[1]": false, "null": false,
	} {
		for _, expired := range []bool{false, true} {
			for _, op := range []wire.KVOp{putKey(""), incrKey("", -3), incrKey("", 1<<maxDeltaBits-1)} {
				op.Namespace, op.TTL = fmt.Sprint("n", rows), time.Duration(rows%4)*time.Hour
				rows += 2
				a, b := op, op
				a.Key, b.Key = "a", "b"
				var before wire.KVRow
				if stored != "" {
					seed := func(key string) wire.KVOp {
						return wire.KVOp{Kind: wire.KVPut, Namespace: op.Namespace, Key: key, Value: []byte(stored), TTL: 9 * time.Hour}
					}
					before = w.runKV(seed("a"), seed("b")).Results[1].KVRow
				}
				if expired {
					w.exec("UPDATE queen.kv SET expires_at = now() WHERE namespace = $1", op.Namespace)
				}
				simple := &KVCall{Ops: []wire.KVOp{a}}
				left := w.store.runSimpleKV(w.ctx, w.tenant, []*KVCall{simple})
				if applies := integer || expired || op.Kind == wire.KVPut; simple.Err != nil || applies != (left == nil) {
					t.Fatalf("%v on %q, expired %v: %d calls left, %v", op.Kind, stored, expired, len(left), simple.Err)
				}
				if left != nil {
					simple = w.runKV(a)
				}
				general := w.runKV(b, wire.KVOp{Kind: wire.KVGet, Namespace: op.Namespace, Key: "a"}).Results
				show := func(r wire.KVResult) string {
					return fmt.Sprintln(string(r.Value), r.Version > before.Version, r.CreatedAt.Equal(before.CreatedAt), r.ExpiresAt.Sub(r.UpdatedAt).Round(time.Hour))
				}
				got, want, read := simple.Results[0], general[0], general[1]
				if got.Reason != want.Reason || show(got) != show(want) || show(read) != show(want) || read.Version != got.Version {
					t.Errorf("%v on %q, expired %v:\ngot  %+v\nread %+v\nwant %+v", op.Kind, stored, expired, got, read, want)
				}
			}
		}
	}
	w.wantKVRows(rows)
}

func TestSimpleKVCallsFailAlone(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	text := putKey("0")
	text.Value = []byte(`"text"`)
	w.runKV(text)
	var calls []*KVCall
	for i := range 2 * maxKeyLocks {
		calls = append(calls, &KVCall{Ops: []wire.KVOp{incrKey(fmt.Sprint(i), int64(i))}})
	}
	w.store.RunKV(w.ctx, w.tenant, calls)
	for i, c := range calls {
		if c.Err != nil || i == 0 && c.Results[0].Reason != wire.KVNotANumber || i > 0 && string(c.Results[0].Value) != fmt.Sprint(i) {
			t.Errorf("call %d: %+v", i, c)
		}
	}
	grows, shrinks := &KVCall{Ops: []wire.KVOp{putKey("new")}, MaxBytes: new(int64(1))}, &KVCall{Ops: []wire.KVOp{putKey("0")}}
	if w.store.RunKV(w.ctx, w.tenant, []*KVCall{shrinks, grows}); !overKVQuota(grows.Err) || shrinks.Err != nil {
		t.Errorf("over the byte limit: %v and %v", grows.Err, shrinks.Err)
	}
	w.wantKVRows(len(calls))
}

func TestSimpleAndGeneralKVCallsExcludeEachOther(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	inSessions(40, func(i int) {
		calls := []*KVCall{{Ops: []wire.KVOp{incrKey("x", 1)}}}
		switch i % 3 {
		case 1: // the general path
			calls[0].Ops = append(calls[0].Ops, putKey("0"))
		case 2: // enough keys to try the tenant's lock
			for k := range 20 {
				calls = append(calls, &KVCall{Ops: []wire.KVOp{putKey(fmt.Sprint(k))}})
			}
		}
		w.store.RunKV(w.ctx, w.tenant, calls)
	})
	if got := w.runKV(incrKey("x", 0)).Results[0].Value; string(got) != "40" {
		t.Errorf("40 increments gave %s", got)
	}
	w.wantKVRows(21)
}

func TestKVDeleteRemovesTheRow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.runKV(putKey("a"), putKey("b"))
	w.runKV(wire.KVOp{Kind: wire.KVDelete, Namespace: "n", Key: "a"})
	w.wantKVRows(1)
}

func TestAKVCallLocksEachOfItsKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rival := w.connect()
	if _, err := rival.Exec(w.ctx, "SET lock_timeout = '1ms'"); err != nil {
		t.Fatal(err)
	}
	ops := []wire.KVOp{incrKey("a", 1), incrKey("b", 1)}
	rollBack := func() (bool, error) { return false, nil }
	err := New(w.pool).withKV(w.ctx, w.connect(), w.tenant, []*KVCall{{Ops: ops}}, func() (bool, error) {
		for _, op := range ops {
			if err := New(w.pool).withKV(w.ctx, rival, w.tenant, []*KVCall{{Ops: []wire.KVOp{op}}}, rollBack); pg.State(err) != lockNotAvailable {
				t.Errorf("a second call on key %s: got %v, want a lock timeout", op.Key, err)
			}
		}
		return rollBack()
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestARejectedTransactionWritesNoKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l := w.lane("a")
	w.push(l, 1)
	lease, _ := w.lease(l, 1)
	for _, want := range []TransactionStatus{TransactionCommitted, TransactionRejected} {
		v := w.transact(Transaction{Fenced: true, Leases: []string{lease}, KV: &KVCall{Ops: []wire.KVOp{incrKey("k", 1)}}})
		if got := w.runKV(incrKey("k", 0)).Results[0].Value; v.Status != want || string(got) != "1" {
			t.Errorf("status %d and counter %s, want %d and 1", v.Status, got, want)
		}
		w.expire()
	}
}
