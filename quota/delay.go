package quota

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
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
	ticket  ticket
	done    chan struct{}
	counted limitID // limits before this one have counted the request in their metrics
	debit   int64   // deliveries to charge once this request has left
}

// delay lets the current request wait, if its tokens arrive before Ask.DelayUntil. It returns nil otherwise.
func (d *decision) delay(l *ledger, t ticket, refusing limitID) *Delay {
	w, delay := d.acc.waitlist, d.ask.Delay
	if !d.ask.DelayUntil.After(d.now) {
		return nil
	}
	left := d.ask.DelayUntil.Sub(d.now)
	t.Rank, t.Repeated, t.From, t.To, t.Last = rankDelayed, false, d.t, d.t+int64(left), d.t
	if delay == nil {
		if _, queued, _ := d.turn(&t); queued > left || len(w.delays) >= maxDelayed {
			return nil
		}
		d.releaseTicket()
		delay = &Delay{ledger: l, cluster: d.c.ID, ticket: ticket{ID: rand.Uint64() | 1}, done: make(chan struct{})}
		w.delays = append(w.delays, delay)
		d.ask.Delay = delay
	}
	if t.ID = delay.ticket.ID; t.Rates != delay.ticket.Rates {
		delay.ticket = t
		w.put(t)
	}
	delay.counted = max(delay.counted, refusing)
	delay.Turn, delay.Sleep = nil, time.Millisecond
	for i := range limitRates {
		wait := d.lacks(i)
		if ahead := d.delayAhead(i); wait > 0 && ahead != nil {
			delay.Turn, delay.Sleep = ahead.done, left
			break
		}
		delay.Sleep = max(delay.Sleep, min(wait, delayRecheck, left))
	}
	return delay
}

// delayAhead returns the last request that waits at this gateway for a rate before the current one, or nil.
func (d *decision) delayAhead(i limitID) (last *Delay) {
	for _, other := range d.acc.waitlist.delays {
		if other == d.ask.Delay {
			break
		}
		if d.competes(&other.ticket, i) {
			last = other
		}
	}
	return last
}

// deferDebit queues a debit for deliveries behind the pushes that are delayed now, which were accepted on the promise of
// those tokens. It reports false when there are none.
func (acc *account) deferDebit(n int64) bool {
	if acc.waitlist == nil || acc.limits.DeliveryPerSecond != nil {
		return false
	}
	for _, delay := range slices.Backward(acc.waitlist.delays) {
		if delay.ticket.Rates&(1<<limitMessages) != 0 {
			n = min(n, -acc.buckets[limitMessages].DebtFloor()-delay.debit)
			delay.debit += n
			delay.ticket.Amounts[limitMessages] += n
			acc.waitlist.put(delay.ticket)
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
	i := slices.Index(w.delays, delay)
	if i < 0 {
		return
	}
	w.delays = slices.Delete(w.delays, i, i+1)
	w.put(ticket{ID: delay.ticket.ID, Rank: rankRemoved})
	g.backend.chargeDeferred(l, delay.cluster, delay.debit, now)
	g.delayed.Add(-1)
	close(delay.done)
}
