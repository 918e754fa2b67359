package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// settleEvery is how long finished messages wait at most, between two handlers, to be settled together.
const settleEvery = time.Second

// handleEach passes the undecided messages to h one by one.
func (d *delivery) handleEach(h Handler) {
	for i := range d.messages {
		if len(d.unsent) > 0 && time.Since(d.sentAt) >= settleEvery && !d.interrupted() {
			d.checkpoint()
		}
		m, p := d.messages[i], d.partition(i) // m is a copy, because the handler may change it or outlive this call
		if d.decided[i] || p.blocked || !p.open(m.Offset) {
			continue
		}
		if !d.awaitValidLease() {
			return
		}
		d.noteProgress(i, 0)
		if i > 0 {
			batches.finishBefore(&m)
		}
		out := d.invoke(d.messages[i:i+1], func(ctx context.Context) error { return h(ctx, &m) })
		d.decide(i, out)
		if p.mustReport(out.status) || out.hold && m.Unordered {
			return
		}
	}
}

// handleAll passes all messages to h at once. If that fails, it passes them one by one to find the cause.
func (d *delivery) handleAll(h BatchHandler) {
	if !d.awaitValidLease() {
		return
	}
	given := slices.Clone(d.messages)
	out := d.invoke(d.messages, func(ctx context.Context) error { return h(ctx, given) })
	at, named := errors.AsType[*indexError](out.err)
	singly := func(ctx context.Context, m *Message) error { return h(ctx, []Message{*m}) }
	switch {
	case named && at.index >= 0 && at.index < len(given):
		d.decideFailedAt(given[:at.index], &given[at.index], out)
		if !out.hold || !d.messages[0].Unordered {
			d.handleEach(singly)
		}
	case out.status == Completed || out.status == Released || len(given) == 1:
		for i := range d.messages {
			d.decide(i, out)
		}
	default:
		d.handleEach(singly)
	}
}

// decideFailedAt applies the result of [FailedAt]. It matches messages by position, because the handler may have sorted them.
// The remaining messages are released, except on an unordered queue, where they stay undecided.
func (d *delivery) decideFailedAt(finished []Message, failed *Message, failure outcome) {
	outcomes := map[position]outcome{failed.position(): failure}
	for i := range finished {
		outcomes[finished[i].position()] = outcome{status: Completed}
	}
	for i := range d.messages {
		out, ok := outcomes[d.messages[i].position()]
		if !ok {
			out.status = Released
		}
		if !d.messages[i].Unordered || out.status != Released || out.delay > 0 {
			d.decide(i, out)
		}
	}
}
