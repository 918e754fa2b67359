package client

import (
	"context"
	"fmt"
	"time"

	"github.com/queengate/queengate/wire"
)

// A delayed item travels as the timer operation "push", which the server deduplicates by its transaction id.

// dueTime is the delay or the time of a timer operation.
type dueTime struct {
	DelayMillis *float64 `json:"delayMs,omitempty"`
	RunAt       string   `json:"runAt,omitempty"`
}

func dueAfter(delay time.Duration) dueTime {
	return dueTime{DelayMillis: new(float64(delay) / float64(time.Millisecond))}
}

func dueAt(at time.Time) dueTime { return dueTime{RunAt: at.UTC().Format(time.RFC3339Nano)} }

// dueTime returns nil for an item without a delay.
func (i *Item) dueTime() (*dueTime, error) {
	switch {
	case i.At.IsZero() && i.Delay == 0 && i.Replace:
		return nil, fmt.Errorf("item for queue %q: Replace needs Delay or At", i.Queue)
	case i.At.IsZero() && i.Delay == 0:
		return nil, nil
	case i.At.IsZero():
		return new(dueAfter(i.Delay)), nil
	case i.Delay == 0:
		return new(dueAt(i.At)), nil
	}
	return nil, fmt.Errorf("item for queue %q: set At or Delay, not both", i.Queue)
}

func (i *item) timerOp(op, key string, due dueTime) timerOp {
	return timerOp{op, i.Queue, key, i.Partition, due, i.TransactionID, i.Payload, i.Headers, i.DedupUntil, i.replace}
}

func (i *item) delayedPush() timerOp { return i.timerOp("push", "", *i.due) }

// requestDelayed is request for delayed items, which are stored all or none.
func (p *pushJob) requestDelayed(ctx context.Context, indexes []int) error {
	ops := make([]timerOp, len(indexes))
	for n, i := range indexes {
		ops[n] = p.items[i].delayedPush()
	}
	results, err := p.c.applyTimers(ctx, &call{repeatable: true}, ops)
	for n, r := range results {
		result := PushResult{MessageID: r.MessageID.String(), Queue: ops[n].Queue, Status: wire.Queued, Offset: -1}
		if r.Status == wire.TimerDuplicate {
			result.Status = wire.Duplicate
		}
		p.record(indexes[n], result)
	}
	return err
}
