package client

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func passesUnsettled(err error) bool {
	return err != nil && strings.Contains(err.Error(), "would also complete the unsettled message")
}

// popThree pops three messages of one partition and one of another, under a lease that no other test has.
func popThree(t *testing.T) (*Client, []Message) {
	t.Helper()
	b := &broker{pops: times(1, deliveredUnder(t.Name(), time.Minute, "a/1", "a/2", "a/3", "b/4"))}
	c, _ := start(t, b.answer)
	messages, err := c.Pop(t.Context(), "orders", PopOptions{})
	if err != nil || len(messages) != 4 {
		t.Fatalf("popped %d messages: %v", len(messages), err)
	}
	return c, messages
}

func TestNoSettlementPassesAnUnsettledMessage(t *testing.T) {
	t.Parallel()
	c, m := popThree(t)
	other, _ := start(t, script(t))
	ctx, stream := t.Context(), &Stream{c: other}
	errorOf := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"ack":                 c.Ack(ctx, m[2]),
		"ack with a gap":      c.Ack(ctx, m[0], m[2]),
		"nack":                c.Nack(ctx, "no", m[1]),
		"release":             c.Release(ctx, m[2]),
		"reject":              errorOf(c.Settle(ctx, Settlement{Message: &m[2], Status: Rejected})),
		"transaction":         errorOf(c.Transaction().AckAndCommit(ctx, m[1:]...)),
		"another client":      other.Ack(ctx, m[2]),
		"cycle":               errorOf(stream.Cycle(m[1:3]).KeepLease().Commit(ctx)),
		"cycle that ends all": errorOf(stream.Cycle(m[:2]).Commit(ctx)),
	} {
		if !passesUnsettled(err) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
}

func TestSettlementsInOrderPass(t *testing.T) {
	t.Parallel()
	for name, calls := range map[string][][]int{
		"one by one":            {{0}, {1}, {2}, {3}},
		"sorted differently":    {{3, 2, 0, 1}},
		"other partition first": {{3}, {0, 1}, {2}},
		"repeated":              {{0}, {0}, {0, 1, 1}, {2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			c, m := popThree(t)
			for _, indexes := range calls {
				var some []Message
				for _, i := range indexes {
					some = append(some, m[i])
				}
				if err := c.Ack(t.Context(), some...); err != nil {
					t.Errorf("ack of %v: %v", indexes, err)
				}
			}
			batches.mu.Lock()
			defer batches.mu.Unlock()
			if batches.leases[t.Name()] != nil {
				t.Error("the settled lease is still remembered")
			}
		})
	}
}

func TestAFailedCallSettlesOnlyItsAcks(t *testing.T) {
	t.Parallel()
	c, m := popThree(t)
	down, _ := start(t, func(int, request) answer { return answer{status: 403, body: `{"error":"no","code":"forbidden"}`} })
	_, commitErr := down.Transaction().AckAndCommit(t.Context(), m[0])
	if nackErr := down.Nack(t.Context(), "no", m[0]); commitErr == nil || nackErr == nil {
		t.Fatalf("got %v and %v, want two errors", commitErr, nackErr)
	}
	if err := c.Ack(t.Context(), m[1]); !passesUnsettled(err) {
		t.Errorf("after a failed commit and nack: got %v, want a refusal", err)
	}
	if err := down.Ack(t.Context(), m[0]); err == nil {
		t.Fatal("the ack succeeded")
	}
	if err := c.Ack(t.Context(), m[1]); err != nil {
		t.Errorf("after a failed ack, whose work is done: %v", err)
	}
}

func TestABatchHandlerCannotSettleAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &broker{pops: times(1, deliveredUnder(t.Name(), time.Hour, "a/1", "a/2", "a/3"))}
		c, _ := start(t, b.answer)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var refusals []bool
		err := c.ConsumeBatch(ctx, "orders", func(ctx context.Context, batch []Message) error {
			if len(batch) == 1 && batch[0].Offset == 0 {
				return nil // the consumer completes it later
			}
			err := c.Ack(ctx, batch[len(batch)-1])
			refusals = append(refusals, passesUnsettled(err))
			return err
		}, ConsumeOptions{OnError: func(error) {}})
		if err != nil || len(refusals) != 3 || !refusals[0] || refusals[1] || refusals[2] {
			t.Errorf("refusals %v, error %v; want only the whole batch's ack to be refused", refusals, err)
		}
	})
}

func TestAbandonedLeasesAreForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := batchRegistry{leases: map[string]*leasedBatch{}}
		add := func(id string) { r.add([]Message{{LeaseID: id}, {LeaseID: id, Offset: 1}}, time.Minute) }
		add("abandoned")
		add("extended")
		r.extend("extended", time.Hour)
		time.Sleep(forgetAfter + 2*time.Minute)
		r.sweepAt = 0
		add("new")
		if len(r.leases) != 2 || r.leases["abandoned"] != nil {
			t.Errorf("remembered %v, want only the extended and the new lease", r.leases)
		}
	})
}

func TestLeasesThatAnotherProcessSettlesAreForgotten(t *testing.T) {
	t.Parallel()
	r := batchRegistry{leases: map[string]*leasedBatch{}}
	r.add([]Message{{LeaseID: "live"}, {LeaseID: "live", Offset: 1}}, time.Hour)
	for i := range 10 * manyLeases {
		id := strconv.Itoa(i)
		r.add([]Message{{LeaseID: id}, {LeaseID: id, Offset: 1}}, -time.Second)
	}
	if len(r.leases) > 3*manyLeases || r.leases["live"] == nil {
		t.Errorf("%d leases are remembered; the live one: %v", len(r.leases), r.leases["live"])
	}
}
