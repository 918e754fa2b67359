package client

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestBatchOfAnUnorderedQueue(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		handle func(ctx context.Context, other *Client, ms []Message) error
		want   []string
	}{
		"every job fails": {
			func(context.Context, *Client, []Message) error { time.Sleep(40 * time.Second); return errBad },
			[]string{"1 failed bad, 2 failed bad, 3 failed bad"},
		},
		"every call fails at its first job": {
			func(context.Context, *Client, []Message) error { return FailedAt(0, errBad) },
			[]string{"1 failed bad, 2 failed bad, 3 failed bad"},
		},
		"a snooze applies to every job": {
			func(context.Context, *Client, []Message) error { return Snooze(time.Hour) },
			[]string{"1 retry, 2 retry, 3 retry"},
		},
		"no completion is sent ahead of an unfinished job": {
			func(_ context.Context, _ *Client, ms []Message) error {
				slices.Reverse(ms)
				time.Sleep(2 * settleEvery)
				return FailedAt(min(1, len(ms)-1), errBad)
			},
			[]string{"2 failed bad, 3 completed, 1 failed bad"},
		},
		"completions wait no longer than a lease": {
			func(_ context.Context, _ *Client, ms []Message) error {
				if ms[0].TransactionID == "1" {
					return errBad
				}
				time.Sleep(40 * time.Second)
				return nil
			},
			[]string{"1 failed bad, 2 completed, 3 retry"},
		},
		"an ack through another client carries the failure": {
			func(ctx context.Context, other *Client, ms []Message) error {
				if ms[0].TransactionID == "1" {
					return errBad
				}
				return other.Ack(context.Background(), ms...)
			},
			[]string{"2 completed, 1 failed bad"},
		},
		"a handler cannot complete its job after the timeout": {
			func(ctx context.Context, other *Client, ms []Message) error {
				switch {
				case len(ms) > 1:
					return errBad
				case ms[0].TransactionID == "1":
					time.Sleep(65 * time.Second)
					if err := other.Ack(context.WithoutCancel(ctx), ms...); !errors.Is(err, ErrLeaseLost) {
						t.Errorf("the late ack ended with %v", err)
					}
				}
				time.Sleep(10 * time.Second)
				return nil
			},
			[]string{"1 failed the handler timed out after 1m0s: " + errAbandoned.Error() + ", 2 completed, 3 completed"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				pop := delivered(time.Hour, "a/1", "a/2", "a/3")
				pop.body = strings.ReplaceAll(pop.body, `"traceId":null`, `"unordered":true`)
				c, s := start(t, (&broker{pops: []answer{pop}}).answer)
				other, _ := start(t, nil, func(o *Options) { o.HTTPClient.Transport = s })
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				handle := func(ctx context.Context, ms []Message) error { return tt.handle(ctx, other, ms) }
				if err := c.ConsumeBatch(ctx, "orders", handle, ConsumeOptions{HandlerTimeout: time.Minute}); err != nil {
					t.Error(err)
				}
				if d := cmp.Diff(tt.want, settlements(t, s)); d != "" {
					t.Error(d)
				}
			})
		})
	}
}

func TestDeliveredMessagesArePlainData(t *testing.T) {
	t.Parallel()
	c, _ := start(t, nil)
	d := &delivery{consumer: &consumer{c: c}, messages: []Message{{Unordered: true}, {Unordered: true, Offset: 1}}}
	d.register()
	defer d.unregister()
	var encoded bytes.Buffer
	var decoded []Message
	if err := errors.Join(gob.NewEncoder(&encoded).Encode(d.messages), gob.NewDecoder(&encoded).Decode(&decoded)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(d.messages, decoded); diff != "" {
		t.Error(diff)
	}
}
