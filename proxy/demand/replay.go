package demand

import (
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

// quotaReplay replays the requests that a storage or monthly quota has refused.
type quotaReplay struct {
	ids      quotaSizes
	allowed  float64
	admitted float64 // the bytes or messages of those that would have passed
}

// replay admits them as far as allowed exceeds the quota that refused them. It takes those of an hour to be equal in size.
func (q *quotaReplay) replay(t *tally, h histograms, from int64) {
	var requests, excess int64
	for _, b := range h {
		switch b.id() {
		case q.ids.limit:
			requests += b.count
		case q.ids.excess:
			excess += b.count
		}
	}
	for _, b := range h {
		if b.id() != q.ids.limit || b.last < from {
			continue
		}
		size := float64(excess) / float64(requests)
		room := max(0, q.allowed-float64(b.largest)-q.admitted)
		passed := int64(min(room/size, float64(b.count)))
		q.admitted += float64(passed) * size
		if passed < b.count {
			t.refused += b.count - passed
			t.last = max(t.last, b.last)
		}
	}
}

// replayParked refuses the polls that began while all slots were taken.
func (t *tally) replayParked(h *hourSum, allowed float64, from int64) {
	for i, s := range &h.series[seriesParked] {
		if at := h.hour*hourSeconds + int64(i); at >= from && float64(s.amount()) > allowed {
			refused := s.requests()
			if allowed > 0 {
				refused = min(refused, s.amount()-int64(allowed))
			}
			t.hit(refused, 0, at)
			t.peak = max(t.peak, s.amount())
		}
	}
}

// rate is the part of a plan that governs one token bucket.
type rate struct {
	perSecond, burst float64
	delay            float64 // seconds that a request may wait for tokens
	deliveries       bool    // are debited from it, because they have no rate of their own

	raised refusers // the rates that the same change raises, so that the pushes which they refused reach this one
}

// rateOf returns false for a rate that refuses nothing.
func rateOf(d *plans.Definition, l *plans.Limits) (rate, bool) {
	if l.Mode(d.Name) != plans.Enforce {
		return rate{}, false
	}
	return configuredRate(d, l)
}

// configuredRate is rateOf whatever the limit's mode.
func configuredRate(d *plans.Definition, l *plans.Limits) (rate, bool) {
	perSecond, burst := d.Rate(l)
	if perSecond == nil {
		return rate{}, false
	}
	return rate{perSecond: *perSecond, burst: *burst, delay: l.MaxDelay().Seconds(), deliveries: paysForDeliveries(d, l)}, true
}

func paysForDeliveries(d *plans.Definition, l *plans.Limits) bool {
	return d.Name == plans.LimitMessages && l.DeliveryPerSecond == nil
}

// covers reports whether r admits everything that other does.
func (r rate) covers(other rate) bool {
	return r.perSecond >= other.perSecond && r.burst >= other.burst && r.delay >= other.delay && (!r.deliveries || other.deliveries)
}

// token is the unit of a bucket. Integers are exact, and let min and max compile without branches.
const token = 8_000_000

// As in package quota, producers that deliveries have crowded out keep a quarter of the message rate, until they have not
// needed it for a minute.
const shareDivisor, shareLinger = 4, 60 * secondParts

// bucket models a token bucket of package quota a second at a time. It takes the requests of a second to be equal in size,
// and evenly spread from the first to the last eighth in which any arrived. Times are in eighths of a second.
type bucket struct {
	tally
	id         seriesID
	deliveries bool
	raised     refusers
	maxBatch   int64 // the burst in whole tokens
	burst      int64
	perPart    int64 // refill
	credit     int64 // how far delayed requests may overdraw
	floor      int64 // the deepest debt that acks or deliveries can leave
	fullAfter  int64 // the time from floor to burst, which keeps a refill from overflowing
	level, at  int64

	share, shareAt int64 // the producers' share of a bucket that also pays for deliveries
}

func newBucket(id seriesID, r rate) *bucket {
	units := func(tokens float64) int64 { return int64(tokens*token + .5) }
	b := &bucket{
		id: id, deliveries: r.deliveries, raised: r.raised, maxBatch: int64(r.burst), burst: units(r.burst), level: units(r.burst),
		perPart: units(r.perSecond / secondParts), credit: units(r.delay * r.perSecond),
	}
	if b.floor = -b.credit - units(min(5*r.burst, 60*r.perSecond)); id == seriesRequests {
		b.floor = -b.credit - b.burst
	}
	b.fullAfter = (b.burst-b.floor)/max(1, b.perPart) + 1
	return b
}

// spans holds the first eighth and the length of each value of sample.parts.
var spans = func() (of [256]struct{ first, length uint8 }) {
	for parts := range of {
		first := bits.TrailingZeros8(uint8(parts))
		of[parts].first, of[parts].length = uint8(first), uint8(bits.Len8(uint8(parts))-first)
	}
	return of
}()

// absorbs reports whether an hour is so quiet that the bucket refuses nothing, and is full again before its end. That is
// true of most hours, and much cheaper to check than to replay.
func (b *bucket) absorbs(h *hourSum) bool {
	// The demand of two seconds can arrive at almost the same instant.
	most := min(b.perPart*secondParts-b.burst/(hourSeconds/2), (min(b.level, b.burst)-token)/2) / token
	var withRequests, withDeliveries int64
	if b.id == seriesRequests {
		withRequests = 1
	} else if b.deliveries {
		withDeliveries = 1
	}
	for i, s := range &h.series[b.id] {
		if s.amount()+withRequests*s.requests()+withDeliveries*h.series[seriesDelivery][i].amount() > most {
			return false
		}
	}
	return most > 0
}

// replay runs the seconds of an hour that are not before from. A preview spends most of its time in this loop.
func (b *bucket) replay(h *hourSum, from int64) {
	start := h.hour * hourSeconds
	hides := (h.used[seriesRefusedPushes] || h.used[seriesRefusedForBytes]) && hasHiddenDemand(b.id)
	if !hides && b.absorbs(h) {
		from = max(from, start+hourSeconds-2) // only the end of the hour affects the next
	}
	own, delivery := &h.series[b.id], &h.series[seriesDelivery]
	for i := max(0, from-start); i < hourSeconds; i++ {
		// Requests need their amount to pass. A debit is taken even from an empty bucket.
		requests, amount, debit, parts := own[i].requests(), own[i].amount(), int64(0), own[i].parts()
		if b.id == seriesRequests {
			amount, debit = requests, amount
		} else if b.deliveries && delivery[i].amount() > 0 {
			debit, parts = delivery[i].amount(), parts|delivery[i].parts()
		}
		if hides {
			parts |= h.series[seriesRefusedPushes][i].parts() | h.series[seriesRefusedForBytes][i].parts()
		}
		if parts == 0 {
			continue
		}
		first, length := (start+i)*secondParts+int64(spans[parts].first), int64(spans[parts].length)
		level, refill := min(b.burst, b.level+min(first-b.at, b.fullAfter)*b.perPart), length*b.perPart
		if hides {
			fits := level+b.credit+refill-(amount+debit)*token >= token
			extra := h.hidden(b.id, i, b.passing(fits), b.deliveries)
			requests, amount, debit = requests+extra.requests, amount+extra.amount, debit+extra.debit
		}
		b.peak = max(b.peak, amount+debit)
		b.level, b.at = level+(refill-(amount+debit)*token), first+length
		if b.level < token || amount > b.maxBatch*requests {
			var caused int64
			if b.deliveries {
				caused = min(debit, round(float64(amount)*h.ratiosAt(i).deliveries))
			}
			b.throttle(level, refill-(debit-caused)*token, refill, caused*token, requests, amount*token, start+i)
		}
	}
}

// passing returns the refused pushes whose hidden demand counts. fits says that the second passes without that demand.
func (b *bucket) passing(fits bool) refusers {
	by := b.raised
	switch b.id {
	case seriesMessages:
		by.messages = true // throttle drops the deliveries of those that it refuses again
	case seriesRequests:
		by.requests = fits
	}
	return by
}

// throttle decides a second that begins at level and in which the tokens may not suffice. caused is the debit for the deliveries
// of its pushes, which only those that pass incur. gain is the refill less all other debits.
func (b *bucket) throttle(level, gain, refill, caused, requests, amount, at int64) {
	var passed, delayed int64
	size := max(1, amount/max(1, requests))
	causedByEach := caused / max(1, requests)
	cost := size + causedByEach
	switch available := level + b.credit; {
	case requests == 0:
		gain -= amount // deliveries to polls that began earlier
	case b.id == seriesDelivery: // a pop needs one token, and pays afterwards
		passed = (available + gain - token + size) / size
	case size <= b.burst: // if debits outrun the refill, they empty the bucket along with the requests
		passed = (available + max(gain, 0) + causedByEach) / (cost - min(gain, 0)/requests)
	}
	passed = max(0, min(passed, requests))
	if open := b.at-b.shareAt <= shareLinger; open && size <= b.burst {
		b.share = max(level, min(b.burst, b.share+(b.at-b.shareAt)*(b.perPart/shareDivisor)))
		passed = max(passed, min(requests, b.share/size))
		b.share, b.shareAt = max(0, b.share-passed*size), b.at
	} else if !open && b.deliveries && passed < requests && gain-passed*causedByEach < refill/shareDivisor {
		b.share, b.shareAt = 0, b.at
	}
	b.level = level + gain - passed*cost
	if b.credit > 0 && b.level < 0 {
		if delayed = passed; level > 0 {
			if delayed = max(0, cost-1-causedByEach-b.level) / cost; b.id == seriesDelivery {
				delayed-- // the pop that empties the bucket does not wait
			}
		}
	}
	refused := requests - passed
	if b.id == seriesRequests && b.level < b.floor { // acks beyond the debt are refused; deliveries are forgiven
		acks := (b.floor - b.level + token - 1) / token
		refused, b.level = refused+acks, b.level+acks*token
	}
	b.level = max(b.level, b.floor)
	b.hit(refused, min(delayed, passed), at)
}
