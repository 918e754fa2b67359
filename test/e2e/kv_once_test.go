package e2e

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func TestKVOnceCommitsOneOfManyAttempts(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	sdk := c.sdk(t, c.full)
	var committed atomic.Int64
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			r, err := sdk.Transaction().Push(client.Item{Queue: "out", Payload: 1}).
				KV(client.KVOp{Op: wire.KVIncr, Namespace: "n", Key: "total", Delta: "5", TTL: client.Forever}).
				Schedule(client.Timer{Key: fmt.Sprint("t", i), Delay: time.Hour, Item: client.Item{Queue: "later"}}).CancelTimer("later", "none").
				Once("n", "step", time.Hour).Commit(t.Context())
			if err == nil && len(r.Results) == 1 && string(r.KV[0].Value) == "5" && r.Timers[1].Status == wire.TimerAbsent {
				committed.Add(1)
			} else if !errors.Is(err, client.ErrAlreadyDone) {
				t.Errorf("%+v, %v", r, err)
			}
		})
	}
	wg.Wait()
	if pushed := len(c.pop(t, "out", "batch=20").Messages); committed.Load() != 1 || pushed != 1 {
		t.Errorf("%d commits pushed %d messages, want one each", committed.Load(), pushed)
	}
	if r, err := sdk.KV("n").Incr(t.Context(), "total", 1, time.Hour); err != nil || string(r.Value) != "6" {
		t.Errorf("the total is %s, %v; want 6", r.Value, err)
	}
	if n, err := sdk.CountTimers(t.Context(), "later", "t"); n != 1 || err != nil {
		t.Errorf("%d timers are pending, %v; want 1", n, err)
	}
	if won, err := sdk.KV("n").Once(t.Context(), "step", time.Hour); won || err != nil {
		t.Errorf("Once on an existing marker: %v, %v", won, err)
	}
}

func TestKVRidersShareTheFateOfTheirTransaction(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	c.push(t, items("in", "p", "t", 2))
	in := c.pop(t, "in", "batch=2")
	step := func(message int, status, out, marker string) adminReply {
		return c.want(200, "POST /transaction", m{
			"operations": []m{sdkAck(in.Messages[message], status), pushTo("out", out, 1)}, "requiredLeases": []string{in.LeaseID},
			"kv": []m{
				{"op": "delete", "ns": "n", "key": "none"},
				{"op": "putIfAbsent", "ns": "n", "key": marker, "value": true, "forever": true, "required": true},
				{"op": "getMany", "ns": "n", "keys": []string{marker}},
			},
		})
	}
	step(0, "completed", "x", "first").has(`{"success":true,"results":[{"type":"push"},{"type":"ack"},
		{"index":2,"opIndex":0,"type":"kv","applied":false},{"index":3,"applied":true},{"rows":[{"value":true}]}]}`)
	const repeated = `{"success":false,"ok":false,"reason":"kv_precondition","kvReason":"exists","failedIndex":3,"value":true,"results":[]}`
	step(0, "completed", "x", "first").has(repeated)
	step(1, "completed", "y", "first").has(repeated)
	step(1, "completed", "x", "second").has(`{"reason":"duplicate"}`)
	// The failures above left no marker, and the message leased.
	step(1, "dlq", "y", "second").has(`{"success":true}`)
	step(1, "completed", "z", "third").has(`{"reason":"ack_rejected"}`)
	c.gives(kvOp("get", "third"), `"found":false`)
	c.want(400, "POST /transaction", `{"operations":[],"kv":[`+kvOp("getPrefix", "", `"prefix":"a"`)+`]}`).
		has(`{"success":false,"reason":"bad_request","code":"kv_bad_request","detail":"kv_get_prefix_not_allowed_in_transaction"}`)
}

func TestKVLocksFenceAFormerHolder(t *testing.T) {
	t.Parallel()
	c := newKVCluster(t, "")
	sdk, ctx := c.sdk(t, c.full), t.Context()
	is := func(err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}
	acquire := func(owner string, want error) client.Permit {
		t.Helper()
		p, err := sdk.AcquireLock(ctx, "job", client.LockOptions{TTL: time.Hour, Owner: owner, Permits: 2})
		is(err, want)
		return p
	}
	ann, bob := acquire("ann", nil), acquire("bob", nil)
	acquire("cy", client.ErrLockHeld)
	c.want(200, "POST /locks", `{"operations":[{"op":"acquire","name":"job","owner":"bob","limit":2,"ttlSeconds":7200},{"op":"get","name":"job"}]}`).
		has(`{"results":[{"acquired":true,"already":true,"slot":1,"guard":{"op":"check","ns":"queen-locks","key":"job#1","expect":%d,"required":true}},
			{"op":"get","held":true,"holders":[{"owner":"ann"},{"owner":"bob","token":%[1]d}]}]}`, bob.Token)
	c.want(200, "GET /kv/queen-locks/job%230", nil).has(`{"value":{"owner":"ann"},"version":%d}`, ann.Token)
	for range 2 { // the second time with an outdated token
		_, err := sdk.RenewLock(ctx, bob, time.Hour)
		is(err, nil)
	}

	c.expireAll()
	cy := acquire("cy", nil)
	if cy.Slot != ann.Slot || cy.Token <= ann.Token {
		t.Errorf("%+v follows %+v", cy, ann)
	}
	_, err := sdk.RenewLock(ctx, ann, time.Hour)
	is(err, client.ErrLockLost)
	is(sdk.ReleaseLock(ctx, ann), client.ErrLockLost)
	_, err = sdk.Transaction().KV(ann.Guard()).Once("n", "step", time.Hour).Commit(ctx)
	if e, ok := errors.AsType[*client.TransactionError](err); !ok || e.Precondition.Version != cy.Token || errors.Is(err, client.ErrAlreadyDone) {
		t.Errorf("a former holder's transaction: %v", err)
	}
	_, err = sdk.KVBatch(ctx, cy.Guard(), ann.Guard())
	if e, ok := errors.AsType[*client.PreconditionError](err); !ok || e.Index != 1 {
		t.Errorf("a former holder's batch: %v", err)
	}
	_, err = sdk.Transaction().KV(cy.Guard()).Once("n", "step", time.Hour).Commit(ctx)
	is(err, nil)
	is(sdk.ReleaseLock(ctx, cy), nil)
}
