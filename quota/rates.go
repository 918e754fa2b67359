package quota

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// Rules for rates. A key's bucket is checked before its cluster's, so that a key over its own rate does not delay the
// cluster's other keys.

// settles reports whether a route may go into debt for its request: acks, nacks and extensions, and what could turn out
// to be one.
func settles(c wire.Cost) bool { return c == wire.CostSettle || c == wire.CostMixed }

// bucket returns the bucket of a rate; nil when the request's key has none.
func (d *decision) bucket(i limit) *bucket { return d.acc.bucket(i, d.key) }

// asks returns what the request wants of a rate, and the level at which it passes; a nil bucket when it wants nothing.
// What a pop will deliver is not known before: it passes while the bucket holds a message, and is debited afterwards.
func (d *decision) asks(i limit) (b *bucket, n, need int64) {
	if n = units(d.ask.amount(i)); n == 0 || !rateSpecs[i].costs[d.ask.Cost] {
		return nil, 0, 0
	}
	if b = d.bucket(i); b == nil {
		return nil, 0, 0
	}
	b.makeRoom(n, d.t)
	need = n + d.position.reserved[i]
	if i.ofRequests() && settles(d.ask.Cost) {
		need -= b.burst
	}
	return b, n, need
}

// ownerText picks the wording for a key's rate or a cluster's.
func (l limit) ownerText(key, cluster string) string {
	if l.ofKey() {
		return key
	}
	return cluster
}

func checkRate(i limit) func(*decision) (standing, float64) {
	return func(d *decision) (standing, float64) {
		b, n, need := d.asks(i)
		if b == nil {
			return untouched, 0
		}
		if d.head && !b.blocked() && d.acc.limits.MaxDelay() > 0 {
			return untouched, 0 // Admit decides whether it waits
		}
		b.refill(d.t)
		if b.blocked() || n > b.largest || b.level < need {
			return over, 0
		}
		return fits, float64(b.level-n) / float64(b.room)
	}
}

func refuseRate(i limit) func(*decision) *wire.Error {
	return func(d *decision) *wire.Error {
		b, n, _ := d.asks(i)
		switch {
		case b.blocked():
			return blocked(limitNames[i], definitions[i].Unit, i.ownerText("the key is allowed no ", "the plan allows no ")+rateSpecs[i].plural)
		case n > b.largest:
			return d.exceedsBurst(i, b)
		}
		wait := d.promise(i)
		// A request waits until all its buckets have room: sent back for one it would only meet the other. But a key
		// that is over its own rate gets no place in its cluster's lines.
		for j := i + 1; j < limitRates && !d.head; j++ {
			if i.ofKey() && !j.ofKey() {
				wait = max(wait, d.lacks(j))
			} else {
				wait = max(wait, d.promise(j))
			}
		}
		return d.limited(i, b, wait)
	}
}

func reportRate(i limit) func(*decision) Report {
	return func(d *decision) Report { return reportBucket(d.bucket(i)) }
}

// enforced returns the bucket of a rate that can make the request wait, and the level at which it passes; otherwise nil.
func (d *decision) enforced(i limit) (b *bucket, need int64) {
	if !d.acc.live[i] || d.acc.modes[i] != plans.Enforce {
		return nil, 0
	}
	b, n, need := d.asks(i)
	if b == nil || b.blocked() || n > b.largest {
		return nil, 0
	}
	return b, need
}

// lacks is how long a rate has to grow until the request passes it; 0 when it does, when time will not help, or when
// nobody enforces it.
func (d *decision) lacks(i limit) time.Duration {
	b, need := d.enforced(i)
	if b == nil {
		return 0
	}
	if b.refill(d.t); b.level >= need {
		return 0
	}
	return b.untilGrown(need - b.level)
}

// promise is lacks for a request that gets a place in the rate's line.
func (d *decision) promise(i limit) time.Duration {
	if d.lacks(i) == 0 {
		return 0
	}
	b, n, need := d.asks(i)
	if settles(d.ask.Cost) {
		return b.promise(&b.settle, n, need)
	}
	return b.promise(&b.line, n, need)
}

// reportBucket states a bucket as the headers do: a policy of room tokens in a window of room / rate.
func reportBucket(b *bucket) Report {
	if b.blocked() {
		return Report{Limit: tokens(b.burst)}
	}
	return Report{
		Limit: tokens(b.room), Remaining: tokens(b.level), Reset: b.untilGrown(b.room - b.level), Window: b.window,
	}
}

// limited is 429. Used is the rate that the emptied share of the bucket stands for: the full rate when the bucket is
// empty, more in debt.
func (d *decision) limited(i limit, b *bucket, wait time.Duration) *wire.Error {
	perSecond := d.perSecond(i)
	e := wire.Errorf(wire.RateLimited, "the %s's %s rate of %s per second (burst %s) is used up",
		i.ownerText("key", "cluster"), rateSpecs[i].noun, decimal(perSecond), decimal(tokens(b.room)))
	e.RetryAfter = wait
	used := perSecond * float64(b.room-b.level) / float64(b.room)
	e.Limit = &wire.Limit{
		Name: limitNames[i], Limit: perSecond, Used: math.Round(used*1000) / 1000, Unit: definitions[i].Unit,
		ResetSeconds: wait.Seconds(),
	}
	return e
}

// exceedsBurst is 413 for a batch that no time can let in.
func (d *decision) exceedsBurst(i limit, b *bucket) *wire.Error {
	n, most := d.ask.amount(i), b.largest/token
	e := wire.Errorf(wire.BatchExceedsBurst,
		"a batch of %d %s can never fit: the %s's burst admits at most %d at once", n, rateSpecs[i].plural, i.ownerText("key", "plan"), most)
	e.Limit = &wire.Limit{
		Name: limitNames[i], Limit: float64(most), Used: float64(n), Unit: strings.TrimSuffix(definitions[i].Unit, "_per_second"),
	}
	return e
}

// perSecond is a rate as the plan or the key has it: the whole one, also while it is shared out.
func (d *decision) perSecond(i limit) float64 {
	switch i {
	case limitKeyRequests:
		return *d.key.limits.RequestsPerSecond
	case limitKeyMessages:
		return *d.key.limits.MessagesPerSecond
	}
	perSecond, _ := definitions[i].Rate(d.acc.limits)
	return *perSecond
}

func decimal(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }
