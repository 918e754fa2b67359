package demand

import (
	"math"
	"math/bits"

	"github.com/queengate/queengate/plans"
)

// tally is what one limit does to the replayed requests.
type tally struct {
	refused, delayed int64
	seconds          int64 // with a refusal or a delay
	last             int64 // the last of them, in Unix seconds
	peak             int64
}

func (t *tally) hit(refused, delayed, at int64) {
	if refused+delayed > 0 {
		t.refused, t.delayed, t.seconds, t.last = t.refused+refused, t.delayed+delayed, t.seconds+1, at
	}
}

// replaySizes refuses the requests whose size is above allowed.
func (t *tally) replaySizes(h histograms, id sizeID, allowed float64, from int64) {
	for _, b := range h {
		if b.id() == id && b.last >= from && float64(b.largest) > allowed {
			t.refused, t.last, t.peak = t.refused+b.count, max(t.last, b.last), max(t.peak, b.largest)
		}
	}
}

// replayParked refuses the polls that began while all slots were taken.
func (t *tally) replayParked(h *hourSum, allowed float64, from int64) {
	for i, s := range &h.series[seriesParked] {
		if at := h.hour*hourSeconds + int64(i); at >= from && float64(s.amount) > allowed {
			refused := int64(s.requests)
			if allowed > 0 {
				refused = min(refused, int64(s.amount)-int64(allowed))
			}
			t.hit(refused, 0, at)
			t.peak = max(t.peak, int64(s.amount))
		}
	}
}

// rate is the part of a plan that governs one token bucket.
type rate struct {
	perSecond, burst float64
	delay            float64 // seconds that a request may wait for tokens
	deliveries       bool    // are debited from it, because they have no rate of their own
}

// rateOf returns false for a rate that refuses nothing.
func rateOf(d *plans.Definition, l *plans.Limits) (rate, bool) {
	perSecond, burst := d.Rate(l)
	if perSecond == nil || l.Mode(d.Name) != plans.Enforce {
		return rate{}, false
	}
	return rate{*perSecond, *burst, l.MaxDelay().Seconds(), d.Name == plans.LimitMessages && l.DeliveryPerSecond == nil}, true
}

// covers reports whether r admits everything that other does.
func (r rate) covers(other rate) bool {
	return r.perSecond >= other.perSecond && r.burst >= other.burst && r.delay >= other.delay && (!r.deliveries || other.deliveries)
}

// bucket models a token bucket of package quota a second at a time. It takes the requests of a second to be equal in size,
// and evenly spread from the first to the last eighth in which any arrived.
type bucket struct {
	rate
	tally
	id    seriesID
	floor float64 // the deepest debt that acks or deliveries can leave
	level float64
	at    int64 // of level, in eighths of a second since the Unix epoch
}

func newBucket(id seriesID, r rate) *bucket {
	debt := min(5*r.burst, 60*r.perSecond)
	if id == seriesRequests {
		debt = r.burst
	}
	return &bucket{rate: r, id: id, level: r.burst, floor: -debt - r.delay*r.perSecond}
}

// replay runs the seconds of an hour that are not before from. A preview spends most of its time in this loop.
func (b *bucket) replay(h *hourSum, from int64) {
	start, perPart := h.hour*hourSeconds, b.perSecond/secondParts
	own, delivery := &h.series[b.id], &h.series[seriesDelivery]
	for i := max(0, from-start); i < hourSeconds; i++ {
		// Requests need their amount to pass. A debit is taken even from an empty bucket.
		requests, amount, debit, parts := int64(own[i].requests), int64(own[i].amount), int64(0), own[i].parts
		if b.id == seriesRequests {
			amount, debit = requests, amount
		} else if b.deliveries && delivery[i].amount > 0 {
			debit, parts = int64(delivery[i].amount), parts|delivery[i].parts
		}
		if parts == 0 {
			continue
		}
		b.peak = max(b.peak, amount+debit)
		now := (start + i) * secondParts
		first, end := now+int64(bits.TrailingZeros8(parts)), now+int64(bits.Len8(parts))
		level, refill := b.level+float64(first-b.at)*perPart, float64(end-first)*perPart
		if level > b.burst {
			level = b.burst
		}
		b.level, b.at = level+(refill-float64(amount+debit)), end
		if b.level < 1 || float64(amount) > b.burst*float64(requests) {
			b.throttle(level, refill, float64(requests), float64(amount), float64(debit), start+i)
		}
	}
}

// epsilon keeps a rounding error from costing a whole request.
const epsilon = 1e-6

// throttle decides a second that begins at level and in which the tokens may not suffice.
func (b *bucket) throttle(level, refill, requests, amount, debit float64, at int64) {
	var passed, delayed, size float64
	if requests == 0 {
		debit += amount // deliveries to polls that began earlier
	} else {
		size = amount / requests
		credit := level + b.delay*b.perSecond
		available := credit + refill - debit
		if debit > refill { // requests pass only until the bucket is empty
			available = credit * (amount / (amount + debit - refill))
		}
		switch {
		case b.id == seriesDelivery: // a pop needs one token, and pays afterwards
			passed = (available-1+epsilon)/(size+epsilon*epsilon) + 1
		case size <= b.burst:
			passed = (available + epsilon) * (requests / amount)
		}
		passed = clamp(math.Floor(passed), requests)
	}
	b.level = level + refill - debit - passed*size
	if b.delay > 0 && b.level < -epsilon {
		if delayed = passed; level > 0 && passed > 0 {
			if delayed = math.Ceil(-b.level / size); b.id == seriesDelivery {
				delayed-- // the pop that empties the bucket does not wait
			}
			delayed = clamp(delayed, passed)
		}
	}
	refused := requests - passed
	if b.level < b.floor-epsilon {
		if b.id == seriesRequests { // acks beyond the debt are refused; deliveries are forgiven
			acks := math.Ceil(b.floor - b.level - epsilon)
			refused, b.level = refused+acks, b.level+acks
		} else {
			b.level = b.floor
		}
	}
	b.hit(int64(refused), int64(delayed), at)
}

// clamp limits v to the range from 0 to most. The built-in min and max are slower, since they handle NaN.
func clamp(v, most float64) float64 {
	switch {
	case v < 0:
		return 0
	case v > most:
		return most
	}
	return v
}
