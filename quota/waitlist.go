package quota

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/queengate/queengate/quota/internal/limit"
)

// A waitlist remembers the requests that a cluster's rates have refused or delayed, so that newer requests leave them
// their tokens. It only ever raises the bucket level that a request needs: whatever it holds, no more is admitted than
// the buckets allow. docs/adr/0013-waitlist.md has the reasoning.

const (
	maxRetryTickets = 1024   // per cluster; further refusals get a Retry-After but no priority
	maxDelayed      = 10_000 // per cluster; further requests are refused

	// waitlistLinger is how long a ticket stays valid after it was due, and how long an empty waitlist is kept.
	waitlistLinger = 5 * limit.Second

	// usageMemory is the time constant of the measured ratio of deliveries to pushes.
	usageMemory = 20 * limit.Second
	maxFanOut   = 8
)

// Ranks of tickets. Up to rankUrgent, the rank counts refusals; an attempt that comes too early does not count.
const (
	rankNew      = 0 // no priority
	rankRefused  = 1 // the client may never come back, so no tokens are reserved for it
	rankReturned = 2 // the client has shown that it retries, so tokens are reserved for it
	rankUrgent   = 3
	rankLast     = 4
	rankDelayed  = 5 // waits at a gateway
	rankRemoved  = 6 // only in updates for other gateways
)

// ticket is the place of one request. Identical requests share it, so sending more often gains nothing. Its fields are
// exported for encoding/binary, by which gateways exchange it.
type ticket struct {
	ID       uint64            // Ask.Fingerprint; random for a delayed request
	Key      uint64            // of the API key, if that has limits of its own
	Arrived  int64             // Unix nanoseconds; only orders tickets, the same way on every gateway
	From, To int64             // when the request is expected back, on the gate's clock
	Last     int64             // when the last of the identical requests was told to come back
	Amounts  [limitRates]int64 // needed of each rate, in millionths
	Rates    rateSet
	Rank     uint8
	Repeated bool // identical requests come from several clients, or from one that does not wait
}

// rateSet has a bit for each rate that a request waits for. Acks have bits of their own, since they may go into debt
// and must not queue behind other requests.
type rateSet uint32

func (d *decision) rateBit(i limitID) rateSet {
	if settles(d.ask.Cost) {
		return 1 << (i + limitRates)
	}
	return 1 << i
}

// before reports whether t arrived before other.
func (t *ticket) before(other *ticket) bool {
	return t.Arrived < other.Arrived || t.Arrived == other.Arrived && t.ID < other.ID
}

// waitlist is guarded by its ledger's mutex.
type waitlist struct {
	tickets   []ticket // sorted by From
	delays    []*Delay // of this gateway, in arrival order
	keepUntil int64

	recent   messageUsage // decays with usageMemory
	recentAt int64

	// In a fleet: not yet sent to the other gateways.
	replicated  bool
	unsent      []ticket
	unsentUsage messageUsage
}

// messageUsage is what was taken from the cluster's message bucket, in millionths.
type messageUsage struct{ Pushed, Delivered float64 }

// openWaitlist returns the account's waitlist, creating it if needed.
func (acc *account) openWaitlist(now int64) *waitlist {
	if acc.waitlist == nil {
		acc.waitlist = &waitlist{keepUntil: now, recentAt: now}
	}
	acc.waitlist.keepUntil = max(acc.waitlist.keepUntil, now+waitlistLinger)
	return acc.waitlist
}

// pruneWaitlist drops expired tickets, and the waitlist itself once the cluster is no longer throttled.
func (acc *account) pruneWaitlist(now int64) {
	w := acc.waitlist
	if w == nil {
		return
	}
	linger := waitlistLinger
	if w.full() {
		linger = 0
	}
	for i := len(w.tickets) - 1; i >= 0; i-- {
		if t := &w.tickets[i]; now > max(t.To, t.Last)+linger {
			w.tickets = slices.Delete(w.tickets, i, i+1)
		}
	}
	if len(w.tickets)+len(w.delays) == 0 && now > w.keepUntil {
		acc.waitlist = nil
	}
}

func (w *waitlist) full() bool { return len(w.tickets)-len(w.delays) >= maxRetryTickets }

// put adds, replaces or removes a ticket, here and on the other gateways.
func (w *waitlist) put(t ticket) {
	if w.apply(t); w.replicated {
		w.unsent = append(w.unsent, t)
	}
}

func (w *waitlist) apply(t ticket) {
	w.tickets = slices.DeleteFunc(w.tickets, func(old ticket) bool { return old.ID == t.ID })
	if t.Rank < rankRemoved && len(w.tickets) < maxRetryTickets+maxDelayed {
		i, _ := slices.BinarySearchFunc(w.tickets, t.From+1, func(old ticket, from int64) int { return cmp.Compare(old.From, from) })
		w.tickets = slices.Insert(w.tickets, i, t)
	}
}

// use records usage of this gateway. w may be nil.
func (w *waitlist) use(u messageUsage, now int64) {
	if w == nil {
		return
	}
	if w.addUsage(u, now); w.replicated {
		w.unsentUsage.Pushed += u.Pushed
		w.unsentUsage.Delivered += u.Delivered
	}
}

func (w *waitlist) addUsage(u messageUsage, now int64) {
	kept := math.Exp(float64(min(0, w.recentAt-now)) / float64(usageMemory))
	w.recent = messageUsage{w.recent.Pushed*kept + u.Pushed, w.recent.Delivered*kept + u.Delivered}
	w.recentAt = max(w.recentAt, now)
}

// fanOut is how many deliveries have lately been debited per pushed message. It is bounded because consumers may
// be reading a backlog that no recent push has caused.
func (w *waitlist) fanOut(b *limit.Bucket) float64 {
	return min(maxFanOut, w.recent.Delivered/max(w.recent.Pushed, float64(b.Capacity)/3))
}

// position is where a request stands in the waitlist.
type position struct {
	ticket   ticket            // ID 0: it has none yet
	rank     uint8             // the ticket's, or rankNew before it is due
	reserved [limitRates]int64 // tokens that it must leave in each bucket
}

// locate finds the ticket of the current request, and the tokens reserved for requests with priority over it.
func (d *decision) locate() {
	if d.acc.pruneWaitlist(d.t); d.acc.waitlist == nil {
		return
	}
	w, p := d.acc.waitlist, &d.position
	if delay := d.ask.Delay; delay != nil {
		p.ticket = delay.ticket
	} else if i := slices.IndexFunc(w.tickets, func(t ticket) bool { return t.ID == d.ask.Fingerprint }); i >= 0 {
		p.ticket = w.tickets[i]
	}
	if d.t >= p.ticket.From {
		p.rank = p.ticket.Rank
	}
	for i := range limitRates {
		if b, need := d.enforced(i); b != nil {
			d.position.reserved[i] = d.reserved(i, b, b.Capacity-need)
		}
	}
}

// keyTag identifies the request's key in tickets.
func (d *decision) keyTag() uint64 {
	if d.key == nil {
		return 0
	}
	return binary.LittleEndian.Uint64(d.key.id[8:])
}

// competes reports whether t is another request that waits for the same bucket as the current one.
func (d *decision) competes(t *ticket, i limitID) bool {
	return t.Rates&d.rateBit(i) != 0 && t.ID != d.position.ticket.ID && d.t <= t.To && (!i.perKey() || t.Key == d.keyTag())
}

// cost is what admitting t will take from a rate, including the deliveries that its messages will cause.
func (d *decision) cost(t *ticket, i limitID) float64 {
	if i == limitMessages && t.Rank != rankDelayed {
		return float64(t.Amounts[i]) * (1 + d.acc.waitlist.fanOut(&d.acc.buckets[i]))
	}
	return float64(t.Amounts[i])
}

// reserved returns how many tokens the request must leave in a bucket so that each ticket with priority over it finds its
// own when it is due. spare is what a full bucket would have left after the request.
func (d *decision) reserved(i limitID, b *limit.Bucket, spare int64) int64 {
	w, own := d.acc.waitlist, &d.position.ticket
	if d.delayAhead(i) != nil {
		return spare + 1 // never overtakes
	}
	var total, reserved float64
	if i == limitMessages && own.Rank != rankDelayed {
		total = float64(limit.Units(d.ask.Messages)) * w.fanOut(b) // its own deliveries
	}
	// A full bucket wastes its refill, so tickets that may never be redeemed leave room for a second of it.
	most := spare - b.Rate
	// Where clients repeat push bodies, an apparent retry may be a coincidence, so small requests keep using the rate.
	repeats := i == limitMessages && slices.ContainsFunc(w.tickets, func(t ticket) bool { return t.Repeated && t.Rates&d.rateBit(i) != 0 })
	if own.Repeated && own.Rank == rankNew && d.t <= own.To {
		// An identical request has just been admitted. This is its client's next one, and the others were here first.
		reserved = float64(b.Rate) * float64(own.Last+limit.Second-d.t) / float64(limit.Second)
	}
	for j := range w.tickets {
		t := &w.tickets[j]
		if !d.competes(t, i) || !d.position.yieldsTo(t) {
			continue
		}
		total += d.cost(t, i)
		due := total - float64(b.Rate)*float64(max(0, t.From-d.t))/float64(limit.Second)
		reserved = max(reserved, due)
		if due > 0 && !t.Repeated && (!repeats || t.Amounts[i] <= limit.Units(d.ask.Messages)) {
			most = max(most, spare)
			if t.Rank == rankLast {
				most = spare + 1
			}
		}
	}
	return int64(max(0, min(reserved, float64(most))))
}

// yieldsTo reports whether the request must leave tokens for t.
func (p *position) yieldsTo(t *ticket) bool {
	return t.Rank > max(p.rank, rankRefused) || t.Rank == p.rank && t.Rank >= rankLast && t.before(&p.ticket)
}
