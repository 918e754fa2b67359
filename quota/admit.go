package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/wire"
)

// Report is the state of the limit closest to refusing, for the X-Queen-Limit-* and RateLimit headers. On a refusal
// it is the limit that refused. The zero Report (Name "") means that no limit applies to the request.
type Report struct {
	Name      string
	Limit     float64       // a rate's burst, or the plan's value of another limit
	Remaining float64       // never below zero
	Reset     time.Duration // the wait of a refusal; otherwise until a bucket is full or the month ends; or 0
	Window    time.Duration // of RateLimit-Policy: burst / rate; 0 unless the limit is a rate
	Mode      plans.Mode
	Shadowed  bool   // in shadow mode: it would have refused
	Alone     bool   // decided in degraded mode, with this gateway's 1/N share of the plan
	Delay     *Delay // with a refusal: the request should wait and ask again instead
}

// AskHead checks the request rates of the cluster and of key, which may be nil, before the body is read. It takes
// nothing.
//
// It returns RateLimited, or QuotaExceeded for a rate of zero. CostMixed is checked like an ack; pass Admit the real
// cost.
func (g *Gate) AskHead(c *plans.Cluster, key *plans.Key, cost wire.Cost, now time.Time) (Report, *wire.Error) {
	t := g.at(now)
	l := g.open(c, t)
	defer l.mu.Unlock()
	d := &l.decision
	d.begin(&l.acc, c, Ask{Cost: cost, Key: key}, true, now, t)
	err := g.backend.askHead(l, d)
	report := g.report(l, err)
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
		if instalment := g.completeRefusal(c, a, false, &report, err, now); instalment != nil {
			report, err = g.repay(c, instalment, report, err, now)
		}
	}
	return adm, report, err
}

// decide runs the rules over a locked ledger's current request, commits it if they pass, and clears d.
func (g *Gate) decide(l *ledger, d *decision, now time.Time) (*Admission, Report, *wire.Error) {
	err := d.run(0, limitCount)
	if err != nil {
		report := g.report(l, err)
		d.clear()
		return nil, report, err
	}
	adm := &Admission{ledger: l, cluster: d.c, heapIndex: -1}
	d.commit(adm)
	if w := l.acc.waitlist; w != nil {
		w.Use(waitlist.Usage{Pushed: float64(adm.taken[limitMessages])}, d.t)
		w.Release(&d.position)
		g.backend.writeWaitlist(l, now)
	}
	if adm.heapIndex >= 0 {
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
