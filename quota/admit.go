package quota

import (
	"net/http"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// AskHead checks the request rates of the cluster and of key, which may be nil, before the body is read. It takes
// nothing.
//
// It returns RateLimited, or QuotaExceeded for a rate of zero. While the cluster's budget for refused bodies is empty,
// routes with a body get RateLimited with Close set and the limit "refusals"; the body must stay unread. CostMixed is
// checked like an ack; pass Admit the real cost.
func (g *Gate) AskHead(c *plans.Cluster, key *plans.Key, cost wire.Cost, now time.Time) (Report, *wire.Error) {
	t := g.at(now)
	l := g.open(c, t)
	defer l.mu.Unlock()
	d := &l.decision
	d.begin(&l.acc, c, Ask{Cost: cost, Key: key}, true, now, t)
	err := g.backend.askHead(l, d)
	report := g.report(l, err)
	if err == nil && readsBody(cost) {
		if err = d.refuseBody(); err != nil {
			report = reportBodies(err.RetryAfter)
		}
	}
	d.clear()
	return report, err
}

// Admit decides a whole request, all or nothing. It returns an Admission, or the first refusal in the order of the
// rules: RateLimited (rates, parked polls) with the wait, BatchExceedsBurst, QuotaExceeded (counts, retention, month,
// any limit of zero), PayloadTooLarge, StorageQuotaExceeded or PushBlocked.
//
// It may wait for Redis. Call EnsureSeeded first for a push or a configure, and see Recount for a refusal on counts.
func (g *Gate) Admit(c *plans.Cluster, a *Ask, now time.Time) (*Admission, Report, *wire.Error) {
	adm, report, err := g.backend.admit(c, *a, now)
	if err != nil {
		g.enlist(c, a, false, &report, err, now)
	}
	return adm, report, err
}

// decide runs the rules over a locked ledger's current request, commits it if they pass, and clears d.
func (g *Gate) decide(l *ledger, d *decision, now time.Time) (*Admission, Report, *wire.Error) {
	err := d.run(0, limitCount)
	if err != nil {
		if readsBody(d.ask.Cost) && !d.enlists(err) && err.Code.Status() != http.StatusForbidden { // see ForbiddenPause
			l.acc.bodies.spend(now)
		}
		report := g.report(l, err)
		d.clear()
		return nil, report, err
	}
	adm := &Admission{ledger: l, cluster: d.c, place: -1}
	d.commit(adm)
	if w := l.acc.waitlist; w != nil {
		w.Use(waitlist.Usage{Pushed: float64(adm.taken[limitMessages])}, d.t)
		w.Release(&d.position)
		g.backend.writeWaitlist(l, now)
	}
	if adm.place >= 0 {
		g.parked.Add(1)
	}
	report := g.report(l, nil)
	d.clear()
	return adm, report, nil
}

// report returns the Report of a locked ledger's current request.
func (g *Gate) report(l *ledger, refused *wire.Error) Report {
	r := l.decision.report(refused)
	r.Alone = r.Name != "" && g.backend.syncStatus(l).degraded
	return r
}

// Settle ends an admission that reached a broker: its tokens are spent.
func (g *Gate) Settle(a *Admission, o Outcome, now time.Time) { g.SettleUsage(a, o, now) }

// SettleUsage is Settle, and returns the messages that it counted, so that the bill and the monthly quota agree.
// Stored messages belong to the time of their admission.
func (g *Gate) SettleUsage(a *Admission, o Outcome, now time.Time) meter.Usage {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if !g.end(a, now) {
		return meter.Usage{}
	}
	acc := &l.acc
	u := meter.Usage{Cluster: a.cluster.ID, At: now, Delivered: int64(o.Delivered)}
	if !o.Stored {
		acc.names.Release(a.names)
	} else {
		acc.names.Confirm(a.names)
		u.Stored = int64(max(int(a.messages)-o.Skipped, o.Returned))
		if u.Quota = max(a.counted-int64(o.Skipped), int64(o.Returned)); u.Quota > 0 {
			u.At, u.Month = time.Unix(a.admitted, 0), a.month
		}
		g.countMonth(l, a, u.Quota)
		if acc.live[limitStorage] && !a.transient && (o.Skipped == 0 || int64(o.Skipped) < a.counted) {
			acc.storage.Store(o.StoredBytes, now)
			acc.storage.UnreportedAt = g.at(now)
			g.updateStorageBlock(l, acc.limits.MaxRetainedBytes, a.cluster.Slug)
		}
	}
	if o.Delivered > 0 && !a.transient && acc.limits.Basis == plans.CountDeliveries {
		acc.month.Roll(now, acc.limits.Zone)
		a.month = acc.month.Month
		u.Quota, u.Month = u.Quota+u.Delivered, a.month
		g.countMonth(l, a, u.Delivered)
	}
	var delivered int64
	if o.Delivered > 0 && !a.undelivered && !g.recoveries.cover(a.cluster.Cell, g.at(now)) && !acc.deferDebit(limit.Units(o.Delivered)) {
		delivered = limit.Units(o.Delivered)
	}
	g.backend.settle(l, a, delivered, o, now)
	return u
}

// Refund ends an admission that certainly did not reach a broker: tokens, pairs and the slot return.
func (g *Gate) Refund(a *Admission, now time.Time) {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if !g.end(a, now) {
		return
	}
	l.acc.names.Release(a.names)
	g.backend.refund(l, a, now)
}

// end is the common part of Settle and Refund. It returns false if a has already ended.
func (g *Gate) end(a *Admission, now time.Time) bool {
	if a.ended {
		return false
	}
	a.ended = true
	acc := &a.ledger.acc
	acc.touched = max(acc.touched, g.at(now))
	acc.open--
	if a.key != nil {
		a.key.open--
	}
	acc.storage.Reserved -= a.bytes
	if a.month == acc.month.Month {
		acc.month.Reserved -= a.counted
	}
	if acc.parked.leave(a) {
		g.parked.Add(-1)
	}
	return true
}
