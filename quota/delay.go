package quota

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/quota/internal/waitlist"
)

// delayRecheck bounds the sleep of the first delayed request, so that it notices a raised limit or refunded tokens.
const delayRecheck = 250 * time.Millisecond

// Delay is the place of a request that waits at the gateway for a rate. Its owner sleeps until Turn is closed or Sleep
// has passed, and then calls Admit again with Ask.Delay set. It must call EndDelay in the end, whatever the outcome.
type Delay struct {
	Turn  <-chan struct{} // closed when the request before this one has left; nil when this one is the first
	Sleep time.Duration

	// Guarded by the ledger's mutex.
	ledger  *ledger
	cluster uuid.UUID
	waiter  waitlist.Waiter
	counted limitID // limits before this one have counted the request in their metrics
}

// delay lets the current request wait, if its tokens arrive before Ask.DelayUntil. It returns nil otherwise.
func (d *decision) delay(l *ledger, t waitlist.Ticket, refusing limitID) *Delay {
	w, delay := d.acc.waitlist, d.ask.Delay
	if !d.ask.DelayUntil.After(d.now) {
		return nil
	}
	left := d.ask.DelayUntil.Sub(d.now)
	t.Rank, t.Repeated, t.From, t.To, t.Last = waitlist.Delayed, false, d.t, d.t+int64(left), d.t
	if delay == nil {
		rates := d.appendRates(make([]waitlist.Rate, 0, limitRates))
		if _, queued, _ := w.Turn(&d.position, &t, rates); queued > left || len(w.Waiters) >= waitlist.MaxWaiters {
			return nil
		}
		w.Release(&d.position)
		delay = &Delay{ledger: l, cluster: d.c.ID, waiter: waitlist.Waiter{Done: make(chan struct{})}}
		delay.waiter.Ticket.ID = rand.Uint64() | 1
		w.Waiters = append(w.Waiters, &delay.waiter)
		d.ask.Delay, d.position.Waiter = delay, &delay.waiter
	}
	if t.ID = delay.waiter.Ticket.ID; t.Rates != delay.waiter.Ticket.Rates {
		delay.waiter.Ticket = t
		w.Put(t)
	}
	delay.counted = max(delay.counted, refusing)
	delay.Turn, delay.Sleep = nil, time.Millisecond
	for i := range limitRates {
		wait, r := d.lacks(i), d.rate(i)
		if ahead := w.WaiterAhead(&d.position, &r); wait > 0 && ahead != nil {
			delay.Turn, delay.Sleep = ahead.Done, left
			break
		}
		delay.Sleep = max(delay.Sleep, min(wait, delayRecheck, left))
	}
	return delay
}

// deferDebit queues a debit for deliveries behind the pushes that are delayed now, which were accepted on the promise of
// those tokens. It reports false when there are none.
func (acc *account) deferDebit(n int64) bool {
	if acc.waitlist == nil || acc.limits.DeliveryPerSecond != nil {
		return false
	}
	for _, w := range slices.Backward(acc.waitlist.Waiters) {
		if w.Ticket.Rates&(1<<limitMessages) != 0 {
			n = min(n, -acc.buckets[limitMessages].DebtFloor()-w.Debit)
			w.Debit += n
			w.Ticket.Amounts[limitMessages] += n
			acc.waitlist.Put(w.Ticket)
			return true
		}
	}
	return false
}

// EndDelay gives up the place of a delayed request, admitted or not. A second call does nothing.
func (g *Gate) EndDelay(delay *Delay, now time.Time) {
	l := delay.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.acc.openWaitlist(g.at(now))
	i := slices.Index(w.Waiters, &delay.waiter)
	if i < 0 {
		return
	}
	w.Waiters = slices.Delete(w.Waiters, i, i+1)
	w.Remove(delay.waiter.Ticket.ID)
	g.backend.chargeDeferred(l, delay.cluster, delay.waiter.Debit, now)
	g.delayed.Add(-1)
	close(delay.waiter.Done)
}
