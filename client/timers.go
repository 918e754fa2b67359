package client

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/queengate/queengate/wire"
)

// Timer is a message to push later. Item.Queue and Key identify it while it is pending.
type Timer struct {
	Key   string
	Delay time.Duration // zero or less: due now
	Item  Item
	At    time.Time // instead of Delay; by the server's clock
}

// timerOp is a schedule, a cancel or a delayed push on the wire.
type timerOp struct {
	Op        string `json:"op"`
	Queue     string `json:"queue"`
	Key       string `json:"timerKey,omitempty"`
	Partition string `json:"partition,omitempty"`
	dueTime
	TransactionID string  `json:"txn,omitempty"`
	Payload       []byte  `json:"payload,omitempty"`
	Headers       Headers `json:"headers,omitempty"`

	DedupUntil wire.DedupUntil `json:"dedupUntil,omitempty"`
	Replace    bool            `json:"replace,omitempty"`
}

func (t *Timer) delay() time.Duration {
	if t.At.IsZero() {
		return t.Delay
	}
	return time.Until(t.At)
}

func (t *Timer) encode() (timerOp, error) {
	it, err := t.Item.encode()
	switch {
	case !t.At.IsZero() && t.Delay != 0:
		err = fmt.Errorf("timer %q: set At or Delay, not both", t.Key)
	case t.Item.DedupUntil != "" || t.Item.Replace:
		err = fmt.Errorf("timer %q: DedupUntil and Replace apply only to a push", t.Key)
	case it.due != nil:
		err = fmt.Errorf("timer %q: set At or Delay on the timer, not on its item", t.Key)
	}
	due := dueAfter(t.Delay)
	if !t.At.IsZero() {
		due = dueAt(t.At)
	}
	return it.timerOp("schedule", t.Key, due), err
}

func timerResources(ops ...timerOp) (writes []resource) {
	for i := range ops {
		if op := &ops[i]; op.Key == "" {
			writes = append(writes, jobResource(op.Queue, op.Partition, op.TransactionID))
		} else {
			writes = append(writes, resourceOf("timer", op.Queue, op.Key)...)
		}
	}
	return writes
}

// repeatMargin is how long the server may take to store a timer after the request has timed out.
const repeatMargin = 10 * time.Second

// Schedule stores up to wire.MaxTimerOps timers, all or none, and returns a result for each. A timer replaces a pending one
// with the same queue and key. After an unknown outcome the call is retried only while no timer is due within
// [Options].Timeout plus ten seconds, since a timer that has fired would fire again. A push with [Item].Delay is always retried.
func (c *Client) Schedule(ctx context.Context, timers ...Timer) ([]wire.TimerResult, error) {
	ops, shortest := make([]timerOp, len(timers)), wire.MaxTimerDelay
	for i := range timers {
		var err error
		if ops[i], err = timers[i].encode(); err != nil {
			return nil, err
		}
		shortest = min(shortest, max(timers[i].delay(), 0))
	}
	ctx, span := c.startSend(ctx, c.toTrace(nil, ops)...)
	// Round selects the wall clock. The monotonic one stops while the machine is suspended.
	results, err := c.scheduleInOrder(ctx, ops, shortest, time.Now().Round(0).Add(shortest-c.timeout-repeatMargin))
	span.end(err)
	return results, err
}

// scheduleInOrder sends timers after the client's earlier writes to their keys. delay is that of a single timer.
func (c *Client) scheduleInOrder(ctx context.Context, ops []timerOp, delay time.Duration, repeatUntil time.Time) ([]wire.TimerResult, error) {
	writes := timerResources(ops...)
	if len(ops) != 1 || ops[0].Key == "" || delay == wire.MaxTimerDelay {
		return c.applyTimers(ctx, &call{repeatUntil: repeatUntil, writes: writes}, ops)
	}
	op := &ops[0]
	return writeNewest(ctx, c, writes, "schedule "+op.Partition, overwrite[[]wire.TimerResult]{
		extent: extent{len(op.Payload) + op.Headers.size(), delay},
		send: func(ctx context.Context) ([]wire.TimerResult, error) {
			return c.applyTimers(ctx, &call{repeatUntil: repeatUntil}, ops)
		},
		replaced: func(newer []wire.TimerResult) []wire.TimerResult {
			own := newer[0]
			own.Status, own.TransactionID = wire.TimerRescheduled, op.TransactionID
			return []wire.TimerResult{own}
		},
	})
}

// applyTimers sends operations under the retry rules of k, and returns a result for each.
func (c *Client) applyTimers(ctx context.Context, k *call, ops []timerOp) ([]wire.TimerResult, error) {
	k.method, k.path, k.body = "POST", "/api/v1/timers", map[string]any{"operations": ops}
	var response struct{ Results []wire.TimerResult }
	r, err := c.ask(ctx, k, &response)
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(ops) {
		return nil, r.strange(fmt.Errorf("%d results for %d timers", len(response.Results), len(ops)))
	}
	return response.Results, nil
}

// CancelTimer reports whether it removed a pending timer, which then never fires. After false the timer may have fired.
func (c *Client) CancelTimer(ctx context.Context, queue, key string) (bool, error) {
	var result wire.TimerResult
	_, err := c.ask(ctx, &call{method: "DELETE", path: timersPath(queue) + "/" + url.PathEscape(key), writes: resourceOf("timer", queue, key)}, &result)
	return result.Status == wire.TimerCancelled, err
}

// Timer returns a pending timer with its payload, or nil if there is none.
func (c *Client) Timer(ctx context.Context, queue, key string) (*wire.Timer, error) {
	var t wire.Timer
	if _, err := c.ask(ctx, &call{method: "GET", path: timersPath(queue) + "/" + url.PathEscape(key), repeatable: true}, &t); err != nil || !t.Found {
		return nil, err
	}
	return &t, nil
}

// Timers lists, without payloads, up to limit pending timers (0: 100) whose keys begin with prefix and sort after after.
// next is the after of the following page, or "" on the last.
func (c *Client) Timers(ctx context.Context, queue, prefix, after string, limit int) (timers []wire.Timer, next string, err error) {
	query := url.Values{"prefix": {prefix}, "after": {after}}
	if limit > 0 {
		query.Set("limit", strconv.Itoa(limit))
	}
	var page wire.TimerPage
	_, err = c.ask(ctx, &call{method: "GET", path: timersPath(queue) + "?" + query.Encode(), repeatable: true}, &page)
	if page.NextAfter != nil {
		next = *page.NextAfter
	}
	return page.Rows, next, err
}

// CountTimers counts the pending timers whose keys begin with prefix, which must have 1 to 128 bytes.
func (c *Client) CountTimers(ctx context.Context, queue, prefix string) (int64, error) {
	var response struct{ Count int64 }
	_, err := c.ask(ctx, &call{method: "GET", path: timersPath(queue) + "?mode=count&prefix=" + url.QueryEscape(prefix), repeatable: true}, &response)
	return response.Count, err
}

func timersPath(queue string) string { return "/api/v1/timers/" + url.PathEscape(queue) }
