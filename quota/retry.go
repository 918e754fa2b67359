package quota

import (
	"slices"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/wire"
)

const (
	// retryJitter is how much earlier or later than told Queen's SDKs retry.
	retryJitter = 0.2

	// retryTransit allows for the time that a refusal and its retry spend in the network.
	retryTransit = 250 * time.Millisecond

	// lateAllowance is extra time, as a share of its cost, for an earlier request that is too large to share the bucket
	// with the next: the bucket starts to fill for the next only when that one has come.
	lateAllowance = 0.3

	// unprovenWait bounds how long a request waits behind clients that were refused once and may never come back. It is just
	// under a whole second because Retry-After rounds up.
	unprovenWait = 2900 * time.Millisecond

	// retryHorizon bounds how long other tickets make a returning client wait; promiseSeconds does for a first refusal.
	retryHorizon = 5 * time.Minute
)

// refusingRate returns the rate that err is a 429 of.
func refusingRate(err *wire.Error) (limitID, bool) {
	if err == nil || err.Code != wire.RateLimited || err.Limit == nil {
		return 0, false
	}
	i := slices.Index(countedNames[:limitRates], err.Limit.Name)
	return limitID(i), i >= 0
}

// enlists reports whether err is left to enlist, which counts and charges it unless the request is delayed instead.
func (d *decision) enlists(err *wire.Error) bool {
	_, ok := refusingRate(err)
	return ok && d.ask.Fingerprint != 0
}

// HeadRefused gives a request that AskHead refused for a rate its place in the waitlist, and corrects the wait in err and
// report. It needs the Cost, Key and Fingerprint of a. Other refusals are left as they are. In a fleet it may wait for Redis.
func (g *Gate) HeadRefused(c *plans.Cluster, a *Ask, report *Report, err *wire.Error, now time.Time) {
	g.enlist(c, a, true, report, err, now)
}

// enlist completes the refusal of a request by a rate: the request is either delayed or given a ticket for its retry.
func (g *Gate) enlist(c *plans.Cluster, a *Ask, head bool, report *Report, err *wire.Error, now time.Time) {
	refusing, ok := refusingRate(err)
	if !ok || a.Fingerprint == 0 {
		return
	}
	t := g.at(now)
	l := g.open(c, t)
	defer l.mu.Unlock()
	l.acc.openWaitlist(t)
	g.backend.readWaitlist(l, c, now)
	defer g.backend.writeWaitlist(l, now)
	l.acc.openWaitlist(t) // the lock was released
	d := &l.decision
	d.begin(&l.acc, c, *a, head, now, t)
	defer d.clear()

	next := d.nextTicket(refusing)
	if report.Delay = d.delay(l, next, refusing); report.Delay != nil {
		if a.Delay == nil {
			g.delayed.Add(1)
		}
		return
	}
	wait, listed := d.scheduleRetry(next, g.backend.refillShare())
	if listed {
		err.RetryAfter, err.Limit.ResetSeconds, report.Reset = wait, wait.Seconds(), wait
	}
	if head {
		return
	}
	d.count(refusing, plans.Enforce, over)
	// The size of the waitlist already bounds these refusals. Charging them would lock out clients that wait as told.
	if free := listed && (a.BodyBytes <= smallBody || next.Rank >= rankReturned); !free && readsBody(a.Cost) {
		l.acc.bodies.spend(now)
	}
}

// nextTicket returns the ticket of the current request after one more refusal, without its times.
func (d *decision) nextTicket(refusing limitID) ticket {
	t := d.position.ticket
	if t.Rank == rankDelayed {
		t = ticket{Arrived: t.Arrived, Amounts: t.Amounts}
	} else {
		t.Arrived = d.now.UnixNano()
	}
	t.ID, t.Key, t.Rank = d.ask.Fingerprint, d.keyTag(), min(t.Rank+1, rankLast)
	for i := range limitRates {
		t.Amounts[i] = max(t.Amounts[i], limit.Units(d.ask.amount(i)))
	}
	t.Rates = d.rateBit(refusing)
	for i := refusing + 1; i < limitRates; i++ {
		// A key that is over its own rate gets no place in its cluster's buckets.
		if (i.perKey() || !refusing.perKey()) && d.lacks(i) > 0 {
			t.Rates |= d.rateBit(i)
		}
	}
	return t
}

// turn returns how long the buckets need for the current request alone, and after all tickets of at least its rank,
// and how long they take to refill what it costs.
func (d *decision) turn(own *ticket) (alone, queued, refill time.Duration) {
	w := d.acc.waitlist
	for i := range limitRates {
		b, need := d.enforced(i)
		if b == nil {
			continue
		}
		b.Refill(d.t)
		need -= d.position.reserved[i]
		var ahead, unproven float64
		for j := range w.tickets {
			t := &w.tickets[j]
			if !d.competes(t, i) || t.Rank < own.Rank {
				continue
			}
			if t.Rank == rankRefused {
				unproven += d.cost(t, i)
				continue
			}
			ahead += d.cost(t, i)
			if own.Rank == rankLast && int64(d.cost(t, i))+need > b.Capacity {
				ahead += lateAllowance * d.cost(t, i)
			}
		}
		ahead += min(unproven, float64(b.Rate)*unprovenWait.Seconds())
		missing := need - b.Level
		alone = max(alone, b.UntilGrown(missing))
		if own.Rates&d.rateBit(i) != 0 {
			queued = max(queued, b.UntilGrown(missing+int64(min(ahead, maxShared))))
			refill = max(refill, b.UntilGrown(int64(min(d.cost(own, i), maxShared))))
		}
	}
	return alone, max(alone, queued), refill
}

// scheduleRetry stores t and returns when its request should be retried; listed is false when the waitlist is full.
// share is the part of their rates at which the buckets refill.
func (d *decision) scheduleRetry(t ticket, share float64) (wait time.Duration, listed bool) {
	w := d.acc.waitlist
	held := d.position.ticket
	if held.ID != t.ID && w.full() {
		return 0, false
	}
	early := held.ID == t.ID && d.t < held.From
	if early {
		t = held // it keeps its place, and gains no rank
		t.Repeated = true
	}
	alone, queued, refill := d.turn(&t)
	horizon := retryHorizon
	if t.Rank == rankRefused {
		horizon = limit.PromiseSeconds * time.Second
	}
	if t.Rank >= rankUrgent {
		share *= 1 - retryJitter // it has no attempts to spare for coming early
	}
	wait = scale(alone+(queued-alone)%horizon, 1/share)
	wait = roundUp(max(wait, time.Millisecond), time.Microsecond)
	if !early {
		t.From, t.To = d.t+int64(scale(wait, 1-retryJitter)), d.t+int64(scale(roundUp(wait, time.Second), 1+retryJitter)+retryTransit)
	}
	if behind := time.Duration(t.Last-d.t) + refill; t.Repeated && behind > wait {
		wait = roundUp(wait+(behind-wait)%(limit.PromiseSeconds*time.Second), time.Microsecond)
	}
	t.Last = d.t + int64(wait)
	w.put(t)
	return wait, true
}

func roundUp(d, unit time.Duration) time.Duration { return (d + unit - 1).Truncate(unit) }

// scale multiplies a duration, saturating far below an overflow.
func scale(d time.Duration, by float64) time.Duration {
	return time.Duration(min(float64(d)*by, 1<<60))
}

// redeem takes an admitted request off the waitlist.
func (d *decision) redeem(a *Admission) {
	d.acc.waitlist.use(messageUsage{Pushed: float64(a.taken[limitMessages])}, d.t)
	d.releaseTicket()
}

// releaseTicket gives up the place of the current request.
func (d *decision) releaseTicket() {
	switch w, t := d.acc.waitlist, d.position.ticket; {
	case t.Repeated: // identical requests may still be waiting
		t.Rank, t.From, t.To = rankNew, d.t, d.t+int64(retryTransit)
		w.put(t)
	case t.ID != 0:
		w.put(ticket{ID: t.ID, Rank: rankRemoved})
	}
}
